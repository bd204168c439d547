//! Gives each instance with `process.node` the identity and the configuration of a hosted node.
//!
//! An instance takes the lowest free slot, from which its id follows. So updates don't add ever more ids to the
//! cluster.

use std::collections::BTreeMap;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;
use std::{fmt, fs, io};

use tiebeam_cluster::{Cluster, Member, QuorumStatus};
use tiebeam_subsystem::Context;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::{TaskGuard, blocking_io, error_chain, lock, sleep};

use crate::disk::{Owner, create_readable_dir, remove_dir, write_private};
use crate::error::PrepareError;

const NODES_DIR: &str = "nodes";
const DATA_DIR: &str = "data";

/// How often the files of a hosted node follow the certificate, the cookie and the revocations of its host.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Describes the node in a slot. The arguments are the slot, the directory of its files, and its data directory.
pub type NodeTemplate = Arc<dyn Fn(u64, &Path, &Path) -> io::Result<NodeFiles> + Send + Sync>;

/// What a hosted node needs to start.
pub struct NodeFiles {
    /// The id of the node.
    pub node: NodeId,
    /// The variables by which its program finds the files.
    pub environment: Vec<(&'static str, String)>,
    /// The names and contents of the files.
    pub files: Vec<(&'static str, String)>,
    /// Changes when the files must be replaced. They themselves differ each time, since they have a new key.
    pub fingerprint: String,
}

/// Omits the key and the cookie.
impl fmt::Debug for NodeFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeFiles").field("node", &self.node).finish_non_exhaustive()
    }
}

/// The slots of this host.
#[derive(Default)]
pub(crate) struct HostedNodes {
    template: OnceLock<NodeTemplate>,
    slots: Mutex<BTreeMap<u64, Weak<()>>>,
}

/// The node of one run of an instance. Its slot is taken while this value exists.
pub(crate) struct HostedNode {
    environment: Vec<(&'static str, String)>,
    readiness: Readiness,
    _refresh: TaskGuard,
}

/// Checks whether a hosted node has joined the cluster.
#[derive(Clone)]
pub(crate) struct Readiness {
    context: Context,
    node: NodeId,
    /// An earlier process in the slot, whose end the cluster may not have noticed yet.
    predecessor: Option<Incarnation>,
    record: Arc<TrackRecord>,
}

/// Why a hosted node fails a check.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NodeNotReady {
    #[error("its node waits for the cores")]
    NoCores,
    #[error("its node isn't ready: {0}")]
    Reported(String),
    #[error("its node isn't connected to the cluster")]
    Disconnected,
}

/// What an instance has shown so far, which decides how strictly its node is checked.
#[derive(Default)]
struct TrackRecord {
    /// Its version is known to be good.
    is_proven: AtomicBool,
    /// From then on it only has to be connected, since a program may serve while its node waits for the cores.
    has_been_ready: AtomicBool,
}

struct Slot {
    number: u64,
    dir: PathBuf,
    owner: Option<Owner>,
    template: NodeTemplate,
    written: Mutex<Option<String>>,
    _taken: Arc<()>,
}

impl HostedNodes {
    pub(crate) fn set_template(&self, template: NodeTemplate) {
        self.template.get_or_init(|| template);
    }

    /// Returns the lowest free slot, and the value that keeps it.
    fn take_slot(&self) -> (u64, Arc<()>) {
        let mut slots = lock(&self.slots);
        slots.retain(|_, taken| taken.strong_count() > 0);

        let mut number = 1;
        while slots.contains_key(&number) {
            number += 1;
        }

        let taken = Arc::new(());
        slots.insert(number, Arc::downgrade(&taken));
        (number, taken)
    }

    /// Takes a slot, and writes the files with which a program joins the cluster. `owner` is the user that it runs as.
    pub(crate) async fn prepare(
        &self,
        context: &Context,
        services_dir: PathBuf,
        owner: Option<Owner>,
    ) -> Result<HostedNode, PrepareError> {
        let failed = |error: io::Error| PrepareError::Identity { error };
        let template = Arc::clone(self.template.get().ok_or(PrepareError::CannotHostNodes)?);

        let (number, taken) = self.take_slot();
        let dir = std::path::absolute(services_dir).map_err(failed)?.join(NODES_DIR).join(number.to_string());
        let slot = Arc::new(Slot { number, dir, owner, template, written: Mutex::default(), _taken: taken });

        let first = Arc::clone(&slot);
        let files = blocking_io(move || first.create_dirs().and_then(|()| first.write())).await;
        let NodeFiles { node, environment, .. } = files.map_err(failed)?;

        let predecessor = member(&context.cluster, node).map(|member| member.incarnation);
        let readiness = Readiness { context: context.clone(), node, predecessor, record: Arc::default() };
        let refresh = tiebeam_world::spawn("agent.hosted", slot.refresh()).into_guard();
        Ok(HostedNode { environment, readiness, _refresh: refresh })
    }
}

