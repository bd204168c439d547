//! When the tokens of instances begin and end.

use std::time::Duration;

use tiebeam_deployments::{
    Assignment, AssignmentId, Cause, Planner, Report, Resources, StoredToken, Terms, TokenChange, TokenEnd,
    TokenReport, Tokens,
};
use tiebeam_wire::{Instant, NodeId};

const NODE: NodeId = NodeId(5);
const ID: AssignmentId = AssignmentId { fence: 17, sequence: 4 };

/// An orchestrator whose assignments change only when the test says so.
struct Orchestrator {
    planner: Planner,
    assignments: Vec<Assignment>,
    tokens: Tokens,
    now: Instant,
}

fn assignment() -> Assignment {
    Assignment {
        id: ID,
        node: NODE,
        deployment: "shop".to_owned(),
        instance: 0,
        version: 2,
        resources: Resources::default(),
        is_exclusive: false,
        cause: Cause::Missing,
        is_waiting: false,
        module: None,
        terms: Terms::default(),
    }
}

fn hash() -> String {
    "a".repeat(64)
}

fn stored() -> StoredToken {
    StoredToken { node: NODE, report: TokenReport::new(&assignment(), hash()), stop_timeout: Duration::from_secs(10) }
}

fn grant() -> TokenChange {
    TokenChange::Grant { assignment: assignment(), sha256: hash() }
}

/// Returns the report of a node that claims to run these assignments, each with the same token.
fn report(node: NodeId, assignments: &[Assignment]) -> Report {
    let tokens = assignments.iter().map(|assignment| TokenReport::new(assignment, hash())).collect();
    Report { node, tokens, ..Report::default() }
}

impl Orchestrator {
    fn new(assignments: Vec<Assignment>) -> Self {
        let now = Instant::default();
        Self { planner: Planner::new(18, Vec::new(), now), assignments, tokens: Tokens::default(), now }
    }

    fn with_token(assignments: Vec<Assignment>) -> Self {
        let mut orchestrator = Self::new(assignments);
        orchestrator.tokens.insert(stored(), orchestrator.now);
        orchestrator
    }

    /// Takes `report` each second, and returns the first change with its second; none within an hour.
    fn next_change(&mut self, report: Option<&Report>) -> Option<(u32, TokenChange)> {
        (1..=3_600).find_map(|second| Some((second, self.second(report)?)))
    }

    fn second(&mut self, report: Option<&Report>) -> Option<TokenChange> {
        self.now = self.now + Duration::from_secs(1);
        if let Some(report) = report {
            self.planner.report(report.clone(), self.now);
        }
        self.planner.step(self.now);

        let read = |key: &str| serde_json::to_vec(self.assignments.iter().find(|stored| stored.key() == key)?).ok();
        let change = self.tokens.step(&self.planner, read, self.now).pop()?;
        match change {
            TokenChange::Grant { .. } => self.tokens.insert(stored(), self.now),
            TokenChange::End(id, _) => self.tokens.remove(id),
        }
        Some(change)
    }
}

#[test]
fn token_is_granted_once_and_ends_when_its_instance_has_stopped() {
    let running = report(NODE, &[assignment()]);
    let mut orchestrator = Orchestrator::new(vec![assignment()]);
    assert_eq!(orchestrator.next_change(Some(&running)), Some((1, grant())));
    assert_eq!(orchestrator.next_change(Some(&running)), None);

    orchestrator.assignments.clear();
    assert_eq!(orchestrator.second(Some(&running)), None);
    assert!(orchestrator.tokens.is_valid(NODE, &stored().report));
    assert!(!orchestrator.tokens.is_valid(NodeId(6), &stored().report));
    assert_eq!(orchestrator.second(Some(&report(NODE, &[]))), Some(TokenChange::End(ID, TokenEnd::InstanceEnded)));
}

#[test]
fn node_gets_tokens_only_for_what_is_assigned_to_it() {
    let first_change = |assigned, node, reported| {
        let change = Orchestrator::new(vec![assigned]).next_change(Some(&report(node, &[reported])));
        change.map(|(_, change)| change)
    };
    let other_deployment = Assignment { deployment: "bank".to_owned(), ..assignment() };
    let waiting = Assignment { is_waiting: true, ..assignment() };

    assert_eq!(first_change(assignment(), NodeId(6), assignment()), None);
    assert_eq!(first_change(assignment(), NODE, other_deployment), None);
    assert_eq!(first_change(waiting, NODE, assignment()), None);
    assert_eq!(first_change(assignment(), NODE, assignment()), Some(grant()));
}

#[test]
fn node_cannot_keep_a_token_by_reporting_an_instance_for_ever() {
    let running = report(NODE, &[assignment()]);
    let mut orchestrator = Orchestrator::with_token(Vec::new());
    assert_eq!(orchestrator.next_change(Some(&running)), Some((320, TokenChange::End(ID, TokenEnd::StopOverdue))));
    assert_eq!(orchestrator.next_change(Some(&running)), None);
}

#[test]
fn token_of_a_silent_node_lapses_and_is_valid_again_when_the_node_returns() {
    let mut orchestrator = Orchestrator::with_token(vec![assignment()]);
    assert_eq!(orchestrator.next_change(None), Some((300, TokenChange::End(ID, TokenEnd::NotRenewed))));
    assert_eq!(orchestrator.next_change(None), None);
    assert_eq!(orchestrator.next_change(Some(&report(NODE, &[assignment()]))), Some((1, grant())));
}

#[test]
fn token_outlasts_the_restart_of_its_node() {
    let mut orchestrator = Orchestrator::with_token(vec![assignment()]);
    assert_eq!(orchestrator.second(Some(&report(NODE, &[]))), None);
    assert_eq!(orchestrator.next_change(Some(&report(NODE, &[assignment()]))), None);
}

#[test]
fn token_of_an_instance_that_was_moved_from_a_lost_node_ends() {
    let mut orchestrator = Orchestrator::with_token(Vec::new());
    assert_eq!(orchestrator.next_change(None), Some((5, TokenChange::End(ID, TokenEnd::InstanceEnded))));
}
