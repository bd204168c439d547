//! The threads that proxy connections. Each keeps a client's connection together with the one to its instance.
//!
//! They are shards of their own, so that busy services delay neither Raft nor actors.

use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiebeam_world::shards::Shards;
use tokio::net::TcpStream;

/// Hands out work to the threads in turn. They start with the first task, so a node without services has none.
#[derive(Debug, Default)]
pub(crate) struct ProxyThreads {
    shards: OnceLock<Arc<Shards>>,
    spawned: AtomicUsize,
}

impl ProxyThreads {
    pub(crate) fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let shards = self.shards.get_or_init(|| Shards::of_kind("proxy"));
        let next = self.spawned.fetch_add(1, Ordering::Relaxed) % shards.count();
        drop(shards.spawn(next, name, task));
    }

    /// Passes an accepted connection to `serve`, on the next thread.
    pub(crate) fn serve<F>(
        &self,
        name: &'static str,
        stream: TcpStream,
        serve: impl FnOnce(TcpStream) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let task = async move {
            match adopt(stream) {
                Ok(stream) => serve(stream).await,
                Err(error) => tracing::debug!(%error, "connection is closed: its thread can't watch it"),
            }
        };
        self.spawn(name, task.boxed());
    }
}

/// Lets the current thread watch `stream`. Otherwise each of its events would wake the thread that has opened it.
pub(crate) fn adopt(stream: TcpStream) -> std::io::Result<TcpStream> {
    TcpStream::from_std(stream.into_std()?)
}
