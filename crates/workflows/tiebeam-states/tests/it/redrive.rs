//! Redrives of executions, and the reports and limits of map runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Event, Execution, MapRunUpdate, Outcome, Output, RunStatus, TaskId, TimerId};
use tiebeam_states::value::Value;

use crate::stub::identity;

const TASK: &str = r#"{"Type":"Task","Resource":"work","End":true}"#;

/// An execution whose tasks the test ends one by one. A task is known by its input, which is also its result.
struct Driver {
    execution: Execution,
    tasks: BTreeMap<String, TaskId>,
    timers: BTreeMap<TimerId, i64>,
    history: Vec<String>,
    outcome: Option<Outcome>,
}

impl Driver {
    /// Starts a machine with the single state `state` and the further top-level `fields`.
    fn start(fields: &str, state: &str, input: &str) -> Self {
        let definition = Value::parse(&format!(r#"{{{fields}"StartAt":"A","States":{{"A":{state}}}}}"#)).unwrap();
        let mut execution = Execution::new(Arc::new(StateMachine::new(&definition).unwrap()), identity(false));
        execution.record_iterations();
        let mut driver =
            Self { execution, tasks: BTreeMap::new(), timers: BTreeMap::new(), history: Vec::new(), outcome: None };
        driver.handle(Event::Started { input: Value::parse(input).unwrap() });
        driver
    }

    fn handle(&mut self, event: Event) {
        self.execution.receive(0, event);
        self.run();
    }

    fn run(&mut self) {
        while self.execution.step() {}
        for output in self.execution.take_outputs() {
            match output {
                Output::History(event) => {
                    self.history.push(event.to_value().get("type").unwrap().as_str().unwrap().to_owned());
                }
                Output::StartTask(task) => assert_eq!(self.tasks.insert(task.input.to_string(), task.id), None),
                Output::CancelTask(task) => self.tasks.retain(|_, id| *id != task),
                Output::SetTimer { timer, at_ms } => drop(self.timers.insert(timer, at_ms)),
                Output::CancelTimer(timer) => drop(self.timers.remove(&timer)),
                Output::Ended(outcome) => self.outcome = Some(outcome),
            }
        }
    }

    fn succeed(&mut self, input: &str) {
        let task = self.tasks.remove(input).unwrap();
        self.handle(Event::TaskSucceeded { task, output: Value::parse(input).unwrap() });
    }

    fn fail(&mut self, input: &str) {
        let task = self.tasks.remove(input).unwrap();
        self.handle(Event::TaskFailed { task, error: Some("Broken".into()), cause: None });
    }

    fn fire(&mut self) {
        let (timer, _) = self.timers.pop_first().unwrap();
        self.handle(Event::TimerFired { timer });
    }

    fn redrive(&mut self) {
        assert!(self.outcome.take().is_some() && self.execution.redrive(1_000_000));
        self.run();
    }

    fn update(&mut self, update: MapRunUpdate) {
        let arn = self.execution.map_runs()[0].arn.clone();
        self.execution.update_map_run(0, &MapRunUpdate { arn, ..update });
        self.run();
    }

    fn running(&self) -> String {
        self.tasks.keys().cloned().collect::<Vec<_>>().join(" ")
    }

    fn output(&self) -> String {
        let Some(Outcome::Succeeded(output)) = &self.outcome else { panic!("the outcome is {:?}", self.outcome) };
        output.to_string()
    }

    fn iterations(&self) -> Vec<RunStatus> {
        self.execution.map_runs()[0].iterations.iter().map(|iteration| iteration.state.status).collect()
    }
}

fn map(mode: &str, fields: &str) -> String {
    format!(
        r#"{{"Type":"Map",{fields}"End":true,
            "ItemProcessor":{{"ProcessorConfig":{mode},"StartAt":"T","States":{{"T":{TASK}}}}}}}"#
    )
}

fn distributed(fields: &str) -> String {
    map(r#"{"Mode":"DISTRIBUTED","ExecutionType":"STANDARD"}"#, fields)
}

#[test]
fn failed_task_gets_all_its_retries_again() {
    let task = r#"{"Type":"Task","Resource":"work","InputPath":"$$.Execution.RedriveCount","End":true,
        "Retry":[{"ErrorEquals":["Broken"],"MaxAttempts":1}]}"#;
    let mut driver = Driver::start("", task, "{}");
    assert!(!driver.execution.redrive(0));
    driver.fail("0");
    driver.fire();
    driver.fail("0");
    let before = driver.history.len();
    driver.redrive();
    driver.fail("1");
    driver.fire();
    driver.succeed("1");
    assert_eq!(driver.output(), "1");
    let events = ["TaskFailed", "ExecutionFailed", "ExecutionRedriven", "TaskScheduled"];
    assert_eq!(driver.history[before - 2..before + 2], events);
    assert!(!driver.execution.can_redrive());
}

