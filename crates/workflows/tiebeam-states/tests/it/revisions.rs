//! Tests each difference between the revisions from both sides, since recorded executions rely on the earlier rules.

use std::sync::Arc;

use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Event, Execution, Identity, Outcome, Output, Revision, TaskRequest};
use tiebeam_states::value::Value;

use crate::stub::identity;

const REVISIONS: [Revision; 2] = [Revision::First, Revision::Second];

fn start(revision: Revision, id: &str, state: &str, input: &str) -> (Execution, Vec<Output>) {
    let definition = Value::parse(&format!(r#"{{"StartAt":"A","States":{{"A":{{{state},"End":true}}}}}}"#)).unwrap();
    let identity = Identity { id: id.into(), state_machine_id: "m".into(), ..identity(false) };
    let execution = Execution::new(Arc::new(StateMachine::new(&definition).unwrap()), identity);
    let mut execution = execution.with_map_run_prefix("arn:").with_revision(revision);
    let outputs = execution.handle(0, Event::Started { input: Value::parse(input).unwrap() });
    (execution, outputs)
}

fn task(outputs: &[Output]) -> Option<&TaskRequest> {
    outputs.iter().find_map(|output| if let Output::StartTask(task) = output { Some(&**task) } else { None })
}

/// Returns the output of an execution that has ended, or the cause of its failure.
fn end(outputs: &[Output]) -> String {
    match outputs.last() {
        Some(Output::Ended(Outcome::Succeeded(output))) => output.to_string(),
        Some(Output::Ended(Outcome::Failed { cause: Some(cause), .. })) => cause.to_string(),
        other => panic!("{other:?}"),
    }
}

fn distributed_map(fields: &str, pass: &str) -> String {
    format!(
        r#""Type":"Map",{fields}"ItemProcessor":{{"ProcessorConfig":{{"Mode":"DISTRIBUTED","ExecutionType":"STANDARD"}},
        "StartAt":"P","States":{{"P":{{"Type":"Pass",{pass}"End":true}}}}}}"#
    )
}

#[test]
fn timeouts_of_an_activity_begin_when_a_worker_takes_it() {
    let state =
        r#""Type":"Task","Resource":"arn:aws:states:local:0:activity:a","TimeoutSeconds":9,"HeartbeatSeconds":2"#;
    let due_ms = REVISIONS.map(|revision| {
        let (mut execution, mut outputs) = start(revision, "e", state, "{}");
        let taken = Event::TaskStarted { task: task(&outputs).unwrap().id, worker: None };
        outputs.extend(execution.handle(60_000, taken));
        let due_ms = |output| if let Output::SetTimer { at_ms, .. } = output { Some(at_ms) } else { None };
        outputs.into_iter().filter_map(due_ms).collect::<Vec<_>>()
    });
    assert_eq!(due_ms, [[9_000, 2_000], [69_000, 62_000]]);
}

#[test]
fn task_that_is_scheduled_at_another_time_has_another_token() {
    let token = |revision, at_ms| {
        let state = r#""Type":"Task","Resource":"do","Retry":[{"ErrorEquals":["E"]}]"#;
        let (mut execution, outputs) = start(revision, "e", state, "{}");
        let failed = Event::TaskFailed { task: task(&outputs).unwrap().id, error: Some("E".into()), cause: None };
        let timer_of = |output| if let Output::SetTimer { timer, .. } = output { Some(timer) } else { None };
        let timer = execution.handle(0, failed).into_iter().find_map(timer_of).unwrap();
        task(&execution.handle(at_ms, Event::TimerFired { timer })).unwrap().token.to_string()
    };
    assert_eq!(token(Revision::Second, 1_000), token(Revision::Second, 2_000));
    assert_eq!(token(Revision::Third, 1_000), token(Revision::Third, 1_000));
    assert_ne!(token(Revision::Third, 1_000), token(Revision::Third, 2_000));
}

