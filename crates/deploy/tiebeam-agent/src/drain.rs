//! Lets an instance that is to stop finish its calls.

use std::time::Duration;

use tiebeam_api::deployment::TimeSpan;
use tiebeam_gateway::Endpoint;
use tiebeam_world::{now, timeout};

use crate::instance::Instance;

/// The longest time for which a stop waits for a call that is within its deadline. The instance is stopped after
/// `update.stop_timeout` more.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(3600);

/// The longest time for which a stop waits for an upload or a download, unless `update.stop_timeout` is longer. Then
/// the instance is stopped.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(300);

/// The same for an instance whose successor can't start meanwhile, so that one slow client keeps all others waiting.
/// Then the instance is stopped.
const BLOCKING_TRANSFER_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long a stop waits until the connections that it closes are gone.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Ends the registration, and waits for the running calls. Those without an end, such as WebSockets, get
/// `stop_timeout`. With `timeouts.drain`, all calls get that time instead.
pub(crate) async fn finish_calls(instance: &Instance, endpoint: &mut Endpoint) {
    let stop_timeout = instance.stop_timeout();
    let blocks_successor = instance.assignment.is_exclusive || instance.spec.has_state();
    let transfer_wait = if blocks_successor { BLOCKING_TRANSFER_WAIT_MAX } else { TRANSFER_WAIT_MAX };
    let limit = instance.running().spec.timeouts.drain.map(TimeSpan::duration);
    let mut drain = Drain { limit, stop_timeout, transfer_wait, last_answer: Duration::ZERO };

    let began = now();
    while timeout(POLL_INTERVAL, endpoint.drain()).await.is_err() {
        let calls =
            Calls { unanswered: endpoint.unanswered(), uploads: endpoint.uploads(), downloads: endpoint.transfers() };
        if !drain.continues(now().since(began), calls) {
            let Calls { unanswered, uploads, downloads } = calls;
            tracing::debug!(%instance, unanswered, uploads, downloads, "stop no longer waits for the running calls");
            // A database waits for its clients to leave, and a pool never does. An HTTP server closes its WebSockets
            // itself, and says why.
            if instance.spec.tcp.is_some() {
                let _ = timeout(CLOSE_WAIT, endpoint.close_connections()).await;
            }
            return;
        }
    }
}

/// Decides how long a stop waits. Its times count from the beginning of the stop.
struct Drain {
    /// The deployment's own choice, which replaces all other times.
    limit: Option<Duration>,
    stop_timeout: Duration,
    transfer_wait: Duration,
    /// An answer that begins late needs its time too.
    last_answer: Duration,
}

/// The running calls that have an end.
#[derive(Clone, Copy)]
struct Calls {
    /// Includes the uploads.
    unanswered: u64,
    uploads: u64,
    downloads: u64,
}

impl Drain {
    fn continues(&mut self, waited: Duration, calls: Calls) -> bool {
        if let Some(limit) = self.limit {
            return waited < limit;
        }

        if calls.unanswered > calls.uploads && waited < ANSWER_WAIT_MAX {
            self.last_answer = waited;
            return true;
        }

        let is_transferring = calls.downloads + calls.uploads > 0 && waited < self.transfer_wait;
        is_transferring || waited < self.last_answer + self.stop_timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB_SOCKET: Calls = Calls { unanswered: 0, uploads: 0, downloads: 0 };
    const SLOW_CALL: Calls = Calls { unanswered: 1, ..WEB_SOCKET };
    const UPLOAD: Calls = Calls { uploads: 1, ..SLOW_CALL };
    const DOWNLOAD: Calls = Calls { downloads: 1, ..WEB_SOCKET };

    /// Returns the second at which calls that never end are cut.
    fn cut_at(calls: Calls, stop_timeout_s: u64, transfer_wait: Duration) -> u64 {
        let stop_timeout = Duration::from_secs(stop_timeout_s);
        let mut drain = Drain { limit: None, stop_timeout, transfer_wait, last_answer: Duration::ZERO };
        (0..10_000).find(|second| !drain.continues(Duration::from_secs(*second), calls)).unwrap()
    }

    #[test]
    fn transfer_is_cut_at_its_limit_unless_the_stop_timeout_is_longer() {
        for transfer in [UPLOAD, DOWNLOAD] {
            assert_eq!(cut_at(transfer, 10, TRANSFER_WAIT_MAX), 300);
            assert_eq!(cut_at(transfer, 10, BLOCKING_TRANSFER_WAIT_MAX), 30);
            assert_eq!(cut_at(transfer, 400, TRANSFER_WAIT_MAX), 400);
        }
    }

    #[test]
    fn drain_time_of_the_deployment_holds_for_each_kind_of_call() {
        let limit = Some(Duration::from_secs(45));
        let stop_timeout = Duration::from_secs(10);
        for calls in [WEB_SOCKET, SLOW_CALL, UPLOAD, DOWNLOAD] {
            let mut drain =
                Drain { limit, stop_timeout, transfer_wait: TRANSFER_WAIT_MAX, last_answer: Duration::ZERO };
            assert_eq!([44, 45].map(|second| drain.continues(Duration::from_secs(second), calls)), [true, false]);
        }
    }

    #[test]
    fn stop_timeout_begins_after_the_wait_for_answers() {
        assert_eq!(cut_at(WEB_SOCKET, 10, TRANSFER_WAIT_MAX), 10);
        assert_eq!(cut_at(SLOW_CALL, 10, TRANSFER_WAIT_MAX), 3_599 + 10);
    }
}
