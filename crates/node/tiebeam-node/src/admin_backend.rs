//! What the admin API needs of a node: its status and health, which its subsystems fill in, and its access rules.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tiebeam_admin::{
    AccessControl, AccessRules, Availability, Caller, ClientGate, Drain, KeyAccess, Outage, Problem, Remote, Source,
};
use tiebeam_api::operation::Audit;
use tiebeam_api::problems::ProblemList;
use tiebeam_api::{
    AuditEntry, ClusterHealth, ClusterView, CoreChange, ExpectedGroup, GroupStatus, Health, MemberView, NodeStatus,
    PipelineView, RecoveryRequest, RecoveryView, ResourceAlarm, StateChecksum, StopCheck, UpgradeView,
};
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::probe::Probe;
use tiebeam_cluster::{Cluster, Inspect, Member, PeerIdentity, QuorumStatus, Readiness, Seed, Service, Services};
use tiebeam_layout::{ChangeError, VoterStatus};
use tiebeam_log::Groups;
use tiebeam_metrics::Scrape;
use tiebeam_net::Identity;
use tiebeam_resources::{Alarm, Level};
use tiebeam_rights::{RecentAudit, Rights};
use tiebeam_subsystem::{Context, Replicas, Subsystem, Unready};
use tiebeam_wire::{GroupId, Instant, NodeId, Role};

use crate::chaos::Faults;
use crate::config::Config;
use crate::handle::Handle;
use crate::health_cache::{CachedHealth, HealthCache};
use crate::probes::{ADMINISTRATORS_ONLY, Probes};
use crate::problems::Monitor;
use crate::subsystems::{FoundingRequest, Subsystems, can_commit, serves_despite_hang};
use crate::{discovery, pipelines, process};

/// How long a member may take to report its status. After that, the cluster's view has no status for it.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(400);

/// How much longer it may take for each replica. A core has about as many as this one.
const ANSWER_TIME_PER_REPLICA: Duration = Duration::from_micros(200);

/// The number of failing children that the health names.
const FAILURES_MAX: usize = 10;

/// The number of stopped replicas that the health names.
const STOPPED_REPLICAS_MAX: usize = 32;

/// Why the cores can't be changed, and what to do.
const NO_MAJORITY: &str = "this node reaches no majority of the voters; hint: start the cores that are down; if a \
                           majority never comes back, `tiebeam cluster recover` continues without them";

/// Why cores refuse a node as outdated, and what to do.
const DISPLACED: &str = "cores refuse this node, because another process has had its id; hint: restart it";

/// Implements the admin API's [`Source`] for a node.
pub(crate) struct AdminBackend {
    name: String,
    role: String,
    cluster_name: String,
    /// Names by which browsers may reach the node.
    host_names: Vec<String>,
    started: Instant,
    /// The rules for access to the HTTP address.
    access: AccessControl,
    allows_chaos: bool,
    faults: Arc<Faults>,
    handle: Handle,
    is_stopping: AtomicBool,
    /// Empty on a simulated node, which serves no HTTP.
    http_drain: OnceLock<Drain>,
    probes: Arc<Probes>,
    subsystems: Subsystems,
    health_cache: HealthCache,
    monitor: Monitor,
}

impl AdminBackend {
    pub(crate) fn new(config: &Config, handle: Handle, probes: Arc<Probes>, subsystems: Subsystems) -> Arc<Self> {
        handle.rights.set_trusts_local(config.https.trust_local);
        let monitor = Monitor::new(&handle.context, &subsystems, Arc::clone(&probes));

        Arc::new(Self {
            name: config.node.name.clone(),
            role: config.node.role.clone(),
            cluster_name: config.cluster.name.clone(),
            host_names: host_names(config),
            started: tiebeam_world::now(),
            access: AccessControl::new(access_rules(config)),
            allows_chaos: config.chaos.allowed,
            faults: Arc::default(),
            handle,
            is_stopping: AtomicBool::new(false),
            http_drain: OnceLock::new(),
            probes,
            subsystems,
            health_cache: HealthCache::default(),
            monitor,
        })
    }

