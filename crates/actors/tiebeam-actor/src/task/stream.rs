use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::thread::available_parallelism;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream, Stream};

use super::{Task, TaskError};
use crate::{CALL_TIMEOUT, Starter};

/// Configures a stream of tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamConfig {
    /// The largest number of tasks that run at the same time. The next item is taken when the result of a task was
    /// received. At least 1. Default: the number of cores.
    pub concurrency_max: u32,
    /// Whether the results keep the order of the items. Then a slow task delays the results behind it. Otherwise
    /// results are returned as soon as they are available. Default `true`.
    pub is_ordered: bool,
    /// The timeout of each task. Default 5 s.
    pub timeout: Duration,
    /// What to do with the stream when a task exceeds its timeout. Default [`OnTimeout::End`].
    pub on_timeout: OnTimeout,
}

/// Selects what happens to a stream when one of its tasks exceeds the timeout. In either case the task is cancelled,
/// and its result is [`TaskError::Timeout`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OnTimeout {
    /// The stream ends with this result, and the running tasks are cancelled.
    End,
    /// The stream continues. Elixir's `kill_task`.
    KillTask,
}

/// The results of a stream of tasks. It makes progress only while it is polled. Dropping it cancels the running tasks.
///
/// It holds at most [`StreamConfig::concurrency_max`] tasks and results.
#[must_use = "a stream does nothing until it is polled"]
pub struct TaskStream<T> {
    /// `None` after the stream has ended before all items were processed.
    results: Option<BoxStream<'static, Result<T, TaskError>>>,
    on_timeout: OnTimeout,
}

impl Default for StreamConfig {
    fn default() -> Self {
        let cores = available_parallelism().map_or(1, |cores| u32::try_from(cores.get()).unwrap_or(u32::MAX));
        Self { concurrency_max: cores, is_ordered: true, timeout: CALL_TIMEOUT, on_timeout: OnTimeout::End }
    }
}

impl<T: Send + 'static> Task<T> {
    /// Runs a task for each item and returns a stream of the results. Each task is linked as by [`Task::spawn`].
    ///
    /// If a task panics, the parent of `starter` receives an exit signal. If the parent traps exits, the stream also
    /// contains [`TaskError::Exit`], and the other tasks continue.
    pub fn stream<I, F>(
        starter: Starter,
        items: I,
        config: StreamConfig,
        mut work: impl FnMut(I::Item) -> F + Send + 'static,
    ) -> TaskStream<T>
    where
        I: IntoIterator<IntoIter: Send + 'static>,
        F: Future<Output = T> + Send + 'static,
    {
        TaskStream::new(items, config, move |item| Self::spawn(starter.clone(), work(item)))
    }
}

impl<T: Send + 'static> TaskStream<T> {
    pub(super) fn new<I, F>(
        items: I,
        config: StreamConfig,
        mut start: impl FnMut(I::Item) -> F + Send + 'static,
    ) -> Self
    where
        I: IntoIterator<IntoIter: Send + 'static>,
        F: Future<Output = Result<Task<T>, TaskError>> + Send + 'static,
    {
        let StreamConfig { concurrency_max, is_ordered, timeout, on_timeout } = config;
        let results = stream::iter(items).map(move |item| {
            let started = start(item);
            async move {
                let mut task = CancelOnDrop(started.await?);
                let outcome = tiebeam_world::timeout(timeout, &mut task.0.outcome).await;
                outcome.unwrap_or(Err(TaskError::Timeout))
            }
        });
        let concurrency = concurrency_max.max(1) as usize;
        let results = if is_ordered {
            results.buffered(concurrency).boxed()
        } else {
            results.buffer_unordered(concurrency).boxed()
        };
        Self { results: Some(results), on_timeout }
    }

    /// Returns the next result. Returns `None` after the last item, or after a timeout that ended the stream.
    pub async fn next(&mut self) -> Option<Result<T, TaskError>> {
        StreamExt::next(self).await
    }
}

/// Cancels its task when dropped. Has no effect on a finished task.
struct CancelOnDrop<T>(Task<T>);

impl<T> Drop for CancelOnDrop<T> {
    fn drop(&mut self) {
        self.0.cancel.trigger();
    }
}

impl<T> Stream for TaskStream<T> {
    type Item = Result<T, TaskError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(results) = &mut self.results else { return Poll::Ready(None) };
        let next = ready!(results.poll_next_unpin(cx));
        if self.on_timeout == OnTimeout::End && matches!(next, Some(Err(TaskError::Timeout))) {
            self.results = None;
        }
        Poll::Ready(next)
    }
}

impl<T> fmt::Debug for TaskStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskStream").field("on_timeout", &self.on_timeout).finish_non_exhaustive()
    }
}
