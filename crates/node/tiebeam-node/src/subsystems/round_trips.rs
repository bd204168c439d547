//! Tests that the subsystems restore what they have exported, with a repository in memory.

mod dead_letters;
mod delays;
mod durable_actors;
mod events;
mod keys;
mod topics;
mod transactions;
mod workflows;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use tempfile::TempDir;
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, Piece, Restore, RestoreScope};
use tiebeam_testkit::until;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::lock;

use crate::local::{self, Ports};
use crate::{Application, Config, Handle, Node};

/// Long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Is called with the name of each piece that is written or read, and may fail that.
type Hook = Box<dyn Fn(String) -> BoxFuture<'static, Result<(), BackupError>> + Send + Sync>;

/// The pieces of one source in one backup.
#[derive(Default)]
struct Saved {
    pieces: Mutex<BTreeMap<String, Bytes>>,
    previous: BTreeMap<String, Bytes>,
    /// The pieces that were put, and not kept.
    written: Mutex<Vec<Bytes>>,
    counts: Mutex<BTreeMap<&'static str, u64>>,
    hook: Option<Hook>,
    prepared: Mutex<Option<Box<dyn Any + Send>>>,
}

impl Saved {
    /// Begins the next backup.
    fn next(&self) -> Self {
        Self { previous: lock(&self.pieces).clone(), ..Self::default() }
    }

    async fn export(self, source: &dyn BackupSource) -> Self {
        source.prepare_export(&self).await.unwrap();
        source.export(&self).await.unwrap();
        self
    }

    async fn restore(&self, source: &dyn BackupSource, scope: RestoreScope) -> Result<(), BackupError> {
        let restore = Restore::new(tiebeam_world::random(), scope);
        source.check_restore(self, &restore).await?;
        source.restore(self, &restore).await?;
        source.finish_restore(&restore).await
    }

    /// Returns the size of what the source has read.
    fn read_bytes(&self) -> usize {
        lock(&self.written).iter().map(Bytes::len).sum()
    }

    /// Returns the size of what a repository would send: the contents that the previous backup lacks.
    fn new_bytes(&self) -> usize {
        lock(&self.written).iter().filter(|new| !self.previous.values().any(|old| old == *new)).map(Bytes::len).sum()
    }

    fn counted(&self, unit: &str) -> u64 {
        lock(&self.counts).get(unit).copied().unwrap_or(0)
    }

    async fn call_hook(&self, name: &str) -> Result<(), BackupError> {
        let Some(hook) = &self.hook else { return Ok(()) };
        hook(name.to_owned()).await
    }
}

fn list(pieces: &BTreeMap<String, Bytes>, prefix: &str) -> Vec<Piece> {
    let found = pieces.iter().filter(|(name, _)| name.starts_with(prefix));
    found.map(|(name, bytes)| Piece::new(name, bytes.len() as u64)).collect()
}

impl BackupWriter for Saved {
    fn previous(&self, prefix: &str) -> Vec<Piece> {
        list(&self.previous, prefix)
    }

    fn keep(&self, name: &str) -> bool {
        self.previous.get(name).map(|bytes| lock(&self.pieces).insert(name.to_owned(), bytes.clone())).is_some()
    }

    fn put(&self, name: String, data: Bytes) -> BoxFuture<'_, Result<(), BackupError>> {
        Box::pin(async move {
            self.call_hook(&name).await?;
            lock(&self.written).push(data.clone());
            lock(&self.pieces).insert(name, data);
            Ok(())
        })
    }

    fn set_prepared(&self, prepared: Box<dyn Any + Send>) {
        *lock(&self.prepared) = Some(prepared);
    }

    fn take_prepared(&self) -> Option<Box<dyn Any + Send>> {
        lock(&self.prepared).take()
    }

    fn count(&self, unit: &'static str, count: u64) {
        *lock(&self.counts).entry(unit).or_default() += count;
    }

    fn report(&self, _: String) {}
}

impl BackupReader for Saved {
    fn list(&self, prefix: &str) -> Vec<Piece> {
        list(&lock(&self.pieces), prefix)
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Bytes, BackupError>> {
        Box::pin(async move {
            self.call_hook(name).await?;
            lock(&self.pieces).get(name).cloned().ok_or_else(|| BackupError::Damaged(format!("no piece {name}")))
        })
    }

    fn report(&self, _: String) {}
}

/// A new cluster in this process. The nodes of the test kit won't do: their types are of another build of this crate.
struct Cores {
    nodes: Vec<Node>,
    configs: Vec<Config>,
    _dir: TempDir,
}

impl Cores {
    async fn start(cores: usize, apps: &[std::sync::Arc<dyn Application>]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let sections: String = apps.iter().map(|app| format!("[apps.{}]\n", app.name())).collect();
        let load = |node: local::LocalNode| {
            let mut config = Config::load(&node.config, []).unwrap();
            config.node.drain_ms = 0;
            config
        };
        let laid_out = local::lay_out(dir.path(), cores, 0, Ports::Free, |_| sections.clone()).unwrap();
        let configs: Vec<Config> = laid_out.into_iter().map(load).collect();
        let started =
            join_all(configs.iter().map(|config| crate::start_with_config(config.clone(), apps.to_vec()))).await;
        let nodes: Vec<Node> = started.into_iter().map(Result::unwrap).collect();
        until("all cores have version 3", async || {
            nodes.iter().all(|node| node.handle().cluster().version() >= ClusterVersion::V3)
        })
        .await;
        Self { nodes, configs, _dir: dir }
    }

    /// Returns the last core, which leads only some of the groups.
    fn handle(&self) -> &Handle {
        self.nodes.last().unwrap().handle()
    }

    async fn stop(self) {
        join_all(self.nodes.into_iter().map(Node::stop)).await;
    }
}

fn assert_refused(result: Result<(), BackupError>, part: &str) {
    assert!(matches!(&result, Err(BackupError::Refused(why)) if why.contains(part)), "{result:?}");
}
