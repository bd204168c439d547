use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Payment {
    Card {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        #[serde(flatten)]
        rest: BTreeMap<String, u32>,
    },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Nested(Vec<Self>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Variants {
    Unit,
    Newtype(Option<u8>),
    Tuple(u8, char),
    Struct { x: u8 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Field<T> {
    item: T,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Internal<T> {
    Item { item: T },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent<T> {
    Item(T),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Item(T),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    inner: Field<T>,
}

/// Compares the debug output, in which NaN equals itself and -0 differs from 0.
fn round_trip<T: Serialize + DeserializeOwned + Debug>(value: T) {
    let bytes = encode(&value).unwrap();
    assert_eq!(
        format!("{:?}", decode_with::<T>(&bytes, Fields::InOrder, Form::HumanReadable)),
        format!("Ok({value:?})")
    );
    let mut body = &bytes[..];
    ciborium::from_reader::<ciborium::Value, _>(&mut body).expect("another implementation reads it");
    assert!(body.is_empty());
}

/// Includes the places where serde buffers a value before it reads it.
fn round_trip_everywhere<T: Clone + Serialize + DeserializeOwned + Debug>(item: T) {
    round_trip(item.clone());
    round_trip(Internal::Item { item: item.clone() });
    round_trip(Adjacent::Item(item.clone()));
    round_trip(Untagged::Item(item.clone()));
    round_trip(Flat { inner: Field { item } });
}

fn is_mismatch<T: DeserializeOwned>(value: impl Serialize) -> bool {
    matches!(decode::<T>(&encode(&value).unwrap()), Err(DecodeError::Mismatch { .. }))
}

fn nested(depth: usize) -> Nested {
    (1..depth).fold(Nested(Vec::new()), |inner, _| Nested(vec![inner]))
}

#[test]
fn bytes_are_golden() {
    let bytes = encode(&(7_u64, "tie", Some(300_u32))).unwrap();
    assert_eq!(bytes, [0xd9, 0xd9, 0xf7, 0x83, 7, 0x63, b't', b'i', b'e', 0x19, 1, 44]);
    let body = |bytes: Result<Vec<u8>, EncodeError>| bytes.unwrap().split_off(MARKER.len());
    assert_eq!(body(encode(&[None, Some(None), Some(Some(7))])), b"\x83\xf6\xd9tb\xf6\x07");
    assert_eq!(body(encode(&IpAddr::from([127, 0, 0, 1]))), b"\x69127.0.0.1");
    assert_eq!(body(encode(&(Variants::Unit, Variants::Struct { x: 1 }))), b"\x82\x64Unit\xa1\x66Struct\xa1\x61x\x01");
    assert_eq!(body(encode(&(1_u128 << 64, 1.5_f32))), b"\x82\xc2\x49\x01\0\0\0\0\0\0\0\0\xf9\x3e\0");
}

#[test]
fn addresses_round_trip_everywhere() {
    round_trip_everywhere((IpAddr::from([127, 0, 0, 1]), "[::1]:80".parse::<SocketAddr>().unwrap()));
}

#[test]
fn empty_options_round_trip_everywhere() {
    round_trip_everywhere(());
    round_trip_everywhere(Some(Value::Null));
    round_trip_everywhere([None, Some(None), Some(Some(()))]);
    round_trip_everywhere(Some(vec![None, Some(1)]));
}

#[test]
fn ordinary_types_round_trip_everywhere() {
    round_trip_everywhere((u64::MAX, i64::MIN, 'ß', true, Bytes::from_static(&[0, 255])));
    round_trip_everywhere((f64::NAN, f32::NAN, f32::INFINITY, -0.0_f64, 0.1_f32, 0.1_f64));
    round_trip_everywhere((Duration::MAX, UNIX_EPOCH + Duration::from_nanos(1)));
    round_trip_everywhere((BTreeMap::from([(1, 2)]), BTreeMap::from([((1, Some(false)), 2)])));
    round_trip_everywhere([
        Variants::Unit,
        Variants::Newtype(None),
        Variants::Tuple(1, 'a'),
        Variants::Struct { x: 1 },
    ]);
    round_trip_everywhere(json!({ "a": [1, -1, 1.5, null, "b", {}] }));
    round_trip((u128::MAX, i128::MAX, i128::MIN, -1_i128 << 64));
}

/// serde can't read 128-bit integers from its buffer.
#[test]
fn value_that_its_type_refuses_is_not_stored() {
    assert!(matches!(encode_readable(&Internal::Item { item: 1_u128 }), Err(EncodeError::Unreadable(_))));
}

#[test]
fn value_is_never_rounded_cut_or_read_by_position() {
    assert!(is_mismatch::<f64>(u64::MAX));
    assert!(is_mismatch::<f32>(0.1_f64));
    assert!(is_mismatch::<(u8, u8)>((1, 2, 3)));
    assert!(is_mismatch::<Field<u8>>([1]));
    assert!(is_mismatch::<Variants>(json!({ "Unit": 1 })));
    assert_eq!(decode::<Vec<u8>>(&encode(&Bytes::from_static(&[1, 2])).unwrap()).unwrap(), [1, 2]);
}

#[test]
fn wrong_length_is_not_written() {
    struct Short;
    impl Serialize for Short {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serde::ser::SerializeSeq::end(serializer.serialize_seq(Some(1))?)
        }
    }
    assert_eq!(encode(&Short).unwrap_err().to_string(), "value can't be encoded: it announces 1 items, but has 0");
}

#[test]
fn recursive_option_cannot_overflow_the_stack() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Chain(Option<Box<Self>>);
    let chain = |length| (0..length).fold(Chain(None), |inner, _| Chain(Some(Box::new(inner))));
    assert_eq!(decode::<Chain>(&encode(&chain(DEPTH_MAX)).unwrap()).unwrap(), chain(DEPTH_MAX));
    assert!(matches!(encode(&chain(DEPTH_MAX + 1)), Err(EncodeError::TooDeep)));
    assert!(matches!(decode::<Chain>(&encode(&1).unwrap()), Err(DecodeError::TooDeep)));
}

#[test]
fn tagged_flattened_and_skipped_fields_round_trip() {
    let card = Payment::Card { note: None, rest: BTreeMap::from([("cents".to_owned(), 5)]) };
    assert_eq!(decode::<Payment>(&encode(&card).unwrap()).unwrap(), card);
}

#[test]
fn changed_type_reads_the_same_value_or_fails() {
    let bytes = encode(&300_u32).unwrap();
    assert_eq!(decode::<i64>(&bytes).unwrap(), 300);
    assert!(matches!(decode::<u8>(&bytes), Err(DecodeError::Mismatch { .. })));
    assert!(matches!(decode::<String>(&bytes), Err(DecodeError::Mismatch { .. })));
}

#[test]
fn bytes_of_the_codec_are_not_mistaken_for_a_value() {
    let bytes = crate::codec::encode(1, &7_u8);
    assert!(!is_marked(&bytes) && is_marked(&encode(&7_u8).unwrap()));
    assert!(matches!(decode::<u8>(&bytes), Err(DecodeError::Unmarked)));
}

#[test]
fn depth_is_limited_in_both_directions() {
    assert_eq!(decode::<Nested>(&encode(&nested(DEPTH_MAX)).unwrap()).unwrap(), nested(DEPTH_MAX));
    assert!(matches!(encode(&nested(DEPTH_MAX + 1)), Err(EncodeError::TooDeep)));
    let bytes = [&MARKER[..], &[0x81; 10_000]].concat();
    assert!(matches!(decode::<Nested>(&bytes), Err(DecodeError::TooDeep)));
}

#[test]
fn false_length_and_trailing_bytes_are_refused() {
    for kind in [0x5b, 0x7b, 0x9b] {
        let bytes = [&MARKER[..], &[kind, 0x7f], &[0xff; 7]].concat();
        assert!(matches!(decode::<IgnoredAny>(&bytes), Err(DecodeError::Malformed)));
    }
    let bytes = [&MARKER[..], &[1, 1]].concat();
    assert!(matches!(decode::<u8>(&bytes), Err(DecodeError::Trailing { left: 1 })));
}

proptest! {
    #[test]
    fn encoded_values_round_trip(value: (u128, char, String, Vec<Option<i32>>)) {
        prop_assert_eq!(decode::<(u128, char, String, Vec<Option<i32>>)>(&encode(&value).unwrap()).unwrap(), value);
    }

    #[test]
    fn any_bytes_decode_or_are_refused(bytes: Vec<u8>) {
        let _ = decode::<Value>(&[&MARKER[..], &bytes].concat());
        let _ = decode::<(u64, String, Vec<Vec<u8>>)>(&[&MARKER[..], &bytes].concat());
    }
}
