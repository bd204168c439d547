//! The assignments of one deployment's commands, and the runs that wait for a node.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_api::deployment::{CommandRunState, CommandRunView};
use tiebeam_wire::Instant;

use super::hosts::Hosts;
use crate::assignment::Assignment;
use crate::change::Change;
use crate::report::CommandReport;
use crate::run::{Run, RunEnd, RunOutcome};

/// How long a node may say nothing about a command until that has failed. A command can't move as an instance does, so
/// it outlasts a short split.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// What the planner knows about the unfinished runs of a deployment.
#[derive(Debug, Default)]
pub(super) struct Commands {
    /// By the id of the run.
    assigned: BTreeMap<String, Placed>,
    /// The runs that have found no node, by id.
    waiting: BTreeMap<String, Wait>,
}

#[derive(Debug)]
struct Placed {
    assignment: Assignment,
    /// When its node last reported it, or else when this planner learnt of it.
    heard_at: Instant,
}

#[derive(Debug)]
pub(super) struct Wait {
    pub(super) since: Instant,
    reason: String,
}

impl Commands {
    pub(super) fn assignments(&self) -> impl Iterator<Item = &Assignment> {
        self.assigned.values().map(|placed| &placed.assignment)
    }

    pub(super) fn is_assigned(&self, run: &str) -> bool {
        self.assigned.contains_key(run)
    }

    /// Adds the assignment of a command.
    pub(super) fn add(&mut self, assignment: Assignment, now: Instant) {
        let run = assignment.run().unwrap_or_default().to_owned();
        self.waiting.remove(&run);
        self.assigned.insert(run, Placed { assignment, heard_at: now });
    }

    /// Forgets the runs that aren't wanted, and deletes their assignments.
    pub(super) fn retain(&mut self, is_wanted: impl Fn(&str) -> bool, changes: &mut Vec<Change>) {
        self.waiting.retain(|run, _| is_wanted(run));
        for (_, placed) in self.assigned.extract_if(.., |run, _| !is_wanted(run)) {
            changes.push(Change::Unassign(placed.assignment));
        }
    }

    /// Notes why a run has found no node.
    pub(super) fn wait(&mut self, run: &str, reason: String, now: Instant) -> &mut Wait {
        let wait = self.waiting.entry(run.to_owned()).or_insert_with(|| Wait { since: now, reason: String::new() });
        wait.reason = reason;
        wait
    }

    /// Returns what the node of an assigned run has last reported about it.
    pub(super) fn reported<'a>(&self, run: &str, hosts: &'a Hosts) -> Option<&'a CommandReport> {
        let assignment = &self.assigned.get(run)?.assignment;
        let host = &hosts[hosts.find(assignment.node)?];
        host.report.commands.iter().find(|reported| reported.assignment == assignment.id)
    }

    /// Judges an assigned run by the last report of its node, and returns its end if it has one.
    pub(super) fn observe(&mut self, run: &str, hosts: &Hosts, now: Instant) -> Option<RunEnd> {
        let reported = self.reported(run, hosts);
        let placed = self.assigned.get_mut(run)?;
        let node = placed.assignment.node;
        if reported.is_some()
            && let Some(host) = hosts.find(node)
        {
            placed.heard_at = placed.heard_at.max(hosts[host].heard_at);
        }

        let outcome = match reported.and_then(|reported| reported.outcome.clone()) {
            Some(outcome) => outcome,
            None if now.since(placed.heard_at) >= SILENCE_MAX => RunOutcome::failed(format!(
                "its node hasn't reported it for {SILENCE_MAX:?}, so it may have done all, part or none of its work"
            )),
            None => return None,
        };
        Some(RunEnd {
            outcome,
            node: Some(hosts.name_of(node)),
            version: Some(placed.assignment.version),
            lines: reported.map_or(0, |reported| reported.lines),
        })
    }

    /// Describes a run with its node, or with the reason why it has none.
    pub(super) fn view(&self, run: &Run, hosts: &Hosts) -> CommandRunView {
        let mut view = run.view();
        if run.end.is_some() {
            return view;
        }

        if let Some(Placed { assignment, .. }) = self.assigned.get(&run.id) {
            view.state = CommandRunState::Running;
            view.node = Some(hosts.name_of(assignment.node));
            view.version = Some(assignment.version);
            view.reason = self.reported(&run.id, hosts).and_then(|it| it.preparing.clone()).unwrap_or_default();
        } else if run.is_cancelled {
            view.state = CommandRunState::Running;
            "it is being stopped".clone_into(&mut view.reason);
        } else if let Some(wait) = self.waiting.get(&run.id) {
            view.reason.clone_from(&wait.reason);
        }
        view
    }
}
