//! Records a hash of a step's input as the step's arguments, with the place in the code that has asked for the step.
//!
//! The hash ignores the order of maps, hash sets and fields, the width of integers, and fields that are null. So a
//! `HashMap`, a wider integer and an added `Option` keep their fingerprints.

use std::fmt;
use std::panic::Location;

use bytes::Bytes;
use serde::Serialize;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use tiebeam_durable_code::json::SortedSets;
use tiebeam_wire::value;

use crate::event::StepId;

/// Tells a fingerprint from the arguments that code binds itself.
const PREFIX: &str = "\0input ";

/// Why the input of a step has no fingerprint.
#[derive(Debug, thiserror::Error)]
pub(super) enum FingerprintError {
    #[error(transparent)]
    Encode(#[from] value::EncodeError),
    #[error(transparent)]
    Decode(#[from] value::DecodeError),
}

/// Returns the arguments of a step with this input, or why the input can't be written.
pub(super) fn of<I: Serialize>(input: &I, place: &Location<'_>) -> Result<Bytes, FingerprintError> {
    of_encoded(&value::encode(&SortedSets(input))?, place)
}

/// As [`of`], for an input that is JSON, and a place such as `app.py:12`.
pub(super) fn of_json(input: &str, place: &str) -> serde_json::Result<Bytes> {
    Ok(arguments(serde_json::from_str(input)?, place))
}

fn of_encoded(input: &[u8], place: &Location<'_>) -> Result<Bytes, FingerprintError> {
    let file = place.file().rsplit(['/', '\\']).next().unwrap_or_default();
    Ok(arguments(value::decode(input)?, &format!("{file}:{}", place.line())))
}

fn arguments(Digest(hash): Digest, place: &str) -> Bytes {
    format!("{PREFIX}{hash:016x} at {place}").into()
}

/// Returns how the arguments that the code has `declared` for `step` contradict the `recorded` ones, if they do.
pub(super) fn mismatch(step: &StepId, recorded: &[u8], declared: &[u8]) -> Option<String> {
    match (parse(recorded), parse(declared)) {
        (Some((first, first_place)), Some((second, second_place))) => (first != second).then(|| {
            format!(
                "code changed: {step} was recorded with input {first} at {first_place}, code gives it input {second} \
                 at {second_place}; hint: does the code depend on hash order, a clock or random numbers?"
            )
        }),
        // A step may gain or lose its fingerprint without a patch.
        (Some(_), None) if declared.is_empty() => None,
        (None, Some(_)) if recorded.is_empty() => None,
        _ if recorded == declared => None,
        _ => Some(format!("code changed: {step} was recorded with other arguments than the code binds")),
    }
}

/// Returns the part of a step's arguments that stays the same when its code moves.
pub(super) fn without_place(args: &[u8]) -> &[u8] {
    parse(args).map_or(args, |(hash, _)| hash.as_bytes())
}

/// Returns the hash and the place, if `args` are a fingerprint.
fn parse(args: &[u8]) -> Option<(&str, &str)> {
    str::from_utf8(args.strip_prefix(PREFIX.as_bytes())?).ok()?.split_once(" at ")
}

/// The FNV-1a hash of any value. It is part of the journal's format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Digest(u64);

impl Digest {
    /// Begins the hash of a value of this kind.
    fn new(kind: &str) -> Self {
        Self(0xcbf2_9ce4_8422_2325).with_bytes(kind.as_bytes())
    }

    fn with_bytes(self, bytes: &[u8]) -> Self {
        Self(bytes.iter().fold(self.0, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)))
    }

    fn with_part(self, part: Self) -> Self {
        self.with_bytes(&part.0.to_le_bytes())
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DigestVisitor)
    }
}

struct DigestVisitor;

impl<'de> Visitor<'de> for DigestVisitor {
    type Value = Digest;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Digest, E> {
        Ok(Digest::new("null"))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Digest, E> {
        Ok(Digest::new("bool").with_bytes(&[u8::from(value)]))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Digest, E> {
        Ok(Digest::new("integer").with_bytes(&i128::from(number).to_le_bytes()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Digest, E> {
        Ok(Digest::new("integer").with_bytes(&i128::from(number).to_le_bytes()))
    }

    fn visit_u128<E>(self, number: u128) -> Result<Digest, E> {
        Ok(Digest::new("integer").with_bytes(&number.to_le_bytes()))
    }

    fn visit_i128<E>(self, number: i128) -> Result<Digest, E> {
        Ok(Digest::new("integer").with_bytes(&number.to_le_bytes()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Digest, E> {
        Ok(Digest::new("float").with_bytes(&number.to_le_bytes()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Digest, E> {
        Ok(Digest::new("text").with_bytes(text.as_bytes()))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Digest, E> {
        Ok(Digest::new("bytes").with_bytes(bytes))
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Digest, D::Error> {
        Ok(Digest::new("some").with_part(deserializer.deserialize_any(self)?))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Digest, A::Error> {
        let mut digest = Digest::new("list");
        while let Some(item) = items.next_element::<Digest>()? {
            digest = digest.with_part(item);
        }
        Ok(digest)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Digest, A::Error> {
        let mut parts = Vec::new();
        while let Some((key, value)) = entries.next_entry::<Digest, Digest>()? {
            if value != Digest::new("null") {
                parts.push(Digest::new("entry").with_part(key).with_part(value));
            }
        }
        parts.sort_unstable();
        Ok(parts.into_iter().fold(Digest::new("map"), Digest::with_part))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap, HashSet};

    use serde_json::json;

    use super::*;

    fn hash(input: impl Serialize) -> String {
        parse(&of(&input, Location::caller()).unwrap()).unwrap().0.to_owned()
    }

    #[test]
    fn bytes_are_golden() {
        let args = of(&json!({"a": [-1, "b", true, 0.5, null]}), Location::caller()).unwrap();
        assert!(args.starts_with(b"\0input 498c4d7e82fcb98c at fingerprint.rs:"), "{args:?}");
    }

    #[test]
    fn equal_values_have_equal_fingerprints() {
        let entries = (0..50_u8).map(|number| ((number, number), number));
        assert_eq!(hash(entries.clone().collect::<HashMap<_, _>>()), hash(entries.collect::<BTreeMap<_, _>>()));
        assert_eq!(hash((1..=9_u8).collect::<HashSet<_>>()), hash(Vec::from_iter(1..=9_u8)));
        assert_eq!(hash(7_u8), hash(7_i128));
        assert_eq!(hash(json!({"a": 1})), hash(json!({"a": 1, "added": null})));
        assert_ne!(hash(("from", "to")), hash(("to", "from")));
        assert_ne!(hash(json!({"a": 1, "b": 2})), hash(json!({"a": 2, "b": 1})));
    }

    #[test]
    fn only_another_hash_is_a_mismatch_and_both_places_are_named() {
        let step = StepId { name: "pay".to_owned(), occurrence: 2 };
        let recorded = b"\0input 1 at a.rs:3";
        assert_eq!(mismatch(&step, recorded, b"\0input 1 at b.rs:9"), None);
        assert_eq!(mismatch(&step, recorded, b""), None);
        assert_eq!(mismatch(&step, b"", recorded), None);
        let reason = mismatch(&step, recorded, b"\0input 2 at b.rs:9").unwrap();
        assert!(reason.contains("pay#2 was recorded with input 1 at a.rs:3, code gives it input 2 at b.rs:9"));
    }
}
