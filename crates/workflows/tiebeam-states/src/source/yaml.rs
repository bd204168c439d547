//! Parses the subset of YAML that JSON can express.

use std::collections::BTreeMap;
use std::sync::Arc;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, ScanError, Span};

use super::{Document, DocumentError, Position, Positions};
use crate::definition::Step;
use crate::limits::{ALIAS_BYTES_MAX, NESTING_MAX};
use crate::value::{Fields, Value};

/// Maximum number of values of a document, with all aliases expanded.
const VALUES_MAX: usize = 500_000;

pub(super) fn read(text: &str) -> Result<Document, DocumentError> {
    let mut reader = Reader { events: Parser::new_from_str(text), anchors: BTreeMap::new(), values: 0, alias_bytes: 0 };
    let (first, span) = reader.next()?;
    let node = match first {
        Event::StreamEnd | Event::DocumentEnd => {
            return Err(DocumentError::new("the document is empty", Some(position(span.start))));
        }
        first => reader.node(first, span, 0)?,
    };
    match reader.next()? {
        (Event::StreamEnd | Event::DocumentEnd, _) => Ok(Document { value: node.value, positions: node.positions }),
        (_, span) => Err(DocumentError::new("the file holds more than one document", Some(position(span.start)))),
    }
}

fn position(marker: Marker) -> Position {
    Position { line: marker.line(), column: marker.col() + 1 }
}

struct Node {
    value: Value,
    positions: Positions,
    /// Values in it, itself included.
    values: usize,
}

struct Reader<'a, I: Iterator<Item = Result<(Event<'a>, Span), ScanError>>> {
    events: I,
    /// The value of each anchor, and the number of values in it.
    anchors: BTreeMap<usize, (Value, usize)>,
    values: usize,
    alias_bytes: usize,
}

