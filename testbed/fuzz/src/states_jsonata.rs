//! An expression in JSONata: it is parsed and evaluated, and its result is within the limit of values.
#![no_main]

use tiebeam_states::jsonata::{Environment, Expression};
use tiebeam_states::limits::VALUE_BYTES_MAX;
use tiebeam_states::random::Random;
use tiebeam_states::value::{Fields, Value};

const INPUT: &str = r#"{"a":[1,{"a":"b"},[2.5,"é"]],"b":{"c":null,"d":true}}"#;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let Ok(expression) = Expression::parse(text) else { return };
    let input = Value::parse(INPUT).expect("it is JSON");
    let environment = Environment { now_ms: 0, random: &mut Random::new([1, 2]) };
    if let Ok(Some(result)) = expression.evaluate(Some(&input), &Fields::new(), environment) {
        // An escape has six bytes.
        assert!(result.encoded_len() <= 6 * VALUE_BYTES_MAX);
    }
});
