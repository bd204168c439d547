//! Encodes the states of a flow's functions and spilled events, which have users' types.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_topics::consumer::ProcessError;
use tiebeam_wire::{codec, value};

/// The first byte of [`StateFormat::Compact`].
const COMPACT_VERSION: u8 = 1;

/// The byte by which the self-describing format writes `None` and `()`.
const CBOR_NULL: u8 = 0xf6;

/// How a state is stored. [`decode`] reads both formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StateFormat {
    /// With the names of fields and the kinds of values. Needs cluster version 3. A state that this would change is
    /// stored compactly.
    SelfDescribing,
    /// Only the values, in the order of the fields. Not every type can be read from that.
    Compact,
}

impl StateFormat {
    /// Encodes `state`. Refuses a type that the compact format can't read back, since its flow could never start again.
    pub(super) fn encode<S: Serialize + DeserializeOwned>(self, state: &S) -> Result<Vec<u8>, ProcessError> {
        let compact = || {
            let bytes = codec::try_encode(COMPACT_VERSION, state).ok();
            bytes.filter(|bytes| codec::decode_any_size::<S>(COMPACT_VERSION, bytes).is_ok())
        };
        match self {
            Self::SelfDescribing => {
                let described = value::encode(state)?;
                let is_lossy = described.contains(&CBOR_NULL) && loses_options(state, &described);
                Ok(is_lossy.then(compact).flatten().unwrap_or(described))
            }
            Self::Compact => compact().ok_or_else(|| "type of the state needs a self-describing format".into()),
        }
    }
}

/// Returns whether `described` reads back with `None` where `state` has `Some(None)` or `Some(())`. Each such loss
/// changes a byte of the compact format from 1 to 0. The sum ignores the order, which changes in a hash map.
fn loses_options<S: Serialize + DeserializeOwned>(state: &S, described: &[u8]) -> bool {
    let sum = |state: &S| Some(codec::try_encode(COMPACT_VERSION, state).ok()?.into_iter().map(u64::from).sum::<u64>());
    value::decode::<S>(described).ok().and_then(|read| sum(&read)) != sum(state)
}

/// Reads what [`StateFormat::encode`] returned.
pub(super) fn decode<S: DeserializeOwned>(bytes: &[u8]) -> Result<S, ProcessError> {
    if value::is_marked(bytes) { Ok(value::decode(bytes)?) } else { Ok(codec::decode(COMPACT_VERSION, bytes)?) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn nested_options_keep_their_meaning() {
        let state = vec![None, Some(None), Some(Some(7_u8))];
        let bytes = StateFormat::SelfDescribing.encode(&state).unwrap();
        assert_eq!(decode::<Vec<Option<Option<u8>>>>(&bytes).unwrap(), state);
        assert!(value::is_marked(&StateFormat::SelfDescribing.encode(&vec![None, Some(7_u8)]).unwrap()));
    }

    /// Committed in partitions: a change of a format needs a new version.
    #[test]
    fn both_formats_are_golden() {
        let state = BTreeMap::from([("a".to_owned(), 100_u32)]);
        let compact: &[u8] = &[1, 1, 1, b'a', 100];
        let described: &[u8] = &[0xd9, 0xd9, 0xf7, 0xa1, 0x61, b'a', 0x18, 100];
        for (format, golden) in [(StateFormat::Compact, compact), (StateFormat::SelfDescribing, described)] {
            assert_eq!(format.encode(&state).unwrap(), golden);
            assert_eq!(decode::<BTreeMap<String, u32>>(golden).unwrap(), state);
        }
        assert_eq!(decode::<BTreeMap<String, i64>>(described).unwrap()["a"], 100, "after a change of the type");
    }
}
