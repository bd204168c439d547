//! Tests compensation with random graphs and random failures against a simple model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Event, Execution, Outcome, Output, TaskId, TaskRequest, TimerId};
use tiebeam_states::value::Value;

use crate::stub::identity;

/// How an attempt of a task ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Attempt {
    Done,
    /// The attempt certainly had no effect.
    Refused,
    /// The outcome of the attempt is unknown.
    Lost {
        applied: bool,
    },
}

#[derive(Clone, Debug)]
enum Part {
    Task { is_compensable: bool, is_caught: bool, attempts: Vec<Attempt> },
    Parallel(Vec<Vec<Self>>),
}

fn any_part() -> impl Strategy<Value = Part> {
    let attempt = prop_oneof![
        5 => Just(Attempt::Done),
        1 => Just(Attempt::Refused),
        1 => any::<bool>().prop_map(|applied| Attempt::Lost { applied }),
    ];
    let task = (prop::bool::weighted(0.8), prop::bool::weighted(0.2), prop::collection::vec(attempt, 1..3))
        .prop_map(|(is_compensable, is_caught, attempts)| Part::Task { is_compensable, is_caught, attempts });
    task.prop_recursive(2, 12, 3, |part| {
        prop::collection::vec(prop::collection::vec(part, 1..3), 1..3).prop_map(Part::Parallel)
    })
}

/// Writes parts as a flow, and records the attempts of each state.
fn flow(parts: &[Part], path: &str, scripts: &mut BTreeMap<String, Vec<Attempt>>) -> serde_json::Value {
    let mut states = serde_json::Map::new();
    let end = format!("{path}end");
    for (at, part) in parts.iter().enumerate() {
        let name = |at: usize| if at < parts.len() { format!("{path}{at}") } else { end.clone() };
        let state = match part {
            Part::Task { is_compensable, is_caught, attempts } => {
                scripts.insert(name(at), attempts.clone());
                let mut state = serde_json::json!({ "Type": "Task", "Resource": "do", "Next": name(at + 1),
                    "Retry": [{ "ErrorEquals": ["States.ALL"], "MaxAttempts": attempts.len() - 1 }] });
                if *is_compensable {
                    state["Compensate"] = "undo".into();
                }
                if *is_caught {
                    state["Catch"] = serde_json::json!([{ "ErrorEquals": ["States.ALL"], "Next": name(at + 1) }]);
                }
                state
            }
            Part::Parallel(branches) => {
                let branches = branches.iter().enumerate();
                let branches = branches.map(|(branch, parts)| flow(parts, &format!("{path}{at}.{branch}."), scripts));
                serde_json::json!({ "Type": "Parallel", "Branches": branches.collect::<Vec<_>>(), "Next": name(at + 1) })
            }
        };
        states.insert(name(at), state);
    }
    states.insert(end, serde_json::json!({ "Type": "Succeed" }));
    serde_json::json!({ "StartAt": format!("{path}0"), "States": states })
}

/// The execution, its running tasks, and the effects of its tasks.
struct Simulation {
    machine: Arc<StateMachine>,
    execution: Execution,
    events: Vec<(i64, Event)>,
    now_ms: i64,
    tasks: BTreeMap<TaskId, TaskRequest>,
    timers: BTreeMap<TimerId, i64>,
    /// The states whose effect is applied.
    applied: BTreeSet<Arc<str>>,
    /// States that had or may have had an effect, by the entry into them.
    possibly_applied: BTreeMap<u64, Arc<str>>,
    undone: Vec<u64>,
    outcome: Option<Outcome>,
}

impl Simulation {
    fn handle(&mut self, event: Event, coin: bool) {
        self.events.push((self.now_ms, event.clone()));
        for output in self.execution.handle(self.now_ms, event) {
            match output {
                Output::StartTask(request) => drop(self.tasks.insert(request.id, *request)),
                Output::CancelTask(task) => {
                    // The task may or may not have had its effect.
                    if let Some(request) = self.tasks.remove(&task) {
                        self.record_possible_effect(&request, coin);
                    }
                }
                Output::SetTimer { timer, at_ms } => drop(self.timers.insert(timer, at_ms)),
                Output::CancelTimer(timer) => drop(self.timers.remove(&timer)),
                Output::Ended(outcome) => self.outcome = Some(outcome),
                Output::History(_) => {}
            }
        }
    }

    fn record_possible_effect(&mut self, request: &TaskRequest, applied: bool) {
        self.possibly_applied.insert(request.entry, Arc::clone(&request.state));
        if applied {
            self.applied.insert(Arc::clone(&request.state));
        }
    }