impl HostedNode {
    pub(crate) fn environment(&self) -> Vec<(&'static str, String)> {
        self.environment.clone()
    }

    pub(crate) fn readiness(&self) -> Readiness {
        self.readiness.clone()
    }
}

impl Readiness {
    pub(crate) fn set_proven(&self) {
        self.record.is_proven.store(true, Ordering::Relaxed);
    }

    pub(crate) fn check(&self) -> Result<(), NodeNotReady> {
        let Context { cluster, availability, .. } = &self.context;
        if !matches!(cluster.quorum_status(), QuorumStatus::Majority) || availability.outage().is_some() {
            return self.record.check_without_cores();
        }
        let is_current = |member: &Member| member.live && Some(member.incarnation) != self.predecessor;
        self.record.check(member(cluster, self.node).filter(is_current).map(|member| member.info.readiness))
    }
}

impl TrackRecord {
    /// No node is ready without the cores, and a restart wouldn't help. But an outage must not let a new version pass.
    fn check_without_cores(&self) -> Result<(), NodeNotReady> {
        if self.is_proven.load(Ordering::Relaxed) || self.has_been_ready.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(NodeNotReady::NoCores)
    }

    /// `reported` is `None` while the node isn't connected.
    fn check(&self, reported: Option<tiebeam_cluster::Readiness>) -> Result<(), NodeNotReady> {
        match reported {
            Some(_) if self.has_been_ready.load(Ordering::Relaxed) => Ok(()),
            Some(tiebeam_cluster::Readiness::Ready) => {
                self.has_been_ready.store(true, Ordering::Relaxed);
                Ok(())
            }
            Some(tiebeam_cluster::Readiness::NotReady(reason)) => Err(NodeNotReady::Reported(reason)),
            _ => Err(NodeNotReady::Disconnected),
        }
    }
}

impl Slot {
    /// Keeps the data directory of the same user, which has the node's last incarnation and its copy of the settings.
    fn create_dirs(&self) -> io::Result<()> {
        create_readable_dir(&self.dir)?;
        let own = fs::metadata(&self.dir)?;
        let (user, group) = self.owner.unwrap_or_else(|| (own.uid(), own.gid()));

        let data = self.dir.join(DATA_DIR);
        if fs::metadata(&data).is_ok_and(|data| data.uid() == user) {
            return Ok(());
        }

        remove_dir(&data)?;
        fs::DirBuilder::new().mode(0o700).create(&data)?;
        if self.owner.is_some() { chown(&data, Some(user), Some(group)) } else { Ok(()) }
    }

    fn write(&self) -> io::Result<NodeFiles> {
        let node = (self.template)(self.number, &self.dir, &self.dir.join(DATA_DIR))?;
        let mut written = lock(&self.written);
        if written.as_ref() != Some(&node.fingerprint) {
            for (name, text) in &node.files {
                write_private(&self.dir.join(name), text.as_bytes(), self.owner)?;
            }
            *written = Some(node.fingerprint.clone());
        }
        Ok(node)
    }

    async fn refresh(self: Arc<Self>) {
        let mut has_failed = false;
        loop {
            sleep(REFRESH_INTERVAL).await;
            let slot = Arc::clone(&self);
            let result = blocking_io(move || slot.write()).await;
            if !has_failed && let Err(error) = &result {
                let error = error_chain(error);
                tracing::warn!(slot = self.number, error, "files of a hosted node can't be updated; trying again");
            }
            has_failed = result.is_err();
        }
    }
}

fn member(cluster: &Cluster, node: NodeId) -> Option<Member> {
    cluster.members().into_iter().find(|member| member.node == node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_excuses_only_a_version_that_has_worked() {
        let new = TrackRecord::default();
        assert!(new.check_without_cores().is_err());
        new.check(Some(tiebeam_cluster::Readiness::Ready)).unwrap();
        assert_eq!(new.check_without_cores(), Ok(()));
        let restarted = TrackRecord { is_proven: AtomicBool::new(true), ..TrackRecord::default() };
        assert_eq!(restarted.check_without_cores(), Ok(()));
        assert!(restarted.check(None).is_err());
    }

    #[test]
    fn lowest_free_slot_is_taken() {
        let nodes = HostedNodes::default();
        let first = nodes.take_slot();
        let second = nodes.take_slot();
        assert_eq!((first.0, second.0), (1, 2));
        drop(first);
        let again = nodes.take_slot();
        assert_eq!((again.0, nodes.take_slot().0), (1, 3));
    }
}
