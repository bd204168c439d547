//! Follows an `ItemReader` through the pages of its file, or of its list and the listed files.

use super::csv_rows::CsvRows;
use super::error::ReadError;
use super::json_items::JsonItems;
use super::page::ItemPage;
use super::{Item, listed_keys, of_value};
use crate::definition::{Reader, ReaderConfig};
use crate::encoding::encoded_struct;
use crate::limits::ITEM_TEXT_BYTES_MAX;
use crate::value::Value;

pub(crate) const GET_OBJECT: &str = "arn:aws:states:::s3:getObject";

/// The position of an `ItemReader`.
#[derive(Clone, Debug, Default)]
pub(crate) struct ItemSource {
    parameters: Value,
    items_max: usize,
    /// The cursor of the next page of the reader's own resource, unless that has ended.
    cursor: Option<Value>,
    /// The keys of the listed files that are still to be read, the current one last, and the cursor within that.
    listed: Vec<Value>,
    listed_cursor: Option<Value>,
    parser: FileParser,
    /// The numbers of the items and of the pages so far.
    pub(crate) items: usize,
    pub(crate) pages: usize,
    /// The size of the text of those pages.
    pub(crate) bytes: usize,
}

/// The state between two pages of a file.
#[derive(Clone, Debug, Default)]
struct FileParser {
    has_begun: bool,
    /// The beginning of the next item.
    rest: String,
    /// The number of JSON Lines so far.
    lines: usize,
    csv: CsvRows,
    json: JsonItems,
}

encoded_struct!(ItemSource: parameters, items_max, cursor, listed, listed_cursor, parser, items, pages, bytes);
encoded_struct!(FileParser: has_begun, rest, lines, csv, json);

impl ItemSource {
    pub(crate) fn new(parameters: Value, items_max: usize) -> Self {
        Self { parameters, items_max, cursor: Some(Value::Null), ..Self::default() }
    }

    /// Returns a source that reads the same items from the beginning.
    pub(crate) fn rewound(&self) -> Self {
        Self::new(self.parameters.clone(), self.items_max)
    }

    pub(crate) const fn has_ended(&self) -> bool {
        self.items >= self.items_max || (self.cursor.is_none() && self.listed.is_empty())
    }

    /// Returns the resource and the input of the task that reads the next page.
    pub(crate) fn request<'a>(&self, reader: &'a Reader) -> (&'a str, Value) {
        if let Some(key) = self.listed.last() {
            let bucket = self.parameters.get("Bucket").cloned().unwrap_or_default();
            let cursor = (ItemPage::CURSOR_FIELD, self.listed_cursor.clone().unwrap_or(Value::Bool(true)));
            return (GET_OBJECT, Value::object([("Bucket", bucket), ("Key", key.clone()), cursor]));
        }
        let mut input = self.parameters.as_object().cloned().unwrap_or_default();
        input.insert(ItemPage::CURSOR_FIELD.into(), self.cursor.clone().unwrap_or_default());
        (reader.resource.as_ref(), input.into())
    }

    /// Takes the result of that task, and returns the items that end in it. Adds the number of CSV rows that lose data
    /// to `truncated_rows`.
    pub(crate) fn read(
        &mut self,
        result: Value,
        config: &ReaderConfig,
        truncated_rows: &mut usize,
    ) -> Result<Vec<Item>, ReadError> {
        let page = ItemPage::of_result(result);
        self.pages += 1;

        let mut items = Vec::new();
        if let Some(key) = self.listed.last() {
            let read = self.parser.read(&page, config, truncated_rows);
            items = read.map_err(|cause| ReadError::InListedFile { key: key.clone(), cause: Box::new(cause) })?;
            self.listed_cursor.clone_from(&page.next);
            if page.next.is_none() {
                self.listed.pop();
                self.parser = FileParser::default();
            }
        } else if config.loads_listed_files {
            self.listed = listed_keys(&page.content)?;
            self.cursor = page.next;
        } else {
            items = self.parser.read(&page, config, truncated_rows)?;
            self.cursor = page.next;
        }

        items.truncate(self.items_max - self.items);
        self.items += items.len();
        self.bytes += page.content.as_str().map_or_else(|| page.content.encoded_len(), str::len);
        Ok(items)
    }
}

