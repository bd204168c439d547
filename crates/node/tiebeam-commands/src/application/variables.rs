//! Fills in `${var.NAME}`. The prefix keeps `${PORT}` of programs and `${NAME}` of definitions as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Map, Value};

use super::document::Document;
use super::lines::join;

const OPENING: &str = "${var.";

#[derive(Debug, Default, clap::Args)]
pub(super) struct VariableArgs {
    /// The value of ${var.NAME}. It overrides the files.
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    pub(super) var: Vec<(String, String)>,
    /// A file with values of variables, in TOML or JSON. A later file overrides an earlier one.
    #[arg(long, value_name = "FILE")]
    pub(super) var_file: Vec<PathBuf>,
}

#[derive(Debug, Default)]
pub(super) struct Variables {
    values: BTreeMap<String, Value>,
    /// The given names that no file has declared or used so far. They are probably misspelled.
    pub(super) unknown: BTreeSet<String>,
}

impl Variables {
    pub(super) fn new(defaults: BTreeMap<String, Value>, args: &VariableArgs) -> Result<Self> {
        let mut values = defaults.clone();
        for path in &args.var_file {
            values.extend(Document::read(path)?.keys);
        }
        for (name, text) in &args.var {
            let value = match (values.get(name), serde_json::from_str::<Value>(text)) {
                (Some(Value::String(_)), _) | (_, Err(_)) => Value::from(text.as_str()),
                // A version such as 1.10 must not become 1.1.
                (None, Ok(value)) if value.is_f64() => Value::from(text.as_str()),
                (_, Ok(value)) => value,
            };
            values.insert(name.clone(), value);
        }
        let unknown = values.keys().filter(|name| !defaults.contains_key(*name)).cloned().collect();
        Ok(Self { values, unknown })
    }

    /// Fills all texts and keys of the value at `key`. A text that is only a variable takes that variable's type.
    pub(super) fn fill(&mut self, key: &str, value: &Value) -> Result<Value> {
        match value {
            Value::String(text) => {
                let name = text.strip_prefix(OPENING).and_then(|rest| rest.strip_suffix('}'));
                let filled = match name.filter(|name| !name.contains('}')) {
                    Some(name) if !takes_only_text(key) => self.get(name).cloned(),
                    _ => self.fill_text(text).map(Value::from),
                };

                filled.with_context(|| if key.is_empty() { "value" } else { key }.to_owned())
            }
            Value::Array(items) => {
                items.iter().enumerate().map(|(index, item)| self.fill(&format!("{key}[{index}]"), item)).collect()
            }
            Value::Object(table) => {
                let mut filled = Map::new();
                for (name, value) in table {
                    let key = join(key, name);
                    let name = self.fill_text(name).with_context(|| key.clone())?;
                    let former = filled.insert(name, self.fill(&key, value)?);
                    ensure!(former.is_none(), "{key}: this key is given twice");
                }

                Ok(filled.into())
            }
            other => Ok(other.clone()),
        }
    }

    pub(super) fn fill_text(&mut self, mut text: &str) -> Result<String> {
        let mut filled = String::new();
        while let Some((before, after)) = text.split_once(OPENING) {
            if let Some(before) = before.strip_suffix('$') {
                filled.extend([before, OPENING]);
                text = after;
                continue;
            }
            let (name, rest) = after.split_once('}').context("a variable lacks its closing brace")?;
            filled.push_str(before);
            match self.get(name)? {
                Value::String(value) => filled.push_str(value),
                other => filled.push_str(&other.to_string()),
            }
            text = rest;
        }
        Ok(filled + text)
    }

    fn get(&mut self, name: &str) -> Result<&Value> {
        self.unknown.remove(name);
        let Some(value) = self.values.get(name) else {
            bail!("variable {name} has no value; hint: --var {name}=VALUE")
        };
        Ok(value)
    }
}

/// Returns the text that [`Variables::fill_text`] turns into `text`.
pub(super) fn escape(text: &str) -> String {
    text.replace(OPENING, "$${var.")
}

/// A port or a commit's hash looks like a number, but the items of these keys are always texts.
fn takes_only_text(key: &str) -> bool {
    let parents =
        ["program.command[", "container.command[", "server.command[", "env.", "headers.", "placement.labels."];
    parents.iter().any(|parent| key.starts_with(parent))
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
