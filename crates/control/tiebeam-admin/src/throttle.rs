//! Keeps users to their quotas by delaying the requests that carry records.

use tiebeam_rights::{Direction, Meter};

use crate::call::Call;

/// The quota of one request.
pub(crate) struct Throttle(Option<(Direction, Meter)>);

impl Throttle {
    pub(crate) fn new(quota: Option<Direction>, call: &Call) -> Self {
        let Some(direction) = quota else { return Self(None) };
        let meter = || call.source().rights()?.meter(direction, call.caller().user()?, None);
        Self(meter().map(|meter| (direction, meter)))
    }

    /// Waits as long as the quota demands for `bytes`, if the request's records go in `direction`.
    pub(crate) async fn pace(&self, direction: Direction, bytes: usize) {
        if let Some((_, meter)) = self.0.as_ref().filter(|(limited, _)| *limited == direction) {
            let pause = meter.charge(tiebeam_world::now(), bytes);
            if !pause.is_zero() {
                tracing::debug!(
                    ?direction,
                    ?pause,
                    bytes_per_second = meter.bytes_per_second(),
                    "quota delays the request"
                );
            }
            tiebeam_world::sleep(pause).await;
        }
    }
}
