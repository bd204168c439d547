//! Executions that were recorded at AWS Step Functions, compared event by event.

use tiebeam_states::execution::Outcome;
use tiebeam_states::value::Value;

use crate::cases;
use crate::masks::Masks;
use crate::stub::{self, Run};

#[test]
fn executions_without_services_have_the_recorded_history() {
    cases::check("service-free.jsonl", check);
}

#[test]
fn executions_with_functions_have_the_recorded_history() {
    cases::check("lambda.jsonl", check);
}

#[test]
fn executions_with_services_have_the_recorded_history() {
    cases::check("services.jsonl", check);
}

fn check(case: &Value) -> Result<(), String> {
    let run = stub::run(case)?;
    let expected = case.get("expected").and_then(|expected| expected.get("events")?.as_array()).unwrap();
    let difference = if case.get("unordered").is_some() {
        unordered(&Masks::of(case), expected, &run)
    } else {
        ordered(&Masks::of(case), expected, &run)
    };
    match difference {
        None => Ok(()),
        Some(difference) => Err(difference),
    }
}

fn ordered(masks: &Masks, expected: &[Value], run: &Run) -> Option<String> {
    for (at, expected) in expected.iter().enumerate() {
        let Some(found) = run.history.get(at) else {
            return Some(format!("event {expected} is missing after {}", run.history.last().unwrap()));
        };
        let mut found = found.clone();
        if ends_map_run(&run.history, at) {
            // The exit follows from the start or the end of the map's run: the recordings have both.
            let (Value::Object(expected), Value::Object(fields)) = (expected, found) else { return None };
            let mut fields = fields.into_fields();
            if let Some(before @ Value::Number(_)) = expected.get("previousEventId")
                && [2, 3, 4].iter().any(|back| before.as_i64() == i64::try_from(at + 1 - back).ok())
            {
                fields.insert("previousEventId".into(), before.clone());
            }
            found = fields.into();
        }
        if let Some(difference) = masks.difference(expected, &found, "") {
            return Some(format!("event {} {}: {difference}", at + 1, expected.get("type").unwrap()));
        }
    }
    run.history.get(expected.len()).map(|more| format!("event {more} is unexpected"))
}

fn ends_map_run(history: &[Value], at: usize) -> bool {
    let is = |back: usize, kind: &str| {
        let event = at.checked_sub(back).and_then(|at| history.get(at));
        event.and_then(|event| event.get("type")?.as_str()) == Some(kind)
    };
    is(0, "MapStateExited") && is(2, "MapRunSucceeded")
}

/// The branches' events were sorted by text when they were recorded, some were dropped, and all lost their numbers.
fn unordered(masks: &Masks, expected: &[Value], run: &Run) -> Option<String> {
    const DROPPED: [&str; 2] = ["ParallelStateSucceeded", "ParallelStateExited"];
    let mut left: Vec<&Value> = run.history.iter().collect();
    for expected in expected {
        let without_number = expected.get("previousEventId").and_then(Value::as_i64) == Some(0)
            && expected.get("id").is_some_and(|id| id.as_array().is_some());
        let fits = |found: &Value| {
            let expected = plain(expected, without_number);
            let found = plain(found, without_number);
            masks.difference(&expected, &found, "").is_none()
        };
        let Some(at) = left.iter().position(|found| fits(found)) else {
            return Some(format!("event {expected} is missing in {left:?}"));
        };
        left.remove(at);
    }
    let more = left.iter().find(|event| !DROPPED.contains(&event.get("type").and_then(Value::as_str).unwrap()));
    more.map(|more| format!("event {more} is unexpected"))
}

fn plain(event: &Value, without_number: bool) -> Value {
    let Value::Object(fields) = event.clone() else { return event.clone() };
    let mut fields = fields.into_fields();
    if without_number {
        fields.shift_remove("id");
        fields.shift_remove("previousEventId");
    }
    fields.into()
}

#[test]
fn synchronous_executions_have_the_recorded_outcome() {
    cases::check("express.jsonl", |case| {
        let run = stub::run(case)?;
        let expected = case.get("expected").unwrap();
        let found = match &run.outcome {
            Outcome::Succeeded(output) => [("status", "SUCCEEDED".into()), ("output", output.clone())].to_vec(),
            Outcome::Failed { error, cause } => {
                let text = |text: &Option<std::sync::Arc<str>>| text.clone().map_or(Value::Null, Value::from);
                vec![("status", "FAILED".into()), ("error", text(error)), ("cause", text(cause))]
            }
            other => return Err(format!("ended as {other:?}")),
        };
        let masks = Masks::of(case);
        let difference = found
            .iter()
            .find_map(|(name, found)| masks.difference(expected.get(name).unwrap_or(&Value::Null), found, name));
        difference.map_or(Ok(()), Err)
    });
}

#[test]
fn choices_compare_as_recorded() {
    cases::check("choice-operators.jsonl", |case| {
        for row in case.get("rows").and_then(Value::as_array).unwrap() {
            let definition = row.get("definition").or_else(|| case.get("definition")).unwrap();
            let input = row.get("input").cloned().unwrap_or_default();
            let run = stub::run(&Value::object([("definition", definition.clone()), ("input", input.clone())]))?;
            let Outcome::Succeeded(found) = &run.outcome else { return Err(format!("{input}: {:?}", run.outcome)) };
            if Some(found) != row.get("output") {
                return Err(format!("{input}: expected {:?}, found {found} with {definition}", row.get("output")));
            }
        }
        Ok(())
    });
}
