//! Executions with states of each type, in both query languages.

use std::sync::Arc;

use tiebeam_states::definition::{StateMachine, redacted_url};
use tiebeam_states::execution::{Execution, Outcome};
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