    /// Lets the node's topics ask for the health of their replicas.
    #[cfg(feature = "durable")]
    pub(crate) fn inform_topics(self: &Arc<Self>) {
        let source = crate::replica_sets::WeakHealthSource(Arc::downgrade(self));
        self.handle.topics().set_health_source(Arc::new(source));
    }

    pub(crate) const fn subsystems(&self) -> &Subsystems {
        &self.subsystems
    }

    pub(crate) fn context(&self) -> &Context {
        &self.handle.context
    }

    pub(crate) const fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    pub(crate) fn probes(&self) -> &Probes {
        &self.probes
    }

    /// Returns the counters of chaos mode; none if it isn't allowed here.
    pub(crate) fn faults(&self) -> Option<Arc<Faults>> {
        self.allows_chaos.then(|| Arc::clone(&self.faults))
    }

    /// Reports from now on that the node isn't ready, so that load balancers stop using it while it drains.
    pub(crate) fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_http_drain(&self, drain: Drain) {
        self.http_drain.get_or_init(|| drain);
    }

    /// Makes all listeners refuse new requests, and waits a few seconds at most until they have answered the others.
    pub(crate) async fn finish_answers(&self) {
        self.context().availability.set(Some(Outage::Stopping));
        let mut listeners: Vec<_> = self.subsystems.iter().map(Subsystem::finish_answers).collect();
        listeners.extend(self.http_drain.get().map(|drain| drain.finish_answers().boxed()));
        join_all(listeners).await;
    }

    /// Applies the section `[access]` and `https.trust_local`.
    pub(crate) fn set_access(&self, config: &Config) {
        self.access.set(access_rules(config));
        self.handle.rights.set_trusts_local(config.https.trust_local);
    }

    /// Answers requests of other members for this node's status and probes, and with `remote` those of administrators.
    pub(crate) fn serve_on(self: &Arc<Self>, cluster: &Cluster, remote: Option<Remote>) {
        self.serve_confined_on(cluster, remote.clone());

        let status = Arc::downgrade(self);
        let handler = move |from: PeerIdentity, request: Bytes| {
            let status = status.upgrade();
            let remote = remote.clone();
            async move {
                let Some(status) = status else { return Err("node is stopping".to_owned()) };
                if let Some(probe) = Probe::decode(&request) {
                    return Ok(status.probes.answer(from.role, probe).await);
                }
                if let Some(request) = FoundingRequest::decode(&request) {
                    let answer = status.subsystems.founding.answer(from.role, request).await;
                    return answer.map_err(|error| error.to_string());
                }

                match from.role {
                    _ if request == discovery::REQUEST => Ok(discovery::answer(&status.handle.context)),
                    // The status is sent as JSON, so that nodes of different versions can ignore unknown fields.
                    _ if request.is_empty() => {
                        serde_json::to_vec(&status.status()).map_err(|error| error.to_string()).map(Bytes::from)
                    }
                    Role::Admin if let Some(remote) = remote => match from.node {
                        Identity::USER => remote.answer_user(&from.name, &request).await,
                        _ => remote.answer(&from.name, &request).await,
                    },
                    _ => Err(ADMINISTRATORS_ONLY.to_owned()),
                }
            }
            .boxed()
        };

        cluster.serve(Service::ADMIN, Arc::new(handler));
        Monitor::serve(self);
    }

    /// Answers the probes of confined edges, and on a core the HTTP requests that they pass on.
    fn serve_confined_on(self: &Arc<Self>, cluster: &Cluster, remote: Option<Remote>) {
        let backend = Arc::downgrade(self);
        let remote = remote.filter(|_| cluster.role() == Role::Core);

        let handler = move |from: PeerIdentity, request: Bytes| {
            let backend = backend.upgrade();
            let remote = remote.clone();
            async move {
                let Some(backend) = backend else { return Err("node is stopping".to_owned()) };
                if let Some(probe) = Probe::decode(&request) {
                    return Ok(backend.probes.answer(from.role, probe).await);
                }
                if request == discovery::REQUEST {
                    return Ok(discovery::answer(backend.context()));
                }

                let Some(remote) = remote else { return Err("only a running core answers this".to_owned()) };
                let edge = backend.handle.cluster().connect_peer(from.node).await.map_err(|error| error.to_string())?;
                remote.answer_edge(from.node, edge.path().address(), &request).await.map_err(|error| error.to_string())
            }
            .boxed()
        };
        cluster.serve_confined(Service::ADMIN, Arc::new(handler));
    }

