//! Items of a map that come from a file, and batches of items.

mod csv_file;
mod csv_rows;
pub(crate) mod error;
mod json_items;
pub(crate) mod page;
pub(crate) mod parts;
pub(crate) mod source;

use std::sync::Arc;

use self::error::ReadError;
use crate::definition::ReaderConfig;
use crate::execution::Revision;
use crate::value::{Fields, Value};

/// An item, with its key if it comes from an object.
pub(crate) type Item = (Option<Arc<str>>, Value);

/// Returns the items of a whole file, as the first two revisions read it. `ItemsPath` doesn't apply to it.
pub(crate) fn of_file(content: Value, config: &ReaderConfig, revision: Revision) -> Result<Vec<Item>, ReadError> {
    let is_csv = config.input_type.as_deref() == Some("CSV") && content.as_str().is_some();
    if is_csv && !config.csv_first_row && config.csv_headers.is_empty() && revision > Revision::First {
        return Err(ReadError::NoHeaders);
    }
    of_value(revision.long_numbers().apply(read(content, config)?), config)
}

fn pointer_steps(config: &ReaderConfig) -> Vec<String> {
    let steps = config.items_pointer.iter().flat_map(|pointer| pointer.split('/').skip(1));
    steps.map(|step| step.replace("~1", "/").replace("~0", "~")).collect()
}

/// Returns the items of a parsed file.
fn of_value(mut items: Value, config: &ReaderConfig) -> Result<Vec<Item>, ReadError> {
    for step in pointer_steps(config) {
        let found = items.get(&step).or_else(|| items.as_array()?.get(step.parse::<usize>().ok()?));
        items = found.ok_or(ReadError::MissingStep { step })?.clone();
    }
    match items {
        Value::Array(items) => Ok(items.into_items().into_iter().map(|item| (None, item)).collect()),
        Value::Object(fields) if config.items_pointer.is_some() && !fields.is_number() => {
            Ok(fields.into_fields().into_iter().map(|(key, item)| (Some(key), item)).collect())
        }
        _ => Err(ReadError::NotIterable),
    }
}

/// Returns the keys of the files in a list of objects, the first one last. Empty objects, such as those that stand for
/// folders, have no items.
pub(crate) fn listed_keys(list: &Value) -> Result<Vec<Value>, ReadError> {
    let files = list.as_array().ok_or(ReadError::ListNotArray)?.iter().rev();
    let files = files.filter(|file| file.get("Size").and_then(Value::as_i64) != Some(0));
    files.map(|file| file.get("Key").cloned().ok_or(ReadError::ListedWithoutKey)).collect()
}

/// Parses the content of a file by its input type. Content that isn't a string is already parsed and is returned
/// unchanged.
fn read(content: Value, config: &ReaderConfig) -> Result<Value, ReadError> {
    let Value::String(text) = content else { return Ok(content) };
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    match config.input_type.as_deref() {
        Some("CSV") => csv_file::rows(text, config),
        Some("JSONL") => {
            let lines = text.lines().filter(|line| !line.trim().is_empty()).map(Value::parse);
            Ok(lines.collect::<Result<Vec<_>, _>>().map_err(ReadError::NotJsonLines)?.into())
        }
        None | Some("JSON") => Value::parse(text).map_err(ReadError::NotJson),
        Some(other) => Err(ReadError::UnsupportedType(other.to_owned())),
    }
}

/// Groups items into batches of at most `items_max` items and `bytes_max` bytes. The first revision counts only the
/// bytes of the items.
pub(crate) fn batches(
    items: Vec<Item>,
    items_max: usize,
    bytes_max: usize,
    input: Option<&Value>,
    revision: Revision,
) -> Vec<Item> {
    let batch = |items: Vec<Value>| {
        let input = input.map(|input| (Arc::from("BatchInput"), input.clone()));
        Value::from(input.into_iter().chain([(Arc::from("Items"), items.into())]).collect::<Fields>())
    };
    let (empty_bytes, comma_bytes) =
        if revision == Revision::First { (0, 0) } else { (batch(Vec::new()).encoded_len(), 1) };

    let mut batches: Vec<Vec<Value>> = Vec::new();
    let mut bytes = 0;
    for (_, item) in items {
        let size = item.encoded_len();
        match batches.last_mut().filter(|batch| batch.len() < items_max && bytes + comma_bytes + size <= bytes_max) {
            Some(batch) => {
                bytes += comma_bytes + size;
                batch.push(item);
            }
            None => {
                bytes = empty_bytes + size;
                batches.push(vec![item]);
            }
        }
    }

    batches.into_iter().map(|items| (None, batch(items))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_closed_by_items_and_by_bytes() {
        let items = || (0..5_i64).map(|item| (None, item.into())).collect();
        let shown =
            |batches: Vec<Item>| batches.iter().map(|(_, batch)| batch.to_string()).collect::<Vec<_>>().join(" ");
        let made = |items_max, bytes_max, revision| shown(batches(items(), items_max, bytes_max, None, revision));
        assert_eq!(made(2, 100, Revision::Second), r#"{"Items":[0,1]} {"Items":[2,3]} {"Items":[4]}"#);
        assert_eq!(made(9, 3, Revision::First), r#"{"Items":[0,1,2]} {"Items":[3,4]}"#);
        assert_eq!(made(9, r#"{"Items":[0,1,2]}"#.len(), Revision::Second), r#"{"Items":[0,1,2]} {"Items":[3,4]}"#);
    }

    #[test]
    fn quoted_fields_hold_commas_and_lines() {
        let config = ReaderConfig { input_type: Some("CSV".into()), csv_first_row: true, ..ReaderConfig::default() };
        let read = read("a,b\r\n\"1,\n2\",\"\"\"\"\r\n".into(), &config).unwrap();
        assert_eq!(read.to_string(), r#"[{"a":"1,\n2","b":"\""}]"#);
    }
}
