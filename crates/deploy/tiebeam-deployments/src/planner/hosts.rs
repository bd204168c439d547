//! All nodes that the planner knows, and whether it hears enough from them to judge.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};

use super::host::{Booked, Host, Presence, find};
use crate::assignment::{Assignment, AssignmentId};
use crate::report::{CommandReport, InstanceReport, LOST_AFTER, Report};

/// Within this time, every node that can reach the planner has reported.
const REPORTS_WITHIN: Duration = Duration::from_millis(2_500);

/// How long a node must report before instances move to it for the sake of balance.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// How long a lost node is expected back.
const GONE_AFTER: Duration = Duration::from_secs(600);

/// The nodes, by an index that stays the same while a node has assignments.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    hosts: Vec<Host>,
    indexes: BTreeMap<NodeId, usize>,
    zones: BTreeMap<String, usize>,
    drained: BTreeSet<NodeId>,
    last_id: AssignmentId,
    /// Grows with each change that may allow a more even spread.
    revision: u64,
    /// Whether something has changed since the last tick that concerns all deployments.
    has_changed: bool,
    began_at: Instant,
    /// The first and the last of the reports since the last silence.
    heard: Option<(Instant, Instant)>,
    is_informed: bool,
}

impl Deref for Hosts {
    type Target = [Host];

    fn deref(&self) -> &[Host] {
        &self.hosts
    }
}

impl DerefMut for Hosts {
    fn deref_mut(&mut self) -> &mut [Host] {
        &mut self.hosts
    }
}

impl Hosts {
    pub(super) fn new(now: Instant) -> Self {
        Self { began_at: now, ..Self::default() }
    }

    pub(super) fn clear_assignments(&mut self, fence: u64) {
        self.hosts.iter_mut().for_each(|host| host.booked = Booked::default());
        self.last_id = self.last_id.max(AssignmentId { fence, sequence: 0 });
        self.has_changed = true;
    }

    pub(super) fn find_stopping(&mut self, now: Instant) {
        self.hosts.iter_mut().for_each(|host| host.find_stopping(now));
    }