#[test]
fn only_unsuccessful_branches_and_items_run_again() {
    let inline = map(r#"{"Mode":"INLINE"}"#, r#""MaxConcurrency":2,"#);
    let task = |name: &str| {
        let state = r#"{"Type":"Task","Resource":"work","InputPath":"$$.State.Name","End":true}"#;
        format!(r#"{{"StartAt":"{name}","States":{{"{name}":{state}}}}}"#)
    };
    let branches = format!(r#"[{},{},{{"StartAt":"M","States":{{"M":{inline}}}}}]"#, task("a"), task("b"));
    let mut driver =
        Driver::start("", &format!(r#"{{"Type":"Parallel","Branches":{branches},"End":true}}"#), "[1,2,3,4]");
    driver.succeed(r#""a""#);
    driver.succeed("2");
    driver.fail("3");
    assert_eq!(driver.running(), "");
    driver.redrive();
    assert_eq!(driver.running(), r#""b" 1 3"#);
    driver.succeed("1");
    driver.fail(r#""b""#);
    driver.redrive();
    assert_eq!(driver.running(), r#""b" 3 4"#);
    ["4", r#""b""#, "3"].into_iter().for_each(|task| driver.succeed(task));
    assert_eq!(driver.output(), r#"["a","b",[1,2,3,4]]"#);
}

#[test]
fn stopped_and_timed_out_executions_continue_with_a_new_timeout() {
    let mut driver = Driver::start(r#""TimeoutSeconds":60,"#, TASK, "7");
    driver.fire();
    assert_eq!(driver.outcome, Some(Outcome::TimedOut));
    driver.redrive();
    assert_eq!(driver.timers.values().collect::<Vec<_>>(), [&1_060_000]);
    driver.handle(Event::Stopped { error: None, cause: None });
    driver.redrive();
    driver.succeed("7");
    assert_eq!(driver.output(), "7");
}

#[test]
fn fail_state_is_entered_again_and_compensated_execution_stays_ended() {
    let mut driver = Driver::start("", r#"{"Type":"Fail"}"#, "{}");
    driver.redrive();
    assert_eq!(driver.history[2..], ["ExecutionFailed", "ExecutionRedriven", "FailStateEntered", "ExecutionFailed"]);

    let undone = r#"{"Type":"Task","Resource":"work","Compensate":{"Resource":"undo","Parameters":{}},"End":true}"#;
    let mut driver = Driver::start("", undone, "1");
    driver.handle(Event::Stopped { error: None, cause: None });
    driver.succeed("{}");
    assert!(driver.execution.has_ended() && !driver.execution.can_redrive());
}

#[test]
fn item_whose_selector_failed_is_not_lost() {
    let selector = r#""MaxConcurrency":1,
        "ItemSelector":"{% $states.context.Map.Item.Value = 2 and $states.context.Execution.RedriveCount = 0 ? $error('no') : $states.context.Map.Item.Value %}","#;
    let mut driver = Driver::start(r#""QueryLanguage":"JSONata","#, &map(r#"{"Mode":"INLINE"}"#, selector), "[1,2,3]");
    driver.succeed("1");
    driver.redrive();
    driver.succeed("2");
    driver.succeed("3");
    assert_eq!(driver.output(), "[1,2,3]");
}

#[test]
fn redriven_map_run_keeps_its_limit_of_concurrency() {
    use RunStatus::{Aborted, Failed, Pending, PendingRedrive, Running, Succeeded};
    let mut driver =
        Driver::start("", &distributed(r#""MaxConcurrency":2,"ToleratedFailureCount":2,"#), "[1,2,3,4,5,6]");
    driver.succeed("1");
    ["2", "3", "4"].into_iter().for_each(|task| driver.fail(task));
    assert_eq!(driver.iterations(), [Succeeded, Failed, Failed, Failed, Aborted, Pending]);
    assert_eq!(driver.execution.map_runs()[0].state.status, Failed);
    driver.redrive();
    assert_eq!(driver.iterations(), [Succeeded, Running, Running, PendingRedrive, PendingRedrive, Pending]);
    for (task, running) in [("2", "3 4"), ("3", "4 5"), ("4", "5 6"), ("5", "6"), ("6", "")] {
        driver.succeed(task);
        assert_eq!(driver.running(), running);
    }
    assert_eq!(driver.output(), "[1,2,3,4,5,6]");
    let [run] = driver.execution.map_runs() else { panic!("the redrive began another run") };
    assert_eq!((run.state.status, run.state.redrive_count), (Succeeded, 1));
    assert!(driver.history.contains(&"MapRunRedriven".to_owned()));
}

#[test]
fn limits_of_a_map_run_change_while_it_runs() {
    let mut driver = Driver::start("", &distributed(r#""MaxConcurrency":1,"#), "[1,2,3,4,5]");
    driver.update(MapRunUpdate { concurrency_max: Some(3), tolerated_failure_count: Some(1), ..Default::default() });
    assert_eq!(driver.running(), "1 2 3");
    driver.update(MapRunUpdate { concurrency_max: Some(2), ..Default::default() });
    driver.fail("1");
    assert_eq!(driver.running(), "2 3");
    driver.succeed("2");
    assert_eq!(driver.running(), "3 4");
    driver.update(MapRunUpdate { tolerated_failure_count: Some(0), ..Default::default() });
    let Some(Outcome::Failed { error, .. }) = driver.outcome else { panic!("the outcome is {:?}", driver.outcome) };
    assert_eq!(error.as_deref(), Some("States.ExceedToleratedFailureThreshold"));
}

#[test]
fn results_that_were_not_written_are_written_without_running_the_items_again() {
    let writer = r#""ResultWriter":{"Resource":"arn:aws:states:::s3:putObject","Parameters":{"Bucket":"b"}},"#;
    let mut driver = Driver::start("", &distributed(writer), "[1]");
    driver.succeed("1");
    let results = driver.running();
    driver.fail(&results);
    driver.redrive();
    assert!(results.contains("SUCCEEDED_0.json") && driver.running() == results, "{}", driver.running());
    driver.succeed(&results);
    driver.succeed(&driver.running());
    assert!(driver.output().contains("manifest.json"));
}
