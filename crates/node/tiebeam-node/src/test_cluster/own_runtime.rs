//! A tokio runtime for one node, so that the node's tasks end with it, also those that an application has spawned.

use std::io;

use tiebeam_world::TaskError;
use tokio::runtime::{Builder, Runtime};

/// With one, a task that blocks would stop the node's heartbeats.
const WORKERS: usize = 2;

/// Unlike tokio's own, this runtime may be dropped in async code.
pub(super) struct OwnRuntime(Option<Runtime>);

impl OwnRuntime {
    pub(super) fn new(node: &str) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(WORKERS).thread_name(node).enable_all().build()?;
        Ok(Self(Some(runtime)))
    }

    /// Runs `work` on this runtime, and passes its panic on.
    pub(super) async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let task = {
            let _entered = self.0.as_ref().map(Runtime::enter);
            tiebeam_world::spawn("test.node", work)
        };
        match task.await {
            Ok(result) => result,
            Err(TaskError::Panicked(message)) => panic!("{message}"),
            Err(TaskError::Aborted) => unreachable!("the runtime is borrowed, and nobody aborts the task"),
        }
    }
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
