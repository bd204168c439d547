//! A node that runs its assignments. The variable `FAULT` of a spec says how its instances misbehave.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_api::deployment::ServiceSpec;
use tiebeam_deployments::{
    Allowed, Assignment, InstanceDetails, InstanceReport, InstanceState, Load, NodeProfile, REPORT_INTERVAL, Report,
    Resources,
};
use tiebeam_wire::{Incarnation, Instant, NodeId};

use super::commands::Commands;
use super::processes::{LEASE, Processes};
use super::store::{NOTICED_WITHIN, Store};

const NEVER: Instant = Instant { nanos: u64::MAX };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Connected,
    SplitOff,
    Crashed,
}

pub(crate) struct Agent {
    pub(crate) id: NodeId,
    pub(crate) profile: NodeProfile,
    pub(crate) usage: Resources,
    pub(crate) overload: Option<String>,
    /// The deployment whose instances crash here.
    pub(crate) breaks: Option<String>,
    pub(crate) may_have_drained: bool,
    pub(crate) commands: Commands,
    link: Link,
    /// When its link last changed.
    linked_at: Option<Instant>,
    incarnation: u64,
    instances: Vec<Instance>,
    /// They succeed at once, unless a test falsifies the report.
    prefetches: Vec<Assignment>,
    /// How many changes of its assignments it has seen.
    seen: Option<u64>,
    next_report: Instant,
}

struct Instance {
    assignment: Assignment,
    fault: Option<String>,
    state: InstanceState,
    restarts: u32,
    is_running: bool,
    next_event: Instant,
}

impl Agent {
    /// Makes a node with 4 cores and 4 GiB that allows `python3 /opt/*`.
    pub(crate) fn new(index: usize) -> Self {
        let profile = NodeProfile {
            name: format!("edge-{index}"),
            capacity: Resources { cpu_millis: 4_000, memory_bytes: 4 << 30 },
            allowed: Allowed { programs: vec!["python3 /opt/*".to_owned()], ..Allowed::default() },
            tables: NodeProfile::known_tables(),
            can_prefetch: true,
            can_run_commands: true,
            ..NodeProfile::default()
        };
        let (usage, overload, breaks, may_have_drained, linked_at, incarnation, instances, seen, next_report) =
            Default::default();
        let id = NodeId(index as u64);
        let link = Link::Connected;
        Self {
            id,
            profile,
            usage,
            overload,
            breaks,
            may_have_drained,
            commands: Commands::default(),
            link,
            linked_at,
            incarnation,
            instances,
            prefetches: Vec::new(),
            seen,
            next_report,
        }
    }

    pub(crate) fn suits(&self, spec: &ServiceSpec) -> bool {
        let placement = &spec.placement;
        let profile = &self.profile;
        profile.allowed.permit(spec).is_ok()
            && spec.added_tables().all(|table| profile.tables.contains(table))
            && (placement.zones.is_empty() || placement.zones.contains(&profile.zone))
            && placement.labels.iter().all(|(key, value)| profile.labels.get(key) == Some(value))
    }

    /// Returns whether it has been connected for so long that the planner knows its state.
    pub(super) fn is_steady(&self, now: Instant) -> bool {
        self.link == Link::Connected && self.linked_at.is_none_or(|at| now.since(at) > NOTICED_WITHIN)
    }

    pub(super) fn set_link(&mut self, link: Link, processes: &mut Processes, now: Instant) {
        match link {
            _ if link == self.link || (self.link, link) == (Link::Crashed, Link::SplitOff) => return,
            Link::Crashed => {
                self.instances.drain(..).for_each(|instance| processes.kill(&instance.assignment, LEASE, now));
                self.commands.crash();
                self.incarnation += 1;
                self.seen = None;
            }
            Link::SplitOff => self.instances.iter().for_each(|instance| processes.note_split(&instance.assignment)),
            Link::Connected if self.link == Link::Crashed => {
                self.profile.started_at_ms = (now.nanos / 1_000_000) as i64
            }
            Link::Connected => {}
        }
        self.link = link;
        self.linked_at = Some(now);
    }

    /// Lets a tick pass, and returns the report that the node sends.
    pub(super) fn tick(
        &mut self,
        store: &Store,
        processes: &mut Processes,
        load: Load,
        random: &mut fastrand::Rng,
        now: Instant,
    ) -> Option<Report> {
        let changes = Some(store.changes_of(self.id));
        let mut has_changed = self.link == Link::Connected && std::mem::replace(&mut self.seen, changes) != changes;
        if has_changed {
            self.follow(store, processes, random, now);
        }
        let is_split_off = self.link == Link::SplitOff;
        let has_lost_leases = is_split_off && self.linked_at.is_some_and(|at| now.since(at) >= LEASE);
        let is_steady = self.is_steady(now);
        self.instances.retain_mut(|instance| {
            if instance.assignment.is_exclusive
                && instance.state != InstanceState::Stopping
                && (has_lost_leases || is_split_off && !instance.is_running)
            {
                processes.kill(&instance.assignment, Duration::ZERO, now);
                instance.state = InstanceState::Starting;
                instance.is_running = false;
                instance.next_event = now;
                return true;
            }
            has_changed |= instance.next_event <= now;
            instance.next_event > now || instance.advance(processes, is_steady, random, now)
        });
        if has_changed && is_steady {
            self.check_data(store, now);
        }
        if has_changed {
            let used: Resources =
                self.instances.iter().filter(|it| it.is_running).map(|it| it.assignment.resources).sum();
            assert!(used.fits(self.profile.capacity) || !is_steady, "{now:?}: {} runs {used:?}", self.id);
        }
        (self.link == Link::Connected && (has_changed || now >= self.next_report)).then(|| self.report(load, now))
    }

