//! Mocked results against API models.

use std::fs;
use std::path::Path;

use serde_json::json;
use tiebeam_states::execution::StateTest;
use tiebeam_states::service_models::ServiceModels;
use tiebeam_states::value::Value;

use crate::cases;
use crate::stub::identity;

/// The models of the time when the tests of single states were recorded.
pub(crate) const AWS_MODELS: &str = concat!(env!("CARGO_WORKSPACE_DIR"), "target/tools/aws-models/botocore/data");

fn write_model(folder: &Path, version: &str, model: &str) {
    fs::create_dir_all(folder.join(version)).unwrap();
    fs::write(folder.join(version).join("service-2.json"), model).unwrap();
}

fn models() -> tempfile::TempDir {
    let member = |shape: &str| json!({ "shape": shape });
    let model = json!({
        "metadata": { "serviceId": "Parcel Post Service" },
        "operations": { "GetParcel": { "output": member("Parcel") }, "Forget": {} },
        "shapes": {
            "Parcel": { "type": "structure", "required": ["parcelID"], "payload": "label", "members": {
                "parcelID": member("Id"), "label": member("Label"), "grams": member("Grams"), "parts": member("Parts"),
                "notes": member("Notes"), "isFragile": member("Flag"), "extra": member("Any"),
            } },
            "Id": { "type": "string", "min": 1, "max": 3 },
            "Label": { "type": "blob", "max": 3 },
            "Grams": { "type": "integer", "min": 1 },
            "Parts": { "type": "list", "member": member("Parcel"), "max": 1 },
            "Notes": { "type": "map", "key": member("Id"), "value": member("Flag") },
            "Flag": { "type": "boolean" },
            "Any": { "type": "structure", "members": {}, "document": true },
        },
    });
    let folder = tempfile::tempdir().unwrap();
    write_model(folder.path(), "post/2020-01-01", "outdated");
    write_model(folder.path(), "post/2024-01-01", &model.to_string());
    write_model(folder.path(), "broken/2024-01-01", "{");
    folder
}

/// Returns why a mock of `action` is refused, or else an empty text.
fn refusal(folder: Option<&Path>, action: &str, mode: Option<&str>, result: &serde_json::Value) -> String {
    let state = json!({ "Type": "Task", "Resource": format!("arn:aws:states:::{action}"), "End": true });
    let request = json!({ "definition": state, "mock": { "result": result.to_string(), "fieldValidationMode": mode } });
    let test = StateTest::new(&Value::parse(&request.to_string()).unwrap(), identity(true), 0).unwrap();
    test.check_mock(folder.map(ServiceModels::new).as_ref()).err().map(|error| error.message).unwrap_or_default()
}

#[test]
fn result_must_fit_the_newest_model_of_its_service() {
    let folder = models();
    for (result, expected) in [
        (json!({ "ParcelId": "äöü", "Label": "YWJj", "Extra": [1], "Other": 1, "Grams": null }), ""),
        (json!({ "ParcelID": "a", "Parts": [1] }), "Field 'Parts[0]' must be an object"),
        (json!([]), "Field 'result' must be an object"),
        (json!({ "parcelID": "a" }), "Required field 'ParcelID' is missing"),
        (json!({ "ParcelID": "abcd" }), "Field 'ParcelID' exceeds the maximum length"),
        (json!({ "ParcelID": "a", "Label": "YWJjZA==" }), "Field 'Label' exceeds the maximum length"),
        (json!({ "ParcelID": "a", "Grams": 1.5 }), "Field 'Grams' must be an integer"),
        (json!({ "ParcelID": "a", "Grams": 0 }), "Field 'Grams' is less than the minimum value"),
        (json!({ "ParcelID": "a", "Parts": [{}] }), "Required field 'ParcelID' is missing"),
        (
            json!({ "ParcelID": "a", "Parts": vec![json!({ "ParcelID": "b" }); 2] }),
            "Field 'Parts' exceeds the maximum length",
        ),
        (json!({ "ParcelID": "a", "Notes": { "a": 1 } }), "Field 'Notes.a' must be a boolean"),
        (json!({ "ParcelID": "a", "Notes": { "abcd": true } }), "Field 'Notes.abcd' exceeds the maximum length"),
    ] {
        let found = refusal(Some(folder.path()), "aws-sdk:parcelpost:getParcel", None, &result);
        assert_eq!(found.trim_start_matches("Mock result schema validation error: "), expected, "{result}");
    }
}

