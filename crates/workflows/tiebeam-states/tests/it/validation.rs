//! Definitions that the reference validators accept or refuse.

use tiebeam_states::aws_rules;
use tiebeam_states::definition::{Problem, Severity, StateMachine};
use tiebeam_states::source::Document;
use tiebeam_states::value::Value;

use crate::cases;

#[test]
fn definitions_are_accepted_and_refused_as_by_the_reference_validators() {
    cases::check("validation.jsonl", |case| {
        let expected = case.get("expected").unwrap();
        let text = |value: &Value, name: &str| value.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        let problems = match case.get("definition") {
            Some(definition) => problems(definition, text(case, "machine_type") == "EXPRESS"),
            None => return Ok(()),
        };
        let shown: Vec<String> = problems.iter().map(ToString::to_string).collect();
        let verdict = if problems.is_empty() { "valid" } else { "invalid" };
        if verdict != text(expected, "verdict") {
            return Err(format!("expected {}, found {shown:?}", text(expected, "verdict")));
        }
        // If AWS reported a message, ours must be the same.
        let diagnostics = expected.get("diagnostics").and_then(Value::as_array).unwrap_or_default().iter();
        let wanted = diagnostics
            .map(|one| format!("{}: {} at {}", text(one, "code"), text(one, "message"), text(one, "location")));
        let message = text(expected, "message");
        let quoted = message.split_once('\'').and_then(|(_, rest)| rest.strip_suffix('\'')).map(str::to_owned);
        let missing = wanted.chain(quoted).find(|wanted| !shown.contains(wanted));
        missing.map_or(Ok(()), |missing| Err(format!("expected {missing:?} among {shown:?}")))
    });
}

fn problems(definition: &Value, express: bool) -> Vec<Problem> {
    match StateMachine::new(definition) {
        Ok(machine) if express => machine.express_problems(),
        Ok(_) => Vec::new(),
        Err(problems) => problems,
    }
}

#[test]
fn definitions_that_aws_has_run_break_none_of_its_rules() {
    let mut found = Vec::new();
    for case in ["service-free.jsonl", "lambda.jsonl", "services.jsonl"].into_iter().flat_map(cases::read) {
        let diagnostics = aws_rules::check(&Document::parse(&case.get("definition").unwrap().to_string()).unwrap());
        let errors = diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Error);
        found.extend(errors.map(|error| format!("{}: {} at {}", case.get("id").unwrap(), error.code, error.location)));
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn rules_of_aws_find_mistakes_that_the_parser_accepts() {
    const SCHEMA: &str = "SCHEMA_VALIDATION_FAILED";
    const JSONATA: &str = "UNSUPPORTED_JSONATA_EXPRESSION";
    const INNER: &str = "StartAt: B, States: {B: {Type: Pass, Assign: {n: 1}, End: true}}";
    for (state, expected) in [
        ("Parallel, Branches: [{INNER}, {INNER}]", "DUPLICATE_STATE_NAME"),
        ("Parallel, Branches: [{INNER}], Assign: {n: 2}", "DUPLICATE_VARIABLE_NAME"),
        ("Pass, Assign: {a-b: 2}", "INVALID_VARIABLE_NAME"),
        ("Map, ItemProcessor: {INNER}, Label: a b", "INVALID_LABEL_NAME"),
        ("Map, ItemProcessor: {INNER}, ItemBatcher: {MaxItemsPerBatch: 2}", "NEEDS_DISTRIBUTED_MODE"),
        ("Map, ItemProcessor: {INNER, ProcessorConfig: {Mode: INLINE, ExecutionType: EXPRESS}}", SCHEMA),
        ("Task, Resource: do, QueryLanguage: JSONata, Retry: [{ErrorEquals: ['{% odd %}']}]", ""),
        ("Map, ItemProcessor: {INNER, ProcessorConfig: {Mode: DISTRIBUTED}}", SCHEMA),
        ("Map, ItemProcessor: {INNER, ProcessorConfig: {Mode: distributed}}", SCHEMA),
        ("Task, Resource: do, Retry: [{ErrorEquals: [States.ALL]}, {ErrorEquals: [E]}]", SCHEMA),
        ("Task, Resource: do, HeartbeatSeconds: 9, TimeoutSeconds: 5", SCHEMA),
        ("Task, Resource: do, Retry: [{ErrorEquals: [States.Busy]}]", ""),
        ("Pass, QueryLanguage: JSONata, Output: '{% $states.inputs %}'", JSONATA),
        ("Wait, Timestamp: tomorrow", SCHEMA),
        ("Wait, SecondsPath: '$.a[*]'", SCHEMA),
        ("Pass, QueryLanguage: JSONata, Output: '{% $states.result %}'", JSONATA),
        ("Pass, QueryLanguage: JSONata, Output: '{% $states.errorOutput.Cause %}'", JSONATA),
        ("Pass, QueryLanguage: JSONata, Output: '{% $sum($.prices) %}'", JSONATA),
        ("Pass, QueryLanguage: JSONata, Output: '{% 2 * price %}'", JSONATA),
        ("Task, Resource: do, QueryLanguage: JSONata, Output: '{% $states.result[price > 1].($) %}'", ""),
        ("Pass, Parameters: {a: $.a}", "NO_DOLLAR"),
        ("Pass, Parameters: {a.$: $.a}", ""),
        ("Pass, Result: {a.$: $.a}", "PASS_RESULT_IS_STATIC"),
    ] {
        let text = format!("StartAt: A\nStates:\n  A: {{End: true, Type: {}}}\n", state.replace("INNER", INNER));
        let document = Document::parse(&text).unwrap();
        StateMachine::new(&document.value).unwrap();
        let codes: Vec<_> = aws_rules::check(&document).iter().map(|diagnostic| diagnostic.code).collect();
        assert_eq!(codes.join(" "), expected, "{state}");
    }
}
