//! Takes back what a failed attempt has registered, so that the attempt can be repeated.
//!
//! A function that registers something beyond the life of its caller also calls [`record`]. That does nothing unless the
//! calling task runs within [`UndoLog::record_during`], as the start of an application does.

use std::fmt;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;

use crate::locks::lock;

tokio::task_local! {
    static CURRENT: Attempt;
}

/// The steps that take back the registrations of an attempt. Clones share them.
#[derive(Clone, Default)]
pub struct UndoLog {
    steps: Arc<Mutex<Vec<Step>>>,
}

#[derive(Clone)]
struct Attempt {
    log: UndoLog,
    is_own_code: Arc<dyn Fn() -> bool + Send + Sync>,
}

struct Step {
    /// The kind of registration, for the log.
    what: &'static str,
    undo: BoxFuture<'static, ()>,
}

/// Notes how to take back a registration, if the calling task is within an attempt. Only then is `undo` called, and its
/// future runs only if the attempt fails.
pub fn record<F: Future<Output = ()> + Send + 'static>(what: &'static str, undo: impl FnOnce() -> F) {
    if let Ok(Attempt { log, is_own_code }) = CURRENT.try_with(Attempt::clone)
        && is_own_code()
    {
        let step = Step { what, undo: Box::pin(undo()) };
        lock(&log.steps).push(step);
    }
}

impl UndoLog {
    /// Runs `work`, and collects what it registers. Tasks that it starts register on their own account.
    ///
    /// An actor that `work` calls or starts may run within the same task. `is_own_code` tells the two apart.
    pub async fn record_during<T>(
        &self,
        is_own_code: impl Fn() -> bool + Send + Sync + 'static,
        work: impl Future<Output = T>,
    ) -> T {
        let attempt = Attempt { log: self.clone(), is_own_code: Arc::new(is_own_code) };
        CURRENT.scope(attempt, work).await
    }

    /// Keeps the registrations so far for good.
    pub fn keep(&self) {
        let steps = std::mem::take(&mut *lock(&self.steps));
        drop(steps);
    }

    /// Takes the registrations back, the last one first. If the future is dropped, the next call does the remaining ones.
    pub async fn undo(&self) {
        loop {
            let Some(Step { what, undo }) = lock(&self.steps).pop() else { return };
            tracing::debug!(what, "taking back a registration of a failed attempt");
            undo.await;
        }
    }
}

impl fmt::Debug for UndoLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UndoLog").field("steps", &lock(&self.steps).len()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Undone = Arc<Mutex<Vec<&'static str>>>;

    fn register(what: &'static str, undone: &Undone) {
        let undone = Arc::clone(undone);
        record(what, || async move { lock(&undone).push(what) });
    }

    #[tokio::test]
    async fn only_the_attempts_own_registrations_are_undone_the_last_one_first() {
        let undone = Undone::default();
        let log = UndoLog::default();

        register("before", &undone);
        log.record_during(|| true, async { register("kept", &undone) }).await;
        log.keep();
        log.record_during(|| false, async { register("of an actor", &undone) }).await;
        log.record_during(|| true, async {
            register("first", &undone);
            let of_task = Arc::clone(&undone);
            crate::spawn("test.other", async move { register("of another task", &of_task) }).await.unwrap();
            register("second", &undone);
        })
        .await;
        assert_eq!(*lock(&undone), [""; 0]);

        log.undo().await;
        log.undo().await;
        assert_eq!(*lock(&undone), ["second", "first"]);
    }
}
