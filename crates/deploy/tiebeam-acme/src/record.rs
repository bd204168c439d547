//! What the cluster knows about the certificate of one host, and when it orders the next one. Times are in
//! milliseconds since 1970.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_api::certificate::{CertificateState, CertificateView};
use tiebeam_resilience::Backoff;

/// How long an order may take. It is shorter than any pause, so an order has ended before a core begins the next.
pub(crate) const ORDER_TIMEOUT: Duration = Duration::from_secs(90);

/// The pauses between failed orders. Let's Encrypt allows five failures in an hour for each host.
const BACKOFF: Backoff = Backoff { first: Duration::from_mins(4), max: Duration::from_hours(6) };

/// The longest pause that an authority can ask for. The rate limits of Let's Encrypt last a week at most.
const REQUESTED_PAUSE_MAX: Duration = Duration::from_hours(7 * 24);

const INTERRUPTED: &str = "the order was interrupted, perhaps by a restart of its core";

/// The state of a host. It has no secret, and is small, so that all records can be read often.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The certificate in use.
    pub(crate) issued: Option<Issued>,
    /// The attempts to obtain the next one.
    order: Option<Order>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Issued {
    pub(crate) directory: String,
    pub(crate) from_ms: i64,
    pub(crate) until_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Order {
    attempts: u32,
    /// When the running attempt times out; 0 if it has ended.
    running_until_ms: i64,
    next_ms: i64,
    /// Why the last attempt that has ended has failed.
    error: Option<String>,
}

impl Record {
    pub(crate) const fn of(issued: Issued) -> Self {
        Self { issued: Some(issued), order: None }
    }

    /// Returns when the next attempt may begin.
    pub(crate) fn due_ms(&self) -> i64 {
        self.order.as_ref().map(|order| order.next_ms).or_else(|| self.renewal_ms()).unwrap_or(0)
    }

    /// Returns when the certificate in use has a third of its lifetime left.
    pub(crate) fn renewal_ms(&self) -> Option<i64> {
        self.issued.as_ref().map(|issued| issued.until_ms - (issued.until_ms - issued.from_ms) / 3)
    }

    /// Returns when the record may be deleted if no deployment has its host. A host that returns before then finds its
    /// certificate and its pause.
    pub(crate) fn obsolete_ms(&self) -> i64 {
        self.due_ms().max(self.issued.as_ref().map_or(0, |issued| issued.until_ms))
    }

    /// Counts an attempt, and sets the pause that follows it unless it succeeds. `random` are 64 random bits.
    pub(crate) fn begin_attempt(&mut self, now_ms: i64, random: u64) {
        let order = self.order.get_or_insert_default();
        order.running_until_ms = after(now_ms, ORDER_TIMEOUT);
        order.next_ms = after(now_ms, BACKOFF.delay(order.attempts, random));
        order.attempts = order.attempts.saturating_add(1);
    }

    /// Ends the attempt with `error`. The authority may have asked for a longer pause than the usual one.
    pub(crate) fn fail_attempt(&mut self, now_ms: i64, error: String, requested_pause: Option<Duration>) {
        let order = self.order.get_or_insert_default();
        order.running_until_ms = 0;
        order.error = Some(error);
        if let Some(pause) = requested_pause {
            order.next_ms = order.next_ms.max(after(now_ms, pause.min(REQUESTED_PAUSE_MAX)));
        }
    }

    /// Makes an attempt due, unless one runs.
    pub(crate) fn request_attempt(&mut self, now_ms: i64) {
        if !self.is_running(now_ms) {
            self.order.get_or_insert_default().next_ms = 0;
        }
    }

    /// Returns why the host has no new certificate although one was ordered.
    pub(crate) fn error(&self, now_ms: i64) -> Option<&str> {
        let order = self.order.as_ref()?;
        let was_interrupted = order.running_until_ms != 0 && !self.is_running(now_ms);
        if was_interrupted { Some(INTERRUPTED) } else { order.error.as_deref() }
    }

    /// Describes the record of a host that a deployment has.
    pub(crate) fn view(&self, host: &str, now_ms: i64) -> CertificateView {
        let state = if self.is_running(now_ms) || self.due_ms() <= now_ms {
            CertificateState::Ordering
        } else if self.order.is_some() {
            CertificateState::Failed
        } else {
            CertificateState::Valid
        };

        let mut view = self.view_in(host, state);
        view.next_order_ms = (state != CertificateState::Ordering).then(|| self.due_ms());
        view.error = self.error(now_ms).map(str::to_owned);
        view
    }

    /// Describes the record of a host that no deployment has.
    pub(crate) fn unused_view(&self, host: &str) -> CertificateView {
        self.view_in(host, CertificateState::Unused)
    }

    fn view_in(&self, host: &str, state: CertificateState) -> CertificateView {
        let mut view = CertificateView::new(host.to_owned(), state);
        view.directory = self.issued.as_ref().map(|issued| issued.directory.clone());
        view.expires_ms = self.issued.as_ref().map(|issued| issued.until_ms);
        view
    }

    fn is_running(&self, now_ms: i64) -> bool {
        self.order.as_ref().is_some_and(|order| now_ms < order.running_until_ms)
    }
}

fn after(now_ms: i64, duration: Duration) -> i64 {
    now_ms.saturating_add(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const DAY: i64 = 24 * 60 * MINUTE;

    fn valid_for_90_days() -> Record {
        Record::of(Issued { directory: "https://a".to_owned(), from_ms: 0, until_ms: 90 * DAY })
    }

    #[test]
    fn record_matches_golden_bytes() {
        let golden = concat!(
            r#"{"issued":{"directory":"https://a","from_ms":0,"until_ms":7776000000},"#,
            r#""order":{"attempts":1,"running_until_ms":0,"next_ms":120001,"error":"refused"}}"#,
        );
        let mut record = valid_for_90_days();
        record.begin_attempt(1, 0);
        record.fail_attempt(2, "refused".to_owned(), None);
        assert_eq!(serde_json::to_string(&record).unwrap(), golden);
        assert_eq!(serde_json::from_str::<Record>(golden).unwrap(), record);
    }

    #[test]
    fn certificate_is_renewed_after_two_thirds_and_kept_until_it_expires() {
        let record = valid_for_90_days();
        assert_eq!([record.due_ms(), record.obsolete_ms()], [60 * DAY, 90 * DAY]);
        let states = [60 * DAY - 1, 60 * DAY].map(|now_ms| record.view("a", now_ms).state);
        assert_eq!(states, [CertificateState::Valid, CertificateState::Ordering]);
    }

    #[test]
    fn shortest_pauses_make_five_attempts_in_the_first_hour_and_outlast_an_order() {
        let mut record = Record::default();
        let mut minutes = Vec::new();
        for _ in 0..10 {
            let now_ms = record.due_ms();
            minutes.push(now_ms / MINUTE);
            record.begin_attempt(now_ms, 0);
            assert!(!record.is_running(record.due_ms()));
        }
        assert_eq!(minutes, [0, 2, 6, 14, 30, 62, 126, 254, 434, 614]);
    }

    #[test]
    fn authority_can_lengthen_a_pause_up_to_a_week() {
        let due_ms = |seconds| {
            let mut record = Record::default();
            record.begin_attempt(0, 0);
            record.fail_attempt(0, String::new(), Some(Duration::from_secs(seconds)));
            record.due_ms()
        };
        assert_eq!([1, 86_400, u64::MAX].map(due_ms), [2 * MINUTE, DAY, 7 * DAY]);
    }

    #[test]
    fn request_ends_a_pause_but_begins_no_second_attempt() {
        let mut record = Record::default();
        record.begin_attempt(0, 0);
        record.request_attempt(1);
        assert_eq!(record.due_ms(), 2 * MINUTE);

        record.fail_attempt(2, "refused".to_owned(), None);
        assert_eq!(record.view("a", 3).state, CertificateState::Failed);
        record.request_attempt(3);
        assert_eq!(record.view("a", 3).state, CertificateState::Ordering);
    }

    #[test]
    fn attempt_that_never_ends_counts_as_failed() {
        let mut record = Record::default();
        record.begin_attempt(0, 0);
        assert_eq!([record.error(89_999), record.error(90_000)], [None, Some(INTERRUPTED)]);
        assert_eq!(record.view("a", 90_000).state, CertificateState::Failed);
    }
}