    /// Ends a task as its script says.
    fn end(&mut self, task: TaskId, scripts: &BTreeMap<String, Vec<Attempt>>, coin: bool) {
        let request = self.tasks.remove(&task).unwrap();
        let failed = |error: &str| Event::TaskFailed { task, error: Some(error.into()), cause: None };
        if request.is_compensation {
            // Some attempts time out, but never all that the retrier allows.
            if coin && request.attempt < 5 {
                return self.handle(failed("States.Timeout"), coin);
            }
            self.applied.remove(&request.state);
            self.undone.push(request.entry);
            return self.handle(Event::TaskSucceeded { task, output: Value::Null }, coin);
        }
        let attempt = scripts[&*request.state][usize::try_from(request.attempt).unwrap() - 1];
        let event = match attempt {
            Attempt::Refused => failed("SoldOut"),
            Attempt::Lost { applied } => {
                self.record_possible_effect(&request, applied);
                failed("States.Http.StatusCode.502")
            }
            Attempt::Done => {
                self.record_possible_effect(&request, true);
                Event::TaskSucceeded { task, output: Value::Null }
            }
        };
        self.handle(event, coin);
    }

    /// Simulates the death of the node: restores the execution from its events.
    fn take_over(&mut self) {
        self.execution = Execution::new(Arc::clone(&self.machine), identity(false));
        for (at_ms, event) in &self.events {
            self.execution.handle(*at_ms, event.clone());
        }
    }
}

proptest! {
    /// Fails if an effect remains although the execution failed, if a compensation runs for a task without an effect,
    /// or if compensations don't run in reverse order.
    #[test]
    fn failed_execution_leaves_nothing_applied_that_can_be_undone(
        parts in prop::collection::vec(any_part(), 1..5),
        choices in prop::collection::vec(any::<u16>(), 1..40),
        stops_at in prop::option::weighted(0.2, 1..20_usize),
    ) {
        let mut scripts = BTreeMap::new();
        let definition = flow(&parts, "", &mut scripts);
        let machine = Arc::new(StateMachine::new(&Value::parse(&definition.to_string()).unwrap()).unwrap());
        let mut simulation = Simulation {
            execution: Execution::new(Arc::clone(&machine), identity(false)), machine,
            events: Vec::new(), now_ms: 0, tasks: BTreeMap::new(), timers: BTreeMap::new(),
            applied: BTreeSet::new(), possibly_applied: BTreeMap::new(), undone: Vec::new(), outcome: None,
        };
        simulation.handle(Event::Started { input: Value::Null }, false);
        for (step, choice) in choices.iter().cycle().enumerate().take(10_000) {
            if simulation.outcome.is_some() {
                break;
            }
            let coin = choice & 1 == 1;
            if choice % 7 == 0 {
                simulation.take_over();
            }
            if stops_at == Some(step) {
                simulation.handle(Event::Stopped { error: None, cause: None }, coin);
                continue;
            }
            let open = simulation.tasks.len() + usize::from(!simulation.timers.is_empty());
            let chosen = usize::from(*choice >> 1) % open;
            if let Some(task) = simulation.tasks.keys().nth(chosen).copied() {
                simulation.end(task, &scripts, coin);
            } else {
                let (at_ms, timer) = simulation.timers.iter().map(|(timer, at_ms)| (*at_ms, *timer)).min().unwrap();
                simulation.timers.remove(&timer);
                simulation.now_ms = simulation.now_ms.max(at_ms);
                simulation.handle(Event::TimerFired { timer }, coin);
            }
        }
        let is_compensable = |state: &str| definition_of(&definition, state).get("Compensate").is_some();
        match simulation.outcome.unwrap() {
            Outcome::Succeeded(_) => prop_assert!(simulation.undone.is_empty()),
            outcome => {
                let left: Vec<_> = simulation.applied.iter().filter(|state| is_compensable(state)).collect();
                prop_assert!(left.is_empty(), "{left:?} stayed applied");
                let due = simulation.possibly_applied.iter().rev().filter(|(_, state)| is_compensable(state));
                prop_assert_eq!(&simulation.undone, &due.map(|(entry, _)| *entry).collect::<Vec<_>>());
                prop_assert_eq!(matches!(outcome, Outcome::Compensated(_)), !simulation.undone.is_empty());
            }
        }
    }
}

/// Finds a state in a definition by its name, which is its path.
fn definition_of<'a>(flow: &'a serde_json::Value, name: &str) -> &'a serde_json::Value {
    let states = flow["States"].as_object().unwrap();
    let within = states.iter().find(|(state, _)| name.starts_with(&format!("{state}.")));
    match within {
        Some((state, parallel)) => {
            let branch = name[state.len() + 1..].split('.').next().unwrap().parse::<usize>().unwrap();
            definition_of(&parallel["Branches"][branch], name)
        }
        None => &states[name],
    }
}