    pub(super) const fn next_id(&mut self) -> AssignmentId {
        self.last_id.sequence += 1;
        self.last_id
    }

    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) const fn raise_revision(&mut self) {
        self.revision += 1;
    }

    pub(super) fn zone_count(&self) -> usize {
        self.zones.len().max(1)
    }

    /// Returns whether reports arrive, and have for long enough to know all nodes. Otherwise the silence of a node may
    /// be the planner's own fault, and the first node to report would get all instances.
    pub(super) const fn is_informed(&self) -> bool {
        self.is_informed
    }

    pub(super) fn is_warming_up(&self, now: Instant) -> bool {
        now < self.heard.map_or(self.began_at, |(first, _)| first) + REPORTS_WITHIN
    }

    /// Returns the instances of a deployment that have no assignment any more and may still run.
    pub(super) fn stopping<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a Host, &'a Assignment)> {
        let heard = self.hosts.iter().filter(|host| !host.is_lost());
        let all = heard.flat_map(|host| host.stopping.iter().map(move |stopping| (host, &stopping.assignment)));
        all.filter(move |(_, assignment)| assignment.deployment == name)
    }

    /// Returns the commands of a deployment that nodes report, with or without an assignment.
    pub(super) fn commands<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a CommandReport> {
        let heard = self.hosts.iter().filter(|host| !host.is_lost());
        heard.flat_map(|host| &host.report.commands).filter(move |reported| reported.deployment == name)
    }

    pub(super) fn find(&self, id: NodeId) -> Option<usize> {
        self.indexes.get(&id).copied()
    }

    /// Returns the name of a node, or its id if it hasn't reported.
    pub(super) fn name_of(&self, id: NodeId) -> String {
        self.find(id).map_or_else(|| id.to_string(), |index| self.hosts[index].name())
    }

    /// Returns the index of a node, and adds the node if it is new.
    pub(super) fn index_of(&mut self, id: NodeId, now: Instant) -> usize {
        if let Some(index) = self.find(id) {
            return index;
        }
        let host = Host { id, heard_at: now, is_drained: self.drained.contains(&id), ..Host::default() };
        // Edges come and go, so the list would otherwise grow for ever.
        let unused = self.hosts.iter().position(|host| host.presence == Presence::Gone && host.booked.assignments == 0);
        let index = unused.unwrap_or(self.hosts.len());
        match self.hosts.get_mut(index) {
            Some(place) => {
                let gone = std::mem::replace(place, host);
                self.indexes.remove(&gone.id);
            }
            None => self.hosts.push(host),
        }
        self.indexes.insert(id, index);
        index
    }

    pub(super) fn set_drained(&mut self, nodes: BTreeSet<NodeId>) {
        self.has_changed |= self.drained != nodes;
        self.hosts.iter_mut().for_each(|host| host.is_drained = nodes.contains(&host.id));
        self.drained = nodes;
    }

    pub(super) fn retire(&mut self, lacks_agent: impl Fn(NodeId) -> bool) {
        for host in &mut self.hosts {
            if host.presence != Presence::Gone && lacks_agent(host.id) {
                host.presence = Presence::Gone;
                self.has_changed = true;
            }
        }
    }

    /// Takes a report, and calls `changed` with the deployment of each instance whose state has changed.
    pub(super) fn report(&mut self, mut report: Report, now: Instant, mut changed: impl FnMut(&str)) {
        let index = self.index_of(report.node, now);
        let host = &mut self.hosts[index];
        if !host.is_lost() && (report.incarnation, report.sent_at) < (host.report.incarnation, host.report.sent_at) {
            return;
        }

        let continued = self.heard.filter(|(_, last)| now.since(*last) < REPORTS_WITHIN);
        self.heard = Some((continued.map_or(now, |(first, _)| first), now));

        report.instances.sort_unstable_by_key(|instance| instance.assignment.id);
        let was_busy = host.is_busy();
        let before = std::mem::replace(&mut host.report, report);
        host.heard_at = now;

        if !host.is_up() || before.incarnation != host.report.incarnation {
            host.presence = Presence::New;
            host.up_since = now;
            self.has_changed = true;
        }
        if !host.has_reported() || before.profile != host.report.profile {
            self.revision += 1;
            let zones = self.zones.len();
            host.zone = *self.zones.entry(host.report.profile.zone.clone()).or_insert(zones);
            host.profile_revision = self.revision;
            self.has_changed = true;
        }

        self.revision += u64::from(was_busy != host.is_busy());
        self.has_changed |= before.is_draining != host.report.is_draining
            || before.overload.is_some() != host.report.overload.is_some();

        if before.commands != host.report.commands {
            before.commands.iter().chain(&host.report.commands).for_each(|command| changed(&command.deployment));
        }

        let old = &before.instances;
        let new = &host.report.instances;
        let is_unchanged = old.len() == new.len() && old.iter().zip(new).all(|(old, new)| is_same(old, new));
        if !is_unchanged {
            for (these, those) in [(old, new), (new, old)] {
                let differs =
                    |this: &&InstanceReport| !find(those, this.assignment.id).is_some_and(|that| is_same(this, that));
                these.iter().filter(differs).for_each(|instance| changed(&instance.assignment.deployment));
            }
        }
        if !is_unchanged || !host.stopping.is_empty() {
            host.find_stopping(now);
        }
    }

    /// Lets time pass, and returns whether something has changed that concerns all deployments.
    pub(super) fn tick(&mut self, now: Instant) -> bool {
        let is_informed =
            self.heard.is_some_and(|(_, last)| now.since(last) < REPORTS_WITHIN) && !self.is_warming_up(now);
        self.has_changed |= std::mem::replace(&mut self.is_informed, is_informed) != is_informed;

        // A node that has never reported to this planner is lost sooner than others. If the split that deposed the
        // previous orchestrator has also cut off this node, it was silent during the election too.
        let others_have_reported_since =
            |since: Instant| self.heard.is_some_and(|(first, last)| last >= first.max(since) + REPORTS_WITHIN);
        for host in &mut self.hosts {
            let presence = match (host.presence, now.since(host.heard_at)) {
                (Presence::Gone, _) => Presence::Gone,
                (Presence::Lost, silence) if silence >= GONE_AFTER && is_informed => Presence::Gone,
                (_, silence) if silence >= LOST_AFTER => Presence::Lost,
                _ if !host.has_reported() && others_have_reported_since(host.heard_at) => Presence::Lost,
                (Presence::New, _) if now.since(host.up_since) >= STABLE_AFTER => Presence::Stable,
                (presence, _) => presence,
            };
            self.has_changed |= std::mem::replace(&mut host.presence, presence) != presence;
        }

        self.revision += u64::from(self.has_changed);
        std::mem::take(&mut self.has_changed)
    }
}

fn is_same(one: &InstanceReport, other: &InstanceReport) -> bool {
    (one.assignment.id, one.assignment.version) == (other.assignment.id, other.assignment.version)
        && one.state == other.state
        && one.restarts == other.restarts
        && one.crash_loop == other.crash_loop
        && one.details.image_digest == other.details.image_digest
}
