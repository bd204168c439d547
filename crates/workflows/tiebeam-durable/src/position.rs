//! The place of an event in an actor's history.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use tiebeam_wire::checksum;

/// The place of an event in the history of an actor or a workflow. A follower continues after it.
///
/// It is written like `42-9f3a61c2`: the number of the event, and a checksum. By the checksum a follower notices that the
/// history is another one than it knew, after a deletion or a restore. A number alone is accepted too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Position {
    number: u64,
    /// 0 if it is unknown.
    check: u32,
}

/// Reports a text that is no [`Position`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("position is {text:?}, expected the id of an event, such as 42-9f3a61c2, or its number")]
pub struct ParsePositionError {
    text: String,
}

impl Position {
    /// The position before the first event.
    pub const START: Self = Self { number: 0, check: 0 };

    /// Returns the position of the event `number` of the actor whose rows have the number `life`.
    pub(crate) fn of_event(life: u64, number: u64, at_ms: i64, json: &str) -> Self {
        let origin = checksum::extend(checksum::crc32c(&life.to_be_bytes()), &at_ms.to_be_bytes());
        Self { number, check: checksum::extend(origin, json.as_bytes()).max(1) }
    }

    /// Returns the number of the event. The first one has 1.
    #[must_use]
    pub const fn number(self) -> u64 {
        self.number
    }

    /// Returns whether this position, which may lack its checksum, names the event at `stored`.
    pub(crate) const fn names(self, stored: Self) -> bool {
        self.number == stored.number && (self.check == 0 || self.check == stored.check)
    }
}

impl From<u64> for Position {
    fn from(number: u64) -> Self {
        Self { number, check: 0 }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.check {
            0 => write!(f, "{}", self.number),
            check => write!(f, "{}-{check:08x}", self.number),
        }
    }
}

impl FromStr for Position {
    type Err = ParsePositionError;

    fn from_str(text: &str) -> Result<Self, ParsePositionError> {
        let (number, check) = text.split_once('-').unwrap_or((text, "0"));
        match (number.parse(), u32::from_str_radix(check, 16)) {
            (Ok(number), Ok(check)) => Ok(Self { number, check }),
            _ => Err(ParsePositionError { text: text.chars().take(64).collect() }),
        }
    }
}

impl From<Position> for String {
    fn from(position: Position) -> Self {
        position.to_string()
    }
}

impl TryFrom<String> for Position {
    type Error = ParsePositionError;

    fn try_from(text: String) -> Result<Self, ParsePositionError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients keep positions, so the same event must have the same one in later releases.
    #[test]
    fn position_is_golden_and_is_read_back() {
        let position = Position::of_event(7, 42, 1_000, "{}");
        assert_eq!(position.to_string(), "42-0c2b8d7a");
        assert_eq!(position.to_string().parse(), Ok(position));
        assert!(Position::from(42).names(position) && !Position::of_event(8, 42, 1_000, "{}").names(position));
        for text in ["", "-1", "1-", "1-x", "1-123456789", "a"] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }
}
