//! The test suite of the reference implementation of JSONata.

use std::collections::BTreeMap;

use tiebeam_states::jsonata::{Environment, Expression};
use tiebeam_states::random::Random;
use tiebeam_states::value::{Fields, Value};

use crate::cases;

/// Some time in 2024, so that `$now()` has one.
const NOW_MS: i64 = 1_730_000_000_000;

#[test]
fn expressions_evaluate_as_in_the_reference_implementation() {
    let lines = cases::read("jsonata.jsonl");
    if lines.is_empty() {
        return;
    }
    let data = |line: &Value| Some((line.get("dataset")?.as_str()?.to_owned(), line.get("data")?.clone()));
    let datasets: BTreeMap<String, Value> =
        lines.iter().filter(|line| line.get("id").is_none()).filter_map(data).collect();
    cases::check("jsonata.jsonl", |case| {
        let input = case.get("data").or_else(|| datasets.get(case.get("dataset")?.as_str()?));
        let variables = case.get("bindings").and_then(Value::as_object).cloned().unwrap_or_default();
        let found = evaluate(case.get("expr").and_then(Value::as_str).unwrap_or_default(), input, &variables);
        let expected = match (case.get("code"), case.get("result")) {
            (Some(code), _) => Err(code.as_str().unwrap().to_owned()),
            (None, result) => Ok(result.cloned()),
        };
        let same = match (&found, &expected) {
            (Err((code, _)), Err(expected)) => code == expected,
            (Ok(Some(found)), Ok(Some(expected))) if case.get("unordered").is_some() => {
                let sorted = |value: &Value| {
                    let mut items: Vec<String> = value.as_array().unwrap().iter().map(Value::to_string).collect();
                    items.sort();
                    items
                };
                sorted(found) == sorted(expected)
            }
            (Ok(Some(found)), Ok(Some(expected))) => is_close(found, expected),
            (Ok(None), Ok(None)) => true,
            _ => false,
        };
        if same {
            Ok(())
        } else {
            Err(format!("expected {expected:?}\n    found    {found:?}\n    in {}", case.get("expr").unwrap()))
        }
    });
}

pub(crate) fn evaluate(
    text: &str,
    input: Option<&Value>,
    variables: &Fields,
) -> Result<Option<Value>, (String, String)> {
    let environment = Environment { now_ms: NOW_MS, random: &mut Random::new([1, 2]) };
    let result = Expression::parse(text).and_then(|expression| expression.evaluate(input, variables, environment));
    result.map_err(|error| (error.code.to_owned(), error.message))
}

/// Whether two values are equal, but for the last digits of fractions: the reference was recorded with 15.
fn is_close(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Number(_), Value::Number(_)) => {
            let (found, expected) = (found.as_f64().unwrap(), expected.as_f64().unwrap());
            (found - expected).abs() <= expected.abs() * 1e-14
        }
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len() && found.iter().zip(expected.iter()).all(|(a, b)| is_close(a, b))
        }
        (Value::Object(found), Value::Object(expected)) => {
            let same = |(key, value)| expected.get(key).is_some_and(|expected| is_close(value, expected));
            found.len() == expected.len() && found.iter().all(same)
        }
        _ => found == expected,
    }
}

#[test]
fn the_deepest_evaluation_fits_in_the_stack_of_a_thread() {
    let deepest = |text: &'static str| {
        // Unoptimised code takes several times the stack of a release.
        let thread = std::thread::Builder::new().stack_size(2 << 20);
        thread.spawn(move || evaluate(text, None, &Fields::new())).unwrap().join().unwrap()
    };
    for endless in ["($f := function($x){ 1 + $f($x) }; $f(1))", "($f := function($x){ $map([$x], $f)[0] }; $f(1))"] {
        assert_eq!(deepest(endless).unwrap_err().0, "U1001");
    }
}
