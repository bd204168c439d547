//! Lets concurrent reads share one confirmation of the leader (Raft thesis 6.4).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;

/// How long a read waits for the rounds of others before it runs one alone. Otherwise, after a stall, each round would
/// belong to the read that is about to time out, and none would end.
const SHARING_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs one round of confirmation at a time. A read may use any round that has begun after its arrival.
#[derive(Default)]
pub(super) struct ReadRounds {
    /// The number of the last round that has begun.
    begun: AtomicU64,
    /// The number of the last round that has succeeded. Locked during a round.
    confirmed: Mutex<u64>,
}

impl ReadRounds {
    /// Returns once a round that has begun after this call has succeeded, or with the error of the caller's own
    /// `round`. Cancel safe: the next caller then runs its round.
    pub(super) async fn confirm<E>(&self, round: impl Future<Output = Result<(), E>>) -> Result<(), E> {
        // A round that has begun before may miss a write that was acknowledged since.
        let outdated = self.begun.load(Ordering::SeqCst);
        let Ok(mut confirmed) = tiebeam_world::timeout(SHARING_TIMEOUT, self.confirmed.lock()).await else {
            return round.await;
        };
        if *confirmed > outdated {
            return Ok(());
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        round.await?;
        *confirmed = number;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;
    use std::task::Poll::{Pending, Ready};

    use futures::{FutureExt as _, poll};
    use tokio::sync::oneshot;

    use super::*;

    type Outcome = Result<(), &'static str>;

    /// Returns a round that ends with what is sent.
    fn round() -> (oneshot::Sender<Outcome>, impl Future<Output = Outcome>) {
        let (sender, receiver) = oneshot::channel();
        (sender, receiver.map(Result::unwrap))
    }

    #[tokio::test(start_paused = true)]
    async fn reads_that_arrive_during_a_round_share_the_next_one() {
        let rounds = ReadRounds::default();
        let (end_first, first) = round();
        let (end_second, second) = round();
        let mut first = pin!(rounds.confirm(first));
        let mut second = pin!(rounds.confirm(second));
        let mut third = pin!(rounds.confirm(pending::<Outcome>()));
        assert_eq!([poll!(&mut first), poll!(&mut second), poll!(&mut third)], [Pending; 3]);

        end_first.send(Ok(())).unwrap();
        assert_eq!([poll!(&mut first), poll!(&mut second), poll!(&mut third)], [Ready(Ok(())), Pending, Pending]);
        end_second.send(Ok(())).unwrap();
        assert_eq!([poll!(&mut second), poll!(&mut third)], [Ready(Ok(())); 2]);
        assert_eq!(rounds.confirm(ready(Err("deposed"))).await, Err("deposed"), "a later read needs its own round");
    }

    #[tokio::test(start_paused = true)]
    async fn read_does_not_wait_for_a_round_that_has_stalled() {
        let rounds = ReadRounds::default();
        let mut stalled = pin!(rounds.confirm(pending::<Outcome>()));
        assert_eq!(poll!(&mut stalled), Pending);
        let own = rounds.confirm(ready(Err("own round")));
        assert_eq!(tiebeam_world::timeout(2 * SHARING_TIMEOUT, own).await, Ok(Err("own round")));
    }

    #[tokio::test(start_paused = true)]
    async fn round_that_fails_or_is_cancelled_confirms_nobody() {
        let rounds = ReadRounds::default();
        let mut cancelled = Box::pin(rounds.confirm(pending::<Outcome>()));
        let mut second = pin!(rounds.confirm(ready(Err("second"))));
        let mut third = pin!(rounds.confirm(ready(Err("third"))));
        assert_eq!([poll!(&mut cancelled), poll!(&mut second), poll!(&mut third)], [Pending; 3]);
        drop(cancelled);
        assert_eq!([second.await, third.await], [Err("second"), Err("third")]);
    }
}
