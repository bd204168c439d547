use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::ops::Deref;

use serde::de::DeserializeOwned;

use super::Queue;
use super::error::QueueError;
use super::job::Job;
use super::options::{TakeOptions, WorkOptions};
use super::worker::Worker;
use crate::consumer::ProcessError;
use crate::group::decode_value;

/// A queue whose jobs are values of type `T`, as JSON; see [`TypedTopic::queue`](crate::TypedTopic::queue). It has all
/// methods of a [`Queue`].
///
/// A record that isn't the JSON of a `T` is rejected. One without a value counts as `null`.
pub struct TypedQueue<T> {
    queue: Queue,
    values: PhantomData<fn() -> T>,
}

impl<T> From<Queue> for TypedQueue<T> {
    fn from(queue: Queue) -> Self {
        Self { queue, values: PhantomData }
    }
}

impl<T> Clone for TypedQueue<T> {
    fn clone(&self) -> Self {
        self.queue.clone().into()
    }
}

impl<T> fmt::Debug for TypedQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.queue.fmt(f)
    }
}

impl<T> Deref for TypedQueue<T> {
    type Target = Queue;

    fn deref(&self) -> &Queue {
        &self.queue
    }
}

impl<T: DeserializeOwned> TypedQueue<T> {
    /// As [`Queue::take`], with the value of each job. Returns none also if all jobs that it got were rejected.
    ///
    /// # Errors
    /// As [`Queue::take`].
    pub async fn take(&self, options: TakeOptions) -> Result<Vec<(T, Job)>, QueueError> {
        let mut values = Vec::new();
        for job in self.queue.take(options).await? {
            match decode_value(&job) {
                Ok(value) => values.push((value, job)),
                // If this fails, the job is rejected at its next delivery.
                Err(error) => drop(self.queue.reject(job.receipt, &error.to_string()).await),
            }
        }
        Ok(values)
    }

    /// As [`Queue::work`], for values.
    ///
    /// # Errors
    /// As [`Queue::work`].
    pub async fn work<H, F>(&self, handler: H) -> Result<Worker, QueueError>
    where
        H: Fn(T) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), ProcessError>> + Send + 'static,
    {
        self.work_with(WorkOptions::default(), move |value, _| handler(value)).await
    }

    /// As [`TypedQueue::work`], with options. The handler also gets the job, with its key and its deliveries.
    ///
    /// # Errors
    /// As [`Queue::work`].
    pub async fn work_with<H, F>(&self, options: WorkOptions, handler: H) -> Result<Worker, QueueError>
    where
        H: Fn(T, Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), ProcessError>> + Send + 'static,
    {
        let decode_and_handle = move |job: Job| {
            let handled = decode_value(&job).map(|value| handler(value, job));
            async move { handled?.await }
        };
        self.queue.work_with(options, decode_and_handle).await
    }
}
