//! Places the runs of commands, and records their ends.
//!
//! An assignment is made only for a run that the stored record has, and deleted only when the stored record has ended
//! or cancelled that run. So an unfinished run without an assignment has never started, whichever planner looks at it.

use tiebeam_api::deployment::{ResourcesSpec, ServiceSpec};
use tiebeam_wire::NodeId;

use super::{Pass, Which};
use crate::assignment::{AssignedCommand, Assignment, Cause, Terms};
use crate::change::Change;
use crate::deployment::{DataLocation, Deployment, Version};
use crate::planner::placement::{NO_NODES, Placement, Suitability};
use crate::resources::Resources;
use crate::run::{Run, RunEnd, RunOutcome, command_spec};

/// The instance whose data directory and volumes a command gets.
const DATA_INSTANCE: u32 = 0;

/// Why no node can run a command at present, as users read it.
struct NoNode(String);

impl Pass<'_> {
    /// Takes each unfinished run a step further, and notes in `next` what the record must learn.
    pub(super) fn follow_runs(&mut self, next: &mut Deployment) {
        if self.hosts.is_warming_up(self.now) {
            return;
        }

        let unfinished: Vec<Run> = self.record().runs.unfinished().cloned().collect();
        for run in &unfinished {
            let commands = &mut self.tracked.instances.commands;
            let end = if commands.is_assigned(&run.id) {
                commands.observe(&run.id, self.hosts, self.now)
            } else {
                self.follow_unassigned(run, next)
            };
            if let Some(end) = end {
                self.pin_image_of(run, next);
                next.end_run(run, end);
            }
        }

        let is_wanted = |id: &str| unfinished.iter().any(|run| run.id == id && !run.is_cancelled);
        self.tracked.instances.commands.retain(is_wanted, self.changes);

        // An earlier attempt has the same id, so its assignment must be gone first.
        if self.record().runs.pre_deploy().is_none() {
            next.begin_pre_deploy();
        }
    }

    /// Assigns a run if a node takes it. Returns its end if it will never start, or has stopped after its cancellation.
    fn follow_unassigned(&mut self, run: &Run, next: &mut Deployment) -> Option<RunEnd> {
        let record = self.record();
        let is_abandoned = run.pre_deploy_of.is_some_and(|version| version != record.target.number);
        if run.is_cancelled || is_abandoned {
            let is_stopping = self.hosts.commands(&record.name).any(|reported| reported.run == run.id);
            return (!is_stopping).then_some(RunEnd::unassigned(RunOutcome::Cancelled));
        }

        let version = if run.pre_deploy_of.is_some() { &record.target } else { record.version_for_commands() };
        let version = version.clone();
        if version.spec.runs_actors() {
            let reason = format!("version {} has neither a [program] nor a [container]", version.number);
            return Some(RunEnd::unassigned(RunOutcome::failed(reason)));
        }

        let spec = command_spec(&version.spec, &run.spec.command);
        let host = match self.choose_for_command(&version, &spec) {
            Ok(host) => host,
            Err(NoNode(reason)) => return self.wait_for_node(run, &version, reason),
        };

        let node = self.hosts[host].id;
        if spec.has_state() && self.record().data.get(&DATA_INSTANCE).is_none_or(|location| location.node != node) {
            // As for an instance, the stored record must name the node before any data is written there.
            next.data.entry(DATA_INSTANCE).or_insert_with(|| DataLocation::new(node));
            return None;
        }

        self.assign_command(run, version.number, &spec, host);
        None
    }

    /// Returns the node for a command of `version` that runs by `spec`, or why it has none.
    fn choose_for_command(&self, version: &Version, spec: &ServiceSpec) -> Result<usize, NoNode> {
        if !self.hosts.is_informed() {
            return Err(NoNode(NO_NODES.to_owned()));
        }
        let suitability = Suitability::for_command(&version.spec, spec, self.hosts);

        // A command reserves nothing, so that a cluster without room can be updated too.
        let mut unreserved = spec.clone();
        unreserved.resources = ResourcesSpec::default();
        let mut placement = Placement::new(&unreserved, &suitability, &self.tracked.instances, self.hosts);

        if spec.has_state() {
            if let Some(node) = self.tracked.data_node(DATA_INSTANCE) {
                placement.data_node = Some(node);
                return self.choose_beside_data(&placement, node);
            }
            // The instance will have to follow the data, so the node must be able to take that too.
            let which = if version.number == self.record().target.number { Which::Target } else { Which::Fallback };
            placement = self.placement_of(which, DATA_INSTANCE);
            placement.suitability = &suitability;
        }

        let lacks_room = |host: usize| !Resources::of(spec).fits(self.hosts[host].room());
        placement.choose(|host| self.avoided[host] || lacks_room(host)).ok_or_else(|| NoNode(placement.explain()))
    }

    fn choose_beside_data(&self, placement: &Placement<'_>, node: NodeId) -> Result<usize, NoNode> {
        if self.tracked.is_released(DATA_INSTANCE) {
            return Err(NoNode("its data is being released".to_owned()));
        }
        let Some(host) = self.hosts.find(node).filter(|host| self.hosts[*host].is_up()) else {
            return Err(NoNode(self.explain_wait(node)));
        };
        match placement.obstacle(host, self.hosts[host].room()) {
            None => Ok(host),
            Some(_) => Err(NoNode(format!("it needs the data of instance 0, and {}", placement.explain_host(host)))),
        }
    }

    /// Lets a run wait for `update.timeout`, and then returns its failure.
    fn wait_for_node(&mut self, run: &Run, version: &Version, reason: String) -> Option<RunEnd> {
        // An outage says nothing about a version.
        let is_outage = !self.hosts.is_informed()
            || self.waits_for_lost_node()
            || self.tracked.awaited_node(DATA_INSTANCE, self.hosts).is_some();

        let timeout = version.spec.update.timeout;
        let failure = RunOutcome::failed(format!("it found no node within {timeout}: {reason}"));
        let wait = self.tracked.instances.commands.wait(&run.id, reason, self.now);
        if is_outage && run.pre_deploy_of.is_some() {
            wait.since = self.now;
        }
        (self.now.since(wait.since) >= timeout.duration()).then_some(RunEnd::unassigned(failure))
    }

    fn assign_command(&mut self, run: &Run, version: u64, spec: &ServiceSpec, host: usize) {
        let record = &self.tracked.record;
        let node = self.hosts[host].id;
        let incarnation = self.hosts[host].report.incarnation;
        let command = AssignedCommand { run: run.id.clone(), spec: run.spec.clone(), incarnation };

        let assignment = Assignment {
            id: self.hosts.next_id(),
            node,
            deployment: record.name.clone(),
            instance: DATA_INSTANCE,
            version,
            resources: Resources::default(),
            is_exclusive: false,
            cause: Cause::Missing,
            is_waiting: false,
            module: None,
            terms: Terms {
                image_digest: record.image_digests.get(&version).cloned(),
                has_state: spec.has_state(),
                expects_data: record.expects_data(DATA_INSTANCE, version, node),
                command: Some(Box::new(command)),
                ..Terms::default()
            },
        };
        self.tracked.instances.commands.add(assignment.clone(), self.now);
        self.changes.push(Change::Assign(assignment));
    }

    /// Gives the instances of a version the image with which its `[pre_deploy]` has run, even if the tag has moved.
    fn pin_image_of(&self, run: &Run, next: &mut Deployment) {
        let reported = self.tracked.instances.commands.reported(&run.id, self.hosts);
        let succeeded = reported.filter(|reported| reported.outcome == Some(RunOutcome::Succeeded));
        if let Some(version) = run.pre_deploy_of
            && let Some(digest) = succeeded.and_then(|reported| reported.image_digest.clone())
        {
            next.image_digests.entry(version).or_insert(digest);
        }
    }
}
