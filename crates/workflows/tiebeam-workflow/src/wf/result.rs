//! Encodes the results of steps for the journal.
//!
//! There are two formats, which differ in their first byte: the self-describing one of [`value`], and the positional
//! one of [`codec`], which is the only one that nodes read before cluster version 3.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::{ClusterVersion, codec, value};

use crate::limits::STEP_BYTES_MAX;

/// Version of results in the positional format.
pub(crate) const RESULT_VERSION: u8 = 1;

/// The name of the step that reads the clock. Its result is the number of milliseconds since 1970, as JSON.
pub(super) const NOW_STEP: &str = "tiebeam.now";

/// Why a recorded result doesn't fit the type that the code expects.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnreadableResult {
    #[error(transparent)]
    SelfDescribing(value::DecodeError),
    #[error(transparent)]
    Positional(codec::DecodeError),
}

/// Encodes a result in the format of the cluster's version, unless only the other format can restore it.
///
/// The positional format can't restore `serde_json::Value`, tagged enums or skipped fields. A node of an earlier
/// release can't continue after such a result in either format, so the self-describing one does no harm. That one in
/// turn is larger.
///
/// # Errors
/// Why the value can't be encoded, or can't be read back.
pub(super) fn encode<T: Serialize + DeserializeOwned>(
    result: &T,
    version: ClusterVersion,
) -> Result<Vec<u8>, value::EncodeError> {
    let positional = || {
        let bytes = codec::try_encode(RESULT_VERSION, result).ok()?;
        // After a skipped field, the bytes may decode as another value. This ignores the order of bytes, because the
        // order of a hash map changes when it is decoded.
        let digest = |bytes: &[u8]| (bytes.len(), bytes.iter().copied().map(u64::from).sum::<u64>());
        let again = codec::try_encode(RESULT_VERSION, &decode::<T>(&bytes).ok()?).ok()?;
        (digest(&again) == digest(&bytes)).then_some(bytes)
    };
    if version < ClusterVersion::V3
        && let Some(bytes) = positional()
    {
        return Ok(bytes);
    }
    match value::encode_readable(result) {
        Ok(described) if described.len() <= STEP_BYTES_MAX => Ok(described),
        described => positional().map_or(described, Ok),
    }
}

/// Decodes a result in either format.
///
/// # Errors
/// Why the bytes are no `T`.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, UnreadableResult> {
    if value::is_marked(bytes) {
        value::decode(bytes).map_err(UnreadableResult::SelfDescribing)
    } else {
        codec::decode(RESULT_VERSION, bytes).map_err(UnreadableResult::Positional)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fmt::Debug;
    use std::time::Duration;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Card { last4: String },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Skips {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        cents: u32,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        cents: u32,
        #[serde(flatten)]
        rest: BTreeMap<String, String>,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Holding<T> {
        Item { item: T },
    }

    fn assert_restored<T: Serialize + DeserializeOwned + PartialEq + Debug>(result: &T) {
        for version in [ClusterVersion::V2, ClusterVersion::V3] {
            let bytes = encode(result, version).unwrap();
            assert!(bytes.len() <= STEP_BYTES_MAX);
            assert_eq!(&decode::<T>(&bytes).unwrap(), result);
        }
    }

    #[test]
    fn bytes_are_golden_at_each_cluster_version() {
        assert_eq!(encode(&100_u32, ClusterVersion::V2).unwrap(), [1, 100]);
        assert_eq!(encode(&100_u32, ClusterVersion::V3).unwrap(), [0xd9, 0xd9, 0xf7, 0x18, 100]);
        assert_eq!(decode::<u32>(&[1, 100]).unwrap(), 100);
    }

    #[test]
    fn ordinary_serde_types_are_restored() {
        assert_restored(&Tagged::Card { last4: "4242".to_owned() });
        assert_restored(&Skips { note: None, cents: 5 });
        assert_restored(&(Some(None::<u8>), Some(()), u128::MAX, BTreeMap::from([((1, 2), Duration::MAX)])));
        assert_restored(&Flat { cents: 5, rest: BTreeMap::from([("a".to_owned(), "b".to_owned())]) });
    }

    #[test]
    fn addresses_and_empty_options_are_restored_within_tagged_enums() {
        let address = std::net::IpAddr::from([127, 0, 0, 1]);
        assert_restored(&Holding::Item { item: (address, Some(None::<u8>), Some(()), ()) });
    }

    /// serde can't read 128-bit integers within a tagged enum from any format.
    #[test]
    fn result_that_cannot_be_read_back_is_refused() {
        for version in [ClusterVersion::V2, ClusterVersion::V3] {
            let error = encode(&Holding::Item { item: 1_u128 }, version).unwrap_err().to_string();
            assert_eq!(error, "value can't be read back: value doesn't fit the type: u128 is not supported");
        }
    }

    #[test]
    fn results_that_only_the_positional_format_restores_are_kept_in_it() {
        assert_restored(&vec![200_u8; STEP_BYTES_MAX - 100]);
    }
}
