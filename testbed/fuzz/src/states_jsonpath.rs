//! An expression of the language JSONPath: a path that is read and written to, or an intrinsic function.
#![no_main]

use tiebeam_states::intrinsic::Call;
use tiebeam_states::path::{Path, Scope};
use tiebeam_states::random::Random;
use tiebeam_states::value::{Fields, Value};

const INPUT: &str = r#"{"a":[1,{"a":"b"},[2.5,"é"]],"b":{"c":null,"d":true}}"#;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let input = Value::parse(INPUT).expect("it is JSON");
    let variables = Fields::new();
    let scope = Scope { input: &input, context: &input, variables: &variables };
    if let Ok(path) = Path::parse(text) {
        let _ = (path.find(scope), path.put(input.clone(), Value::Null));
    }
    if let Ok(call) = Call::parse(text) {
        let _ = call.evaluate(scope, &mut Random::new([1, 2]));
    }
});
