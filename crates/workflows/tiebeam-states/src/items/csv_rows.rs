//! Reads the rows of a CSV file that arrives in pages, and refuses a file that would be misread.
//!
//! The rules are those of "How Step Functions parses input CSV files" in AWS's developer guide. The crate `csv` can't
//! follow them, since it knows escapes only within quotation marks.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::error::ReadError;
use crate::definition::ReaderConfig;
use crate::encoding::encoded_struct;
use crate::limits::VALUE_BYTES_MAX;
use crate::value::{FIELD_BYTES, Fields, Value};

/// The delimiters that a wrong `CSVDelimiter` is recognised by. Spaces are too common within fields.
const DELIMITERS: [(u8, &str); 4] = [(b';', "SEMICOLON"), (b'\t', "TAB"), (b'|', "PIPE"), (b',', "COMMA")];

type Row = Vec<Arc<str>>;

#[derive(Clone, Debug, Default)]
pub(super) struct CsvRows {
    /// The delimiter that a first line such as `sep=;` names, as Excel reads it.
    declared: Option<u8>,
    headers: Row,
    /// The number of fields that a row may have, once the first rows are known.
    columns: usize,
    /// The numbers of the lines and of the data rows so far.
    lines: usize,
    rows: usize,
}

encoded_struct!(CsvRows: declared, headers, columns, lines, rows);

/// The beginning of a text.
enum Split {
    /// A row, and its length in bytes with the end of its line.
    Row(Row, usize),
    Incomplete,
    OpenQuote,
}

impl CsvRows {
    /// Removes the complete rows from `text`, and returns an object for each. Adds the number of rows that lose data to
    /// `truncated_rows`.
    pub(super) fn read(
        &mut self,
        text: &mut String,
        config: &ReaderConfig,
        truncated_rows: &mut usize,
    ) -> Result<Vec<Value>, ReadError> {
        // Each row has a field for every header, so short rows would take far more memory than their text.
        let fields_max = text.len().max(VALUE_BYTES_MAX / FIELD_BYTES);
        let mut rows = self.take_rows(text, config)?;

        if !config.csv_first_row {
            self.headers.clone_from(&config.csv_headers);
            if self.headers.is_empty() {
                return Err(ReadError::NoHeaders);
            }
        } else if self.headers.is_empty() && !rows.is_empty() {
            self.headers = rows.remove(0);
        }

        if self.rows == 0 {
            self.check_delimiter(&rows, config)?;
            self.find_columns(&rows, config)?;
        }
        if rows.len().saturating_mul(self.headers.len()) > fields_max {
            return Err(ReadError::TooManyFields { fields_max });
        }

        let mut items = Vec::with_capacity(rows.len());
        for mut row in rows {
            self.rows += 1;
            self.check_width(self.rows, &row)?;
            *truncated_rows += usize::from(filled(&row) > self.headers.len());
            row.resize(self.headers.len(), Arc::default());
            let fields: Fields = self.headers.iter().cloned().zip(row.into_iter().map(Value::String)).collect();
            items.push(fields.into());
        }
        Ok(items)
    }

    /// Describes a quotation mark in the next row that isn't closed.
    pub(super) const fn open_quote(&self) -> ReadError {
        ReadError::OpenQuote { line: self.lines + 1 }
    }

    fn delimiter(&self, config: &ReaderConfig) -> u8 {
        self.declared.or(config.csv_delimiter).unwrap_or(b',')
    }

    fn take_rows(&mut self, text: &mut String, config: &ReaderConfig) -> Result<Vec<Row>, ReadError> {
        let mut rows = Vec::new();
        let mut at = 0;
        loop {
            let (row, length) = match split_row(&text.as_bytes()[at..], self.delimiter(config)) {
                Split::Row(row, length) => (row, length),
                Split::Incomplete => break,
                Split::OpenQuote => return Err(self.open_quote()),
            };

            let line = &text[at..at + length];
            match line.as_bytes() {
                [_line_end] => {}
                [b's', b'e', b'p', b'=', delimiter, _] if self.lines == 0 => self.declared = Some(*delimiter),
                _ => rows.push(row),
            }

            self.lines += line.matches('\n').count();
            at += length;
        }

        text.replace_range(..at, "");
        Ok(rows)
    }

    /// Refuses a file that would be read as one column, because it has another delimiter.
    fn check_delimiter(&self, rows: &[Row], config: &ReaderConfig) -> Result<(), ReadError> {
        for (other, name) in DELIMITERS.into_iter().filter(|(other, _)| *other != self.delimiter(config)) {
            let is_joined = |row: &Row| matches!(&row[..], [field] if field.as_bytes().contains(&other));
            let is_in_header = config.csv_first_row && is_joined(&self.headers);
            // A single column of lists looks the same. Its definition says so by naming the delimiter.
            let expects_columns =
                self.headers.len() > 1 || (config.csv_first_row && config.csv_delimiter.is_none() && rows.len() > 1);

            // Decimal commas split some rows of a file with semicolons.
            let fields =
                |row: &Row| 1 + row.iter().flat_map(|field| field.bytes()).filter(|byte| *byte == other).count();
            let fits_better = self.headers.len() > 1
                && rows.iter().all(|row| fields(row) == self.headers.len())
                && rows.iter().any(|row| row.len() != self.headers.len());

            let is_in_all_rows = config.csv_delimiter.is_none()
                && fields(&self.headers) > 1
                && !rows.is_empty()
                && rows.iter().all(|row| fields(row) == fields(&self.headers));

            if is_in_header
                || is_in_all_rows
                || fits_better
                || (expects_columns && !rows.is_empty() && rows.iter().all(is_joined))
            {
                return Err(ReadError::OtherDelimiter { delimiter: char::from(other), name });
            }
        }
        Ok(())
    }

