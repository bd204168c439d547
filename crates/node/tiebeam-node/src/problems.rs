//! Compiles the list of problems, and decides whether a node can stop.
//!
//! One voter, the *reporter*, compiles the list, and the other nodes ask it. In a *round* it has each node run its own
//! checks, runs those of the cluster, and sends the resulting [`Ledger`] to the other voters. So any voter can take
//! over without changing when a problem began, or repeating its event. None of this needs a majority or a disk.

mod down_edges;
mod elections;
mod findings;
mod ledger;
mod message;
mod nodes;
mod pipelines;
mod starvation;
mod stop;
mod witnesses;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, join, join_all};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tiebeam_admin::{Problem, Source as _};
use tiebeam_api::problems::{ProblemList, ProblemType};
use tiebeam_api::{ClusterHealth, ProblemKind, StopCheck};
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{LinkState, Member, QuorumStatus, Readiness, Service};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Check, ClusterState, Context, Subsystem, gather};
use tiebeam_wire::{Instant, NodeId, Role};
use tiebeam_world::{lock, now};
use tokio::sync::Notify;

use self::findings::Findings;
use self::ledger::Ledger;
use self::message::{Freshness, NodeReport, Request};
use self::witnesses::RunningNodes;
use crate::admin_backend::AdminBackend;
use crate::probes::Probes;
use crate::subsystems::Subsystems;

/// The time between two rounds while nobody asks, and how much longer it is for each Raft group.
const INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_PER_GROUP: Duration = Duration::from_millis(5);

/// A list is recent for this fraction of the interval.
const RECENT_DIVISOR: u32 = 10;

/// How long a node may take to report its status. It is generous, so that a busy node isn't listed as silent.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the reporter may take. It may have to finish one round before it begins the next.
const REPORTER_TIMEOUT: Duration = Duration::from_secs(12);

/// This node's part in the list of problems.
pub(crate) struct Monitor {
    context: Context,
    checks: Vec<Check>,
    state: Mutex<State>,
    /// When this node's last complete round began, and when it ended. A round holds the lock.
    last_round: tokio::sync::Mutex<Option<(Instant, Instant)>>,
}

struct State {
    ledger: Ledger,
    /// When the ledger was last computed, received or asked for.
    refreshed: Instant,
}

impl Monitor {
    pub(crate) fn new(context: &Context, subsystems: &Subsystems, probes: Arc<Probes>) -> Self {
        let mut checks: Vec<_> = subsystems.iter().flat_map(Subsystem::checks).collect();
        checks.extend(nodes::checks(probes));
        checks.push(starvation::check(subsystems.replicas.clone(), &context.name));
        checks.push(pipelines::check(context.system.clone(), &context.name));
        checks.push(crate::chaos::check(context.settings.clone()));
        let state = Mutex::new(State { ledger: Ledger::default(), refreshed: now() });
        Self { context: context.clone(), checks, state, last_round: tokio::sync::Mutex::default() }
    }

    /// Answers the monitors of other nodes.
    pub(crate) fn serve(backend: &Arc<AdminBackend>) {
        let weak = Arc::downgrade(backend);
        gather::serve(&backend.context().cluster, Service::PROBLEMS, move |from, request| {
            let backend = weak.upgrade();
            async move {
                let Some(backend) = backend else { return Err("node is stopping".to_owned()) };
                backend.monitor().answer(&backend, from.role, request).await
            }
        });
    }

    /// Asks for a round whenever one is due, if this is a voter. Never returns. It shares the timer behind `tick`, so
    /// that an idle node wakes no more often.
    pub(crate) async fn follow(&self, backend: &AdminBackend, tick: &Notify) {
        loop {
            tick.notified().await;
            let age = now().since(lock(&self.state).refreshed);
            if age >= self.interval() && self.is_voter(self.context.cluster.node()) {
                self.recent_list(backend).await;
                lock(&self.state).refreshed = now();
            }
        }
    }

