//! Tests that numbers of any length pass through an execution unchanged, and that earlier revisions round them.

use std::sync::Arc;

use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Event, Execution, Outcome, Output, Revision, TaskRequest};
use tiebeam_states::source::Document;
use tiebeam_states::value::Value;

use crate::stub::identity;

const LONG: &str = "25000000000000000001";
const ROUNDED: &str = "2.5e+19";

/// Prepares an execution of one state. In all texts, `#` stands for a number.
fn execution(revision: Revision, state: &str, number: &str) -> Execution {
    let definition = format!(r#"{{"StartAt":"A","States":{{"A":{{{state},"End":true}}}}}}"#);
    let machine = StateMachine::new(&parse(&definition, number)).unwrap();
    Execution::new(Arc::new(machine), identity(false)).with_revision(revision)
}

fn parse(json: &str, number: &str) -> Value {
    Value::parse(&json.replace('#', number)).unwrap()
}

fn task(outputs: &[Output]) -> TaskRequest {
    let request = |output: &Output| if let Output::StartTask(task) = output { Some((**task).clone()) } else { None };
    outputs.iter().find_map(request).unwrap()
}

fn result(outputs: &[Output]) -> String {
    let Some(Output::Ended(Outcome::Succeeded(output))) = outputs.last() else { panic!("{:?}", outputs.last()) };
    output.to_string()
}

fn run(revision: Revision, state: &str, number: &str) -> String {
    let input = parse(r##"{"n":#,"all":[#,1],"text":"#"}"##, number);
    result(&execution(revision, state, number).handle(0, Event::Started { input }))
}

fn jsonata(expression: &str) -> String {
    format!(r#""Type":"Pass","QueryLanguage":"JSONata","Output":"{{% $states.input.({expression}) %}}""#)
}

#[test]
fn number_passes_through_paths_templates_and_maps_from_the_fourth_revision_on() {
    let items = r#""ItemProcessor":{"StartAt":"P","States":{"P":{"Type":"Pass","End":true}}}"#;
    for (state, expected) in [
        (r#""Type":"Pass","InputPath":"$.n""#, "#"),
        (r#""Type":"Pass","Result":[#]"#, "[#]"),
        (r#""Type":"Pass","InputPath":"$.all[?(@ > 2)]""#, "[#]"),
        (r#""Type":"Pass","Parameters":{"a.$":"$.n","b":#}"#, r#"{"a":#,"b":#}"#),
        (r#""Type":"Pass","Parameters":{"a.$":"States.Format('{} wei', $.n)"}"#, r##"{"a":"# wei"}"##),
        (r#""Type":"Pass","Parameters":{"a.$":"States.Array(States.StringToJson($.text), #)"}"#, r#"{"a":[#,#]}"#),
        (&format!(r#""Type":"Map","ItemsPath":"$.all",{items}"#), "[#,1]"),
        (&jsonata("[n, $parse(text)]"), "[#,#]"),
        (&jsonata("$merge([{'a': n}, {'b': 1}]) ~> |$|{'b': 2}|"), r#"{"a":#,"b":2}"#),
    ] {
        for number in [LONG, "12345678.123456789012", &"9".repeat(1_000)] {
            assert_eq!(run(Revision::Fourth, state, number), expected.replace('#', number), "{state}");
        }
        assert_eq!(run(Revision::Third, state, LONG), expected.replace('#', ROUNDED), "{state}");
    }
}

#[test]
fn expressions_take_a_long_number_for_a_number() {
    let state = jsonata("[$type(n), n > 1, n = #, $boolean(n), n / 1e19, $abs(n) / 1e19, $number(n), $string(n)]");
    let expected = r##"["number",true,true,true,2.5,2.5,#,"#"]"##;
    assert_eq!(run(Revision::Fourth, &state, LONG), expected.replace('#', LONG));
}

#[test]
fn task_and_checkpoint_keep_a_long_number() {
    let state = r#""Type":"Task","Resource":"pay","ResultPath":"$.paid""#;
    for (revision, expected) in [(Revision::Fourth, LONG), (Revision::Third, ROUNDED)] {
        let mut first = execution(revision, state, "");
        let request = task(&first.handle(0, Event::Started { input: parse(r#"{"a":#,"b":{}}"#, LONG) }));
        assert_eq!(request.input.get("a").unwrap().to_string(), expected);

        let (mut restored, open) = execution(revision, state, "").restore(&first.checkpoint(&[request])).unwrap();
        let outputs = restored.handle(1, Event::TaskSucceeded { task: open[0].id, output: parse("#", LONG) });
        assert_eq!(result(&outputs), r#"{"a":#,"b":{},"paid":#}"#.replace('#', expected));
    }
}

#[test]
fn items_of_a_file_keep_their_long_numbers() {
    let state = r#""Type":"Map","ItemReader":{"Resource":"arn:aws:states:::s3:getObject",
        "ReaderConfig":{"InputType":"JSON"},"Parameters":{"Bucket":"b","Key":"k"}},
        "ItemProcessor":{"ProcessorConfig":{"Mode":"DISTRIBUTED","ExecutionType":"STANDARD"},
        "StartAt":"P","States":{"P":{"Type":"Pass","End":true}}}"#;
    for (revision, expected) in [(Revision::Fourth, LONG), (Revision::Third, ROUNDED), (Revision::Second, ROUNDED)] {
        let mut execution = execution(revision, state, "");
        let read = task(&execution.handle(0, Event::Started { input: Value::empty_object() }));
        let outputs = execution.handle(1, Event::TaskSucceeded { task: read.id, output: format!("[{LONG}]").into() });
        assert_eq!(result(&outputs), format!("[{expected}]"));
    }
}

#[test]
fn definition_in_yaml_keeps_long_numbers() {
    let document = Document::parse(&format!("a: [{LONG}, 18446744073709551615, 1.0, 12e4567]")).unwrap();
    assert_eq!(document.value.to_string(), format!(r#"{{"a":[{LONG},18446744073709551615,1,"12e4567"]}}"#));
}
