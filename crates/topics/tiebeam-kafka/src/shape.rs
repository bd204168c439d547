//! Checks every length and count in a request before it is decoded.
//!
//! The decoder reserves memory for as many entries as a list claims, and a failed allocation aborts the process. So a
//! request is first walked without allocating. The walk and the decoder must agree on where each field is; a test
//! compares them for every request and version.

use bytes::Buf;
use kafka_protocol::messages::ApiKey;

/// The most entries in all lists and tagged fields of a request together. A request with more ends its connection.
pub(crate) const ENTRIES_MAX: usize = 16_384;

/// The longest text in a request, in bytes; Kafka's limit.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// The bytes of a header before the client's id: key, version and correlation id.
const HEADER_FIXED_BYTES: usize = 8;

/// Why a request is not decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ShapeError {
    #[error("it ends before its last field")]
    Short,
    #[error("it has a length that is out of range")]
    Length,
    #[error("its lists have more than the limit of {ENTRIES_MAX} entries together")]
    Entries,
    #[error("it has a text of {0} bytes, the limit is {TEXT_BYTES_MAX}")]
    Text(usize),
}

/// A field of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Field {
    /// Numbers and flags of this many bytes together.
    Fixed(usize),
    Text,
    Data,
    /// A list of single values.
    Values(&'static Self),
    /// A list of structures with these fields.
    List(&'static [Self]),
    /// A structure with these fields, or null.
    Optional(&'static [Self]),
    /// A field that exists from this version on.
    Since(i16, &'static Self),
    /// A field that exists up to this version.
    Until(i16, &'static Self),
}

pub(crate) const I8: Field = Field::Fixed(1);
pub(crate) const I16: Field = Field::Fixed(2);
pub(crate) const I32: Field = Field::Fixed(4);
pub(crate) const I64: Field = Field::Fixed(8);
pub(crate) const UUID: Field = Field::Fixed(16);
pub(crate) const FLAG: Field = Field::Fixed(1);

/// Topics, each with numbers of partitions.
pub(crate) const PARTITIONS: Field = Field::List(&[Field::Text, Field::Values(&I32)]);

struct Walk<'a> {
    rest: &'a [u8],
    version: i16,
    /// Whether lengths are varints, and structures end with tagged fields (KIP-482).
    is_flexible: bool,
    entries: usize,
}

/// Checks a request with its header. Returns how many entries its lists have.
pub(crate) fn check(key: ApiKey, version: i16, fields: &[Field], request: &[u8]) -> Result<usize, ShapeError> {
    // The client's id has the old form in all versions.
    let mut walk = Walk { rest: request, version, is_flexible: false, entries: 0 };
    walk.structure(&[Field::Fixed(HEADER_FIXED_BYTES), Field::Text])?;
    walk.is_flexible = is_flexible(key, version);
    walk.tagged_fields()?;
    walk.structure(fields)?;
    Ok(walk.entries)
}

fn is_flexible(key: ApiKey, version: i16) -> bool {
    key.request_header_version(version) >= 2
}

impl Walk<'_> {
    fn structure(&mut self, fields: &[Field]) -> Result<(), ShapeError> {
        fields.iter().try_for_each(|field| self.field(field))?;
        self.tagged_fields()
    }

    fn field(&mut self, field: &Field) -> Result<(), ShapeError> {
        match *field {
            Field::Fixed(bytes) => self.skip(bytes),
            Field::Text => match self.length(size_of::<i16>())? {
                bytes @ ..=TEXT_BYTES_MAX => self.skip(bytes),
                bytes => Err(ShapeError::Text(bytes)),
            },
            Field::Data => self.length(size_of::<i32>()).and_then(|bytes| self.skip(bytes)),
            Field::Values(value) => (0..self.list_length()?).try_for_each(|_| self.field(value)),
            Field::List(fields) => (0..self.list_length()?).try_for_each(|_| self.structure(fields)),
            Field::Optional(fields) => match self.rest.try_get_i8().map_err(|_| ShapeError::Short)? {
                1 => self.structure(fields),
                _ => Ok(()),
            },
            Field::Since(first, field) if self.version >= first => self.field(field),
            Field::Until(last, field) if self.version <= last => self.field(field),
            Field::Since(..) | Field::Until(..) => Ok(()),
        }
    }

    fn tagged_fields(&mut self) -> Result<(), ShapeError> {
        let count = if self.is_flexible { self.varint()? } else { 0 };
        for _ in 0..self.add_entries(count)? {
            let _tag = self.varint()?;
            let bytes = self.varint()?;
            self.skip(bytes)?;
        }
        Ok(())
    }

    fn list_length(&mut self) -> Result<usize, ShapeError> {
        let count = self.length(size_of::<i32>())?;
        self.add_entries(count)
    }

    fn add_entries(&mut self, count: usize) -> Result<usize, ShapeError> {
        self.entries = self.entries.saturating_add(count);
        if self.entries <= ENTRIES_MAX { Ok(count) } else { Err(ShapeError::Entries) }
    }

    /// Reads a length that takes `width` bytes unless it is a varint. Null has the length 0.
    fn length(&mut self, width: usize) -> Result<usize, ShapeError> {
        if self.is_flexible {
            return Ok(self.varint()?.saturating_sub(1));
        }
        let bytes = self.rest.get(..width).ok_or(ShapeError::Short)?;
        let is_null = bytes.iter().all(|byte| *byte == u8::MAX);
        let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
        match (is_null, is_negative, self.rest.get_uint(width)) {
            (true, ..) => Ok(0),
            (_, true, _) => Err(ShapeError::Length),
            (.., length) => usize::try_from(length).map_err(|_| ShapeError::Length),
        }
    }

    fn varint(&mut self) -> Result<usize, ShapeError> {
        let mut value = 0_u64;
        for shift in (0..u32::BITS).step_by(7) {
            let byte = self.rest.try_get_u8().map_err(|_| ShapeError::Short)?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return u32::try_from(value).map(|value| value as usize).map_err(|_| ShapeError::Length);
            }
        }
        Err(ShapeError::Length)
    }

    fn skip(&mut self, bytes: usize) -> Result<(), ShapeError> {
        self.rest = self.rest.get(bytes..).ok_or(ShapeError::Short)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
