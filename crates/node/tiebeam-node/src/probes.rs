//! Asks the cores for their clocks and versions, and answers when others ask.

mod clock;
mod upgrade;
mod version;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tiebeam_cluster::probe::{Probe, ProbeAnswer};
use tiebeam_cluster::{Cluster, RequestError, Service};
use tiebeam_layout::LayoutManager;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Context, Replicas};
use tiebeam_wire::{ClusterVersion, GroupId, Instant, NodeId, Role};

use self::clock::ClockCheck;
use self::version::Versions;
use crate::data_dir::VersionFile;

/// How long a node may take to answer. Half of this is the largest error of a comparison of clocks.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two rounds after a change of the members. It doubles up to [`INTERVAL_MAX`].
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The longest pause between two rounds, which is reached while the members don't change.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How long the only core of a cluster waits for its edges, before it raises the version by itself.
const EDGES_WAIT: Duration = Duration::from_secs(15);

/// The result of probing one node.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    /// The node answered. It read its wall clock at about `read_at`, by this node's monotonic clock. This node's wall
    /// clock can't serve for that, because it may be set while the other probes of a round are still under way.
    Answered { answer: ProbeAnswer, read_at: Instant },
    /// The node's program is older than probes, so it supports [`ClusterVersion::V2`] alone.
    Unsupported,
    /// The node didn't answer.
    Silent,
}

impl Outcome {
    /// Returns what the node's wall clock shows now, if it has answered.
    fn wall_clock_ms(&self) -> Option<i64> {
        self.time_now(|answer| Some(answer.wall_clock_ms))
    }

    /// Returns what the majority's time is now, if the node has answered and knows it.
    fn agreed_ms(&self) -> Option<i64> {
        self.time_now(|answer| answer.agreed_ms)
    }

    fn time_now(&self, time_ms: impl FnOnce(&ProbeAnswer) -> Option<i64>) -> Option<i64> {
        let Self::Answered { answer, read_at } = self else { return None };
        let since_ms = i64::try_from(tiebeam_world::now().since(*read_at).as_millis()).unwrap_or(i64::MAX);
        Some(time_ms(answer)?.saturating_add(since_ms))
    }
}

/// Keeps the cluster's version and clock of this node up to date.
pub(crate) struct Probes {
    cluster: Cluster,
    layout: LayoutManager,
    role: Role,
    /// Whether this node was the only member of `meta` at its start.
    is_alone: AtomicBool,
    versions: Versions,
    clock: ClockCheck,
}

impl Probes {
    /// Starts with the stored version and an unverified clock. An edge has neither `replicas` nor a `file`.
    pub(crate) fn new(context: &Context, replicas: Option<&Replicas>, file: Option<VersionFile>) -> Arc<Self> {
        let Context { cluster, layout, .. } = context.clone();
        let role = if replicas.is_some() { Role::Core } else { Role::Edge };
        let is_founding = replicas.is_some_and(|replicas| replicas.found_at_start().is_empty());
        let versions = Versions::new(cluster.clone(), file, is_founding);
        let clock = ClockCheck::new(cluster.clock());
        Arc::new(Self { cluster, layout, role, is_alone: AtomicBool::new(false), versions, clock })
    }

    /// Finds out whether this core is the only member of `meta`, which must be open. Then no other core has a say.
    pub(crate) async fn check_if_alone(&self, replicas: &Replicas) {
        if self.versions.is_held() || !is_only_member(replicas).await {
            return;
        }
        tracing::debug!("this core is the only member of `meta`, so it trusts its own clock");
        self.is_alone.store(true, Ordering::Relaxed);
        self.clock.trust_own();
        if self.versions.is_founding() {
            self.versions.adopt(ClusterVersion::NEWEST).await;
        }
    }

    /// Keeps this core from taking its cluster for a new one. Otherwise it would raise the version of the members that
    /// it reaches, and cores with an earlier program couldn't return.
    pub(crate) fn hold_founding(&self) {
        self.versions.hold();
    }

    /// Chooses the version of the cluster that this core is about to found, so that its first command has it.
    pub(crate) async fn prepare_founding(&self, replicas: &Replicas) {
        self.versions.release();
        self.check_if_alone(replicas).await;
        self.versions.learn(&self.probe_voters().await).await;
    }

    /// Raises the version without waiting for edges, if this is the only core. For embedded nodes.
    pub(crate) async fn raise_if_alone(&self) {
        if self.is_alone.load(Ordering::Relaxed) {
            self.versions.adopt(ClusterVersion::NEWEST).await;
        }
    }