    /// Returns the list of a round that begins after this call.
    pub(crate) async fn fresh_list(&self, backend: &AdminBackend) -> ProblemList {
        self.list(backend, Freshness::Fresh).await
    }

    /// Returns a list that may be a moment old.
    pub(crate) async fn recent_list(&self, backend: &AdminBackend) -> ProblemList {
        self.list(backend, Freshness::Recent).await
    }

    /// Ends the problem of the edge with this name or id.
    pub(crate) async fn dismiss(&self, backend: &AdminBackend, edge: String) -> Result<(), Problem> {
        let is_dismissed = match self.ask_reporter(&Request::Dismiss(edge.clone())).await {
            Some(is_dismissed) => is_dismissed,
            None if self.is_voter(self.context.cluster.node()) => self.dismiss_here(backend, &edge).await,
            None => return Err(Problem::unavailable("no voter answers; hint: tiebeam qa says why")),
        };
        let hint = "tiebeam cluster remove takes out a core";
        is_dismissed.then_some(()).ok_or_else(|| Problem::not_found(format!("no edge {edge:?} is down; hint: {hint}")))
    }

    /// Checks whether `node` can stop. An edge asks a voter, since its own program may lack subsystems.
    pub(crate) async fn can_stop(&self, backend: &AdminBackend, node: NodeId) -> StopCheck {
        if self.context.cluster.role() == Role::Edge
            && let Some(check) = self.ask_reporter(&Request::CanStop(node)).await
        {
            return check;
        }
        stop::check(backend, node).await
    }

