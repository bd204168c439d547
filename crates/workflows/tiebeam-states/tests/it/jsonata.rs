//! The test suite of the reference implementation of JSONata.

use std::collections::BTreeMap;

use tiebeam_states::jsonata::{Environment, Expression, Limits};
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
        let text = |name| case.get(name).and_then(Value::as_str).unwrap_or_default();
        let found = evaluate_within(limits_of(text("id")), text("expr"), input, &variables);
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

/// Returns the default limits, except for the two cases that set their own.
fn limits_of(id: &str) -> Limits {
    let mut limits = Limits::default();
    // The suite gives both a depth that is just enough for the first. Each of its 100 calls takes two levels here.
    if matches!(id, "tail-recursion/case001" | "tail-recursion/case002") {
        limits.depth_max = 202;
    }
    limits
}

/// The result of an evaluation, or the code and the message of its error.
type Evaluated = Result<Option<Value>, (String, String)>;

pub(crate) fn evaluate(text: &str, input: Option<&Value>, variables: &Fields) -> Evaluated {
    evaluate_within(Limits::default(), text, input, variables)
}

fn evaluate_within(limits: Limits, text: &str, input: Option<&Value>, variables: &Fields) -> Evaluated {
    let environment = Environment { now_ms: NOW_MS, random: &mut Random::new([1, 2]) };
    let result = Expression::parse(text)
        .and_then(|expression| expression.evaluate_within(limits, input, variables, environment));
    result.map_err(|error| (error.code.to_owned(), error.message))
}

/// Whether two values are equal, but for the last digits of fractions: the reference was recorded with 15.
fn is_close(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Number(_), Value::Number(_)) => {
            let found = found.as_f64().unwrap();
            let expected = expected.as_f64().unwrap();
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
    let deepest = |text: String| {
        // Unoptimised code takes several times the stack of a release.
        let thread = std::thread::Builder::new().stack_size(2 << 20);
        thread.spawn(move || evaluate(&text, None, &Fields::new())).unwrap().join().unwrap()
    };
    for endless in ["($f := function($x){ 1 + $f($x) }; $f(1))", "($f := function($x){ $map([$x], $f)[0] }; $f(1))"] {
        assert_eq!(deepest(endless.to_owned()).unwrap_err().0, "U1001");
    }
    // Each level also parses the deepest text.
    for (open, close) in [("", ""), ("(", ")"), ("[", "]"), ("$f(", ")"), ("{1:", "}"), ("function(){", "}")] {
        let endless = format!("true ? $map([$e], $eval) : {}1{}", open.repeat(28), close.repeat(28));
        assert_eq!(deepest(format!("($e := '{endless}'; $eval($e))")).unwrap_err().0, "U1001", "{open}");
    }
}

#[test]
fn each_limit_takes_effect() {
    let count = |change: fn(&mut Limits)| {
        let mut limits = Limits::default();
        change(&mut limits);
        evaluate_within(limits, "$count($reverse([1..1000]))", None, &Fields::new()).map_err(|(_, message)| message)
    };
    assert_eq!(count(|_| {}), Ok(Some(1_000_i64.into())));
    assert!(count(|limits| limits.steps_max = 999).unwrap_err().contains("999 steps"));
    assert!(count(|limits| limits.memory_bytes_max = 999).unwrap_err().contains("999 bytes of memory"));
    assert!(count(|limits| limits.work_bytes_max = 999).unwrap_err().contains("search more than 999 bytes"));
    assert!(count(|limits| limits.depth_max = 2).unwrap_err().contains("More than 2 parts"));
}

#[test]
fn eval_has_the_context_and_the_variables_of_the_place_that_names_it() {
    let input = Value::parse(r#"{"rule":"a.b * $n","a":{"b":2,"c":{"d":3}}}"#).unwrap();
    for (text, expected) in [
        ("($n := 5; $eval(rule))", Ok("10")),
        ("function($n){ $eval(rule) }(4)", Ok("8")),
        ("$eval('$count($)', [1, 2, 3])", Ok("3")),
        ("$eval('b[0]', [{'b': [1, 2]}, {'b': [3, 4]}].$)", Ok("[1,3]")),
        ("$map(['1', 'a.b'], $eval)", Ok("[1,2]")),
        // Both expressions refer to parents, and a function outlives the text that has defined it.
        ("a.c.[%.b, $eval('function(){ $$.a.c.%.b }')()]", Ok("[2,2]")),
        ("($eval := $string; $eval(1))", Ok(r#""1""#)),
        ("$eval(1)", Err("T0410")),
        ("$eval('1 +')", Err("D3120")),
        ("$eval($pad('1', -31, '-'))", Err("D3120")),
        ("$eval('$error()')", Err("D3121")),
        ("$eval('$eval(\"1 +\")')", Err("D3120")),
    ] {
        let found = evaluate(text, Some(&input), &Fields::new()).map(|value| value.unwrap().to_string());
        assert_eq!(found.as_deref().map_err(|(code, _)| &**code), expected, "{text}");
    }
}

#[test]
fn infinite_numbers_fail_with_the_code_of_their_use() {
    for (text, code) in [
        ("$string(1/0)", "D3001"),
        ("$string([1/0])", "D1001"),
        ("$abs(1/0)", "D1001"),
        ("$string($fromMillis(1e300))", "D1001"),
    ] {
        assert_eq!(evaluate(text, None, &Fields::new()).unwrap_err().0, code, "{text}");
    }
}

#[test]
fn queries_of_a_range_equal_those_of_its_items() {
    let found = |text: String| evaluate(&text, None, &Fields::new());
    let bounds = ["-3", "0", "1", "4", "2.5", "'1'", "nothing", "20000000"];
    let items =
        ["1", "1.0", "1.5", "-0", "5", "'1'", "[1]", "null", "nothing", "$sum"].map(|item| format!("{item} in R"));
    let functions = ["$count", "$sum", "$min", "$max", "$average", "$string"];
    let calls = functions.map(|name| [format!("{name}(R)"), format!("R ~> {name}"), format!("R ~> {name}()")]);
    let others =
        ["($count := $max; $count(R))", "($f := $sum; $f(R))", "$count(R[$ > 1])", "$max(R)[]", "$count([R, 1])"];
    for query in items.iter().chain(calls.iter().flatten()).map(String::as_str).chain(others) {
        let ranges = bounds.iter().flat_map(|first| bounds.map(|last| format!("[{first}..{last}]")));
        for range in ranges.chain(["[1700000000000..1700000009999]".to_owned()]) {
            // A range in parentheses is built.
            let built = query.replace('R', &if query.contains("[R") { range.clone() } else { format!("({range})") });
            assert_eq!(found(query.replace('R', &range)), found(built), "{query} with {range}");
        }
    }
}

#[test]
fn queries_of_the_largest_range_stay_within_the_limits() {
    for (text, expected) in [
        ("9999999 in [1..10000000]", "true"),
        ("0 in [1..10000000]", "false"),
        ("$sum([1..10000000])", "50000005000000"),
        ("[-5..9999994] ~> $min", "-5"),
        ("function($n){ $average([1..$n]) }(10000000)", "5000000.5"),
    ] {
        assert_eq!(evaluate(text, None, &Fields::new()).unwrap().unwrap().to_string(), expected, "{text}");
    }
    assert!(evaluate("1 in [0..10000000]", None, &Fields::new()).unwrap_err().1.contains("must not exceed 1e7"));
}