    /// Returns the node's groups; `None` on an edge.
    fn hosted_groups(&self) -> Option<&Groups> {
        self.subsystems.replicas.as_ref().map(Replicas::groups)
    }

    fn node(&self) -> NodeId {
        self.handle.cluster().node()
    }

    fn group_name(&self, group: GroupId) -> String {
        self.subsystems.replicas.as_ref().and_then(|replicas| replicas.name(group)).unwrap_or_else(|| group.to_string())
    }

    fn groups(&self) -> Vec<GroupStatus> {
        let Some(replicas) = &self.subsystems.replicas else { return Vec::new() };
        let status = |g: tiebeam_log::GroupStatus| GroupStatus {
            group: g.group.0,
            name: self.group_name(g.group),
            members: g.members.iter().map(|m| m.0).collect(),
            holders: g.holders.iter().map(|m| m.0).collect(),
            term: g.term,
            leader: g.leader.map(|l| l.0),
            applied: g.applied,
            stopped: g.stopped,
            rests: g.rests,
        };
        replicas.groups().status().into_iter().map(status).collect()
    }

    /// Returns the groups, without the leaders that can't commit anything as far as this node can tell.
    ///
    /// A replica remembers its leader until another one is elected, which never happens without a majority, and a
    /// quiesced replica expects no heartbeats. So the connections decide. Readiness doesn't use this: a node must keep
    /// serving its other groups when one of them has lost its majority.
    fn groups_with_working_leaders(&self) -> Vec<GroupStatus> {
        let members = self.handle.cluster().members().into_iter();
        let live: BTreeSet<u64> = members.filter(can_commit).map(|member| member.node.0).collect();
        let mut groups = self.groups();
        for group in &mut groups {
            let has_majority =
                2 * group.members.iter().filter(|voter| live.contains(voter)).count() > group.members.len();
            group.leader =
                group.leader.filter(|leader| has_majority && live.contains(leader) && group.stopped.is_none());
        }
        groups
    }

    /// Returns the node's health. `describe` words the reasons that come from the tree and its subsystems.
    fn check_health(&self, describe: fn(&Unready) -> String) -> Health {
        let cluster = self.handle.cluster();

        // This comes first, because other members get only the beginning of the reasons.
        let exclusion = cluster.exclusions().current();
        let mut reasons = Vec::new();
        if let Some(exclusion) = &exclusion {
            reasons.push(exclusion.to_string());
        }
        if self.is_stopping.load(Ordering::Relaxed) {
            reasons.push("node is about to leave".to_owned());
        }

        if let Some(groups) = self.hosted_groups().filter(|groups| !serves_despite_hang(self.context(), groups)) {
            if groups.hung_disk().is_some() && !groups.hangs_beside_log() {
                reasons.insert(0, tiebeam_api::LOG_HANGS.to_owned());
            }
            reasons.extend(groups.blocked());
        }
        reasons.extend(tiebeam_resources::process::open_files_exhausted());

        let quorum = cluster.quorum_status();
        reasons.extend(self.lack_of_quorum(quorum));

        let replicas = self.hosted_groups().map(Groups::status).unwrap_or_default();
        // Other groups without a leader don't count, nor does a new replica of `meta`: the node serves the rest.
        let meta = replicas.iter().find(|group| group.group == GroupId::META && group.members.contains(&self.node()));
        if meta.is_some_and(|meta| meta.leader.is_none()) {
            reasons.push("meta has no leader".to_owned());
        }

        let stopped: Vec<_> = replicas.iter().filter(|group| group.stopped.is_some()).collect();
        let mut live = stopped.is_empty();
        for group in stopped.iter().take(STOPPED_REPLICAS_MAX) {
            let why = group.stopped.as_deref().unwrap_or_default();
            reasons.push(format!("replica of {} is stopped: {why}", self.group_name(group.group)));
        }
        if let more @ 1.. = stopped.len().saturating_sub(STOPPED_REPLICAS_MAX) {
            reasons.push(format!("{more} more replicas are stopped"));
        }
        reasons.extend(self.hosted_groups().and_then(Groups::unfinished_start).filter(|_| exclusion.is_none()));

        if cluster.is_displaced() {
            live = false;
            reasons.push(DISPLACED.to_owned());
        }
        if let Some(failure) = cluster.failure() {
            live = false;
            reasons.push(describe(&Unready::new("a task of the cluster has failed").because(failure)));
        }

        reasons.extend(self.subsystems.tree.failures().iter().take(FAILURES_MAX).map(describe));
        reasons.extend(self.subsystems.iter().flat_map(Subsystem::health).map(|unready| describe(&unready)));

        let quorum = match quorum {
            QuorumStatus::Majority => "majority",
            QuorumStatus::Unknown => "unknown",
            QuorumStatus::CutOff { .. } => "cut off",
        };
        Health { ready: reasons.is_empty(), live, node: self.node().0, reasons, standing: quorum.to_owned() }
    }

