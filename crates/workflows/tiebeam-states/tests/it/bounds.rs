//! Small definitions and expressions that would take all memory, stack or time must fail instead.

use std::sync::Arc;

use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Event, Execution, Outcome, Output};
use tiebeam_states::intrinsic::Call;
use tiebeam_states::jsonata::Expression;
use tiebeam_states::limits::{ALIAS_BYTES_MAX, EXECUTION_BYTES_MAX, EXPRESSIONS_MEMORY_BYTES_MAX, WORK_BYTES_MAX};
use tiebeam_states::path::{Path, PathError, Scope};
use tiebeam_states::random::Random;
use tiebeam_states::source::Document;
use tiebeam_states::value::{Fields, Value};

use crate::jsonata::evaluate;
use crate::stub::identity;

fn repeated(item: &str, times: usize) -> String {
    vec![item; times].join(",")
}

#[test]
fn jsonata_ends_at_its_limits() {
    let doubled =
        |times: usize, seed: &str| format!("$reduce([1..{times}], function($a, $n){{ {{'l': $a, 'r': $a}} }}, {seed})");
    let nested =
        |seed: &str| format!("$reduce([1..60], function($a, $n){{ $map([1, 2], function($x){{ $a }}) }}, {seed})");
    let big = "$big := $pad('', 2000000)";
    for text in [
        format!("$string({})", doubled(40, "$pad('', 1000000)")),
        format!("{} & ''", doubled(60, "1")),
        format!("{}.**", doubled(60, "1")),
        format!("{0} = {0}", doubled(60, "1")),
        doubled(60, "1"),
        format!("$distinct([{0}, {0}])", doubled(60, "1")),
        format!("{{'a': {}}}.*", nested("[]")),
        format!("$keys({})", nested("1")),
        format!("$spread({})", nested("1")),
        format!("$lookup({}, 'a')", nested("1")),
        "$count($match($pad('', 5000, 'a'), /a.*.?.?.?.?z|a/))".to_owned(),
        format!("$count($match($pad('', 20000, 'a'), /{}z|a/))", "a".repeat(1_000)),
        "$toMillis($pad('', 2000000, '1'), $pad('', 60, '[Y]1'))".to_owned(),
        "$reduce([1..60], function($a, $n){ $map([1, 2], function($x){ $a }) }, 0) ? 1 : 2".to_owned(),
        "$reduce([1..50000], function($a, $n){ $map([1, 2], function($x){ $x = 1 ? $a : 0 }) }, 0)".to_owned(),
        "$reduce([0..20000], function($f, $n){ $n = 1 ? $string : $f ~> $string })(1)".to_owned(),
        "$reduce([1..50000], function($f, $n){ $append(?, $f) }, 1)".to_owned(),
        "$count($reverse([1..10000000]))".to_owned(),
        "[1..100000].$eval($pad('1', 60000))".to_owned(),
        "[1..50].$eval('(1;/(?:' & $pad('', 60000, '.') & '){0}|x{200}/i;1)')".to_owned(),
        "($a := [1..100000]; [1..100000].$a)".to_owned(),
        format!("($a := [1..100000]; [{}])", repeated("$a", 5_000)),
        "($a := [1..100000]; $map([1..100000], function($n){ $count($reverse($a)) }))".to_owned(),
        format!("({big}; $map([1..100000], function($n){{ $substringBefore($big, 'x') }}))"),
        format!("({big}; $copy := $big & ''; [1..100000].($big = $copy))"),
        format!("({big}; $contains($big, /.{{2000}}x/))"),
        "$replace($pad('', 100000), /.+/, $pad('', 200000, '$0'))".to_owned(),
        "$formatNumber(1, $pad('', 100000, '0'))".to_owned(),
        "$formatInteger(1, $pad('', 100000, '0'))".to_owned(),
        "$fromMillis(0, $pad('', 7000000, '[D,100]'))".to_owned(),
        format!("($f := function($x){{ {}1 + $f($x){} }}; $f(1))", "(".repeat(20), ")".repeat(20)),
    ] {
        let shown: String = text.chars().take(100).collect();
        let thread = std::thread::Builder::new().stack_size(2 << 20);
        let result = thread.spawn(move || evaluate(&text, None, &Fields::new()).map(drop)).unwrap().join().unwrap();
        assert_eq!(result.map_err(|(code, _)| code), Err("U1001".to_owned()), "{shown}");
    }
}

