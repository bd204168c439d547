//! Executions with states of each type, in both query languages.

use std::sync::Arc;

use tiebeam_states::definition::{StateMachine, redacted_url};
use tiebeam_states::execution::{Execution, Outcome, Output};
use tiebeam_states::value::Value;

use crate::stub::{self, Run, identity};

/// Runs `states` from `A`, with `replies` for its tasks. Also checks that a replay leads to the same outputs.
fn run(language: &str, states: &str, input: &str, replies: &str) -> Run {
    let definition = format!(r#"{{"QueryLanguage":"{language}","StartAt":"A","States":{states}}}"#);
    let case =
        Value::parse(&format!(r#"{{"definition":{definition},"input":{input},"task_calls":{replies}}}"#)).unwrap();
    let run = stub::run(&case).unwrap();
    let machine = Arc::new(StateMachine::new(case.get("definition").unwrap()).unwrap());
    let mut again = Execution::new(machine, identity(false));
    for ((now_ms, event), outputs) in run.journal.iter().zip(&run.outputs) {
        assert_eq!(&again.handle(*now_ms, event.clone()), outputs);
    }
    run
}

/// The output, or the name of the error.
fn result(run: &Run) -> String {
    match &run.outcome {
        Outcome::Succeeded(output) => output.to_string(),
        Outcome::Failed { error, .. } => error.as_deref().unwrap_or_default().to_owned(),
        other => format!("{other:?}"),
    }
}

fn event_types(run: &Run) -> String {
    run.history.iter().filter_map(|event| event.get("type")?.as_str()).collect::<Vec<_>>().join(" ")
}

fn seconds(run: &Run) -> i64 {
    (run.journal.last().unwrap().0 - run.journal[0].0) / 1000
}

#[test]
fn paths_shape_the_input_and_the_output() {
    let states = r#"{"A":{"Type":"Pass","InputPath":"$.order","ResultPath":"$.bill.line","OutputPath":"$.bill",
            "End":true,
        "Parameters":{"text.$":"States.Format('{} x {}', $.count, $.item)","state.$":"$$.State.Name"}}}"#;
    let done = run("JSONPath", states, r#"{"order":{"item":"tea","count":2}}"#, "[]");
    assert_eq!(result(&done), r#"{"line":{"text":"2 x tea","state":"A"}}"#);
    assert_eq!(event_types(&done), "ExecutionStarted PassStateEntered PassStateExited ExecutionSucceeded");
    assert_eq!(result(&run("JSONPath", states, "{}", "[]")), "States.Runtime");
}

#[test]
fn the_first_rule_that_holds_is_chosen() {
    let states = r#"{"A":{"Type":"Choice","Choices":[
            {"And":[{"Variable":"$.n","NumericGreaterThan":5},{"Not":{"Variable":"$.s","StringMatches":"x*z"}}],
            "Next":"B"},
            {"Variable":"$.n","NumericGreaterThanEqualsPath":"$.least","Next":"C"}]},
        "B":{"Type":"Pass","Result":"B","End":true},"C":{"Type":"Fail","Error":"C"}}"#;
    for (n, s, expected) in [(6, "a", r#""B""#), (6, "xyz", "C"), (2, "a", "C"), (1, "a", "States.NoChoiceMatched")] {
        assert_eq!(result(&run("JSONPath", states, &format!(r#"{{"n":{n},"s":"{s}","least":2}}"#), "[]")), expected);
    }
}

#[test]
fn tasks_are_retried_with_backoff_and_then_caught() {
    let states = r#"{"A":{"Type":"Task","Resource":"work","ResultSelector":{"got.$":"$.n"},"End":true,
            "TimeoutSeconds":30,
            "Retry":[{"ErrorEquals":["Busy"],"IntervalSeconds":2,"BackoffRate":3,"MaxAttempts":2}],
            "Catch":[{"ErrorEquals":["States.ALL"],"ResultPath":"$.failure","Next":"B"}]},
        "B":{"Type":"Succeed","InputPath":"$.failure.Error"}}"#;
    let busy = r#"{"outcome":"Failed","error":"Busy","cause":"later"}"#;
    let done = run("JSONPath", states, "{}", &format!(r#"[{busy},{{"outcome":"Succeeded","output":{{"n":4}}}}]"#));
    assert_eq!((&*result(&done), seconds(&done)), (r#"{"got":4}"#, 2));
    let caught = run("JSONPath", states, "{}", &format!("[{busy},{busy},{busy}]"));
    assert_eq!((&*result(&caught), seconds(&caught)), (r#""Busy""#, 8));
    let late = run("JSONPath", states, "{}", "[]");
    assert_eq!((&*result(&late), seconds(&late)), (r#""States.Timeout""#, 30));
}

#[test]
fn maps_keep_the_order_of_items_and_their_concurrency() {
    let states = r#"{"A":{"Type":"Map","ItemsPath":"$.waits","MaxConcurrency":2,"End":true,
        "ItemSelector":{"at.$":"$$.Map.Item.Index","wait.$":"$$.Map.Item.Value"},
        "ItemProcessor":{"StartAt":"B","States":{"B":{"Type":"Wait","SecondsPath":"$.wait","OutputPath":"$.at",
            "End":true}}}}}"#;
    let done = run("JSONPath", states, r#"{"waits":[5,3,4]}"#, "[]");
    assert_eq!((&*result(&done), seconds(&done)), ("[0,1,2]", 7));
}

#[test]
fn a_failed_branch_ends_the_others() {
    let states = |second: &str| {
        format!(
            r#"{{"A":{{"Type":"Parallel","End":true,"Branches":[
                {{"StartAt":"B","States":{{"B":{{"Type":"Wait","Seconds":9,"End":true}}}}}},
                {{"StartAt":"C","States":{{"C":{second}}}}}]}}}}"#
        )
    };
    let done = run("JSONata", &states(r#"{"Type":"Succeed","Output":"{% $states.input + 1 %}"}"#), "1", "[]");
    assert_eq!((&*result(&done), seconds(&done)), ("[1,2]", 9));
    let failed = run("JSONata", &states(r#"{"Type":"Fail","Error":"Broken"}"#), "1", "[]");
    assert_eq!((&*result(&failed), seconds(&failed)), ("Broken", 0));
}

#[test]
fn variables_change_when_a_state_ends() {
    let states = r#"{"A":{"Type":"Pass","Assign":{"a":0,"b":1},"Next":"B"},
        "B":{"Type":"Choice","Default":"C","Choices":[
            {"Condition":"{% $b < 50 %}","Assign":{"a":"{% $b %}","b":"{% $a + $b %}"},"Next":"B"}]},
        "C":{"Type":"Succeed","Output":["{% $a %}","{% $b %}"]}}"#;
    assert_eq!(result(&run("JSONata", states, "{}", "[]")), "[34,55]");
    let undefined = r#"{"A":{"Type":"Succeed","Output":"{% $missing %}"}}"#;
    assert_eq!(result(&run("JSONata", undefined, "{}", "[]")), "States.QueryEvaluationError");
}

#[test]
fn mistakes_in_definitions_are_found_where_they_are() {
    for (state, expected) in [
        (r#"{"Type":"Pass","Next":"Z"}"#, "MISSING_TRANSITION_TARGET /States/A/Next"),
        (r#"{"Type":"Pass","End":true,"Reslt":1}"#, "SCHEMA_VALIDATION_FAILED /States/A/Reslt"),
        (r#"{"Type":"Pass","End":true,"InputPath":"a"}"#, "INVALID_JSON_PATH /States/A/InputPath"),
        (r#"{"Type":"Succeed","QueryLanguage":"JSONata","Output":"{% ( %}"}"#, "INVALID_JSONATA /States/A/Output"),
    ] {
        let definition = Value::parse(&format!(r#"{{"StartAt":"A","States":{{"A":{state}}}}}"#)).unwrap();
        let problems = StateMachine::new(&definition).unwrap_err();
        let found: Vec<String> =
            problems.iter().map(|problem| format!("{} {}", problem.code, problem.location)).collect();
        assert!(found.iter().any(|found| found == expected), "{found:?}");
    }
}

#[test]
fn histories_have_no_secrets_of_a_resource() {
    let states = r#"{"A":{"Type":"Task","Resource":"https://ada:secret@shop.example/pay?key=secret","End":true}}"#;
    let history =
        Value::from(run("JSONPath", states, "{}", r#"[{"outcome":"Succeeded","output":1}]"#).history).to_string();
    assert!(history.contains("https://shop.example/pay") && !history.contains("secret"), "{history}");
    for (url, expected) in [
        ("http://ada:se@cret@[::1]:80/a#secret", "http://[::1]:80/a"),
        ("http://ada:se/cr?et@shop.example/a", "http://shop.example/a"),
        ("http://shop.example/users/@me?mail=a@secret", "http://shop.example/users/@me"),
        ("signal:ready?", "signal:ready?"),
    ] {
        assert_eq!(redacted_url(url), expected);
    }
}

#[test]
fn expressions_within_the_items_of_a_map_are_evaluated() {
    let states = r#"{"A":{"Type":"Map","End":true,"Items":["{% $states.input.a %}",{"b":"{% 1 + 1 %}"},3],
        "ItemProcessor":{"StartAt":"B","States":{"B":{"Type":"Succeed"}}}}}"#;
    assert_eq!(result(&run("JSONata", states, r#"{"a":[1]}"#, "[]")), r#"[[1],{"b":2},3]"#);
}

/// Returns a distributed map with these further fields. It fails for the item `0`, and passes all others on.
fn map_with(fields: &str) -> String {
    format!(
        r#"{{"A":{{"Type":"Map","End":true,"ToleratedFailureCount":1,{fields},"ItemProcessor":{{
        "ProcessorConfig":{{"Mode":"DISTRIBUTED"}},"StartAt":"B","States":{{"C":{{"Type":"Fail","Error":"Zero"}},
        "B":{{"Type":"Choice","Choices":[{{"Variable":"$","NumericEquals":0,"Next":"C"}}],"Default":"D"}},
        "D":{{"Type":"Succeed"}}}}}}}}}}"#
    )
}

#[test]
fn result_writer_writes_a_file_for_each_status_and_then_the_manifest() {
    let writer = r#""ResultWriter":{"Resource":"arn:aws:states:::s3:putObject","Parameters":{"Bucket":"b"}}"#;
    let written = r#"{"outcome":"Succeeded"}"#;
    let done = run("JSONPath", &map_with(writer), "[7,0]", &format!("[{written},{written},{written}]"));
    let files = done.outputs.iter().flatten().filter_map(|output| match output {
        Output::StartTask(task) => Some((task.input.get("Key")?.as_str()?, task.input.get("Body")?.as_str()?)),
        _ => None,
    });
    let [succeeded, failed, manifest] = files.collect::<Vec<_>>()[..] else { panic!("{:?}", done.outputs) };
    assert!(succeeded.0.ends_with("/SUCCEEDED_0.json") && succeeded.1.contains(r#""Output":"7""#), "{succeeded:?}");
    assert!(failed.1.contains(r#""Input":"0""#) && failed.1.contains(r#""Error":"Zero""#), "{failed:?}");
    assert!(manifest.1.contains(succeeded.0) && manifest.1.contains(failed.0) && result(&done).contains(manifest.0));
    let refused = run("JSONPath", &map_with(writer), "[7]", r#"[{"outcome":"Failed","error":"S3.S3Exception"}]"#);
    assert_eq!(result(&refused), "States.ResultWriterFailed");
}

#[test]
fn items_are_found_by_a_pointer_and_results_are_flattened() {
    let fields = r#""ResultWriter":{"WriterConfig":{"Transformation":"FLATTEN"}},"ItemReader":{
        "Resource":"arn:aws:states:::s3:getObject","ReaderConfig":{"InputType":"JSON","ItemsPointer":"/a~1b/0"}}"#;
    let read = |file: &str| {
        result(&run("JSONPath", &map_with(fields), "{}", &format!(r#"[{{"outcome":"Succeeded","output":{file}}}]"#)))
    };
    assert_eq!(read(r#"{"a/b":[[[1,2],3]]}"#), "[1,2,3]");
    assert_eq!(read("{}"), "States.ItemReaderFailed");
}
