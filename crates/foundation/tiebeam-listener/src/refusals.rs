//! Tells clients that a listener has no room for them.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// Limits the connections that stay open only to be refused, since each takes a file descriptor too.
#[derive(Debug)]
pub struct Refusals(Arc<Semaphore>);

impl Refusals {
    /// Lets `max` refusals run at the same time.
    #[must_use]
    pub fn new(max: usize) -> Self {
        Self(Arc::new(Semaphore::new(max)))
    }

    /// Runs `refuse` as a task called `name`; it needs a timeout of its own. If too many refusals run, drops it and so
    /// closes its connection without an answer.
    pub fn spawn(&self, name: &'static str, refuse: impl Future<Output = ()> + Send + 'static) {
        let Ok(permit) = Arc::clone(&self.0).try_acquire_owned() else {
            tracing::debug!(task = name, "connection closed without an answer: too many others are being refused");
            return;
        };

        drop(tiebeam_world::spawn(name, async move {
            let _permit = permit;
            refuse.await;
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    const REFUSAL_TIME: Duration = Duration::from_secs(1);

    /// Returns a client, which gets either an answer or an error.
    fn refuse_slowly(refusals: &Refusals) -> oneshot::Receiver<()> {
        let (answer, client) = oneshot::channel();
        refusals.spawn("test.refusal", async move {
            tiebeam_world::sleep(REFUSAL_TIME).await;
            answer.send(()).unwrap();
        });
        client
    }

    #[tokio::test(start_paused = true)]
    async fn client_gets_no_answer_while_too_many_others_are_refused() {
        let refusals = Refusals::new(1);
        let first = refuse_slowly(&refusals);
        assert!(refuse_slowly(&refusals).await.is_err());
        assert!(first.await.is_ok());

        tiebeam_world::sleep(REFUSAL_TIME).await;
        assert!(refuse_slowly(&refusals).await.is_ok());
    }
}
