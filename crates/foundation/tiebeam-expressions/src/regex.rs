//! Regular expressions whose cost in memory and work is known before they run.

use std::ops::Deref;

use regex_lite::{Regex, RegexBuilder};

/// The largest compiled pattern that `regex_lite` accepts by default, in bytes.
pub(crate) const COMPILED_BYTES_MAX: usize = 10 * 1024 * 1024;

/// The size of one state of a compiled pattern, in bytes.
const STATE_BYTES: usize = 32;

/// The bytes that a search needs for each state and group: two positions in two tables.
const SLOT_BYTES: usize = 32;

/// The largest tables of a search, in bytes.
const TABLE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Why a pattern can't be compiled.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegexError {
    /// Its syntax is wrong, or it exceeds the size or the nesting that the caller allows.
    #[error(transparent)]
    Invalid(regex_lite::Error),
    #[error("the pattern has too many groups: a search needs more than {TABLE_BYTES_MAX} bytes")]
    TooManyGroups,
}

/// A compiled pattern, with an upper bound of its size.
#[derive(Clone, Debug)]
pub(crate) struct SizedRegex {
    regex: Regex,
    states: usize,
}

impl SizedRegex {
    /// Compiles a pattern of at most `bytes_max` bytes.
    pub(crate) fn new(builder: &mut RegexBuilder, bytes_max: usize) -> Result<Self, RegexError> {
        // The library doesn't tell the size of a pattern, so this finds the smallest limit that it fits in.
        let mut bytes = 512;
        let regex = loop {
            match builder.size_limit(bytes).build() {
                Ok(regex) => break regex,
                Err(error) if bytes >= bytes_max => return Err(RegexError::Invalid(error)),
                Err(_) => bytes = (bytes * 2).min(bytes_max),
            }
        };
        let sized = Self { regex, states: bytes / STATE_BYTES };
        if sized.table_bytes() > TABLE_BYTES_MAX {
            return Err(RegexError::TooManyGroups);
        }
        Ok(sized)
    }

    fn table_bytes(&self) -> usize {
        self.states.saturating_mul(self.regex.captures_len()).saturating_mul(SLOT_BYTES)
    }

    /// The memory of the pattern and of the tables that it keeps after a search.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.states * STATE_BYTES + self.table_bytes()
    }

    /// The work of one search in a text of `bytes` bytes, in which every state may be active at every position.
    pub(crate) fn search_work(&self, bytes: usize) -> usize {
        (bytes + 1).saturating_mul(self.states).saturating_mul(1 + self.regex.captures_len() / 8)
    }
}

impl Deref for SizedRegex {
    type Target = Regex;

    fn deref(&self) -> &Regex {
        &self.regex
    }
}
