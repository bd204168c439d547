//! Keeps clients to their quotas as Kafka does (KIP-219): the answer comes at once and names a pause, during which the
//! connection isn't served.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse, ProduceResponse};
use tiebeam_rights::{Direction, Meter};

use super::request::{ApiError, Request};
use crate::broker::Broker;

impl Broker {
    /// Returns the meter for a request of `user`, if a quota applies.
    pub(crate) fn meter(&self, request: &Request, user: &str) -> Option<Meter> {
        let direction = match request.key {
            ApiKey::Produce => Direction::Produce,
            ApiKey::Fetch => Direction::Fetch,
            _ => return None,
        };
        self.rights.meter(direction, user, Some(&request.client))
    }
}

impl Request {
    /// Limits a fetch to the bytes of one second, so that its client gets an even flow instead of long pauses. A client
    /// that has overdrawn its quota gets no records, or it could avoid its pause with a new connection.
    pub(crate) fn within(self, meter: &Meter) -> Result<Self, ApiError> {
        if self.key != ApiKey::Fetch {
            return Ok(self);
        }
        let mut fetch: FetchRequest = self.decode()?;
        fetch.max_bytes = fetch.max_bytes.min(meter.bytes_per_second().try_into().unwrap_or(i32::MAX));
        fetch.min_bytes = fetch.min_bytes.min(fetch.max_bytes);
        if !meter.charge(tiebeam_world::now(), 0).is_zero() {
            fetch.topics = Vec::new();
            fetch.min_bytes = 0;
        }
        self.with_body(&fetch)
    }

    /// Counts the records of this request or of its answer. Returns the pause, and the answer that names it.
    pub(crate) fn charge(&self, meter: &Meter, answer: Option<Bytes>) -> Result<(Duration, Option<Bytes>), ApiError> {
        let is_fetch = self.key == ApiKey::Fetch;
        let bytes = answer.as_ref().filter(|_| is_fetch).unwrap_or(&self.body).len();
        let pause = meter.charge(tiebeam_world::now(), bytes);
        let pause_ms = pause.as_millis() as i32;
        let answer = match answer {
            Some(answer) if pause_ms > 0 && is_fetch => {
                self.encode(&self.decode_answer::<FetchResponse>(&answer)?.with_throttle_time_ms(pause_ms))?
            }
            Some(answer) if pause_ms > 0 => {
                self.encode(&self.decode_answer::<ProduceResponse>(&answer)?.with_throttle_time_ms(pause_ms))?
            }
            unchanged => unchanged,
        };
        Ok((pause, answer))
    }
}
