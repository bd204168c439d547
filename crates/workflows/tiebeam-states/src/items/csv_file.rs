//! Reads a whole CSV file by the rules of the first two revisions.

use std::collections::BTreeSet;
use std::sync::Arc;

use csv::ReaderBuilder;

use super::error::ReadError;
use crate::definition::ReaderConfig;
use crate::limits::VALUE_BYTES_MAX;
use crate::value::{FIELD_BYTES, Fields, Value};

/// Returns an array with an object for each row.
pub(super) fn rows(text: &str, config: &ReaderConfig) -> Result<Value, ReadError> {
    let delimiter = config.csv_delimiter.unwrap_or(b',');
    let mut reader =
        ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes());
    let mut rows = reader.records();

    let mut headers = config.csv_headers.clone();
    if config.csv_first_row {
        let first = rows.next().transpose()?.unwrap_or_default();
        headers = first.iter().map(Arc::from).collect();
    }
    if headers.iter().collect::<BTreeSet<_>>().len() < headers.len() {
        return Err(ReadError::DuplicateHeaders);
    }

    // Each row has a field for every header, so short rows would take far more memory than their text.
    let fields_max = text.len().max(VALUE_BYTES_MAX / FIELD_BYTES);
    let mut items: Vec<Value> = Vec::new();
    for row in rows {
        if (items.len() + 1).saturating_mul(headers.len()) > fields_max {
            return Err(ReadError::TooManyFields { fields_max });
        }
        let row = row?;
        let field = |(at, header): (usize, &Arc<str>)| (Arc::clone(header), row.get(at).unwrap_or_default().into());
        items.push(headers.iter().enumerate().map(field).collect::<Fields>().into());
    }
    Ok(items.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded executions have read such files, and their replays must too.
    #[test]
    fn open_quotes_stray_fields_and_backslashes_are_accepted() {
        let config = ReaderConfig { csv_first_row: true, ..ReaderConfig::default() };
        let read = rows("a\nC:\\x,y\n\"1\n2", &config).unwrap();
        assert_eq!(read.to_string(), r#"[{"a":"C:\\x"},{"a":"1\n2"}]"#);
    }
}