    /// Probes the voters again and again. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        if self.cluster.voters().nodes.iter().all(|voter| *voter == self.cluster.node()) {
            tracing::debug!("no other voter is known, so the probes wait for the layout");
            // The configuration names only the founder, and the cluster may have grown since.
            drop(self.layout.changed_from(None).await);
        }

        let mut events = self.cluster.subscribe();
        let mut interval = INTERVAL_MIN;
        let started = tiebeam_world::now();
        loop {
            let outcomes = self.probe_voters().await;
            self.clock.compare(self.cluster.node(), &outcomes);
            self.versions.learn(&outcomes).await;

            let is_only_core = self.layout.layout().cores.iter().eq([&self.cluster.node()]);
            let has_waited = tiebeam_world::now().since(started) >= EDGES_WAIT;
            if is_only_core
                && has_waited
                && self.cluster.version() < ClusterVersion::NEWEST
                && let Err(reason) = self.finalize().await
            {
                tracing::debug!(%reason, "cluster version stays");
            }

            interval = match tiebeam_world::timeout(interval, events.next()).await {
                Ok(Some(_)) => INTERVAL_MIN,
                Ok(None) => return std::future::pending().await,
                Err(_) => (interval * 2).min(INTERVAL_MAX),
            };
        }
    }

    /// Answers the probe of a node or program with role `from`.
    pub(crate) async fn answer(&self, from: Role, probe: Probe) -> Bytes {
        if from == Role::Core {
            self.versions.adopt(probe.version).await;
        }
        self.own_answer().encode()
    }

    /// Writes the metrics of version and clock.
    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        scrape.gauge("tiebeam_cluster_version", "The cluster version that this node uses.", self.cluster.version().0);
        self.clock.measure(scrape);
    }

    fn own_answer(&self) -> ProbeAnswer {
        ProbeAnswer {
            wall_clock_ms: tiebeam_world::wall_clock_ms(),
            version: self.cluster.version(),
            supported: ClusterVersion::NEWEST,
            is_founding: self.versions.is_founding(),
            agreed_ms: self.cluster.clock().verified_now_ms(),
        }
    }

    /// Probes all voters. The clock gets each answer at once, because a silent voter delays the end of the round.
    async fn probe_voters(&self) -> BTreeMap<NodeId, Outcome> {
        let voters = self.cluster.voters();
        let version = self.cluster.version();
        let probes = voters.nodes.iter().map(|&node| async move {
            let outcome = self.probe(node, version).await;
            self.clock.adopt_if_unverified(&outcome);
            (node, outcome)
        });
        join_all(probes).await.into_iter().collect()
    }

    async fn probe_all(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        version: ClusterVersion,
    ) -> BTreeMap<NodeId, Outcome> {
        let probes = nodes.map(|node| async move { (node, self.probe(node, version).await) });
        join_all(probes).await.into_iter().collect()
    }

    async fn probe(&self, node: NodeId, version: ClusterVersion) -> Outcome {
        if node == self.cluster.node() {
            return Outcome::Answered { answer: self.own_answer(), read_at: tiebeam_world::now() };
        }

        let sent = tiebeam_world::now();
        let answer = match self.cluster.request(node, Service::ADMIN, Probe { version }.encode(), ANSWER_TIMEOUT).await
        {
            Ok(answer) => ProbeAnswer::decode(&answer),
            Err(RequestError::Failed(reason)) if reason.contains(ADMINISTRATORS_ONLY) => None,
            Err(_) => return Outcome::Silent,
        };
        let Some(answer) = answer else { return Outcome::Unsupported };

        match tiebeam_world::now().since(sent) {
            // This node was paused, and can't tell when the other one read its clock.
            round_trip if round_trip > ANSWER_TIMEOUT => Outcome::Silent,
            round_trip => Outcome::Answered { answer, read_at: sent + round_trip / 2 },
        }
    }
}

/// Returns whether this core has founded its cluster alone, and is still the only voter of `meta`. A cluster that has
/// grown from it has more members than the configuration names.
async fn is_only_member(replicas: &Replicas) -> bool {
    if !replicas.is_founder() || replicas.founders().len() > 1 {
        return false;
    }
    // Raft reports the stored members a moment after its start, and none if the group was never founded.
    let stored_members = async {
        loop {
            match replicas.groups().status_of(GroupId::META).filter(|meta| !meta.members.is_empty()) {
                Some(meta) => return meta.members,
                None => tiebeam_world::sleep(Duration::from_millis(2)).await,
            }
        }
    };
    tracing::debug!("start: checking whether this core is the only member of `meta`");
    !replicas.found_at_start().contains(&GroupId::META)
        || tiebeam_world::timeout(Duration::from_secs(5), stored_members).await.unwrap_or_default()
            == replicas.founders()
}

/// A node's answer to a request of a member that it doesn't know. Programs that are older than probes say the same.
pub(crate) const ADMINISTRATORS_ONLY: &str = "only an administrator may ask for this";