#[test]
fn each_mode_takes_effect_or_is_refused() {
    let folder = models();
    let result = json!({ "Label": { "parsed": true } });
    for (has_models, action, mode, expected) in [
        (true, "post:getParcel", Some("STRICT"), "is missing"),
        (true, "post:getParcel", Some("PRESENT"), ""),
        (true, "aws-sdk:post:getParcel", Some("PRESENT"), "must be a string"),
        (true, "aws-sdk:post:getParcel", Some("NONE"), ""),
        (true, "post:getParcel", Some("strict"), "must be STRICT, PRESENT or NONE"),
        (true, "post:forget", Some("STRICT"), ""),
        (true, "post:getParcel.waitForTaskToken", Some("STRICT"), ""),
        (true, "post:getParcel.sync", Some("STRICT"), "no API model is known"),
        (true, "post:getParcel.sync", None, ""),
        (true, "post:lose", Some("STRICT"), "the result of arn:aws:states:::post:lose"),
        (true, "http:invoke", Some("STRICT"), ""),
        (true, "eks:call", Some("PRESENT"), ""),
        (true, "aws-sdk:other:getParcel", None, ""),
        (true, "broken:get", None, "service-2.json: EOF"),
        (false, "post:getParcel", Some("PRESENT"), "tasks.aws_models"),
        (false, "post:getParcel", None, ""),
    ] {
        let found = refusal(has_models.then_some(folder.path()), action, mode, &result);
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{action} {mode:?}: {found}");
    }
}

#[test]
fn folder_without_models_is_refused() {
    let folder = models();
    let has_models = |path: &str| ServiceModels::new(folder.path().join(path)).check().is_ok();
    assert_eq!(["", "post", "missing"].map(has_models), [true, false, false]);
    let found = refusal(Some(&folder.path().join("missing")), "post:forget", None, &json!({}));
    assert!(found.contains("/missing: No such file"), "{found}");
}

#[test]
fn optimized_integrations_have_the_models_of_their_operations() {
    let folder = Path::new(AWS_MODELS);
    if !folder.exists() {
        return cases::skip("optimized integrations", "scripts/setup-tests.sh has not fetched the API models of AWS");
    }
    for (action, result, expected) in [
        ("lambda:invoke", json!({ "Payload": {}, "StatusCode": "200" }), "'StatusCode' must be a number"),
        ("bedrock:invokeModel", json!({ "Body": {}, "ContentType": 5 }), "'ContentType' must be a string"),
        ("states:startExecution.sync:2", json!({ "Output": {}, "Status": 5 }), "'Status' must be a string"),
        ("states:startExecution.sync", json!({ "Output": {} }), "'Output' must be a string"),
        ("elasticmapreduce:createCluster", json!({ "ClusterArn": 5 }), "'ClusterArn' must be a string"),
        ("elasticmapreduce:terminateCluster", json!({}), ""),
        ("elasticmapreduce:addStep", json!({}), ""),
        ("elasticmapreduce:cancelStep", json!({}), ""),
        ("elasticmapreduce:setClusterTerminationProtection", json!({}), ""),
    ] {
        let found = refusal(Some(folder), action, Some("PRESENT"), &result);
        assert!(found.ends_with(expected) && found.is_empty() == expected.is_empty(), "{action}: {found}");
    }
}