    /// Returns why the node isn't ready if it reaches no majority, or no leader within that majority.
    fn lack_of_quorum(&self, quorum: QuorumStatus) -> Option<String> {
        let reached = self.handle.cluster().voters_reached().reached.len();
        let voters = self.handle.cluster().voters().nodes.len();

        match quorum {
            QuorumStatus::Majority => {
                let outage = self.context().availability.outage();
                outage.filter(|outage| *outage == Outage::NoLeader).map(|outage| outage.to_string())
            }
            QuorumStatus::Unknown => Some(format!("{reached} of {voters} core nodes are reached, no majority yet")),
            QuorumStatus::CutOff { .. } => Some(format!("cut off: {reached} of {voters} core nodes are reached")),
        }
    }

    /// Completes the start of a core that the stored layout gives no replicas, so that those that it gets later don't
    /// make it unready. Any other core isn't ready until it has opened its replicas, also if its disk is empty.
    pub(crate) async fn finish_start_of_spare(&self) {
        let Some(groups) = self.hosted_groups() else { return };
        let layout = self.handle.layout().changed_from(None).await;
        let me = self.node();
        if !layout.cores.contains(&me) && !layout.voters.contains(&me) && groups.count() == 0 {
            tracing::debug!("layout gives this core no replicas, so its start is complete");
            groups.finish_opening();
        }
    }

