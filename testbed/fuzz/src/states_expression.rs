//! The expressions of a state: a path, an intrinsic function, an expression in JSONata.
#![no_main]

use tiebeam_states::intrinsic::Call;
use tiebeam_states::jsonata::{Environment, Expression};
use tiebeam_states::path::{Path, Scope};
use tiebeam_states::random::Random;
use tiebeam_states::value::{Fields, Value};

libfuzzer_sys::fuzz_target!(|text: &str| {
    let input = Value::parse(r#"{"a":[1,{"a":"b"}],"b":{"c":null}}"#).expect("it is JSON");
    let variables = Fields::new();
    let scope = Scope { input: &input, context: &input, variables: &variables };
    let random = &mut Random::new([1, 2]);
    if let Ok(path) = Path::parse(text) {
        let _ = (path.find(scope), path.put(input.clone(), Value::Null));
    }
    if let Ok(call) = Call::parse(text) {
        let _ = call.evaluate(scope, random);
    }
    if let Ok(expression) = Expression::parse(text) {
        let environment = Environment { now_ms: 0, random };
        let _ = expression.evaluate(Some(&input), &Default::default(), environment);
    }
});
