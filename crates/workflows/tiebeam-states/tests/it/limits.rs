//! Random input must not cause panics, endless loops or overflows, and a replayed journal must lead to the same
//! outputs.

use std::sync::Arc;

use proptest::prelude::*;
use tiebeam_states::audit::{Strictness, audit};
use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Event, Execution, Outcome, Output};
use tiebeam_states::intrinsic::Call;
use tiebeam_states::jsonata::Expression;
use tiebeam_states::limits::{EVENTS_MAX, PAYLOAD_BYTES_MAX};
use tiebeam_states::path::Path;
use tiebeam_states::source::Document;
use tiebeam_states::value::Value;

use crate::cases;
use crate::stub::{self, identity};

#[test]
fn replayed_journal_leads_to_the_same_outputs() {
    for file in ["service-free.jsonl", "lambda.jsonl", "services.jsonl"] {
        for case in cases::read(file) {
            let run = stub::run(&case).unwrap();
            let machine = Arc::new(StateMachine::new(case.get("definition").unwrap()).unwrap());
            let mut again = Execution::new(machine, run.identity.clone());
            for ((now_ms, event), outputs) in run.journal.iter().zip(&run.outputs) {
                // Decode the event as it is read from a journal.
                let event: Event = serde_json::from_str(&serde_json::to_string(event).unwrap()).unwrap();
                assert_eq!(&again.handle(*now_ms, event), outputs, "{}", case.get("id").unwrap());
            }
        }
    }
}

fn outcome(states: &str, input: Value) -> Outcome {
    let definition = Value::parse(&format!(r#"{{"StartAt":"A","States":{states}}}"#)).unwrap();
    let mut execution = Execution::new(Arc::new(StateMachine::new(&definition).unwrap()), identity(false));
    match execution.handle(0, Event::Started { input }).pop() {
        Some(Output::Ended(outcome)) => outcome,
        other => panic!("the execution has not ended: {other:?}"),
    }
}

fn cause(outcome: &Outcome) -> &str {
    match outcome {
        Outcome::Failed { cause: Some(cause), .. } => cause,
        other => panic!("no failure with a cause: {other:?}"),
    }
}

#[test]
fn a_loop_without_a_wait_ends_at_the_limit_of_events() {
    let states = r#"{"A":{"Type":"Choice","Choices":[{"Variable":"$.never","IsPresent":true,"Next":"End"}],"Default":"B"},
        "B":{"Type":"Pass","Next":"A"},"End":{"Type":"Succeed"}}"#;
    assert!(cause(&outcome(states, Value::empty_object())).contains(&EVENTS_MAX.to_string()));
}

#[test]
fn payloads_end_at_their_limit() {
    let states = r#"{"A":{"Type":"Pass","End":true}}"#;
    let fits = Value::from("x".repeat(PAYLOAD_BYTES_MAX - 2));
    assert_eq!(outcome(states, fits.clone()), Outcome::Succeeded(fits));
    assert!(cause(&outcome(states, "x".repeat(PAYLOAD_BYTES_MAX - 1).into())).contains("size exceeding"));
    let growing = r#"{"A":{"Type":"Pass","Parameters":{"a.$":"$","b.$":"$"},"Next":"B"},"B":{"Type":"Choice",
        "Choices":[{"Variable":"$.never","IsPresent":true,"Next":"End"}],"Default":"A"},"End":{"Type":"Succeed"}}"#;
    assert!(cause(&outcome(growing, Value::empty_object())).contains("size exceeding"));
}

#[test]
fn nested_results_end_at_their_limit() {
    let nesting = r#"{"A":{"Type":"Pass","Parameters":{"a.$":"$"},"Next":"B"},"B":{"Type":"Choice",
        "Choices":[{"Variable":"$.never","IsPresent":true,"Next":"End"}],"Default":"A"},"End":{"Type":"Succeed"}}"#;
    assert!(cause(&outcome(nesting, Value::empty_object())).contains("size exceeding"));
}