    /// Returns the cluster's health, in which only cores are asked.
    fn cached_health(&self) -> BoxFuture<'_, CachedHealth> {
        let view = async move {
            let mut members = self.handle.cluster().members();
            members.retain(|member| member.role == Role::Core);
            self.view_of(members).await
        };
        self.health_cache.get(self.handle.cluster(), self, view).boxed()
    }

    async fn view_of(&self, members: Vec<Member>) -> ClusterView {
        self.view_within(members, ANSWER_TIMEOUT).await
    }

    /// Asks `members` for their statuses. Each may take `timeout`, and longer if the cores have many replicas.
    pub(crate) async fn view_within(&self, members: Vec<Member>, timeout: Duration) -> ClusterView {
        let timeout = timeout + ANSWER_TIME_PER_REPLICA * self.hosted_groups().map_or(0, Groups::count) as u32;
        let members = join_all(members.into_iter().map(|member| self.member_view(member, timeout))).await;
        ClusterView { cluster: self.cluster_name.clone(), seen_by: self.node().0, members }
    }

    async fn member_view(&self, member: Member, timeout: Duration) -> MemberView {
        let answer = async {
            if member.node == self.node() {
                return Some(self.status());
            }
            if !member.live {
                return None;
            }
            let request = self.handle.cluster().request(member.node, Service::ADMIN, Bytes::new(), timeout);
            serde_json::from_slice(&request.await.ok()?).ok()
        };

        let mut status: Option<NodeStatus> = answer.await;
        let is_confined = self.handle.cluster().is_confined(member.node);
        if is_confined {
            status = status.map(|claimed| crate::confined::own_status(&member, claimed));
        }

        let layout = self.handle.layout().layout();
        let is_drained = layout.cores.contains(&member.node) && layout.placement.draining.contains(&member.node);
        let duty = match (member.role, layout.voter_status(member.node)) {
            _ if is_confined => "confined",
            _ if is_drained => "drains",
            (Role::Core, VoterStatus::Spare | VoterStatus::Leaves) if layout.cores.contains(&member.node) => "stores",
            (Role::Core, VoterStatus::Spare) if layout.placement.draining.contains(&member.node) => "leaves",
            (Role::Core, VoterStatus::Votes) => "votes",
            (Role::Core, VoterStatus::Joins) => "joins",
            (Role::Core, VoterStatus::Leaves) => "leaves",
            (Role::Core, VoterStatus::Spare) => "spare",
            _ => "",
        };

        let (ready, unready_why) = match member.info.readiness {
            Readiness::Unknown => (None, String::new()),
            Readiness::Ready => (Some(true), String::new()),
            Readiness::NotReady(why) => (Some(false), why),
        };

        // Gossip forgets the zone of a node that is down.
        let stored_zone = layout.placement.zones.get(&member.node).filter(|_| member.info.zone.is_empty());
        MemberView {
            id: member.node.0,
            name: member.name,
            role: member.role.to_string(),
            address: member.address.to_string(),
            incarnation: member.incarnation.0,
            up: member.live || member.node == self.node(),
            status,
            version: member.info.version,
            zone: stored_zone.cloned().unwrap_or(member.info.zone),
            ready,
            unready_why,
            load_percent: member.info.load_percent,
            duty: duty.to_owned(),
        }
    }
}

fn alarm_view(alarm: &Alarm) -> ResourceAlarm {
    let resource = alarm.resource.name().to_owned();
    let refuses_work = alarm.level == Level::Refusing;
    ResourceAlarm { resource, what: alarm.to_string(), refuses_work }
}

/// Returns the rules of the section `[access]`. It was checked when the configuration was read.
fn access_rules(config: &Config) -> AccessRules {
    let rules = config.access_rules().unwrap_or_else(|error| {
        tracing::error!(%error, "access rules can't be used; nobody can sign in");
        AccessRules::default()
    });
    if config.https.trust_local { rules } else { rules.without_local_trust() }
}

/// Returns the names at which browsers may reach this node: `listen.http_names`, and the names in its certificate
/// and in its configured addresses.
fn host_names(config: &Config) -> Vec<String> {
    let mut names = config.listen.http_names.clone();
    names.push(config.identity().dns_name());
    names.extend([config.advertise(), config.cores().remove(&config.id())].into_iter().flatten().filter_map(|at| {
        match at {
            Seed::Name { host, .. } => Some(host),
            _ => None,
        }
    }));
    names
}

impl Source for AdminBackend {
    fn health(&self) -> Health {
        self.check_health(|unready| unready.what().to_owned())
    }

    fn health_with_causes(&self) -> Health {
        self.check_health(Unready::to_string)
    }

    fn availability(&self) -> Availability {
        self.context().availability.clone()
    }

    fn client_gate(&self) -> ClientGate {
        self.context().client_gate.clone()
    }

