//! The levels of compatibility between the versions of a schema.

use std::fmt;
use std::str::FromStr;

/// What a new version of a schema must have in common with the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compatibility {
    /// Nothing.
    None,
    /// It reads the records of the latest version.
    #[default]
    Backward,
    /// It reads the records of all versions.
    BackwardTransitive,
    /// The latest version reads its records.
    Forward,
    /// All versions read its records.
    ForwardTransitive,
    /// Both [`Compatibility::Backward`] and [`Compatibility::Forward`].
    Full,
    /// Both of them, for all versions.
    FullTransitive,
}

const NAMES: [(Compatibility, &str); 7] = [
    (Compatibility::None, "NONE"),
    (Compatibility::Backward, "BACKWARD"),
    (Compatibility::BackwardTransitive, "BACKWARD_TRANSITIVE"),
    (Compatibility::Forward, "FORWARD"),
    (Compatibility::ForwardTransitive, "FORWARD_TRANSITIVE"),
    (Compatibility::Full, "FULL"),
    (Compatibility::FullTransitive, "FULL_TRANSITIVE"),
];

impl Compatibility {
    /// Returns with how many of the latest versions a new one is compared.
    #[must_use]
    pub const fn versions_compared(self) -> usize {
        match self {
            Self::None => 0,
            Self::Backward | Self::Forward | Self::Full => 1,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive => usize::MAX,
        }
    }

    pub(crate) const fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    pub(crate) const fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }
}

impl fmt::Display for Compatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        NAMES.iter().filter(|(level, _)| level == self).try_for_each(|(_, name)| f.write_str(name))
    }
}

/// A text names no level of [`Compatibility`]. The message lists the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("compatibility must be one of {}", NAMES.map(|(_, name)| name).join(", "))]
#[non_exhaustive]
pub struct UnknownCompatibility;

/// Reads a name of Confluent's API, in any case.
impl FromStr for Compatibility {
    type Err = UnknownCompatibility;

    fn from_str(text: &str) -> Result<Self, UnknownCompatibility> {
        let found = NAMES.iter().find(|(_, name)| name.eq_ignore_ascii_case(text)).map(|(level, _)| *level);
        found.ok_or(UnknownCompatibility)
    }
}
