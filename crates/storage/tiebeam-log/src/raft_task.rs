//! Runs the tasks of openraft, so that a wait for a Raft core that has ended can't be cancelled.
//!
//! A call that finds the channels of a core closed joins the core's task. If that call is cancelled meanwhile, all
//! later ones panic (`join_core_task` in openraft). The channels close during the task's last poll, so the join of a
//! core waits for the current poll instead of returning `Pending`. Other joins don't: their task may be in a read that
//! hangs.

use std::any::TypeId;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use futures::FutureExt as _;
use futures::future::{BoxFuture, poll_fn};
use openraft::errors::{Fatal, Infallible};
use tiebeam_world::lock;

use crate::type_config::RaftTypes;

/// The result of a core's task, and of no other.
type CoreResult = Result<Infallible, Fatal<RaftTypes>>;

/// Why a task has no result.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("task has panicked")]
    Panicked,
    #[error("task has ended with its runtime")]
    Cancelled,
}

/// The handle of a task. Dropping it detaches the task.
pub(crate) struct RaftTask<T> {
    /// Locked during each poll of the task.
    outcome: Arc<Mutex<Option<Result<T, JoinError>>>>,
    task: tokio::task::JoinHandle<()>,
}

impl<T: Send + 'static> RaftTask<T> {
    #[expect(clippy::disallowed_methods, reason = "these tasks have no names, and replicas report their panics")]
    pub(crate) fn spawn(future: BoxFuture<'static, T>) -> Self {
        let outcome = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&outcome);
        let mut future = AssertUnwindSafe(future).catch_unwind();
        let run: BoxFuture<'static, ()> = Box::pin(poll_fn(move |context| {
            let mut outcome = lock(&shared);
            let result = ready!(future.poll_unpin(context));
            *outcome = Some(result.map_err(|_| JoinError::Panicked));
            Poll::Ready(())
        }));
        Self { outcome, task: tokio::spawn(run) }
    }
}

impl<T: 'static> Future for RaftTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let is_core = TypeId::of::<T>() == TypeId::of::<CoreResult>();
        if is_core && let Some(outcome) = lock(&self.outcome).take() {
            return Poll::Ready(outcome);
        }
        // After an error there is no outcome.
        let _ = ready!(self.task.poll_unpin(context));
        Poll::Ready(lock(&self.outcome).take().unwrap_or(Err(JoinError::Cancelled)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn join_waits_for_the_result() {
        let (sender, receiver) = oneshot::channel();
        let mut task = RaftTask::spawn(receiver.boxed());
        assert!(futures::poll!(&mut task).is_pending());
        sender.send(7).unwrap();
        assert_eq!(task.await, Ok(Ok(7)));
    }

    /// Fails with tokio's own handle, which is pending until the thread of the task has caught the panic.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn join_is_never_pending_once_the_channels_of_a_core_are_closed() {
        let (sender, closed) = oneshot::channel::<()>();
        let task = RaftTask::<CoreResult>::spawn(Box::pin(async move {
            drop(sender);
            std::thread::park_timeout(Duration::from_millis(100));
            panic!("the core fails");
        }));
        closed.await.unwrap_err();
        assert!(matches!(task.now_or_never(), Some(Err(JoinError::Panicked))));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn join_of_another_task_does_not_wait_for_a_poll_that_hangs() {
        let (begin, begun) = oneshot::channel::<()>();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let mut task = RaftTask::spawn(Box::pin(async move {
            drop(begin);
            ended.recv_timeout(Duration::from_secs(30)).is_ok()
        }));
        begun.await.unwrap_err();
        assert!(futures::poll!(&mut task).is_pending());
        end.send(()).unwrap();
        assert_eq!(task.await, Ok(true));
    }
}