    fn fresh_problems(&self) -> BoxFuture<'_, ProblemList> {
        self.monitor.fresh_list(self).boxed()
    }

    fn problems(&self) -> BoxFuture<'_, Arc<ProblemList>> {
        self.monitor.recent_list(self).map(Arc::new).boxed()
    }

    fn dismiss_node(&self, node: String) -> BoxFuture<'_, Result<(), Problem>> {
        self.monitor.dismiss(self, node).boxed()
    }

    fn can_stop(&self, node: NodeId) -> BoxFuture<'_, StopCheck> {
        self.monitor.can_stop(self, node).boxed()
    }

    fn host_names(&self) -> Vec<String> {
        self.host_names.clone()
    }

    fn access(&self) -> AccessControl {
        self.access.clone()
    }

    fn rights(&self) -> Option<Rights> {
        Some(self.handle.rights.clone())
    }

    fn recent_audit(&self) -> RecentAudit {
        self.subsystems.audit.recent.clone()
    }

    fn check_audit(&self) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async move {
            let Some(forwarder) = &self.subsystems.forwarder else { return Ok(()) };
            forwarder.check().await.map_err(Problem::unavailable)
        })
    }

    fn record_audit<'a>(&'a self, caller: &'a Caller, audit: Audit, entry: AuditEntry) -> BoxFuture<'a, ()> {
        self.subsystems.audit.record_request(caller, audit, entry).boxed()
    }

    fn record_abandoned(&self, entry: &AuditEntry) {
        self.subsystems.audit.record_abandoned(entry);
    }

    fn status(&self) -> NodeStatus {
        // Figures of the real machine would change the size of messages, and a simulation wouldn't repeat.
        let is_real = self.http_drain.get().is_some();
        let disk = process::disk_space(self.handle.resources());

        let mut status = NodeStatus {
            id: self.node().0,
            name: self.name.clone(),
            role: self.role.clone(),
            incarnation: self.handle.cluster().incarnation().0,
            uptime_ms: u64::try_from(tiebeam_world::now().since(self.started).as_millis()).unwrap_or(u64::MAX),
            processes: self.handle.system().process_count(),
            groups: self.groups_with_working_leaders(),
            partitions: Vec::new(),
            workflows: Vec::new(),
            chaos: self.allows_chaos.then(|| self.faults.counts()),
            memory_bytes: tiebeam_resources::process::memory_bytes().filter(|_| is_real).unwrap_or(0),
            disk_bytes: disk.map_or(0, |disk| disk.total_bytes),
            disk_free_bytes: disk.map_or(0, |disk| disk.free_bytes),
            alarms: Some(self.handle.resources().alarms().iter().map(alarm_view).collect()),
            refuses_records: false,
            damaged_replicas: 0,
            upgrade_lacks_bytes: 0,
            backup_failures: Vec::new(),
            is_backup_overdue: false,
            degraded_deployments: Vec::new(),
            catching_up: self.hosted_groups().into_iter().flat_map(Groups::catching_up).map(|group| group.0).collect(),
        };
        for subsystem in self.subsystems.iter() {
            subsystem.describe(&mut status);
        }
        status
    }

    fn measure(&self, scrape: &mut Scrape) {
        process::measure(self.handle.resources(), scrape);
        self.handle.resources().measure(scrape);
        self.faults.measure(scrape);
        self.handle.cluster().measure(scrape);
        self.probes.measure(scrape);
        self.monitor.measure(scrape);
        tiebeam_pipeline::measure(self.handle.system(), scrape);
        self.subsystems.tree.measure(scrape);
        self.hosted_groups().inspect(|groups| groups.measure(scrape));
        for subsystem in self.subsystems.iter() {
            subsystem.measure(scrape);
        }
        if !cfg!(feature = "durable") {
            crate::absent_metrics::measure(scrape);
        }
    }

    fn measure_cluster(&self, health: Option<&ClusterHealth>, scrape: &mut Scrape) {
        for subsystem in self.subsystems.iter() {
            subsystem.measure_cluster(health, scrape);
        }
    }

    fn pipelines(&self) -> Vec<PipelineView> {
        tiebeam_pipeline::running(self.handle.system()).into_iter().map(pipelines::view).collect()
    }

    fn app(&self, name: &str) -> Option<String> {
        self.subsystems.apps.report(name)
    }

    fn transfer_leadership(&self) -> BoxFuture<'_, ()> {
        let groups = self.hosted_groups();
        async move {
            if let Some(groups) = groups {
                groups.transfer_leadership().await;
            }
        }
        .boxed()
    }

    fn change_cores(&self, change: CoreChange) -> BoxFuture<'_, Result<(), String>> {
        let layout = self.handle.layout();
        async move {
            let changed = match change {
                CoreChange::Add(node) => layout.add(NodeId(node)).await,
                CoreChange::Remove(node) => layout.remove(NodeId(node)).await,
                CoreChange::Replace { old, new } => layout.replace(NodeId(old), NodeId(new)).await,
            };
            changed.map_err(|error| match error {
                ChangeError::Kv(_) | ChangeError::Controller(_)
                    if self.handle.cluster().quorum_status() != QuorumStatus::Majority =>
                {
                    format!("{error}; {NO_MAJORITY}")
                }
                _ => error.to_string(),
            })
        }
        .boxed()
    }

    fn upgrade_status(&self) -> BoxFuture<'_, Result<UpgradeView, String>> {
        self.probes.status().map(Ok).boxed()
    }

    fn finalize_upgrade(&self) -> BoxFuture<'_, Result<(), String>> {
        async move { self.probes.finalize().await.map_err(|error| error.to_string()) }.boxed()
    }

    fn recover(&self, request: RecoveryRequest) -> BoxFuture<'_, Result<RecoveryView, Problem>> {
        self.subsystems().recovery.recover(request)
    }

    fn state_checksums(&self) -> BoxFuture<'_, Vec<StateChecksum>> {
        let checksums = self.hosted_groups().map(Groups::checksums);
        async move {
            let Some(checksums) = checksums else { return Vec::new() };
            let view =
                |(group, applied, checksum): (GroupId, _, _)| StateChecksum { group: group.0, applied, checksum };
            checksums.await.into_iter().map(view).collect()
        }
        .boxed()
    }

    fn keys(&self) -> KeyAccess {
        KeyAccess { kv: self.handle.context.kv.clone(), reserved_prefixes: tiebeam_api::RESERVED_PREFIXES }
    }

    fn actors(&self) -> Inspect {
        self.handle.cluster().inspect()
    }

    fn services(&self) -> Services {
        self.handle.cluster().services()
    }

    fn member(&self, of: Option<&str>) -> Result<Option<NodeId>, Problem> {
        let Some(of) = of else { return Ok(Some(self.node())) };
        let member = tiebeam_subsystem::gather::find(self.handle.cluster(), of).map_err(Problem::conflict)?;
        Ok(member.map(|member| member.node))
    }

    fn cluster(&self) -> BoxFuture<'_, ClusterView> {
        self.view_of(self.handle.cluster().members()).boxed()
    }

    fn expected_groups(&self) -> BoxFuture<'_, Vec<ExpectedGroup>> {
        let of_each: Vec<_> = self.subsystems.iter().map(|subsystem| subsystem.expected_groups()).collect();
        let layout = self.handle.layout().layout();
        let mark_removed = move |mut group: ExpectedGroup| {
            group.removed = group.replicas.iter().copied().filter(|id| layout.removed.contains(&NodeId(*id))).collect();
            group
        };
        join_all(of_each).map(|all| all.into_iter().flatten().map(mark_removed).collect()).boxed()
    }

    fn health_for_metrics(&self) -> BoxFuture<'_, Option<Arc<ClusterHealth>>> {
        async move {
            // If every node asked all cores at each scrape, the work would grow with the square of their number.
            if !self.handle.layout().layout().voters.contains(&self.node()) {
                return None;
            }
            Some(self.cached_health().await.health)
        }
        .boxed()
    }
}

#[cfg(feature = "durable")]
impl tiebeam_topics::HealthSource for AdminBackend {
    fn is_up(&self, node: NodeId) -> bool {
        self.handle.cluster().is_up(node)
    }

    fn replica_sets(&self) -> BoxFuture<'_, tiebeam_topics::ReplicaSets> {
        self.cached_health().map(|cached| cached.replica_sets).boxed()
    }
}
