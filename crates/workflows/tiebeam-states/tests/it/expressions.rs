//! JSONata on a small document: paths, operators and the built-in functions.

use tiebeam_states::value::{Fields, Value};

use crate::jsonata::evaluate;

const DEPOT: &str = r#"{"city":"Basel","trams":[
    {"line":8,"kind":"long","stops":["Weil","Dreirosen"],"seats":90},
    {"line":3,"kind":"short","stops":["Breite"],"seats":50},
    {"line":11,"kind":"long","stops":["Aesch","Reinach","Ruchfeld"],"seats":100}]}"#;

fn check(cases: &[(&str, &str)]) {
    let depot = Value::parse(DEPOT).unwrap();
    for (text, expected) in cases {
        let found = match evaluate(text, Some(&depot), &Fields::new()) {
            Ok(found) => found.map_or_else(|| "undefined".to_owned(), |value| value.to_string()),
            Err((code, _)) => code,
        };
        assert_eq!(found, *expected, "{text}");
    }
}

#[test]
fn paths_select_filter_sort_and_group() {
    check(&[
        ("trams.line", "[8,3,11]"),
        ("trams[-1].stops[0]", r#""Aesch""#),
        ("trams[seats > 60].line", "[8,11]"),
        ("trams[line = 3].line[]", "[3]"),
        ("trams[[0, 2]].seats", "[90,100]"),
        ("trams.nothing", "undefined"),
        ("trams[1].*", r#"[3,"short","Breite",50]"#),
        ("**.seats", "[90,50,100]"),
        ("trams^(>line).line", "[11,8,3]"),
        ("trams{kind: $sum(seats)}", r#"{"long":190,"short":50}"#),
        ("trams#$at[line = 11].$at", "2"),
        ("trams@$tram.(city & $tram.line)", r#"["Basel8","Basel3","Basel11"]"#),
        ("trams[line = 3].stops.%.seats", "50"),
        ("(trams[1] ~> |$|{'seats': seats + 1}, ['stops', 'kind']|)", r#"{"line":3,"seats":51}"#),
    ]);
}

#[test]
fn operators_and_functions_compose() {
    check(&[
        ("1 + 2 * 3 - 7 % 4", "4"),
        ("8 in trams.line and city != 'Bern'", "true"),
        ("[0, ''] ? 1 : 2", "2"),
        ("nothing ?? [2..4]", "[2,3,4]"),
        ("($f := function($n, $p){ $n = 0 ? $p : $f($n - 1, $p + $n) }; $f(1000, 0))", "500500"),
        ("($trim ~> $uppercase)(' a  b ')", r#""A B""#),
        ("$substring(?, 0, 3)(city)", r#""Bas""#),
        ("city + 1", "T2001"),
        ("$length(1)", "T0410"),
        ("nothing()", "T1006"),
        ("(1", "S0203"),
    ]);
}

#[test]
fn built_in_functions_return_their_documented_results() {
    check(&[
        ("$string(trams[1].stops)", r#""[\"Breite\"]""#),
        ("$string({'a': [1]}, true)", r#""{\n  \"a\": [\n    1\n  ]\n}""#),
        ("$pad('7', -3, '0')", r#""007""#),
        ("$join($split('a, b,c', /, */), '|')", r#""a|b|c""#),
        ("$replace('8 and 11', /([0-9]+)/, '<$1>')", r#""<8> and <11>""#),
        ("$match('x12', /[0-9]+/).index", "1"),
        ("$distinct([1, {'a': 1, 'b': 2}, 1.0, {'b': 2, 'a': 1}, '1'])", r#"[1,{"a":1,"b":2},"1"]"#),
        ("$sort(trams.line)", "[3,8,11]"),
        ("$filter(trams.seats, function($s){ $s < 95 })", "[90,50]"),
        ("$reduce(trams.line, function($a, $b){ $a * $b })", "264"),
        ("$merge($spread({'a': 1, 'b': 2}))", r#"{"a":1,"b":2}"#),
        ("$sift(trams[1], function($v){ $type($v) = 'number' }) ~> $keys", r#"["line","seats"]"#),
        ("$partition($range(1, 5, 1), 2)", "[[1,2],[3,4],[5]]"),
        ("$round(2.5) + $average(trams.seats)", "82"),
        ("$formatNumber(1234.5, '#,##0.00')", r#""1,234.50""#),
        ("$formatInteger(14, 'I') & $parseInteger('twenty-one', 'w')", r#""XIV21""#),
        ("$fromMillis(86400000, '[D01].[M01].[Y]')", r#""02.01.1970""#),
        ("$toMillis('02.01.1970', '[D01].[M01].[Y]')", "86400000"),
        ("$parse('{\"a\":1}').a", "1"),
    ]);
}

#[test]
fn functions_are_kept_in_arrays_and_objects_and_serve_as_matchers() {
    let once = "function($text) { {'start': 1, 'end': 3, 'groups': [], 'next': function() { nothing } } }";
    check(&[
        ("($all := {'twice': function($n) { $n * 2 }}; $all.twice(4))", "8"),
        ("$map([$sum, $max], function($f) { $f([1, 2]) })", "[3,2]"),
        ("($kept := [$sum]; [''][0](1))", "T1006"),
        (&format!("$split('aüöb', {once})"), r#"["a","b"]"#),
        (&format!("$split('a', {once})"), "T1010"),
        ("$parseInteger($formatInteger(1e24, 'w'), 'w') = 1e24", "true"),
    ]);
}
