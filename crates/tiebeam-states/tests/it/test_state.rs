//! Tests single states with mocked replies against recordings of the TestState call.

use tiebeam_states::execution::test_state;
use tiebeam_states::value::Value;

use crate::cases;
use crate::masks::Masks;
use crate::stub::identity;

#[test]
fn single_states_answer_as_recorded() {
    cases::check("test-state.jsonl", |case| {
        let expected = case.get("expected").unwrap();
        let found = test_state(case.get("request").unwrap(), identity(true), 1_730_000_000_000);
        match (found, expected.get("error").filter(|error| error.as_object().is_some())) {
            (Ok(found), None) => Masks::of(case).difference(expected, &found, "").map_or(Ok(()), Err),
            (Err(error), Some(expected)) => {
                // Some messages were recorded with a prefix that the client added.
                let message = expected.get("message").and_then(Value::as_str).unwrap();
                let same =
                    message.ends_with(&error.message) && expected.get("code").unwrap().as_str() == Some(error.code);
                if same { Ok(()) } else { Err(format!("expected {expected}, found {error}")) }
            }
            (found, _) => Err(format!("expected {expected}, found {found:?}")),
        }
    });
}
