use core::net::IpAddr;
use std::collections::HashMap;
use std::fmt::Debug;
use std::time::Duration;

use proptest::prelude::*;
use serde::Deserialize;

use super::*;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Transfer {
    from: u32,
    to: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Swapped {
    to: u32,
    from: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Tree {
    Fork(Box<Self>, Box<Self>),
    Leaf { name: Option<String> },
    Empty,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Card { last4: String },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent {
    Cash,
    Card { last4: String },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u32),
    Text(String),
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

fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug + 'static>(message: T) {
    for schema in [Schema::of::<T>(), Schema::UNKNOWN] {
        let bytes = schema.encode(Format::Checked, &message).unwrap();
        assert_eq!(Schema::of::<T>().decode_whole::<T>(&bytes).unwrap(), message);
    }
}

fn outline<T: DeserializeOwned>() -> String {
    Outline::new(probe::find::<T>).text
}

#[test]
fn outlines_and_bytes_are_golden() {
    assert_eq!(outline::<Transfer>(), "struct(from:u32,to:u32,)");
    assert_eq!(outline::<BTreeMap<String, (Vec<u8>, i64)>>(), "map(str,tuple(seq(u8,),i64,),)");
    assert_eq!(outline::<Vec<Option<Tagged>>>(), "seq(option(?,),)");
    assert_eq!(outline::<Tree>(), "enum(Fork:tuple(#0,?,),Leaf:struct(name:option(str,),),Empty:unit,)");
    let [a, b, c, d] = crc32c::crc32c(b"struct(from:u32,to:u32,)").to_le_bytes();
    let encode = |format| Schema::of::<Transfer>().encode(format, &Transfer { from: 7, to: 8 }).unwrap();
    assert_eq!(encode(Format::Checked), [2, a, b, c, d, 1, 7, 8]);
    assert_eq!(encode(Format::Plain), [1, 7, 8]);
    assert_eq!(Schema::UNKNOWN.encode(Format::Checked, &7).unwrap(), [2, 0, 0, 0, 0, 0xd9, 0xd9, 0xf7, 7]);
}

#[test]
fn types_that_need_names_round_trip() {
    round_trip(Tagged::Card { last4: "4242".into() });
    round_trip(vec![Adjacent::Cash, Adjacent::Card { last4: "4242".into() }]);
    round_trip((1_u8, Ok::<_, ()>(vec![Untagged::Number(1), Untagged::Text("a".into())])));
    round_trip(Some(Skips { note: None, cents: 5 }));
    round_trip(Flat { cents: 5, rest: BTreeMap::from([("a".into(), "b".into())]) });
    round_trip(Tree::Fork(Box::new(Tree::Empty), Box::new(Tree::Leaf { name: None })));
}

#[test]
fn ordinary_types_stay_positional() {
    assert!(Schema::of::<(Duration, IpAddr, Result<Vec<Transfer>, String>, [u8; 32], Skips)>().is_positional());
}

#[test]
fn empty_some_is_never_turned_into_none() {
    round_trip((Some(None::<u8>), Some(())));
    round_trip((Skips { note: None, cents: 5 }, Some(())));
    round_trip(Some(serde_json::Value::Null));
}

#[test]
fn other_type_is_refused() {
    let bytes = Schema::of::<Transfer>().encode(Format::Checked, &Transfer { from: 1, to: 2 }).unwrap();
    assert!(matches!(Schema::of::<Swapped>().decode::<Swapped>(&bytes), Err(DecodeError::OtherType)));
    let bytes = Schema::of::<u32>().encode(Format::Checked, &100_u32).unwrap();
    assert!(matches!(Schema::of::<i64>().decode::<i64>(&bytes), Err(DecodeError::OtherType)));
}

#[test]
fn fingerprint_of_a_call_depends_on_message_and_reply() {
    let one = Schema::of::<Transfer>();
    let other = Schema::of::<Swapped>();
    for call in [one.with_reply(other), other.with_reply(one), other.with_reply(other)] {
        assert_ne!(call, one.with_reply(one));
    }
}

#[test]
fn fields_are_compared_without_a_fingerprint() {
    #[derive(Debug, Deserialize)]
    struct Renamed {
        #[serde(rename = "remark")]
        _remark: Option<String>,
        #[serde(rename = "cents", alias = "amount")]
        _cents: u32,
    }
    let bytes = Schema::UNKNOWN.encode(Format::Checked, &Transfer { from: 1, to: 2 }).unwrap();
    assert!(Schema::UNKNOWN.decode::<Swapped>(&bytes).is_err());
    let sent = |note| Schema::UNKNOWN.encode(Format::Checked, &Skips { note, cents: 5 }).unwrap();
    let error = Schema::UNKNOWN.decode::<Renamed>(&sent(Some("a".into()))).unwrap_err().to_string();
    assert_eq!(error, "value doesn't fit the type: field `note` is unknown or in another place");
    Schema::UNKNOWN.decode::<Renamed>(&sent(None)).expect("nothing is lost");
}

#[test]
fn field_that_the_fingerprint_misses_is_not_dropped() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Renamed {
        Card { digits: Option<String> },
    }
    let bytes = Schema::of::<Tagged>().encode(Format::Checked, &Tagged::Card { last4: "4242".into() }).unwrap();
    let error = Schema::of::<Renamed>().decode_whole::<Renamed>(&bytes).unwrap_err().to_string();
    assert_eq!(error, "value doesn't fit the type: field `last4` would be lost");
}

#[test]
fn order_of_a_hash_map_is_no_difference() {
    round_trip((0..50).map(|number| (number.to_string(), Untagged::Number(number))).collect::<HashMap<_, _>>());
}

#[test]
fn checked_encoding_is_positional_and_both_encodings_read_each_other() {
    let transfer = Transfer { from: 7, to: 8 };
    let encodings = [Encoding::checked(), Encoding::DESCRIBED];
    let sent = encodings.map(|encoding| encoding.encode(Format::Checked, &transfer).unwrap());
    assert_eq!(sent[0][HEADER_BYTES..], [1, 7, 8]);
    for bytes in sent {
        assert!(encodings.iter().all(|encoding| encoding.decode(&bytes).unwrap() == transfer));
        assert!(
            [Encoding::<Swapped>::checked(), Encoding::DESCRIBED].iter().all(|other| other.decode(&bytes).is_err())
        );
    }
}

#[test]
fn plain_format_refuses_what_would_be_misread() {
    assert!(Schema::of::<Skips>().encode(Format::Plain, &Skips { note: None, cents: 5 }).is_err());
    assert!(Schema::of::<Flat>().encode(Format::Plain, &Flat { cents: 5, rest: BTreeMap::new() }).is_err());
}

type Numbers = (u8, u16, u32, u64, u128, i8, i16, i32, i64, i128);
type Others = (f32, f64, char, bool, String, BTreeMap<u16, Option<i32>>, Vec<Result<(), u8>>);

proptest! {
    /// Fails if a node that reads only the codec would get other bytes than before.
    #[test]
    fn plain_content_is_that_of_the_codec(numbers: Numbers, others: Others, shift in 0..128_u32) {
        let trees = [Tree::Fork(Box::new(Tree::Empty), Box::new(Tree::Leaf { name: None }))];
        let message = (numbers, others, numbers.4 >> shift, numbers.9 >> shift, trees, Transfer { from: 1, to: 2 });
        let mut checked = Bytes::from(Schema::STABLE.encode(Format::Checked, &message).unwrap());
        remove_fingerprint(&mut checked);
        prop_assert_eq!(&checked[..], codec::encode(1, &message));
    }

    #[test]
    fn any_bytes_decode_or_are_refused(bytes: Vec<u8>) {
        let _ = Schema::UNKNOWN.decode::<Flat>(&[&[CHECKED, 0, 0, 0, 0], &value::MARKER[..], &bytes].concat());
    }
}
