//! The keys of a partition's rows. Their bytes are part of the format on disk.
//!
//! | Table | The rest of the key | Value |
//! |---|---|---|
//! | 1, unfinished | id | `Instance` |
//! | 2, finished | id | `Finished` |
//! | 3, histories | text of the id, number of the chunk | `History` |
//! | 4, versions | text of the definition's name, number of the version | `Definition` |
//! | 5, unread signals | id of a finished instance | `Inbox` |
//! | 6, keys of signals | text of the id, text of the signal's name, idempotency key | `KeyRow` |
//! | | text of the id, if the instance has any keys | the rest of the key at which their expiry has stopped |
//! | 7, signals that led to a failure | id of a failed instance | `Received` |
//! | 8, signals that code has dropped | id of an unfinished instance | `Inbox` |
//! | 9, notices of failures | number of the notice | `FailureNotice` |
//! | | nothing | the range of their numbers |
//! | 10, reports that no task has waited for | id | `Inbox` |
//! | 11, the secret of seeds | nothing | `SeedSecret` |
//! | 128, by state | state, rank | |
//! | 129, by definition | text of its name, state, rank | |
//! | 130, by attribute | text of its name, text of its value, rank | |
//! | 131, timers | time, id | |
//! | 132, removable | text of the definition's name, number of the end | time of the end, id |
//!
//! The tables from 32 to 127 and from 160 on belong to durable actors. A text follows its length. A rank is the time of
//! the start and the id, both inverted, so that the newest instance comes first. Numbers are big-endian.

use crate::query::Status;
use crate::search::Rank;

pub(super) const UNFINISHED: u8 = 1;
pub(super) const FINISHED: u8 = 2;
pub(super) const HISTORIES: u8 = 3;
const VERSIONS: u8 = 4;
pub(super) const UNREAD: u8 = 5;
const SIGNAL_KEYS: u8 = 6;
pub(super) const LAST_SIGNAL: u8 = 7;
pub(super) const DROPPED: u8 = 8;
const FAILURES: u8 = 9;
pub(super) const REPORTS: u8 = 10;
const SEED_SECRET: u8 = 11;
const BY_STATE: u8 = 128;
const BY_DEFINITION: u8 = 129;
const BY_ATTRIBUTE: u8 = 130;
pub(super) const TIMERS: u8 = 131;
const REMOVABLE: u8 = 132;

/// UTF-8 has no byte above this one, so an inverted id never contains its end mark, 0xff.
const INVERTED: u8 = 0xfe;

/// A status as the indexes have it. Resolved failures are apart, so that the dead letters are a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Plain(Status),
    Resolved,
}

impl State {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        Status::ALL.into_iter().map(Self::Plain).chain([Self::Resolved])
    }

    pub(super) const fn status(self) -> Status {
        match self {
            Self::Plain(status) => status,
            Self::Resolved => Status::Failed,
        }
    }

    pub(super) const fn is_dead_letter(self) -> bool {
        matches!(self, Self::Plain(Status::Stuck | Status::Failed))
    }
}

/// A key, or the prefix of some.
#[derive(Clone, Debug)]
pub(super) struct Key(pub(super) Vec<u8>);

impl Key {
    pub(super) fn of(table: u8, id: &str) -> Self {
        Self::table(table).bytes(id.as_bytes())
    }

    pub(super) fn history(id: &str) -> Self {
        Self::table(HISTORIES).text(id)
    }

    pub(super) fn version(name: &str, version: u32) -> Self {
        Self::table(VERSIONS).text(name).number(version.into())
    }

    pub(super) fn signal_keys(id: &str) -> Self {
        Self::table(SIGNAL_KEYS).text(id)
    }

    pub(super) fn signal_key(id: &str, name: &str, idempotency_key: &str) -> Self {
        Self::signal_keys(id).text(name).bytes(idempotency_key.as_bytes())
    }

    pub(super) fn failure_numbers() -> Self {
        Self::table(FAILURES)
    }

    pub(super) fn failure(number: u64) -> Self {
        Self::table(FAILURES).number(number)
    }

    pub(super) fn seed_secret() -> Self {
        Self::table(SEED_SECRET)
    }

    pub(super) fn by_state(definition: Option<&str>, state: State) -> Self {
        let byte = match state {
            State::Plain(status) => status as u8,
            State::Resolved => Status::ALL.len() as u8,
        };
        definition.map_or_else(|| Self::table(BY_STATE), |name| Self::table(BY_DEFINITION).text(name)).bytes(&[byte])
    }

    pub(super) fn by_attribute(name: &str, value: &str) -> Self {
        Self::table(BY_ATTRIBUTE).text(name).text(value)
    }

    pub(super) fn timer(due_ms: i64, id: &str) -> Self {
        Self::table(TIMERS).number(ordered(due_ms)).bytes(id.as_bytes())
    }

    pub(super) fn removable(definition: &str) -> Self {
        Self::table(REMOVABLE).text(definition)
    }

    pub(super) fn number(self, number: u64) -> Self {
        self.bytes(&number.to_be_bytes())
    }

    pub(super) fn rank(self, started_ms: i64, id: &str) -> Self {
        let mut key = self.number(!ordered(started_ms));
        key.0.extend(id.bytes().map(|byte| INVERTED - byte).chain([u8::MAX]));
        key
    }

    /// Returns the first key after this one.
    pub(super) fn next(self) -> Self {
        self.bytes(&[0])
    }

    fn table(table: u8) -> Self {
        Self(Vec::with_capacity(96)).bytes(&[table])
    }

    /// No stored text is as long as the highest length, so a longer one in a query finds nothing.
    fn text(self, text: &str) -> Self {
        self.bytes(&u16::try_from(text.len()).unwrap_or(u16::MAX).to_be_bytes()).bytes(text.as_bytes())
    }

    fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

/// Reads the end of a key that [`Key::rank`] has made.
pub(super) fn rank(bytes: &[u8]) -> Option<Rank> {
    let (time, id) = bytes.split_first_chunk()?;
    let id = id.strip_suffix(&[u8::MAX])?.iter().map(|byte| INVERTED.wrapping_sub(*byte));
    Some((time_of(!u64::from_be_bytes(*time)), String::from_utf8(id.collect()).ok()?))
}

/// Reads a key that [`Key::timer`] has made.
pub(super) fn timer(key: &[u8]) -> Option<(i64, String)> {
    let (time, id) = key.get(1..)?.split_first_chunk()?;
    Some((time_of(u64::from_be_bytes(*time)), String::from_utf8(id.to_vec()).ok()?))
}

/// Maps a time to a number whose bytes have the same order.
const fn ordered(ms: i64) -> u64 {
    (ms ^ i64::MIN).cast_unsigned()
}

const fn time_of(ordered: u64) -> i64 {
    ordered.cast_signed() ^ i64::MIN
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranks_are_read_back_and_their_keys_are_in_reverse_order(a in (-2..2_i64, "[a\0é]{0,3}"), b in (-2..2_i64, "[a\0é]{0,3}")) {
            let key = |(ms, id): &Rank| Key(Vec::new()).rank(*ms, id).0;
            prop_assert_eq!(key(&a).cmp(&key(&b)), b.cmp(&a));
            prop_assert_eq!(rank(&key(&a)), Some(a));
        }
    }
}
