//! Tests single states with mocked replies against recordings of the TestState call.

use serde_json::json;
use tiebeam_states::execution::{Identity, StateTest, TestStateError};
use tiebeam_states::service_models::ServiceModels;
use tiebeam_states::value::Value;

use crate::cases;
use crate::masks::Masks;
use crate::service_models::AWS_MODELS;
use crate::stub::identity;

/// Tests a state. A task without a mock gets the reply that was recorded.
fn run(request: &Value, expected: &Value, models: &ServiceModels) -> Result<Value, TestStateError> {
    // The recorded requests leave out the role, so only the answer tells that there was none.
    let has_role = !expected.to_string().contains(r#""RoleArn":null"#);
    let identity = if has_role { identity(true) } else { Identity { role_arn: "".into(), ..identity(true) } };
    let mut test = StateTest::new(request, identity, 1_730_000_000_000)?;
    test.check_mock(Some(models))?;
    let reply = expected.get("inspectionData").and_then(|inspected| inspected.get("result"));
    if let Some(reply) = reply.or_else(|| expected.get("output")) {
        test.end_task(Ok(reply.clone()));
    }
    Ok(test.answer())
}

#[test]
fn single_states_answer_as_recorded() {
    let models = ServiceModels::new(AWS_MODELS);
    cases::check("test-state.jsonl", |case| {
        models.check().expect("scripts/setup-tests.sh fetches the API models of AWS");
        let expected = case.get("expected").unwrap();
        let found = run(case.get("request").unwrap(), expected, &models);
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

fn answer(request: &serde_json::Value) -> Result<serde_json::Value, String> {
    let test = StateTest::new(&Value::parse(&request.to_string()).unwrap(), identity(true), 0);
    test.map(|test| json!(test.answer())).map_err(|error| error.message)
}

#[test]
fn map_reads_selects_and_batches_its_mocked_file() {
    let with_failures = |count: u32| {
        answer(&json!({
            "definition": {
                "Type": "Map", "End": true, "ToleratedFailurePercentage": 50,
                "ItemReader": {
                    "Resource": "arn:aws:states:::s3:getObject",
                    "ReaderConfig": { "InputType": "JSON", "ItemsPointer": "/rows", "MaxItems": 3 },
                },
                "ItemSelector": { "n.$": "$$.Map.Item.Value" },
                "ItemBatcher": { "MaxItemsPerBatch": 2 },
                "ItemProcessor": { "StartAt": "A", "States": { "A": { "Type": "Succeed" } } },
            },
            "inspectionLevel": "DEBUG",
            "context": { "Execution": { "Name": "e" } },
            "mock": { "result": "[]" },
            "stateConfiguration": { "mapItemReaderData": r#"{"rows":[1,2,3,4]}"#, "mapIterationFailureCount": count },
        }))
    };
    let tolerated = with_failures(1).unwrap();
    assert_eq!(tolerated["status"], "SUCCEEDED");
    assert_eq!(tolerated["inspectionData"]["afterItemsPointer"], json!([1, 2, 3]));
    assert_eq!(tolerated["inspectionData"]["afterItemBatcher"][1], json!({ "Items": [{ "n": 3 }] }));
    assert_eq!(with_failures(2).unwrap()["error"], "States.ExceedToleratedFailureThreshold");
    assert_eq!(with_failures(4).unwrap_err(), "mapIterationFailureCount is 4, but the map has 3 items");
}

#[test]
fn map_takes_csv_as_text_or_as_rows_and_its_threshold_goes_before_a_mocked_error() {
    for (data, failures, expected) in [
        ("city\nGraz\nLinz\n", 1, "Odd"),
        (r#"[{"city":"Graz"},{"city":"Linz"}]"#, 2, "States.ExceedToleratedFailureThreshold"),
    ] {
        let request = json!({
            "definition": {
                "Type": "Map", "End": true, "ToleratedFailureCount": 1,
                "ItemReader": {
                    "Resource": "arn:aws:states:::s3:getObject",
                    "ReaderConfig": { "InputType": "CSV", "CSVHeaderLocation": "FIRST_ROW" },
                },
                "ItemSelector": { "to.$": "$$.Map.Item.Value.city" },
                "ItemProcessor": { "StartAt": "A", "States": { "A": { "Type": "Succeed" } } },
            },
            "inspectionLevel": "DEBUG",
            "mock": { "errorOutput": { "error": "Odd" } },
            "stateConfiguration": { "mapItemReaderData": data, "mapIterationFailureCount": failures },
        });
        let tested = answer(&request).unwrap();
        assert_eq!(tested["inspectionData"]["afterItemSelector"], json!([{ "to": "Graz" }, { "to": "Linz" }]));
        assert_eq!(tested["error"], expected);
    }
}

#[test]
fn retry_with_an_interval_of_zero_is_due_at_once() {
    let request = json!({
        "definition": {
            "Type": "Task", "Resource": "do", "End": true,
            "Retry": [{ "ErrorEquals": ["Busy"], "IntervalSeconds": 0 }],
        },
        "inspectionLevel": "DEBUG",
        "mock": { "errorOutput": { "error": "Busy" } },
    });
    let tested = answer(&request).unwrap();
    assert_eq!(tested["status"], "RETRIABLE");
    assert_eq!(tested["inspectionData"]["errorDetails"]["retryBackoffIntervalSeconds"], 0);
}

#[test]
fn parameters_that_dont_fit_together_are_refused() {
    for (mut request, expected) in [
        (json!({ "context": {} }), "A context may only"),
        (json!({ "stateName": "A" }), "With a stateName"),
        (json!({ "mock": {} }), "A test mock needs"),
        (json!({ "stateConfiguration": { "mapItemReaderData": "[]" } }), "mapItemReaderData needs"),
    ] {
        request["definition"] = json!({ "Type": "Task", "Resource": "do", "End": true });
        assert!(answer(&request).unwrap_err().starts_with(expected), "{request}");
    }
}

#[test]
fn caught_failure_of_a_result_path_is_reported_with_the_given_retry_count() {
    let request = json!({
        "definition": {
            "Type": "Task", "Resource": "do", "ResultPath": "$.a", "End": true,
            "Parameters": { "count.$": "$$.State.RetryCount" },
            "Retry": [{ "ErrorEquals": ["A"] }, { "ErrorEquals": ["B"] }],
            "Catch": [{ "ErrorEquals": ["States.ResultPathMatchFailure"], "Next": "Sorry" }],
        },
        "input": 7,
        "inspectionLevel": "DEBUG",
        "mock": { "result": "1" },
        "stateConfiguration": { "retrierRetryCount": 2 },
    });
    let tested = answer(&request).unwrap();
    assert_eq!(tested["status"], "CAUGHT_ERROR");
    assert_eq!(tested["inspectionData"]["afterParameters"]["count"], 2);
}
