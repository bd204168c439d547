//! Writes a message as JSON for filters: with the names of the `.proto` file, with default values, and with 64-bit
//! integers as numbers.

use std::io::{self, Write};

use prost_reflect::{DynamicMessage, SerializeOptions};
use serde_json::ser::Formatter;

use crate::error::Mismatch;

/// The longest JSON of a message, in bytes. Default values make it much longer than the message.
const JSON_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The deepest nesting of objects. Each `Any` is decoded on its own, so the decoder's limit doesn't bound the
/// recursion.
const OBJECT_DEPTH_MAX: usize = 64;

const OPTIONS: SerializeOptions =
    SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false).stringify_64_bit_integers(false);

pub(super) fn convert(message: &DynamicMessage) -> Result<Vec<u8>, Mismatch> {
    let mut serializer = serde_json::Serializer::with_formatter(Bounded(Vec::new()), Depth(0));
    message.serialize_with_options(&mut serializer, &OPTIONS).map_err(Mismatch::new)?;
    Ok(serializer.into_inner().0)
}

struct Bounded(Vec<u8>);

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > JSON_BYTES_MAX {
            return Err(io::Error::other(format!("its JSON has more than {JSON_BYTES_MAX} bytes")));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Depth(usize);

impl Formatter for Depth {
    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 += 1;
        if self.0 > OBJECT_DEPTH_MAX {
            return Err(io::Error::other(format!("its JSON is nested more than {OBJECT_DEPTH_MAX} deep")));
        }
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 -= 1;
        writer.write_all(b"}")
    }
}
