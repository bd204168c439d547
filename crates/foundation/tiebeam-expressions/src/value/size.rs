//! The sizes of values. A value shares its parts, so a small one in memory can have a text of any length.

use std::io;
use std::sync::Arc;

use super::{Content, Fields, Object, Value};

/// The bytes of an item of an array, without what it refers to.
pub(crate) const ITEM_BYTES: usize = 24;

/// The bytes of a field of an object, without the text of its key and what its value refers to.
pub const FIELD_BYTES: usize = 64;

/// Returns the expanded size of an array with these items.
pub(crate) fn items_bytes(items: &[Value]) -> usize {
    items.iter().map(Value::expanded_bytes).fold(ITEM_BYTES, usize::saturating_add)
}

/// Returns the expanded size of an object with these fields.
pub(super) fn fields_bytes(fields: &Fields) -> usize {
    let field = |(key, value): (&Arc<str>, &Value)| key.len().saturating_add(value.expanded_bytes());
    fields.iter().map(field).fold(ITEM_BYTES, usize::saturating_add)
}

impl Value {
    /// Returns the size of the value if none of its parts were shared, in constant time. It bounds the work of
    /// everything that visits all parts.
    #[doc(hidden)]
    #[must_use]
    pub fn expanded_bytes(&self) -> usize {
        match self {
            Self::String(text) => ITEM_BYTES + text.len(),
            Self::Array(array) => array.0.bytes,
            Self::Object(Object(Content::Fields(fields))) => fields.bytes,
            Self::Object(Object(Content::Number(number))) => ITEM_BYTES + number.text().len(),
            _ => ITEM_BYTES,
        }
    }

    /// Returns the bytes of a copy of the value's first level.
    pub(crate) fn shallow_bytes(&self) -> usize {
        match self {
            Self::String(text) => text.len(),
            Self::Array(items) => items.len() * ITEM_BYTES,
            Self::Object(fields) => fields.keys().map(|key| FIELD_BYTES + key.len()).sum(),
            _ => 0,
        }
    }

    /// Returns an upper bound of the bytes that a comparison with `other` reads.
    pub(crate) fn comparison_bytes(&self, other: &Self) -> usize {
        let has_same_length = match (self, other) {
            (Self::String(a), Self::String(b)) => a.len() == b.len(),
            (Self::Array(a), Self::Array(b)) => a.len() == b.len(),
            (Self::Object(a), Self::Object(b)) => a.len() == b.len(),
            _ => false,
        };
        match (self.as_long_number(), other.as_long_number()) {
            (Some(a), Some(b)) => a.len() + b.len(),
            _ if has_same_length => self.expanded_bytes(),
            _ => 1,
        }
    }

    /// Returns an upper bound of the bytes that a search for this value among `items` reads.
    pub(crate) fn search_bytes(&self, items: &[Self]) -> usize {
        items.iter().map(|item| item.comparison_bytes(self)).fold(0, usize::saturating_add)
    }

    /// Returns whether the JSON text has more than `bytes_max` bytes, without reading much more than that.
    #[doc(hidden)]
    #[must_use]
    pub fn is_longer_than(&self, bytes_max: usize) -> bool {
        // No value is expanded to more than `ITEM_BYTES` for each byte of its text.
        self.expanded_bytes() / ITEM_BYTES > bytes_max || self.encoded_len() > bytes_max
    }

    /// Returns the JSON text if it has at most `bytes_max` bytes, and otherwise its beginning as the error.
    pub(crate) fn text_within(&self, bytes_max: usize) -> Result<String, TextTooLong> {
        let mut writer = Limited { bytes: Vec::new(), bytes_max };
        let written = serde_json::to_writer(&mut writer, self);
        // The limit may cut a character in two.
        let text = writer.bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid()).to_owned();
        if written.is_ok() { Ok(text) } else { Err(TextTooLong { beginning: text }) }
    }

    /// Returns the first `chars_max` characters of the JSON text, for messages.
    #[doc(hidden)]
    #[must_use]
    pub fn abbreviated(&self, chars_max: usize) -> String {
        let text = self.text_within((chars_max + 2) * 4).unwrap_or_else(|error| error.beginning);
        if text.chars().count() > chars_max { text.chars().take(chars_max).chain(['…']).collect() } else { text }
    }
}

/// The JSON text of a value exceeds the caller's limit.
#[derive(Debug)]
pub(crate) struct TextTooLong {
    /// The whole characters that fit.
    beginning: String,
}

/// A buffer that refuses what exceeds its limit.
struct Limited {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl io::Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(self.bytes_max - self.bytes.len());
        self.bytes.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