/// An order of 25 kB.
fn order() -> Value {
    let lines: Vec<String> = (0..1_000).map(|number| format!(r#"{{"sku":{number},"note":"a, b"}}"#)).collect();
    Value::parse(&format!(r#"{{"currency":"EUR","lines":[{}]}}"#, lines.join(","))).unwrap()
}

/// Release 51780a2 evaluates these, and the journals of its instances depend on the results.
#[test]
fn ordinary_expressions_stay_below_the_limits() {
    let with_order = "lines.{'line': $, 'order': $$}";
    for (text, expected) in [
        (format!("$count({with_order})"), "1000"),
        (format!("$sum({with_order}[order.currency = 'EUR'].line.sku)"), "499500"),
        (format!("$keys({with_order})"), r#"["line","order"]"#),
        (format!("$count({with_order}.*)"), "2000"),
        (r"$count($split($pad('', 200000, 'tea, milk '), /\s+|,/))".to_owned(), "60001"),
        (r#"$count($match($pad('', 200000, '"a, b",tea,'), /"[^"]*"|[^,]+/))"#.to_owned(), "36364"),
    ] {
        assert_eq!(evaluate(&text, Some(&order()), &Fields::new()).unwrap().unwrap().to_string(), expected, "{text}");
    }
}

#[test]
fn items_of_a_map_may_share_a_large_part() {
    let definition = r#"{"QueryLanguage":"JSONata","StartAt":"A","States":{"A":{"Type":"Map","End":true,
        "Items":"{% $states.input.lines.{'line': $, 'order': $states.input} %}","Output":"{% $sum($states.result) %}",
        "ItemProcessor":{"StartAt":"B","States":{"B":{"Type":"Succeed","Output":"{% $states.input.line.sku %}"}}}}}}"#;
    let machine = StateMachine::new(&Value::parse(definition).unwrap()).unwrap();
    let ended = Execution::new(Arc::new(machine), identity(false)).handle(0, Event::Started { input: order() }).pop();
    assert_eq!(ended, Some(Output::Ended(Outcome::Succeeded(Value::parse("499500").unwrap()))));
}

#[test]
fn patterns_and_signatures_with_too_many_groups_are_refused() {
    for text in [format!("/{}/", "(a)".repeat(2_000)), format!("function($a)<{}>{{ 1 }}", "s".repeat(2_000))] {
        assert!(Expression::parse(&text).unwrap_err().message.contains("too many groups"));
    }
}

#[test]
fn paths_end_at_their_limits() {
    let input =
        Value::parse(&format!(r#"{{"a":[{}],"text":"{}"}}"#, repeated("0", 2_000), "x".repeat(200_000))).unwrap();
    let scope = Scope { input: &input, context: &input, variables: &Fields::new() };
    for text in [
        "$.a[?($.a[?($.a[?(@ == 1)])])]".to_owned(),
        format!("${}", "[?(@)]".repeat(10_000)),
        format!("$[{}]", repeated("'text'", 5_000)),
        "$.a[?($.text =~ /x{500}y/)]".to_owned(),
    ] {
        assert_eq!(Path::parse(&text).unwrap().find(scope).map(drop), Err(PathError::TooManySteps), "{text:.40}");
    }
    let deep = Path::parse(&format!("${}", ".a".repeat(30_000))).unwrap();
    assert_eq!(deep.put(Value::empty_object(), Value::Null).map(drop), Err(PathError::TooManySteps));
}

#[test]
fn intrinsic_functions_end_at_their_limits() {
    let input = Value::from("x".repeat(200_000));
    let scope = Scope { input: &input, context: &input, variables: &Fields::new() };
    let call = Call::parse(&format!("States.JsonToString(States.Array({}))", repeated("$", 20_000))).unwrap();
    let error = call.evaluate(scope, &mut Random::new([1, 2])).map(drop).unwrap_err();
    assert!(error.to_string().contains("the result takes more than"));
}

#[test]
fn aliases_that_repeat_too_much_are_refused() {
    let yaml = |times: usize| {
        format!(
            "QueryLanguage: JSONata\nStartAt: A\nStates:\n  A:\n    Type: Pass\n    End: true\n    Output:\n      \
             a: &a \"{{% $count([{}]) %}}\"\n      b: &b [{}]\n      c: [{}]\n",
            repeated("1", 10_000),
            repeated("*a", 100),
            repeated("*b", times)
        )
    };
    assert!(Document::parse(&yaml(100)).unwrap_err().message.contains(&ALIAS_BYTES_MAX.to_string()));
    let problems = StateMachine::new(&Document::parse(&yaml(5)).unwrap().value).map(drop).unwrap_err();
    assert!(problems.iter().any(|problem| problem.message.contains(&EXPRESSIONS_MEMORY_BYTES_MAX.to_string())));
}

#[test]
fn long_misspelt_names_get_no_suggestion() {
    let name = "a".repeat(400_000);
    let misspelt = "a".repeat(399_999);
    let definition = format!(r#"{{"StartAt":"{misspelt}","States":{{"{name}":{{"Type":"Succeed"}}}}}}"#);
    let problems = StateMachine::new(&Value::parse(&definition).unwrap()).map(drop).unwrap_err();
    assert!(problems.iter().all(|problem| !problem.message.contains("did you mean")));
}

/// Returns the cause with which an execution in JSONata fails.
fn cause(states: &str) -> Arc<str> {
    let definition = format!(r#"{{"QueryLanguage":"JSONata","StartAt":"A","States":{states}}}"#);
    let machine = StateMachine::new(&Value::parse(&definition).unwrap()).unwrap();
    let mut execution = Execution::new(Arc::new(machine), identity(false));
    match execution.handle(0, Event::Started { input: Value::Null }).pop() {
        Some(Output::Ended(Outcome::Failed { cause: Some(cause), .. })) => cause,
        _ => panic!("the execution has not failed"),
    }
}

#[test]
fn states_have_no_eval_as_in_aws() {
    assert!(cause(r#"{"A":{"Type":"Succeed","Output":"{% $eval('1') %}"}}"#).contains("T1006"));
}

#[test]
fn states_keep_the_error_code_that_their_journals_have() {
    assert!(cause(r#"{"A":{"Type":"Succeed","Output":"{% $string(1/0) %}"}}"#).contains("D1001"));
}

#[test]
fn expressions_of_one_state_share_their_limits() {
    let output = |expression: &str| {
        format!(
            r#"{{"A":{{"Type":"Pass","End":true,"Output":[{}]}}}}"#,
            repeated(&format!(r#""{{% {expression} %}}""#), 1_000)
        )
    };
    assert!(cause(&output("$count([1..400000])")).contains(&WORK_BYTES_MAX.to_string()));
}

#[test]
fn nested_maps_end_before_their_items_take_all_memory() {
    let map = |name: &str, inner_name: &str, inner: &str| {
        format!(
            r#""{name}":{{"Type":"Map","Items":"{{% $items %}}","End":true,"ItemProcessor":{{
                "ProcessorConfig":{{"Mode":"DISTRIBUTED","ExecutionType":"STANDARD"}},
                "StartAt":"{inner_name}","States":{{{inner}}}}}}}"#
        )
    };
    let maps = map("B", "C", &map("C", "D", r#""D":{"Type":"Succeed"}"#));
    let states = format!(r#"{{"A":{{"Type":"Pass","Assign":{{"items":"{{% [1..100000] %}}"}},"Next":"B"}},{maps}}}"#);
    let cause = cause(&states);
    let is_limit = cause.contains(&EXECUTION_BYTES_MAX.to_string()) || cause.contains("tolerated failure threshold");
    assert!(is_limit, "{cause}");
}

#[test]
fn input_of_a_branch_is_limited() {
    let states = r#"{"A":{"Type":"Parallel","Arguments":"{% $pad('', 2000000) %}","End":true,
        "Branches":[{"StartAt":"B","States":{"B":{"Type":"Succeed","Output":1}}}]}}"#;
    assert!(cause(states).contains("size exceeding"));
}