    /// Checks the headers against the first rows.
    fn find_columns(&mut self, rows: &[Row], config: &ReaderConfig) -> Result<(), ReadError> {
        self.columns = self.headers.len();
        // The recorded cases `csv_headers_decl_extra_fields` and `csv_first_row_extra_fields` of AWS select the first
        // columns of a wider file: by headers in the definition, and by a first row that ends with a delimiter. A
        // single row doesn't show how wide the file is.
        if rows.len() > 1 && (!config.csv_first_row || self.headers.last().is_some_and(|header| header.is_empty())) {
            let narrowest = rows.iter().filter(|row| filled(row) > 0).map(Vec::len).min();
            self.columns = self.columns.max(narrowest.unwrap_or_default());
        }
        if config.csv_first_row && is_title(&self.headers, rows) {
            return Err(ReadError::IncompleteHeaders);
        }
        if self.headers.iter().collect::<BTreeSet<_>>().len() < self.headers.len() {
            return Err(ReadError::DuplicateHeaders);
        }
        Ok(())
    }

    /// Refuses a row with data beyond the columns of the file, as a delimiter in an unquoted field causes it.
    fn check_width(&self, number: usize, row: &[Arc<str>]) -> Result<(), ReadError> {
        if filled(row) <= self.columns {
            return Ok(());
        }
        Err(ReadError::RowTooWide { number, fields: filled(row), columns: self.columns })
    }
}

/// Returns whether the `first` row of a file is a title that a spreadsheet has padded to the width of the `rows`.
fn is_title(first: &[Arc<str>], rows: &[Row]) -> bool {
    if rows.iter().any(|row| row.len() > first.len()) {
        return false;
    }

    let Some(at) = rows.iter().position(|row| filled(row) > 1) else { return false };
    let names = &rows[at];
    let data = &rows[at + 1..];
    let is_number = |field: &Arc<str>| field.trim().parse::<f64>().is_ok_and(f64::is_finite);

    if first.iter().filter(|field| field.is_empty()).count() > 1 {
        return true;
    }
    if filled(first) == 1 {
        return !is_number(&names[0]);
    }

    // Words above numbers may be missing values, so they count only below a gap. The first header doesn't make one,
    // since R and pandas leave it empty.
    let has_gap = first.iter().skip(1).any(|field| field.is_empty()) || filled(&rows[0]) == 0;
    let are_words = names.len() == first.len() && names.iter().all(|name| !name.is_empty() && !is_number(name));
    let has_numbers = |column: usize| data.iter().all(|row| row.get(column).is_some_and(is_number));
    has_gap && are_words && !data.is_empty() && (0..names.len()).any(has_numbers)
}

/// Returns the number of fields in a row, without the blank ones at its end.
fn filled(row: &[Arc<str>]) -> usize {
    row.iter().rposition(|field| !field.trim().is_empty()).map_or(0, |last| last + 1)
}

fn split_row(text: &[u8], delimiter: u8) -> Split {
    let ends_field = |byte: u8| byte == delimiter || matches!(byte, b'\r' | b'\n');
    let mut row = Row::new();
    let mut field = Vec::new();
    let mut is_quoted = false;
    let mut rest = text;

    while let [byte, after @ ..] = rest {
        rest = after;
        match (*byte, after) {
            (b'"', _) if field.is_empty() && !is_quoted => is_quoted = true,
            (b'\\', [escaped, after @ ..]) if matches!(escaped, b'\\' | b'"') || *escaped == delimiter => {
                field.push(*escaped);
                rest = after;
            }
            (b'\\', _) => {}
            (b'"', [b'"', after @ ..]) => {
                field.push(b'"');
                rest = after;
            }
            // This mark opens a field of a later row, which the open one would swallow.
            (b'"', [next, ..]) if is_quoted && !ends_field(*next) && field.contains(&b'\n') => return Split::OpenQuote,
            (b'"', _) if is_quoted => is_quoted = false,
            (byte, _) if is_quoted || !ends_field(byte) => field.push(byte),
            (byte, _) => {
                // Only ASCII characters were removed, so nothing is lost.
                row.push(String::from_utf8_lossy(&field).into());
                field.clear();
                if byte != delimiter {
                    return Split::Row(row, text.len() - rest.len());
                }
            }
        }
    }

    Split::Incomplete
}