#[test]
fn function_without_an_answer_is_compensated() {
    let is_undone = |revision, error: &str| {
        let (mut execution, outputs) =
            start(revision, "e", r#""Type":"Task","Resource":"do","Compensate":"undo""#, "{}");
        let failed = Event::TaskFailed { task: task(&outputs).unwrap().id, error: Some(error.into()), cause: None };
        task(&execution.handle(0, failed)).is_some()
    };
    for error in ["Lambda.ServiceException", "Lambda.SdkClientException", "Durable.Unavailable"] {
        assert_eq!(REVISIONS.map(|revision| is_undone(revision, error)), [false, true], "{error}");
    }
    assert!(!is_undone(Revision::Second, "Lambda.TooManyRequestsException"));
}

#[test]
fn context_has_resource_names_if_the_id_begins_with_the_state_machine() {
    let state = r#""Type":"Pass","Parameters":{"e.$":"$$.Execution.Id","m.$":"$$.StateMachine.Id"}"#;
    let ids = |revision, id| end(&start(revision, id, state, "{}").1);
    assert_eq!(ids(Revision::First, "m:7"), r#"{"e":"m:7","m":"m"}"#);
    assert_eq!(ids(Revision::Second, "m:7"), r#"{"e":"arn:execution:m:7","m":"arn:stateMachine:m"}"#);
    assert_eq!(ids(Revision::Second, "m-7"), r#"{"e":"m-7","m":"m"}"#);
}

#[test]
fn context_describes_the_iteration_of_a_distributed_map() {
    let map = distributed_map("", r#""Parameters":{"name.$":"$$.Execution.Name","input.$":"$$.Execution.Input"},"#);
    let [first, second] = REVISIONS.map(|revision| start(revision, "e", &map, "[5,6]"));
    assert_eq!(end(&first.1), r#"[{"name":"e","input":[5,6]},{"name":"e","input":[5,6]}]"#);
    let run = second.0.map_runs()[0].arn.rsplit(':').next().unwrap();
    assert_eq!(end(&second.1), format!(r#"[{{"name":"{run}-0","input":5}},{{"name":"{run}-1","input":6}}]"#));
}

#[test]
fn items_of_the_input_dont_fill_the_history_in_a_distributed_map() {
    let map = distributed_map(r#""ResultPath":null,"OutputPath":"$[0]","#, "");
    let items = format!("{:?}", vec![7; 13_000]);
    let [first, second] = REVISIONS.map(|revision| end(&start(revision, "e", &map, &items).1));
    assert!(first.contains("maximum number of history events"), "{first}");
    assert_eq!(second, "7");
}

#[test]
fn retry_of_a_map_gives_each_iteration_the_signals_that_it_has_read() {
    let state = r#""Type":"Map","Retry":[{"ErrorEquals":["States.ALL"]}],"ItemProcessor":{"StartAt":"S","States":{
        "S":{"Type":"Task","Resource":"signal:go","ResultPath":"$.s","Next":"T"},
        "T":{"Type":"Task","Resource":"signal:go","ResultPath":"$.t","End":true}}}"#;
    let signal = |execution: &mut Execution, outputs: &[Output], payload: &str| {
        execution.handle(0, Event::TaskSucceeded { task: task(outputs).unwrap().id, output: payload.into() })
    };
    for (revision, waiting) in [(Revision::Second, 2), (Revision::Third, 1)] {
        let (mut execution, mut outputs) = start(revision, "e", state, "[{},{}]");
        outputs.retain(|output| matches!(output, Output::StartTask(_)));
        let next = signal(&mut execution, &outputs[1..], "a");
        signal(&mut execution, &next, "b");
        for _ in 0..2 {
            let failed = Event::TaskFailed { task: task(&outputs).unwrap().id, error: Some("X".into()), cause: None };
            let Some(Output::SetTimer { timer, at_ms }) = execution.handle(0, failed).pop() else { panic!("no retry") };
            outputs = execution.handle(at_ms, Event::TimerFired { timer });
            outputs.retain(|output| matches!(output, Output::StartTask(_)));
            assert_eq!(outputs.len(), waiting);
        }
        if revision == Revision::Third {
            let next = signal(&mut execution, &outputs, "c");
            assert_eq!(end(&signal(&mut execution, &next, "d")), r#"[{"s":"c","t":"d"},{"s":"a","t":"b"}]"#);
        }
    }
}

#[test]
fn csv_file_without_headers_fails_its_map() {
    let reader = r#""ItemReader":{"Resource":"arn:aws:states:::s3:getObject","ReaderConfig":{"InputType":"CSV"}},"#;
    let [first, second] = REVISIONS.map(|revision| {
        let (mut execution, outputs) = start(revision, "e", &distributed_map(reader, ""), "{}");
        end(&execution.handle(0, Event::TaskSucceeded { task: task(&outputs).unwrap().id, output: "a\n1".into() }))
    });
    assert_eq!(first, "[{},{}]");
    assert!(second.contains("needs the CSVHeaderLocation"), "{second}");
}

#[test]
fn tolerated_failure_keeps_its_place_in_the_output() {
    let map = distributed_map(r#""ToleratedFailureCount":1,"#, r#""Parameters":{"n.$":"States.MathAdd($, 1)"},"#);
    let [first, second] = REVISIONS.map(|revision| end(&start(revision, "e", &map, r#"[1,"x",3]"#).1));
    assert_eq!(first, r#"[{"n":2},{"n":4}]"#);
    let second: serde_json::Value = serde_json::from_str(&second).unwrap();
    assert_eq!((&second[1]["Status"], &second[1]["Input"]), (&"FAILED".into(), &r#""x""#.into()));
    assert_eq!((&second[1]["Error"], &second[2]["n"]), (&"States.IntrinsicFailure".into(), &4.into()));
}

#[test]
fn items_are_selected_before_they_are_batched() {
    let fields = r#""ItemSelector":{"v.$":"$$.Map.Item.Value","i.$":"$$.Map.Item.Index"},
        "ItemBatcher":{"MaxItemsPerBatch":2},"#;
    let outputs = REVISIONS.map(|revision| end(&start(revision, "e", &distributed_map(fields, ""), "[7,8,9]").1));
    let expected = [
        r#"[{"v":{"Items":[7,8]},"i":0},{"v":{"Items":[9]},"i":1}]"#,
        r#"[{"Items":[{"v":7,"i":0},{"v":8,"i":1}]},{"Items":[{"v":9,"i":2}]}]"#,
    ];
    assert_eq!(outputs, expected);
}

fn event_types(outputs: &[Output]) -> String {
    let types = outputs.iter().filter_map(|output| match output {
        Output::History(event) => Some(event.to_value().get("type")?.as_str()?.to_owned()),
        _ => None,
    });
    types.collect::<Vec<_>>().join(" ")
}

const TASK_FLOW: &str = r#""StartAt":"T","States":{"T":{"Type":"Task","Resource":"do","End":true}}"#;

#[test]
fn failed_task_aborts_its_own_state_and_those_beside_it() {
    let after_failure = |revision, state: &str| {
        let (mut execution, outputs) = start(revision, "e", state, "[1,2]");
        let failed = Event::TaskFailed { task: task(&outputs).unwrap().id, error: Some("E".into()), cause: None };
        event_types(&execution.handle(0, failed)).split_once("TaskFailed ").unwrap().1.to_owned()
    };
    let wait = r#"{"StartAt":"W","States":{"W":{"Type":"Wait","Seconds":9,"End":true}}}"#;
    let parallel = format!(r#""Type":"Parallel","Branches":[{{{TASK_FLOW}}},{wait}]"#);
    let map = format!(r#""Type":"Map","ItemProcessor":{{{TASK_FLOW}}}"#);
    for (revision, state, expected) in [
        (Revision::Second, &parallel, "ParallelStateFailed"),
        (Revision::Third, &parallel, "TaskStateAborted WaitStateAborted ParallelStateFailed"),
        (Revision::Second, &map, "MapIterationFailed MapIterationAborted MapStateFailed"),
        (
            Revision::Third,
            &map,
            "TaskStateAborted MapIterationAborted TaskStateAborted MapIterationFailed MapStateFailed",
        ),
    ] {
        assert_eq!(after_failure(revision, state), format!("{expected} ExecutionFailed"));
    }
}

#[test]
fn stop_aborts_the_map_run() {
    let map = format!(r#""Type":"Map","ItemProcessor":{{"ProcessorConfig":{{"Mode":"DISTRIBUTED"}},{TASK_FLOW}}}"#);
    let types = [Revision::Second, Revision::Third].map(|revision| {
        let (mut execution, _) = start(revision, "e", &map, "[1,2]");
        event_types(&execution.handle(0, Event::Stopped { error: None, cause: None }))
    });
    assert_eq!(types, ["ExecutionAborted", "MapRunAborted ExecutionAborted"]);
}
