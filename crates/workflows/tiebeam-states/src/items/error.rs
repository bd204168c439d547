//! The reasons for which a map refuses the file of its `ItemReader`.

use std::sync::Arc;

use crate::limits::{COMPENSABLE_ITEMS_BYTES_MAX, ITEM_TEXT_BYTES_MAX};
use crate::value::Value;

const TITLE: &str = "If the first line is a title, remove it.";

/// Why a file gives no items. The texts become causes of `States.ItemReaderFailed`; lines, rows and items count from 1.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("The input type {0} is not supported.")]
    UnsupportedType(String),
    #[error("An item of the file has more than {ITEM_TEXT_BYTES_MAX} bytes.")]
    ItemTooLarge,
    #[error(
        "The map '{map}' is too large for tasks with Compensate: its first {items} items need more than the \
         {COMPENSABLE_ITEMS_BYTES_MAX} bytes that an execution keeps. Split the file among several executions, or \
         remove Compensate and undo the map in a Catch."
    )]
    TooLargeToCompensate { map: Arc<str>, items: usize },

    #[error("The parts of the file are missing.")]
    PartsMissing,
    #[error("The parts of the file are no JSON: {0}")]
    PartsNotJson(serde_json::Error),

    #[error("The list of files is no array.")]
    ListNotArray,
    #[error("A listed file has no Key.")]
    ListedWithoutKey,
    #[error("{cause} (file {key})")]
    InListedFile { key: Value, cause: Box<Self> },

    #[error("The file is no JSON: {0}")]
    NotJson(serde_json::Error),
    #[error("The file is no JSON: {error}, counted from item {number}")]
    ItemNotJson { number: usize, error: serde_json::Error },
    #[error("The file is no JSON: item {number} is empty.")]
    EmptyItem { number: usize },
    #[error("The file is no JSON: it has several values. Is its InputType JSONL?")]
    SeveralValues,
    #[error("The file is no JSON: it ends too early.")]
    EndsEarly,
    #[error("The file has no '{step}' where ItemsPointer expects it.")]
    MissingStep { step: String },
    #[error("Attempting to map over non-iterable node.")]
    NotIterable,

    #[error("The file is no JSON Lines: {0}")]
    NotJsonLines(serde_json::Error),
    #[error("The file is no JSON Lines: {error}, counted from line {line}")]
    LineNotJson { line: usize, error: serde_json::Error },

    #[error(transparent)]
    Csv(#[from] csv::Error),
    #[error("A CSV file needs the CSVHeaderLocation FIRST_ROW, or GIVEN with CSVHeaders.")]
    NoHeaders,
    #[error("CSV headers cannot contain duplicates.")]
    DuplicateHeaders,
    #[error("The first row of the CSV file doesn't seem to name all its columns. {TITLE}")]
    IncompleteHeaders,
    #[error("The rows of the file have more than {fields_max} fields.")]
    TooManyFields { fields_max: usize },
    #[error(
        "The quotation mark in line {line} of the CSV file is not closed. A backslash before a closing one must be \
         doubled."
    )]
    OpenQuote { line: usize },
    /// `name` is the value of `CSVDelimiter` that stands for `delimiter`.
    #[error(
        "The fields of the CSV file seem to be separated by {delimiter:?}. Set CSVDelimiter to {name}, or to the \
         delimiter that the file has. {TITLE}"
    )]
    OtherDelimiter { delimiter: char, name: &'static str },
    #[error(
        "Data row {number} of the CSV file has {fields} fields, but the file has {columns} columns. Quote each field \
         that contains the delimiter.{}",
        title_hint(*number)
    )]
    RowTooWide { number: usize, fields: usize, columns: usize },
}

/// If the first data row is too wide, it may hold the real headers.
fn title_hint(row: usize) -> String {
    if row == 1 { format!(" {TITLE}") } else { String::new() }
}
