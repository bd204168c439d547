//! Tests `tiebeam audit`.

use std::path::Path;
use std::process::{Command, Output};

use expect_test::{Expect, expect};

const CHOICE: &str = r#"{
  "StartAt": "Decide",
  "States": {
    "Decide": {
      "Type": "Choice",
      "Choices": [{ "Variable": "$.paid", "BooleanEquals": true, "Next": "Dnoe" }]
    },
    "Done": { "Type": "Succeed" }
  }
}
"#;

fn audit(dir: &Path, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_tiebeam")).arg("audit").args(arguments).current_dir(dir).output().unwrap()
}

fn assert_printed(output: &Output, status: i32, expected: &Expect) {
    expected.assert_eq(&String::from_utf8_lossy(&output.stdout));
    assert_eq!(output.status.code(), Some(status));
}

#[test]
fn findings_name_file_line_and_column() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("wrong.json"), CHOICE).unwrap();
    std::fs::write(dir.path().join("right.json"), CHOICE.replace("Dnoe", "Done")).unwrap();
    let wrong = expect![[r#"
        wrong.json:6:66: error: /States/Decide/Choices[0]/Next: Missing target: there is no state 'Dnoe' here; did you mean 'Done'? [missing-target]
    "#]];
    assert_printed(&audit(dir.path(), &["wrong.json"]), 1, &wrong);
    let right = expect![[r#"
        right.json:4:5: warning: /States/Decide: The choice 'Decide' has no 'Default': the execution fails if no rule holds [choice-without-default]
    "#]];
    assert_printed(&audit(dir.path(), &["right.json"]), 0, &right);
    assert_printed(&audit(dir.path(), &["--fail-on-warnings", "right.json"]), 1, &right);
}

#[test]
fn yaml_with_a_byte_order_mark_is_read_and_a_good_definition_is_silent() {
    let dir = tempfile::tempdir().unwrap();
    let yaml = "\u{feff}StartAt: Done\r\nStates:\r\n  Done:\r\n    Type: Succeed\r\n";
    std::fs::write(dir.path().join("good.yaml"), yaml).unwrap();
    assert_printed(&audit(dir.path(), &["good.yaml"]), 0, &expect![""]);
    let utf16: Vec<u8> = yaml.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(dir.path().join("good.yaml"), utf16).unwrap();
    assert_printed(&audit(dir.path(), &["good.yaml"]), 0, &expect![""]);
}

#[test]
fn sarif_has_what_its_schema_requires() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("a b.json"), CHOICE).unwrap();
    let output = audit(dir.path(), &["--format", "sarif", "a b.json"]);
    let log: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let run = &log["runs"][0];
    assert_eq!(
        (log["version"].as_str(), run["tool"]["driver"]["name"].as_str()),
        (Some("2.1.0"), Some("tiebeam audit"))
    );
    let result = &run["results"][0];
    let location = &result["locations"][0]["physicalLocation"];
    assert_eq!(location["artifactLocation"]["uri"], "a%20b.json");
    assert_eq!(location["region"], serde_json::json!({ "startLine": 6, "startColumn": 66 }));
    assert!(result["message"]["text"].is_string());
    let rule = usize::try_from(result["ruleIndex"].as_u64().unwrap()).unwrap();
    assert_eq!(run["tool"]["driver"]["rules"][rule]["id"], result["ruleId"]);
}

#[test]
fn usage_and_unreadable_files_have_a_status_of_their_own() {
    let dir = tempfile::tempdir().unwrap();
    for arguments in [&[][..], &["--strict", "--pedantic", "a.json"], &["--format", "xml", "a.json"], &["none.json"]] {
        let output = audit(dir.path(), arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        assert!(!output.stderr.is_empty());
    }
}
