//! The values that a measurement writes.

use anyhow::{Result, anyhow};
use tiebeam_units::parse_size;

/// The size of the largest value of a key, and of the largest batch of a topic with the default settings.
pub(super) const BYTES_MAX: usize = 1024 * 1024;

/// Parses the size of a value.
pub(super) fn size(text: &str) -> Result<usize> {
    let bytes = text.parse().or_else(|_| parse_size(text));
    let bytes =
        bytes.map_err(|_| anyhow!("{text:?} is not a size; expected bytes, or a number with a unit as in 10KB"))?;
    usize::try_from(bytes).ok().filter(|bytes| *bytes <= BYTES_MAX).ok_or_else(|| anyhow!("{text} is more than 1MiB"))
}

/// Returns random letters.
pub(super) fn text(bytes: usize) -> String {
    (0..bytes).map(|_| char::from(b'a' + (tiebeam_world::random() % 26) as u8)).collect()
}
