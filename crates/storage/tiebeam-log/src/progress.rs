//! Waits for a request for as long as it makes progress.
//!
//! No fixed time suits all links. If a request that is merely slow is cut off and sent again, the copy slows the link
//! down further, and neither arrives.

use std::time::Duration;

use futures::future::join;

/// How long a check may take.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between checks.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// The longest time that a request may take, however it progresses. The largest one needs it at 28 kB/s.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(600);

/// Awaits `work` for the `usual` time, and after that for as long as `is_progressing` returns true. Returns `None` if
/// it has given up.
///
/// The first check ends with the usual time, so work that has stalled costs no more than that.
pub(crate) async fn while_progressing<T, Check: Future<Output = bool>>(
    work: impl Future<Output = T>,
    usual: Duration,
    is_progressing: impl Fn() -> Check,
) -> Option<T> {
    let stalled = async move {
        let mut check_time = usual.min(CHECK_TIMEOUT);
        tiebeam_world::sleep(usual.saturating_sub(check_time)).await;

        loop {
            // Boxed, because most requests are never checked.
            let check = tiebeam_world::timeout(check_time, Box::pin(is_progressing()));
            let (verdict, ()) = Box::pin(join(check, tiebeam_world::sleep(check_time))).await;
            if verdict != Ok(true) {
                return;
            }

            check_time = CHECK_TIMEOUT;
            tiebeam_world::sleep(CHECK_PAUSE).await;
        }
    };

    tokio::select! {
        biased;
        outcome = work => Some(outcome),
        () = stalled => None,
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tiebeam_world::{now, sleep};

    use super::*;

    const USUAL: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn work_that_progresses_may_take_far_longer_than_usual() {
        assert_eq!(while_progressing(sleep(20 * USUAL), USUAL, || ready(true)).await, Some(()));
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_has_stalled_gets_the_usual_time_whether_its_check_fails_or_hangs() {
        let began = now();
        assert_eq!(while_progressing(pending::<()>(), USUAL, || ready(false)).await, None);
        assert_eq!(now().since(began).as_secs(), 5);

        assert_eq!(while_progressing(pending::<()>(), USUAL, pending).await, None);
        assert_eq!(now().since(began).as_secs(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn work_is_given_up_soon_after_its_progress_has_ended() {
        let began = now();
        let is_progressing = || ready(now().since(began) < Duration::from_secs(29));

        assert_eq!(while_progressing(pending::<()>(), USUAL, is_progressing).await, None);
        assert_eq!(now().since(began).as_secs(), 31);
    }
}