    /// No two processes use one data directory or volume. Right after a fault, only the real agent can ensure that.
    fn check_data(&self, store: &Store, now: Instant) {
        let mut used = BTreeSet::new();
        for instance in self.instances.iter().filter(|it| it.is_running && it.assignment.terms.has_state) {
            let Assignment { deployment, instance: number, version, .. } = &instance.assignment;
            let volumes = store.spec(deployment, *version).unshared_volumes().cloned();
            for data in volumes.chain([format!("{deployment}/{number}")]) {
                assert!(used.insert(data), "{now:?}: {:?} shares its data", instance.assignment);
            }
        }
    }

    fn follow(&mut self, store: &Store, processes: &mut Processes, random: &mut fastrand::Rng, now: Instant) {
        self.prefetches = store.of(self.id).filter(|assignment| assignment.is_prefetch()).cloned().collect();
        let started = store.of(self.id).filter(|assignment| !assignment.is_waiting);
        let (commands, assigned): (Vec<_>, Vec<_>) = started.partition(|assignment| assignment.run().is_some());
        self.commands.follow(&commands, Incarnation(self.incarnation), now);
        for instance in self.instances.iter_mut().filter(|instance| instance.state != InstanceState::Stopping) {
            if assigned.iter().all(|assignment| assignment.id != instance.assignment.id) {
                processes.note_stopping(&instance.assignment);
                instance.state = InstanceState::Stopping;
                instance.next_event = now + Duration::from_millis(random.u64(..1_500));
            }
        }
        for assignment in assigned {
            if self.instances.iter().all(|instance| instance.assignment.id != assignment.id) {
                let is_broken_here = self.breaks.as_ref() == Some(&assignment.deployment);
                let fault = store.spec(&assignment.deployment, assignment.version).env.get("FAULT").cloned();
                let fault = is_broken_here.then(|| "crashes".to_owned()).or(fault);
                let assignment = assignment.clone();
                let state = InstanceState::Starting;
                self.instances.push(Instance {
                    assignment,
                    fault,
                    state,
                    restarts: 0,
                    is_running: false,
                    next_event: now,
                });
            }
        }
    }

    fn report(&mut self, load: Load, now: Instant) -> Report {
        self.next_report = now + REPORT_INTERVAL;
        let describe = |instance: &Instance| InstanceReport {
            assignment: instance.assignment.clone(),
            state: instance.state.clone(),
            restarts: instance.restarts,
            load,
            crash_loop: None,
            starts_slowly: false,
            details: InstanceDetails::default(),
        };
        let fetched = |assignment: &Assignment| InstanceReport {
            assignment: assignment.clone(),
            state: InstanceState::Starting,
            restarts: 0,
            load: Load::default(),
            crash_loop: None,
            starts_slowly: false,
            details: InstanceDetails { is_fetched: true, ..InstanceDetails::default() },
        };
        Report {
            node: self.id,
            incarnation: Incarnation(self.incarnation),
            sent_at: now,
            profile: self.profile.clone(),
            usage: self.usage,
            overload: self.overload.clone(),
            is_draining: false,
            tokens: Vec::new(),
            instances: self.instances.iter().map(describe).collect(),
            prefetches: self.prefetches.iter().map(fetched).collect(),
            commands: self.commands.reports(now),
        }
    }
}

impl Instance {
    /// Goes to the next state, and returns whether the instance still exists.
    fn advance(
        &mut self,
        processes: &mut Processes,
        is_steady: bool,
        random: &mut fastrand::Rng,
        now: Instant,
    ) -> bool {
        let after = |ms: u64| now + Duration::from_millis(ms);
        (self.state, self.next_event) = match (&self.state, self.fault.as_deref()) {
            (InstanceState::Stopping, _) => {
                processes.end(&self.assignment);
                return false;
            }
            (state, fault) if !self.is_running => {
                self.restarts += u32::from(matches!(state, InstanceState::Failed(_)));
                self.is_running = processes.try_start(&self.assignment, is_steady, now);
                let takes = if fault == Some("crashes") || !self.is_running { 200 } else { random.u64(2_000..3_000) };
                (InstanceState::Starting, after(takes))
            }
            (_, Some("hangs")) => (InstanceState::Starting, NEVER),
            (InstanceState::Starting, None | Some("crashes later")) => {
                processes.note_healthy(&self.assignment, now);
                (InstanceState::Healthy, if self.fault.is_some() { after(1_000) } else { NEVER })
            }
            _ => {
                processes.kill(&self.assignment, Duration::ZERO, now);
                self.is_running = false;
                (InstanceState::Failed("exit status 1".to_owned()), after(200 << self.restarts.min(5)))
            }
        };
        true
    }
}