impl<'a, I: Iterator<Item = Result<(Event<'a>, Span), ScanError>>> Reader<'a, I> {
    /// The next event that belongs to a value, or that ends everything.
    fn next(&mut self) -> Result<(Event<'a>, Span), DocumentError> {
        loop {
            match self.events.next() {
                None => return Ok((Event::StreamEnd, Span::default())),
                Some(Err(error)) => {
                    return Err(DocumentError::new(
                        format!("invalid YAML: {}", error.info()),
                        Some(position(*error.marker())),
                    ));
                }
                Some(Ok((Event::Nothing | Event::StreamStart | Event::DocumentStart(_), _))) => {}
                Some(Ok(event)) => return Ok(event),
            }
        }
    }

    fn node(&mut self, event: Event<'a>, span: Span, level: usize) -> Result<Node, DocumentError> {
        let at = position(span.start);
        let fail = |message: String| Err(DocumentError::new(message, Some(at)));
        if level > NESTING_MAX {
            return fail(format!("more than {NESTING_MAX} levels of lists and mappings"));
        }

        let (node, anchor) = match event {
            Event::Alias(anchor) => match self.anchors.get(&anchor) {
                Some((value, values)) => {
                    self.alias_bytes += value.expanded_bytes();
                    let positions = Positions { position: at, children: Vec::new() };
                    (Node { value: value.clone(), positions, values: *values }, 0)
                }
                None => return fail("an alias refers to a value that contains it".to_owned()),
            },
            Event::Scalar(text, style, anchor, tag) => {
                let typed = style == ScalarStyle::Plain && tag.as_ref().is_none_or(|tag| tag.suffix != "str");
                let value = if typed { plain(&text) } else { (&*text).into() };
                (Node { value, positions: Positions { position: at, children: Vec::new() }, values: 1 }, anchor)
            }
            Event::SequenceStart(anchor, _) => (self.sequence(at, level)?, anchor),
            Event::MappingStart(anchor, _) => (self.mapping(at, level)?, anchor),
            _ => return fail("a value is missing".to_owned()),
        };

        self.values += if anchor == 0 { node.values } else { 1 };
        if self.values.max(node.values) > VALUES_MAX || node.value.levels() > NESTING_MAX {
            return fail(format!("the document has more than {VALUES_MAX} values or {NESTING_MAX} levels"));
        }
        if self.alias_bytes > ALIAS_BYTES_MAX {
            return fail(format!("the aliases of the document repeat values of more than {ALIAS_BYTES_MAX} bytes"));
        }

        if anchor > 0 {
            self.anchors.insert(anchor, (node.value.clone(), node.values));
        }
        Ok(node)
    }

    fn sequence(&mut self, at: Position, level: usize) -> Result<Node, DocumentError> {
        let mut items = Vec::new();
        let mut children = Vec::new();
        let mut values = 1;
        loop {
            let (event, span) = self.next()?;
            if event == Event::SequenceEnd {
                break;
            }
            let node = self.node(event, span, level + 1)?;
            children.push((Step::Index(items.len()), node.positions));
            items.push(node.value);
            values += node.values;
        }
        Ok(Node { value: items.into(), positions: Positions { position: at, children }, values })
    }

    fn mapping(&mut self, at: Position, level: usize) -> Result<Node, DocumentError> {
        let mut fields = Fields::new();
        let mut children = Vec::new();
        let mut values = 1;
        let mut merged: Vec<Value> = Vec::new();

        loop {
            let (event, span) = self.next()?;
            if event == Event::MappingEnd {
                break;
            }

            let begins = position(span.start);
            let merges = matches!(&event, Event::Scalar(text, ScalarStyle::Plain, ..) if text == "<<");
            let key: Arc<str> = match event {
                Event::Scalar(text, ..) => (&*text).into(),
                _ => return Err(DocumentError::new("a key must be a string", Some(begins))),
            };

            let (event, span) = self.next()?;
            let mut node = self.node(event, span, level + 1)?;
            values += node.values;
            if merges {
                merged.push(node.value);
                continue;
            }

            node.positions.position = begins;
            children.push((Step::Field(Arc::clone(&key)), node.positions));
            if fields.insert(Arc::clone(&key), node.value).is_some() {
                return Err(DocumentError::new(format!("the key '{key}' appears twice"), Some(begins)));
            }
        }

        if !merged.is_empty() {
            let mut all = Fields::new();
            let sources =
                merged.iter().flat_map(|value| value.as_array().unwrap_or_else(|| std::slice::from_ref(value)));
            for source in sources.filter_map(Value::as_object) {
                for (key, value) in source {
                    all.entry(Arc::clone(key)).or_insert_with(|| value.clone());
                }
            }
            all.extend(fields);
            fields = all;
        }

        Ok(Node { value: fields.into(), positions: Positions { position: at, children }, values })
    }
}

/// Returns a number that is no `i64` as it is written, if a double would round it.
fn long_number(text: &str) -> Option<Value> {
    let is_long = text.parse::<u64>().is_ok() || Value::parse(text).ok()?.as_long_number().is_some();
    // A text such as the hash `12e4567` stays a string.
    Value::long_number(text).filter(|number| is_long && number.as_f64().is_some_and(f64::is_finite))
}

/// The value of a text without quotes, by the core schema of YAML 1.2.
fn plain(text: &str) -> Value {
    let radix = |prefix: &str, radix| i64::from_str_radix(text.strip_prefix(prefix)?, radix).ok();
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => true.into(),
        "false" | "False" | "FALSE" => false.into(),
        _ if !text.starts_with(|next: char| next.is_ascii_digit() || "+-.".contains(next)) => text.into(),
        _ => {
            let integer = text.parse::<i64>().ok().or_else(|| radix("0x", 16)).or_else(|| radix("0o", 8));
            let number = || text.parse::<f64>().ok().filter(|number| number.is_finite());
            let is_number = text.chars().all(|next| next.is_ascii_digit() || "+-.eE".contains(next));
            match integer {
                Some(integer) => integer.into(),
                None if is_number => {
                    long_number(text).or_else(|| number().map(Value::from)).unwrap_or_else(|| text.into())
                }
                None => text.into(),
            }
        }
    }
}
