use std::future::Future;

use super::process::{TaskProcess, Work};
use super::stream::{StreamConfig, TaskStream};
use super::{Task, TaskError};
use crate::{Addr, ChildError, DynamicSupervisor, Pid};

/// Supervises tasks that are not linked to the actors that started them. Start it with a
/// [`DynamicSpec`](crate::DynamicSpec), whose `children_max` limits the number of tasks. Keep its `restart` policy
/// [`Temporary`](crate::Restart::Temporary), because the work of a task runs only once.
///
/// When the supervisor ends, it stops its tasks according to its `shutdown` policy.
pub type TaskSupervisor = DynamicSupervisor<TaskProcess>;

impl Addr<TaskSupervisor> {
    /// Runs `work` in a child of the supervisor. If it fails, only the returned task reports the error. The caller may
    /// end before the task does.
    ///
    /// # Errors
    /// [`TaskError::Start`] with [`ChildError::TooMany`], [`ChildError::Start`] or [`ChildError::Call`].
    pub async fn async_nolink<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<Task<T>, TaskError> {
        let (work, handle) = Work::new(work);
        self.start_child(work).await?;
        Task::of(handle)
    }

    /// Runs `work` without a result in a child of the supervisor.
    ///
    /// # Errors
    /// [`ChildError::TooMany`], [`ChildError::Start`] or [`ChildError::Call`].
    pub async fn start(&self, work: impl Future<Output = ()> + Send + 'static) -> Result<Pid, ChildError> {
        Ok(self.start_child(Work::new(work).0).await?.pid())
    }

    /// Runs a task for each item, as [`Task::stream`] does, in children of the supervisor. A task that panics yields
    /// [`TaskError::Exit`], and the others continue.
    pub fn async_stream<I, T, F>(
        &self,
        items: I,
        config: StreamConfig,
        mut work: impl FnMut(I::Item) -> F + Send + 'static,
    ) -> TaskStream<T>
    where
        I: IntoIterator<IntoIter: Send + 'static>,
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let supervisor = self.clone();
        TaskStream::new(items, config, move |item| {
            let supervisor = supervisor.clone();
            let work = work(item);
            async move { supervisor.async_nolink(work).await }
        })
    }
}