#[test]
fn expressions_that_would_take_all_memory_or_time_fail() {
    for endless in [
        "$reduce([1..60], function($a, $b){ $a & $a }, 'x')",
        "($f := function($x){ $f($x) }; $f(1))",
        "($f := function($x){ $f([$x]) }; $f(1))",
        "[1..1000000].([1..1000000][$ = 0])",
        "$pad('', 1e12)",
        "$join($map([1..100000], function($x){ $pad('', 1000) }))",
    ] {
        let states = format!(
            r#"{{"A":{{"Type":"Pass","QueryLanguage":"JSONata","Output":{},"End":true}}}}"#,
            Value::from(format!("{{% {endless} %}}"))
        );
        assert!(cause(&outcome(&states, Value::Null)).contains("U1001"), "{endless}");
    }
}

#[rustfmt::skip]
const WORDS: [&str; 24] = [
    "A", "B", "Pass", "Task", "Map", "Parallel", "Choice", "Wait", "Fail", "Succeed", "JSONata", "JSONPath", "$",
    "$.a", "$$.Map", "States.ALL", "States.Array($.a, 1)", "{% $states.input %}", "{% [1..3] %}",
    "arn:aws:states:::s3:getObject", "2016-03-14T01:59:00Z", "DISTRIBUTED", "", "é",
];

#[rustfmt::skip]
const NAMES: [&str; 32] = [
    "StartAt", "States", "Type", "Next", "End", "A", "B", "Choices", "Default", "Variable", "Condition", "Resource",
    "Branches", "ItemProcessor", "Items", "ItemsPath", "Seconds", "Parameters", "x.$", "Arguments", "Output",
    "Assign", "Retry", "Catch", "ErrorEquals", "ResultPath", "QueryLanguage", "ItemReader", "ItemBatcher", "And",
    "Not", "IsNull",
];

/// Generates values whose strings and names appear in definitions.
fn values() -> impl Strategy<Value = Value> {
    let words = prop::sample::select(&WORDS[..]);
    let leaf = prop_oneof![
        3 => words.prop_map(Value::from),
        1 => any::<i64>().prop_map(Value::from),
        1 => any::<f64>().prop_map(Value::from),
        1 => any::<bool>().prop_map(Value::from),
        1 => Just(Value::Null),
    ];
    let names = prop::sample::select(&NAMES[..]);
    leaf.prop_recursive(5, 60, 6, move |inner| {
        prop_oneof![
            1 => prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            4 => prop::collection::vec((names.clone(), inner), 0..7).prop_map(Value::object),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_definitions_cause_no_panic(state in values(), input in values()) {
        let definition = Value::object([
            ("StartAt", Value::from("A")),
            ("States", Value::object([("A", state.clone()), ("B", Value::object([("Type", "Succeed")].map(|(k, v)| (k, Value::from(v)))))])),
        ]);
        let _ = (audit(&state, Strictness::Pedantic), audit(&definition, Strictness::Pedantic));
        if let Ok(machine) = StateMachine::new(&definition) {
            Execution::new(Arc::new(machine), identity(false)).handle(0, Event::Started { input });
        }
    }

    #[test]
    fn random_texts_cause_no_panic(text in r#"[$a{}\[\]().,:;'"%*@#&|<>=!?~^/\\0-9+\- \n\t-]{0,40}"#) {
        let _ = (Path::parse(&text), Call::parse(&format!("States.Array({text})")), Document::parse(&text));
        if let Ok(expression) = Expression::parse(&text) {
            let random = &mut tiebeam_states::random::Random::new([1, 2]);
            let environment = tiebeam_states::jsonata::Environment { now_ms: 0, random };
            let _ = expression.evaluate(Some(&Value::parse(r#"{"a":[1,{"a":"b"}]}"#).unwrap()), &Default::default(), environment);
        }
    }
}
