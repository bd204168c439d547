//! Prints changes, with the keys in which their specs differ.

use std::collections::BTreeSet;
use std::io::Write as _;

use anyhow::Result;
use serde::Serialize;
use serde_json::{Value, json};
use tiebeam_api::binding::origin;
use tiebeam_api::declared::{ChangeAction, Plan, PlannedChange};

use super::lines::join;
use crate::output::{Output, printable, stdout};

/// The two values of one key. Null stands for a missing key.
#[derive(Debug, Serialize)]
pub(super) struct Difference {
    key: String,
    before: Value,
    after: Value,
}

impl Difference {
    /// Hides the values that often hold credentials, since plans end up in the logs of CI.
    pub(super) fn mask(&mut self) {
        if self.key != "source" {
            mask(&self.key, &mut self.before);
            mask(&self.key, &mut self.after);
        }
    }

    /// Describes the difference. Of lists and long texts, only the differing items and lines are shown.
    pub(super) fn lines(&self) -> Vec<String> {
        let before = parts(&self.before);
        let after = parts(&self.after);
        let old: BTreeSet<&String> = before.iter().collect();
        let new: BTreeSet<&String> = after.iter().collect();
        // The sets are equal if the order has changed, or a masked value.
        let shows_all = old == new;
        let removed = before.iter().filter(|part| shows_all || !new.contains(part)).map(|part| ('-', part));
        let added = after.iter().filter(|part| shows_all || !old.contains(part)).map(|part| ('+', part));
        removed.chain(added).map(|(sign, part)| format!("{sign} {}: {part}", self.key)).collect()
    }
}

/// Returns the keys that a change sets, alters or removes.
pub(super) fn of(change: &PlannedChange) -> Vec<Difference> {
    let mut found = Vec::new();
    if let Some(after) = &change.after {
        compare("", change.before.as_ref().unwrap_or(&Value::Null), after, &mut found);
    }
    found
}

pub(super) fn print(change: &PlannedChange, differences: &[Difference], output: Output) -> Result<()> {
    let PlannedChange { id, action, deletes_data, .. } = change;
    let mut out = stdout();

    if output == Output::Json {
        let mut line = json!({ "action": action, "kind": id.kind, "name": id.name, "deletes_data": deletes_data });
        if !differences.is_empty() {
            line["keys"] = json!(differences);
        }
        return Ok(writeln!(out, "{line}")?);
    }

    let note = match action {
        ChangeAction::Delete if *deletes_data => ", with its data",
        _ if *deletes_data => ", which destroys data",
        ChangeAction::Finish if id.kind == "deployments" => ", whose last change was rolled back or interrupted",
        ChangeAction::Finish => ", whose last change was interrupted",
        _ => "",
    };
    writeln!(out, "{action} {}{note}", printable(&id.to_string()))?;
    for line in differences.iter().flat_map(Difference::lines) {
        writeln!(out, "  {}", printable(&line))?;
    }
    Ok(())
}

pub(super) fn print_summary(plan: &Plan, state: &str, output: Output) -> Result<()> {
    if output == Output::Table {
        writeln!(stdout(), "{} {state}, {} unchanged", plan.changes.len(), plan.unchanged)?;
    }
    Ok(())
}

fn compare(key: &str, before: &Value, after: &Value, found: &mut Vec<Difference>) {
    if before == after {
        return;
    }
    if [before, after].iter().any(|value| !value.is_object() && !value.is_null()) {
        let key = if key.is_empty() { "value" } else { key };
        found.push(Difference { key: key.to_owned(), before: before.clone(), after: after.clone() });
        return;
    }
    let tables = [before, after].into_iter().filter_map(Value::as_object);
    for name in tables.flat_map(|table| table.keys()).collect::<BTreeSet<_>>() {
        compare(&join(key, name), &before[name], &after[name], found);
    }
}

fn parts(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::String(text) if text.contains('\n') => text.lines().map(str::to_owned).collect(),
        Value::Array(items) if items.iter().any(Value::is_object) => items.iter().map(Value::to_string).collect(),
        other => vec![other.to_string()],
    }
}

fn mask(key: &str, value: &mut Value) {
    let is_private = key.split('.').any(|part| matches!(part, "args" | "env" | "headers"));
    match value {
        Value::Null => {}
        _ if is_private => *value = "***".into(),
        Value::Array(words) if key.ends_with("command") => words.iter_mut().skip(1).for_each(|word| mask("args", word)),
        Value::Array(items) => items.iter_mut().for_each(|item| mask(key, item)),
        Value::Object(table) => table.iter_mut().for_each(|(key, value)| mask(key, value)),
        Value::String(url) => *url = masked_url(url),
        _ => {}
    }
}

/// Keeps only the scheme and the host of a URL. Other texts stay as they are.
fn masked_url(text: &str) -> String {
    match text.split_once("://") {
        Some((scheme, rest)) if rest.contains('@') => format!("{scheme}://***"),
        Some(_) if origin(text) != text => format!("{}/***", origin(text)),
        _ => text.to_owned(),
    }
}
