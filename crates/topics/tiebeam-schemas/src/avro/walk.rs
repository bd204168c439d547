//! The position of a decoder or an encoder in a record, and the limits of its work.

use std::fmt::Display;

use crate::error::Mismatch;

/// The deepest nesting of records, arrays and maps. A record with more doesn't match its schema.
const DEPTH_MAX: usize = 100;

/// The most values for each byte of input. A null or an empty record takes no bytes, so a few can stand for billions. A
/// record with more doesn't match its schema.
const VALUES_PER_BYTE_MAX: usize = 32;

/// The values that any input may have beyond those.
const FREE_VALUES: usize = 10_000;

#[derive(Clone, Copy, Default)]
pub(super) struct Position<'a> {
    /// The names of the innermost record and of its field.
    field: Option<(&'a str, &'a str)>,
    depth: usize,
}

impl<'a> Position<'a> {
    pub(super) const fn item(self) -> Self {
        Self { field: self.field, depth: self.depth + 1 }
    }

    pub(super) const fn field(self, record: &'a str, field: &'a str) -> Self {
        Self { field: Some((record, field)), depth: self.depth + 1 }
    }

    pub(super) fn mismatch(self, predicate: impl Display) -> Mismatch {
        match self.field {
            Some((record, field)) => Mismatch::new(format!("field {record}.{field} {predicate}")),
            None => Mismatch::new(format!("it {predicate}")),
        }
    }
}

/// The values that may still be visited.
pub(super) struct Budget(usize);

impl Budget {
    pub(super) const fn new(input_bytes: usize) -> Self {
        Self(input_bytes.saturating_mul(VALUES_PER_BYTE_MAX).saturating_add(FREE_VALUES))
    }

    pub(super) const fn is_spent(&self) -> bool {
        self.0 == 0
    }

    pub(super) fn spend(&mut self, values: usize, at: Position<'_>) -> Result<(), Mismatch> {
        if at.depth > DEPTH_MAX {
            self.0 = 0;
            return Err(at.mismatch(format!("is nested more than {DEPTH_MAX} deep")));
        }
        self.0 = self.0.saturating_sub(values);
        if self.is_spent() {
            return Err(Mismatch::new(format!("it expands to more than {VALUES_PER_BYTE_MAX} values for each byte")));
        }
        Ok(())
    }
}
