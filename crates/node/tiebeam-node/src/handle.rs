#[cfg(feature = "durable")]
pub(crate) mod durable;
#[cfg(feature = "node")]
mod whole;

use std::sync::Arc;

use tiebeam_actor::{ChildError, ChildSpec, Strategy, System};
use tiebeam_cache::{Cache, CacheOptions, Caches, OpenCacheError};
use tiebeam_cluster::Cluster;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_kv::Kv;
use tiebeam_kv::settings::{LiveSettings, Settings};
use tiebeam_layout::LayoutManager;
use tiebeam_log::Client;
use tiebeam_resources::ResourceMonitor;
use tiebeam_rights::Rights;
use tiebeam_shared_data::SharedData;
use tiebeam_subsystem::{Branch, Context, Subtree, Tree};
use tiebeam_telemetry::Telemetry;
use tiebeam_telemetry::alerts::Alerts;
use tiebeam_world::undo;
use tokio::sync::OnceCell;

use crate::tasks::{BackgroundSection, Tasks};

/// The name of the supervisor for the children that a program starts outside its applications.
pub(crate) const PROGRAM: &str = "program";

/// Gives code on a node access to the cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) context: Context,
    pub(crate) caches: Caches,
    pub(crate) rights: Rights,
    /// Unlike the context's client, it refuses to change the cluster's own keys.
    kv: Kv,
    #[cfg(feature = "durable")]
    pub(crate) durable: durable::DurableClients,
    #[cfg(feature = "node")]
    pub(crate) whole: whole::WholeClients,
    tasks: Tasks,
    telemetry: Telemetry,
    alerts: Alerts,
    /// Supervises the children of the application that got this handle, or those of the program.
    pub(crate) supervisor: Subtree,
    /// Supervises the node's copy of the shared data.
    foundation: Subtree,
    /// Set from the start on a core.
    pub(crate) shared_data: Arc<OnceCell<SharedData>>,
}

impl Handle {
    pub(crate) fn new(context: Context, tree: &Tree, background: &BackgroundSection) -> Self {
        let telemetry = Telemetry::new(&context);
        #[cfg(feature = "durable")]
        let durable = durable::DurableClients::new(&context);

        Self {
            #[cfg(feature = "node")]
            whole: whole::WholeClients::new(&context, &durable),
            #[cfg(feature = "durable")]
            durable,
            kv: crate::own_keys::protect(&context.kv),
            caches: Caches::new(context.kv.clone(), context.cluster.clone()),
            rights: Rights::new(context.kv.clone(), context.cluster.clone()),
            alerts: Alerts::new(&context, telemetry.samples().clone()),
            telemetry,
            supervisor: Subtree::new(PROGRAM, Strategy::OneForOne),
            foundation: tree.branch(Branch::Foundation).clone(),
            shared_data: Arc::default(),
            tasks: Tasks::new(Arc::clone(&context.name), context.system.clone(), background),
            context,
        }
    }

    /// Returns a handle whose children run under a new supervisor with the application's name.
    pub(crate) fn for_application(&self, name: &str) -> Self {
        Self { supervisor: Subtree::new(name, Strategy::OneForOne), ..self.clone() }
    }

    /// Returns the node's resource monitor, which tells whether the node [takes new work](ResourceMonitor::admit).
    #[must_use]
    pub const fn resources(&self) -> &ResourceMonitor {
        &self.context.resources
    }

    /// Returns the node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.context.name
    }

    /// Returns the node's actor system.
    #[must_use]
    pub const fn system(&self) -> &System {
        &self.context.system
    }

    /// Returns the cluster as the node sees it: members, groups, names, services.
    #[must_use]
    pub const fn cluster(&self) -> &Cluster {
        &self.context.cluster
    }

    /// Returns the recent metrics of the cluster, those of its programs included.
    #[must_use]
    pub const fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// Returns the alerts of the cluster, and their rules.
    #[must_use]
    pub const fn alerts(&self) -> &Alerts {
        &self.alerts
    }

    /// Returns the node's background tasks.
    #[must_use]
    pub const fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Returns the cluster's keys.
    #[must_use]
    pub const fn kv(&self) -> &Kv {
        &self.kv
    }

    /// Returns whether this node is a confined edge.
    pub(crate) fn is_confined(&self) -> bool {
        self.cluster().is_confined(self.cluster().node())
    }

    /// Returns the cluster's settings, as they apply to this node.
    #[must_use]
    pub fn settings(&self) -> Settings {
        Settings::new(self.kv().clone(), self.name())
    }

    /// Returns the settings in this node's memory, which are read without waiting and to which actors subscribe.
    #[must_use]
    pub const fn live_settings(&self) -> &LiveSettings {
        &self.context.settings
    }

    /// Returns this node's cache `name`, and creates it at the first call. It lasts until the node stops. Caches with
    /// the same name on other nodes get its invalidations.
    ///
    /// # Errors
    /// Returns [`OpenCacheError`], for instance if an earlier call had other types or options.
    pub fn cache<K: 'static, V: Clone + Send + Sync + 'static>(
        &self,
        name: &str,
        options: CacheOptions<V>,
    ) -> Result<Cache<K, V>, OpenCacheError> {
        self.caches.open(name, options)
    }

    /// Returns the counters, sets and maps that all nodes change at once. On an edge, the first call starts the node's
    /// copy. It waits until the copy has the data of the cores, or for 5 s if it reaches none.
    ///
    /// # Errors
    /// Returns [`ChildError`] if the node is stopping.
    pub async fn shared_data(&self) -> Result<SharedData, ChildError> {
        let handle = self.clone();
        let start = async move {
            let start = || async {
                let (data, child) = SharedData::with_child_spec(handle.cluster(), handle.system());
                handle.foundation.add(child).await.map(|()| data)
            };
            handle.shared_data.get_or_try_init(start).await.cloned()
        };
        let data = match self.shared_data.get() {
            Some(data) => data.clone(),
            // A caller that stops waiting must not leave a child whose data nobody has.
            None => tiebeam_subsystem::uninterrupted(start).await?,
        };

        tiebeam_shared_data::host::catch_up(&data).await;
        Ok(data)
    }

    /// Returns the manager of the cluster's layout, which shows and changes the core nodes.
    #[must_use]
    #[doc(hidden)]
    pub const fn layout(&self) -> &LayoutManager {
        &self.context.layout
    }

    /// Returns the client that sends proposals and queries to replicated groups.
    #[must_use]
    #[doc(hidden)]
    pub const fn client(&self) -> &Client {
        &self.context.client
    }

    /// Starts a child in the node's supervision tree: under `apps/NAME` if an application got this handle, else under
    /// `apps/program`.
    ///
    /// That supervisor never gives up. If the child fails again and again, it is restarted after growing pauses, and
    /// the node reports that it isn't ready. Everything else keeps running.
    ///
    /// # Errors
    /// Returns [`ChildError`], for instance if another child has the same id.
    pub async fn supervise(&self, child: ChildSpec) -> Result<(), ChildError> {
        let id = child.id().to_owned();
        self.supervisor.add(child).await?;

        undo::record("child", || self.supervisor.remove(&id));
        Ok(())
    }
}
