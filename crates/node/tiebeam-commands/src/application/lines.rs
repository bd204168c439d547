//! Finds the line of each key in a valid text of TOML or JSON.

use std::collections::{BTreeMap, BTreeSet};

use toml::de::{DeTable, DeValue};

/// The lines of a file's keys, by paths such as `routes.audit.retries[1]`.
#[derive(Debug, Default)]
pub(super) struct Lines {
    by_path: BTreeMap<String, usize>,
    /// The line of a key that an object of JSON has twice. Its parser would silently keep the last value.
    pub(super) repeated: Option<usize>,
}

/// An object or an array of JSON that hasn't ended yet.
struct Container {
    path: String,
    /// The number of the current item, in an array.
    index: Option<usize>,
    keys: BTreeSet<String>,
}

impl Lines {
    pub(super) fn of(text: &str) -> Self {
        let mut lines = Self::default();
        if text.trim_start().starts_with('{') {
            lines.add_json(text);
        } else if let Ok(table) = DeTable::parse(text) {
            let ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
            lines.add_toml("", &DeValue::Table(table.into_inner()), &ends);
        }
        lines
    }

    /// Returns the line of a key, or of the nearest key above it that the file has.
    pub(super) fn nearest(&self, mut path: &str) -> Option<usize> {
        loop {
            if let Some(line) = self.by_path.get(path) {
                return Some(*line);
            }
            path = &path[..path.rfind(['.', '['])?];
        }
    }

    fn add_toml(&mut self, path: &str, value: &DeValue<'_>, ends: &[usize]) {
        let mut children = Vec::new();
        match value {
            DeValue::Table(table) => {
                children.extend(table.iter().map(|(key, value)| (join(path, key.get_ref()), key.span(), value)));
            }
            DeValue::Array(items) => {
                children.extend(
                    items.iter().enumerate().map(|(index, item)| (format!("{path}[{index}]"), item.span(), item)),
                );
            }
            _ => {}
        }
        for (path, span, child) in children {
            self.add_toml(&path, child.get_ref(), ends);
            self.by_path.insert(path, ends.partition_point(|end| *end < span.start) + 1);
        }
    }

    fn add_json(&mut self, mut rest: &str) {
        let mut open: Vec<Container> = Vec::new();
        let mut path = String::new();
        let mut last_string = String::new();
        let mut line = 1;

        while let Some(first) = rest.chars().next() {
            let mut length = first.len_utf8();
            match (first, open.last_mut()) {
                ('\n', _) => line += 1,
                ('"', _) => {
                    let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
                    let Some(Ok(string)) = strings.next() else { return };
                    last_string = string;
                    length = strings.byte_offset();
                }
                (':', Some(object)) => {
                    path = join(&object.path, &last_string);
                    self.by_path.insert(path.clone(), line);
                    if !object.keys.insert(last_string.clone()) {
                        self.repeated.get_or_insert(line);
                    }
                }
                (',', Some(Container { path: array, index: Some(index), .. })) => {
                    *index += 1;
                    path = format!("{array}[{index}]");
                }
                ('{', _) => open.push(Container { path: path.clone(), index: None, keys: BTreeSet::new() }),
                ('[', _) => {
                    open.push(Container { path: path.clone(), index: Some(0), keys: BTreeSet::new() });
                    path.push_str("[0]");
                }
                ('}' | ']', _) => drop(open.pop()),
                _ => {}
            }

            rest = &rest[length..];
        }
    }
}

/// Returns the path of `key` in the table at `path`.
pub(super) fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}
