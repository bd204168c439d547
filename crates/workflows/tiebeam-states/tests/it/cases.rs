//! Runs recorded cases, and compares the failures with the known differences.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use tiebeam_states::value::Value;

/// Runs every case of `file` and prints how many pass, and how many don't for which reason, as rows of a table.
/// `make workflow-cases` shows it.
///
/// Each line of `known-differences/<file>.txt` names a case that fails, and why. The test fails if another case does,
/// or if one of these passes.
#[expect(clippy::print_stdout, reason = "the table of all files")]
pub(crate) fn check(file: &str, mut run: impl FnMut(&Value) -> Result<(), String>) {
    let cases = read(file);
    if folder().is_none() {
        return;
    }
    let known = known(file);
    let mut total = 0;
    let mut passed = 0;
    let mut unexpected = Vec::new();
    for case in cases.iter().filter(|case| case.get("id").is_some()) {
        let id = case.get("id").and_then(Value::as_str).unwrap();
        total += 1;
        let found = run(case);
        passed += usize::from(found.is_ok());
        match (found, known.get(id)) {
            (Ok(()), None) | (Err(_), Some(_)) => {}
            (Ok(()), Some(reason)) => unexpected.push(format!("{id}\n    passes, remove it from the list: {reason}")),
            (Err(difference), None) => unexpected.push(format!("{id}\n    {difference}")),
        }
    }
    // Start a new line after the output of the test runner.
    println!("\n| {file:22} | {total:5} | {passed:6} | {:70} |", "");
    for (reason, count) in by_reason(&known) {
        println!("| {:22} | {:5} | {:6} | {:70} |", "", "", "", format!("{count} x {reason}"));
    }
    let shown = unexpected.iter().take(25).cloned().collect::<Vec<_>>().join("\n");
    assert!(
        unexpected.is_empty(),
        "{} of {total} cases of {file} have an unexpected result:\n{shown}",
        unexpected.len()
    );
}

fn by_reason(known: &BTreeMap<String, String>) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    known.values().for_each(|reason| *counts.entry(&**reason).or_default() += 1);
    counts
}

/// Returns the lines of `file`. Without a folder of cases there are none, and the test says that it is skipped.
pub(crate) fn read(file: &str) -> Vec<Value> {
    let Some(path) = folder().map(|folder| folder.join(file)) else {
        skip(file, "ASL_CASES names no folder");
        return Vec::new();
    };
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("ASL_CASES: {}: {error}", path.display()));
    text.lines().map(|line| Value::parse(line).unwrap()).collect()
}

/// Says that the cases of `file` are skipped. The test runner hides what `eprintln!` writes in a test that passes.
pub(crate) fn skip(file: &str, reason: &str) {
    std::io::stderr().write_all(format!("SKIPPED: the cases of {file}, since {reason}\n").as_bytes()).unwrap();
}

/// The folder that `ASL_CASES` names. A relative path begins at the root of the repository.
fn folder() -> Option<PathBuf> {
    let folder = std::env::var_os("ASL_CASES").filter(|folder| !folder.is_empty())?;
    Some(Path::new(env!("CARGO_WORKSPACE_DIR")).join(folder))
}

fn known(file: &str) -> BTreeMap<String, String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/known-differences").join(format!("{file}.txt"));
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split_once(": ").unwrap()).map(|(id, why)| (id.to_owned(), why.to_owned())).collect()
}
