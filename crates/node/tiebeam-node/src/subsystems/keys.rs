//! Runs the key store.

#[cfg(feature = "node")]
mod backup;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::Strategy;
use tiebeam_admin::{Operations, operations};
use tiebeam_api::ExpectedGroup;
use tiebeam_kv::KvState;
use tiebeam_log::{Founding, Group, GroupConfig};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, ReplicaError, Replicas, Subsystem, Subtree, Tree, task, try_task};
use tiebeam_wire::{GroupId, NodeId};

#[cfg(feature = "node")]
pub(super) use self::backup::KeyBackup;
use crate::handle::Handle;

/// The subsystem of keys and settings. Every node serves their operations and pages; a core also has a replica.
pub(crate) struct KeyStore {
    handle: Handle,
    /// `None` on an edge.
    replicas: Option<Replicas>,
}

impl KeyStore {
    pub(crate) fn new(handle: &Handle, replicas: Option<Replicas>) -> Self {
        Self { handle: handle.clone(), replicas }
    }

    fn meta(&self) -> Option<Group<KvState>> {
        self.replicas.as_ref()?.get(GroupId::META)
    }
}

impl Subsystem for KeyStore {
    fn open(&self) -> BoxFuture<'_, Result<(), ReplicaError>> {
        async move {
            let Some(replicas) = &self.replicas else { return Ok(()) };
            let founding = if replicas.is_founder() {
                Founding::Everyone
            } else if replicas.found_at_start().contains(&GroupId::META) {
                Founding::Never
            } else {
                tracing::debug!("this core is a spare without data, so it opens `meta` only when it is added");
                return Ok(());
            };
            open_meta(replicas, replicas.founders().to_vec(), founding).await
        }
        .boxed()
    }

    fn supervise(&mut self, tree: &Tree) {
        let Some(replicas) = self.replicas.clone() else { return };
        let keys = Subtree::new("keys", Strategy::OneForOne);

        // A spare core gets its replica when it is added.
        if self.meta().is_none() {
            let layout = self.handle.context.layout.clone();
            let replicas = replicas.clone();
            keys.child(try_task("join", move || {
                let layout = layout.clone();
                let replicas = replicas.clone();
                async move {
                    let voters = layout.wait_until_member().await.into_iter().collect();
                    open_meta(&replicas, voters, Founding::Never).await
                }
            }));
        }

        #[cfg(feature = "durable")]
        {
            let replicas = replicas.clone();
            let handle = self.handle.clone();
            keys.child(task("setting-changes", move || store_setting_changes(replicas.clone(), handle.clone())));
        }

        // With topics, their host reports that the core has opened all its replicas.
        #[cfg(not(feature = "durable"))]
        {
            let replicas = replicas.clone();
            keys.child(task("start", move || finish_opening(replicas.clone())));
        }

        keys.child(task("leases", move || {
            let replicas = replicas.clone();
            async move { tiebeam_kv::expire_leases(replicas.wait_for(GroupId::META).await).await }
        }));
        tree.branch(Branch::Storage).subtree(&keys);
    }

    fn measure(&self, scrape: &mut Scrape) {
        self.handle.context.kv.measure(scrape);
        if let Some(meta) = self.meta() {
            meta.read(|keys| keys.measure(scrape));
        }
    }

    fn expected_groups(&self) -> BoxFuture<'_, Vec<ExpectedGroup>> {
        let layout = self.handle.context.layout.layout();
        let meta = ExpectedGroup::new(GroupId::META.0, "meta", layout.voters.iter().map(|node| node.0));
        async { vec![meta] }.boxed()
    }

    fn operations(&self) -> Operations {
        operations::keys().merge(operations::settings())
    }

    #[cfg(feature = "node")]
    fn backup(&self) -> Option<std::sync::Arc<dyn tiebeam_subsystem::backup::BackupSource>> {
        Some(std::sync::Arc::new(KeyBackup(self.handle.context.kv.clone())))
    }

    #[cfg(feature = "node")]
    fn pages(&self) -> tiebeam_dashboard::Pages {
        tiebeam_dashboard::pages::keys()
    }
}

/// Stores the events about settings whenever this core leads the key store. Never returns.
#[cfg(feature = "durable")]
async fn store_setting_changes(replicas: Replicas, handle: Handle) {
    let meta = replicas.wait_for::<KvState>(GroupId::META).await;
    loop {
        let term = meta.wait_until_leader().await;
        tokio::select! {
            biased;
            () = meta.deposed(term) => {}
            () = handle.events().store_setting_changes(&handle.context.kv) => {}
        }
    }
}

#[cfg(not(feature = "durable"))]
async fn finish_opening(replicas: Replicas) {
    replicas.wait_for::<KvState>(GroupId::META).await;
    replicas.groups().finish_opening();
}

async fn open_meta(replicas: &Replicas, members: Vec<NodeId>, founding: Founding) -> Result<(), ReplicaError> {
    let config = GroupConfig { founding, ..GroupConfig::fast() };
    tracing::debug!(?members, ?founding, "opening the replica of `meta`");
    replicas.open_with("meta".to_owned(), GroupId::META, members, config, KvState::of_cluster).await?;
    tracing::debug!("replica of `meta` is open");
    Ok(())
}