impl FileParser {
    fn read(&mut self, page: &ItemPage, config: &ReaderConfig, truncated: &mut usize) -> Result<Vec<Item>, ReadError> {
        let Some(text) = page.content.as_str() else { return of_value(page.content.clone(), config) };
        let text = if self.has_begun { text } else { text.trim_start_matches('\u{feff}') };
        let is_last = page.next.is_none();
        self.has_begun = true;

        let items = match config.input_type.as_deref() {
            None | Some("JSON") => {
                let items = self.json.read(text, &mut self.rest, config)?;
                if is_last {
                    self.json.finish(&self.rest)?;
                }
                items
            }
            Some(format @ ("CSV" | "JSONL")) => {
                self.rest.push_str(text);
                if is_last {
                    self.rest.push('\n');
                }

                let rows = match format {
                    "CSV" => self.csv.read(&mut self.rest, config, truncated)?,
                    _ => self.read_lines()?,
                };
                if is_last && !self.rest.is_empty() {
                    return Err(self.csv.open_quote());
                }
                rows.into_iter().map(|row| (None, row)).collect()
            }
            Some(other) => return Err(ReadError::UnsupportedType(other.to_owned())),
        };

        match config.input_type.as_deref() {
            _ if self.rest.len() <= ITEM_TEXT_BYTES_MAX => Ok(items),
            Some("CSV") if self.rest.contains('\n') => Err(self.csv.open_quote()),
            _ => Err(ReadError::ItemTooLarge),
        }
    }

