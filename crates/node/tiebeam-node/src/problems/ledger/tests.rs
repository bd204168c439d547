use tiebeam_api::problems::{Area, ProblemType};
use tiebeam_events::EventRecorder;
use tiebeam_wire::NodeId;

use super::*;
use crate::problems::findings::Outcome;

const FAILING: ProblemType = ProblemType::critical("route_failing", "route", Area::Topics);

fn failing(name: impl Into<String>) -> ClusterProblem {
    FAILING.of(name, "it fails", "fix it")
}

fn found(problems: impl IntoIterator<Item = ClusterProblem>) -> Findings {
    of_node(Outcome { check: "routes".to_owned(), problems: problems.into_iter().collect(), is_complete: true })
}

fn of_node(outcome: Outcome) -> Findings {
    let mut findings = Findings::default();
    findings.add_outcomes(Some(NodeId(1)), vec![outcome]);
    findings
}

fn listed(ledger: &Ledger) -> Vec<String> {
    let problems = ledger.list().problems.into_iter();
    problems.map(|problem| format!("{} since {}", problem.object.name, problem.since_ms)).collect()
}

#[test]
fn oldest_report_is_listed_and_keeps_its_beginning() {
    let mut ledger = Ledger::default();
    ledger.update(found([failing("b"), failing("a").since(7), failing("a").since(5), failing("a")]), 10);
    assert_eq!(listed(&ledger), ["a since 5", "b since 10"]);
    ledger.update(found([failing("a").since(6), failing("b")]), 20);
    assert_eq!(listed(&ledger), ["a since 5", "b since 10"]);
}

#[test]
fn failed_check_and_silent_node_resolve_nothing() {
    let mut ledger = Ledger::default();
    ledger.update(found([failing("a")]), 10);
    ledger.update(of_node(Outcome { check: "routes".to_owned(), problems: Vec::new(), is_complete: false }), 20);
    assert_eq!(listed(&ledger), ["a since 10"]);

    let mut silent = Findings::default();
    silent.add_silent(NodeId(1), "core-1", String::new());
    ledger.update(silent, 30);
    assert_eq!(listed(&ledger), ["a since 10", "core-1 since 30"]);
    ledger.update(found([]), 40);
    assert_eq!(listed(&ledger), [""; 0]);
}

#[test]
fn brief_problem_has_no_event_and_a_flapping_one_begins_and_ends_once() {
    let mut ledger = Ledger::default();
    let mut events = Vec::new();
    for (round, state) in "-x-xx-x--x----".char_indices() {
        let now_ms = 10_000 * round as u64;
        ledger.update(found((state == 'x').then(|| failing("a"))), now_ms);
        assert_eq!(ledger.list().problems.len(), usize::from(state == 'x'));
        events.extend(ledger.take_events(now_ms).iter().map(|event| format!("{round} {}", event.kind())));
        // Each round has another reporter.
        ledger = serde_json::from_value(json!(ledger)).unwrap();
    }
    assert_eq!(events, ["4 cluster.problem.began", "12 cluster.problem.ended"]);
}

#[test]
fn event_names_the_problem_without_its_cause() {
    let mut ledger = Ledger::default();
    ledger.update(found([failing("a").because("secret")]), 1);
    let recorder = EventRecorder::default();
    recorder.record_system(ledger.take_events(1 + BEGIN_DELAY_MS).remove(0));
    let event = recorder.drain().remove(0);
    assert_eq!(event.correlation.as_deref(), Some("route_failing/a"));
    let expected = json!({ "kind": "route_failing", "area": "topics", "object": { "kind": "route", "name": "a" },
        "severity": "critical", "since_ms": 1, "what": "it fails", "remedy": "fix it" });
    assert_eq!(event.data, expected);
}

#[test]
fn flood_is_counted_and_displaces_no_listed_problem() {
    let mut ledger = Ledger::default();
    ledger.update(found([failing("z")]), 1);
    for now_ms in [2, 3] {
        ledger.update(found((0..500).map(|number| failing(format!("r{number}"))).chain([failing("z")])), now_ms);
        assert_eq!(listed(&ledger)[KIND_PROBLEMS_MAX - 1..], ["z since 1", "* since 2"]);
        assert_eq!(ledger.list().problems[KIND_PROBLEMS_MAX].what, "401 more problems of this kind: route_failing");
        assert!(ledger.counts().into_values().eq([501]));
    }
}

#[test]
fn shares_of_one_round_add_up() {
    let share = |count, since_ms| {
        let mut problem = FAILING.of("a", "records fail", "fix it").since(since_ms);
        problem.set_count(count);
        problem
    };
    let mut ledger = Ledger::default();
    for now_ms in [10, 20] {
        ledger.update(found([share(3, 6), share(9, 5), share(1, 7)]), now_ms);
        let listed = ledger.list().problems.remove(0);
        assert_eq!((listed.what.as_str(), listed.count), ("13 records fail", Some(13)));
    }
}