    /// Writes the number of problems of each type. Only voters know them.
    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let mut counts = BTreeMap::new();
        if self.is_voter(self.context.cluster.node()) {
            counts.extend(self.types().map(|declared| ((declared.kind.to_owned(), declared.severity), 0)));
            counts.extend(lock(&self.state).ledger.counts());
        }
        let rows = counts.iter().map(|((kind, severity), count)| ([kind.as_str(), severity.name()], *count));
        scrape.gauges(
            "tiebeam_problems",
            "Entries in the cluster's list of problems. Each kind has a series from the start.",
            ["kind", "severity"],
            rows,
        );
    }

    fn types(&self) -> impl Iterator<Item = &ProblemType> {
        self.checks.iter().flat_map(|check| check.types).chain(ProblemKind::TYPES).chain(findings::TYPES)
    }

    async fn answer(&self, backend: &AdminBackend, from: Role, request: Request) -> Result<Value, String> {
        Ok(match request {
            Request::List(freshness) => json!(self.list_here(backend, freshness).await),
            Request::Dismiss(edge) => json!(self.dismiss_here(backend, &edge).await),
            Request::CanStop(node) => json!(stop::check(backend, node).await),
            Request::Report { version, missed } => json!(self.report(version, &missed).await),
            Request::Ping => Value::Null,
            Request::Adopt(ledger) if from == Role::Core => {
                self.adopt(ledger);
                Value::Null
            }
            Request::Adopt(_) => return Err("only a core may send the list of problems".to_owned()),
        })
    }

    async fn list(&self, backend: &AdminBackend, freshness: Freshness) -> ProblemList {
        match self.ask_reporter(&Request::List(freshness)).await {
            Some(list) => list,
            None => self.list_here(backend, freshness).await,
        }
    }

    /// Asks the voters in order until one answers. Returns none if this node has to answer itself.
    async fn ask_reporter<A: DeserializeOwned>(&self, request: &Request) -> Option<A> {
        let cluster = &self.context.cluster;
        let began = now();
        for voter in self.voters_in_order() {
            let left = REPORTER_TIMEOUT.saturating_sub(now().since(began));
            if voter.node == cluster.node() || left.is_zero() {
                break;
            }
            match gather::ask_within(cluster, Service::PROBLEMS, &voter, request, left).await {
                Ok(answer) => return Some(answer),
                Err(reason) => tracing::debug!(voter = voter.name, reason, "voter doesn't report problems"),
            }
        }
        None
    }

    /// Returns the voters that are up, first those that see the most. Gossip gives all nodes the same order.
    fn voters_in_order(&self) -> Vec<Member> {
        let mut broken = self.context.cluster.links();
        broken.retain(|link| matches!(link.state, LinkState::Broken));
        let mut voters = self.context.cluster.members();
        voters.retain(|member| member.live && self.is_voter(member.node));
        voters.sort_by_cached_key(|voter| {
            let broken_links = broken.iter().filter(|link| [link.from, link.to].contains(&voter.node)).count();
            (!matches!(voter.info.readiness, Readiness::Ready), broken_links, voter.node)
        });
        voters
    }

    /// Runs a round unless the last one will do. Callers that wait together share the next one.
    async fn list_here(&self, backend: &AdminBackend, freshness: Freshness) -> ProblemList {
        let asked = now();
        let mut last_round = self.last_round.lock().await;
        let will_do = last_round.is_some_and(|(began, ended)| match freshness {
            Freshness::Fresh => began > asked,
            Freshness::Recent => asked < ended + self.interval() / RECENT_DIVISOR,
        });
        if !will_do {
            let began = now();
            self.run_round(backend).await;
            *last_round = Some((began, now()));
        }
        lock(&self.state).ledger.list()
    }

    async fn dismiss_here(&self, backend: &AdminBackend, edge: &str) -> bool {
        let _round = self.last_round.lock().await;
        // The first round finds the edge and the newest ledger, and the second one spreads the change.
        self.run_round(backend).await;
        let dismissed = lock(&self.state).ledger.down_edges.dismiss(edge);
        if dismissed.is_empty() {
            return false;
        }

        for (edge, incarnation) in dismissed {
            self.context.cluster.dismiss(edge, incarnation);
        }
        self.run_round(backend).await;
        true
    }

    fn run_round<'a>(&'a self, backend: &'a AdminBackend) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let cluster = &self.context.cluster;
            let members = cluster.members();
            let ((state, mut findings), reports) =
                join(self.check_cluster(backend, members.clone()), self.ask_nodes(members.clone())).await;

            let mut running = RunningNodes::default();
            let mut left = Vec::new();
            let mut voters = Vec::new();
            for (member, report) in reports {
                let report = match report {
                    Ok(report) => report,
                    Err(reason) => {
                        tracing::debug!(node = %member.node, %reason, "member hasn't reported its problems");
                        findings.add_silent(member.node, &member.name, reason);
                        continue;
                    }
                };

                findings.add_outcomes(Some(member.node), report.outcomes);
                left.extend(report.left);
                running.add(&report.reached, &members);
                if member.node != cluster.node() && self.is_voter(member.node) {
                    if let Some(newer) = report.ledger {
                        self.adopt(newer);
                    }
                    voters.push(member);
                }
            }

            let share = Request::Adopt(self.update_ledger(&state, findings, &left, &running));
            if self.is_voter(cluster.node()) {
                // A voter that misses this gets the ledger of the next round.
                join_all(voters.iter().map(|voter| gather::ask::<()>(cluster, Service::PROBLEMS, voter, &share))).await;
            }
        })
    }

    async fn check_cluster(&self, backend: &AdminBackend, members: Vec<Member>) -> (ClusterState, Findings) {
        let state = elections::wait_out(|| assess(backend, members.clone())).await;
        let mut findings = Findings::of_health(&state);
        findings.add_outcomes(None, findings::check_cluster(&self.checks, &state).await);
        if self.context.cluster.role() == Role::Edge {
            for problem in findings::without_reporter(&self.context.name) {
                findings.add(problem);
            }
        }
        (state, findings)
    }

    /// Asks all members that are up at once, so that silent ones delay the round only once.
    async fn ask_nodes(&self, mut members: Vec<Member>) -> Vec<(Member, Result<NodeReport, String>)> {
        let missed = witnesses::missed(&self.context, &members);
        let request = &Request::Report { version: lock(&self.state).ledger.version, missed };
        members.retain(|member| member.live);
        let reports = members.into_iter().map(|member| async move {
            let mut report = gather::ask(&self.context.cluster, Service::PROBLEMS, &member, request).await;
            if self.context.cluster.is_confined(member.node) {
                report = report.map(|claimed| own_report(&member, claimed));
            }
            (member, report)
        });
        join_all(reports).await
    }

    /// Runs this node's checks for a reporter whose ledger has `version`, and looks for the nodes that it has `missed`.
    async fn report(&self, version: u64, missed: &[NodeId]) -> NodeReport {
        let cluster = &self.context.cluster;
        let checks = findings::check_node(&self.checks, &self.context.name);
        let (outcomes, reached) = join(checks, witnesses::reach(cluster, missed)).await;
        let mut report = NodeReport { outcomes, left: Vec::new(), ledger: None, reached };
        if self.is_voter(cluster.node()) {
            let mut left = cluster.members();
            left.retain(|member| cluster.may_be_absent(member.node, member.incarnation));
            report.left = left.iter().map(|member| (member.node.0, member.incarnation.0)).collect();
            let state = lock(&self.state);
            report.ledger = (state.ledger.version > version).then(|| state.ledger.clone());
        }
        report
    }

    /// Enters the results of a round, records the events that are due, and returns the new ledger.
    fn update_ledger(
        &self,
        reported: &ClusterState,
        mut findings: Findings,
        left: &[(u64, u64)],
        running: &RunningNodes,
    ) -> Ledger {
        let Context { cluster, events, layout, .. } = &self.context;
        let now_ms = u64::try_from(cluster.clock().now_ms()).unwrap_or(0);
        // A minority takes the others for down. It records no events, and adopts their ledger when it returns.
        let speaks_for_cluster = self.is_voter(cluster.node()) && cluster.quorum_status() == QuorumStatus::Majority;

        let mut state = lock(&self.state);
        state.refreshed = now();
        let ledger = &mut state.ledger;
        ledger.groups = reported.health.groups.len() as u32;

        ledger.down_edges.update(&running.mark_up(&reported.view.members), left, &layout.layout().removed);
        ledger.down_edges.remove_departed(|edge| cluster.has_departed(edge));
        for problem in ledger.down_edges.problems() {
            findings.add(problem);
        }

        if cluster.quorum_status() != QuorumStatus::Majority {
            findings.suspect_own_network(&self.context.name);
        }
        running.correct(&mut findings, &self.context.name);

        ledger.update(findings, now_ms);
        if speaks_for_cluster {
            ledger.version = ledger.version.saturating_add(1);
            for event in ledger.take_events(now_ms) {
                events.record_system(event);
            }
        }
        ledger.clone()
    }

    fn adopt(&self, ledger: Ledger) {
        let mut state = lock(&self.state);
        if ledger.version >= state.ledger.version {
            *state = State { ledger, refreshed: now() };
        }
    }

    fn interval(&self) -> Duration {
        INTERVAL + INTERVAL_PER_GROUP * lock(&self.state).ledger.groups
    }

    fn is_voter(&self, node: NodeId) -> bool {
        self.context.layout.layout().voters.contains(&node)
    }
}

/// Keeps of the report of a confined edge only the problems that it may report, and nothing about other nodes.
fn own_report(edge: &Member, claimed: NodeReport) -> NodeReport {
    let mut outcomes = claimed.outcomes;
    for outcome in &mut outcomes {
        outcome.problems.retain(|problem| crate::confined::may_report(edge, problem));
    }
    NodeReport { outcomes, left: Vec::new(), ledger: None, reached: Vec::new() }
}

async fn assess(backend: &AdminBackend, members: Vec<Member>) -> ClusterState {
    let (view, expected) = join(backend.view_within(members, STATUS_TIMEOUT), backend.expected_groups()).await;
    // Only the ledger knows which edges have left in order.
    let mut assessed = view.clone();
    assessed.members.retain(|member| member.up || member.role == "core");
    ClusterState::new(Arc::new(view), Arc::new(ClusterHealth::assess(&assessed, &expected)))
}