    fn read_lines(&mut self) -> Result<Vec<Value>, ReadError> {
        let end = self.rest.rfind('\n').map_or(0, |at| at + 1);
        let mut values = Vec::new();
        for line in self.rest[..end].lines() {
            self.lines += 1;
            if !line.trim().is_empty() {
                let invalid = |error| ReadError::LineNotJson { line: self.lines, error };
                values.push(Value::parse(line).map_err(invalid)?);
            }
        }
        self.rest.replace_range(..end, "");
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(input_type: &str) -> ReaderConfig {
        ReaderConfig { input_type: Some(input_type.into()), csv_first_row: true, ..ReaderConfig::default() }
    }

    fn pointing(pointer: &str) -> ReaderConfig {
        ReaderConfig { items_pointer: Some(pointer.into()), ..config("JSON") }
    }

    /// Returns the items as text, and the number of truncated rows.
    fn read(pages: &[&str], config: &ReaderConfig) -> Result<(String, usize), String> {
        let mut source = ItemSource::new(Value::Null, usize::MAX);
        let mut shown = Vec::new();
        let mut truncated = 0;
        for (number, text) in (1_usize..).zip(pages) {
            let page = ItemPage::new((*text).into(), (number < pages.len()).then(|| number.into()));
            for (key, item) in source.read(page.into(), config, &mut truncated).map_err(|error| error.to_string())? {
                shown.push(format!("{}{item}", key.unwrap_or_default()));
            }
        }
        Ok((shown.join(" "), truncated))
    }

    #[test]
    fn items_are_the_same_wherever_a_page_ends() {
        for (config, text, expected) in [
            (config("CSV"), "\u{feff}a,b\r\n\r\n\"1,\nü\",\"\"\"\"\r\n", r#"{"a":"1,\nü","b":"\""}"#),
            (config("CSV"), "a,b\n5\" nail,\"x\" y", r#"{"a":"5\" nail","b":"x y"}"#),
            (config("CSV"), "a,b\n1\n2,\"\",,", r#"{"a":"1","b":""} {"a":"2","b":""}"#),
            (config("CSV"), "a,b\nC:\\\\x\\,\\y,\"\\\"q\\\"\"", r#"{"a":"C:\\x,y","b":"\"q\""}"#),
            (config("CSV"), "a\n{\"\"k\"\":1}", r#"{"a":"{\"k\":1}"}"#),
            (config("CSV"), "sep=;\na;b\n1,5;2", r#"{"a":"1,5","b":"2"}"#),
            (config("CSV"), "\n", ""),
            (config("JSONL"), "1\r\n\n{\"a\":\"ü\"}", r#"1 {"a":"ü"}"#),
            (config("JSON"), r#" [12, "\"],", {"a":[{}]} ] "#, r#"12 "\"]," {"a":[{}]}"#),
            (config("JSON"), "[ ]", ""),
            (pointing("/a~1b/1"), r#"{"x":{"a/b":[0,[9]]},"a/b" : [[8],[1,2],[7]],"z":[6]}"#, "1 2"),
            (pointing(""), r#"{"a":1,"b":[2]}"#, "a1 b[2]"),
        ] {
            for at in (1..=text.len()).filter(|at| text.is_char_boundary(*at)) {
                assert_eq!(read(&[&text[..at], &text[at..]], &config), Ok((expected.to_owned(), 0)), "{text:?} {at}");
            }
        }
    }

    #[test]
    fn csv_file_that_would_be_misread_is_refused_with_the_cause() {
        for (text, cause) in [
            ("a,b\n1,\"x\n2,y\n", "quotation mark in line 2"),
            ("a,b\r\n1,x\r\n\"2,y\r\n3,\"z\"\r\n", "quotation mark in line 3"),
            ("a,b\n1,\"x\"\"", "quotation mark in line 2"),
            ("a,b\n1,x\n2,y,z\n3,x", "row 2 of the CSV file has 3 fields, but the file has 2 columns"),
            ("a,b\n1,x,y\n2,x,y\n3,x,y\n4,x", "row 1 of the CSV file has 3 fields"),
            ("a,b\n1,x,y", "row 1 of the CSV file has 3 fields"),
            ("a,b\n1,x,\n2,y,z", "row 2 of the CSV file has 3 fields"),
            ("a,b\n1,12,50\n2,9,99", "row 1 of the CSV file has 3 fields"),
            ("a,\n1,x\n2,y\n3,y,z", "row 3 of the CSV file has 3 fields, but the file has 2 columns"),
            ("id,price\n1;9,99\n2;5", "CSVDelimiter to SEMICOLON"),
            ("id;price, EUR\nx;1,5", "CSVDelimiter to SEMICOLON"),
            ("id;price\n1;9,99", "CSVDelimiter to SEMICOLON"),
            ("\"id\"\t\"name\"\n1\tAda", "CSVDelimiter to TAB"),
            ("Sales\nid|name\n1|Ada", "CSVDelimiter to PIPE"),
            ("Sales\n\nid,name\n1,Ada", "title"),
            ("Sales,\nid,name\n1,Ada", "title"),
            ("Sales,,\nid,name,town\n1,Ada,Bern", "title"),
            ("Report,,,\r\n,,,\r\na,b,c,d\r\n1,2,3,4", "title"),
            (",Report,\nid,name,town\n1,Ada,Bern", "title"),
            ("Report,May,,\na,b,c,d\n1,2,3,4", "title"),
            ("Report,May,\nid,name,town\n1,Ada,Bern", "title"),
            ("Report,,May\nid,name,town\n1,Ada,Bern", "title"),
            ("Report,May\n,\nid,name\n1,Ada", "title"),
        ] {
            let error = read(&[text], &config("CSV")).unwrap_err();
            assert!(error.contains(cause), "{text:?}: {error}");
        }
    }

    #[test]
    fn headers_that_resemble_a_title_are_read() {
        for text in [
            "id,\n1,note\n2,",
            "id,\nx,\ny,",
            "name,age\nAda,NA\nBob,7",
            ",age\nAda,NA\nBob,7",
            "name,age,\nAda,NA,\nBob,7,",
            "name,age,\nAda,6,x\nBob,7,y",
        ] {
            let (items, _) = read(&[text], &config("CSV")).unwrap();
            assert_eq!(items.matches('{').count(), 2, "{text:?}");
        }
    }

    #[test]
    fn json_file_that_would_lose_items_is_refused_with_the_cause() {
        let endless = format!("[\"{}", "x".repeat(ITEM_TEXT_BYTES_MAX));
        for (config, text, cause) in [
            (config("JSON"), "[1,2", "ends too early"),
            (config("JSON"), "[1]\n[2]", "JSONL"),
            (config("JSON"), "[1,]", "item 2"),
            (config("JSON"), "{}", "non-iterable"),
            (config("JSON"), "7", "non-iterable"),
            (config("JSON"), "a,b", "no JSON"),
            (config("JSON"), endless.as_str(), "more than"),
            (config("JSONL"), "1\n\nx", "from line 3"),
            (pointing("/b"), r#"{"a":[1]}"#, "no 'b'"),
        ] {
            let error = read(&[text, ""], &config).unwrap_err();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }

    #[test]
    fn rows_that_lose_unselected_columns_are_counted() {
        let given = ReaderConfig { csv_headers: vec!["a".into()], csv_first_row: false, ..config("CSV") };
        for (config, text, expected) in [
            (given, "1,x\n2,", r#"{"a":"1"} {"a":"2"}"#),
            (config("CSV"), "a,\n1,x,y\n2,x,", r#"{"a":"1","":"x"} {"a":"2","":"x"}"#),
        ] {
            assert_eq!(read(&[text], &config), Ok((expected.to_owned(), 1)));
        }
    }
}
