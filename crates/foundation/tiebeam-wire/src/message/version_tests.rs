//! Tests messages whose sender and receiver have different versions of a type.

use core::net::IpAddr;
use std::fmt::Debug;
use std::time::Duration;

use proptest::prelude::*;
use serde::Deserialize;

use super::*;

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)* };
}

types! {
    struct Line { from: String, text: String }
    struct Coloured { from: String, colour: Option<String>, text: String }
    struct Counted { from: String, text: String, #[serde(default = "one")] copies: u32 }
    struct Skipping { from: String, text: String, #[serde(skip_serializing_if = "Option::is_none")] font: Option<u8> }
}

const fn one() -> u32 {
    1
}

fn line() -> Line {
    Line { from: "ada".into(), text: "hi".into() }
}

fn coloured(colour: Option<&str>) -> Coloured {
    Coloured { from: "ada".into(), colour: colour.map(str::to_owned), text: "hi".into() }
}

fn with_shape<T: Serialize>(schema: Schema, message: &T) -> Bytes {
    let mut bytes = Bytes::from(schema.encode(Format::Checked, message).unwrap());
    attach_shape(&mut bytes);
    bytes
}

/// Sends a message with its shape and a fingerprint that no type here has, as it comes from another program.
fn send<S: Serialize + DeserializeOwned, R: Serialize + DeserializeOwned>(message: &S) -> Result<R, DecodeError> {
    let mut bytes = with_shape(Schema::of::<S>(), message).to_vec();
    if Schema::of::<S>().fingerprint != Schema::of::<R>().fingerprint {
        let header = bytes.len() - split_shape(&bytes).1.len();
        bytes[header + 1] ^= 0x55;
    }
    Schema::of::<R>().decode_whole(&bytes)
}

fn assert_refused_both_ways<A, B>(one: &A, other: &B)
where
    A: Serialize + DeserializeOwned + Debug,
    B: Serialize + DeserializeOwned + Debug,
{
    assert!(matches!(send::<A, B>(one), Err(DecodeError::OtherType)), "{one:?}");
    assert!(matches!(send::<B, A>(other), Err(DecodeError::OtherType)), "{other:?}");
}

#[test]
fn message_with_its_shape_matches_golden_bytes() {
    let bytes = with_shape(
        Schema::of::<(Counted, Vec<bool>)>(),
        &(Counted { copies: 2, ..send(&line()).unwrap() }, vec![true]),
    );
    let (shape, message) = split_shape(&bytes);
    let fields = b"\x01\x04from\x02\x01\x01\x04text\x03\x01\x01\x06copies\x04\x00";
    let expected = [&[1, 7, 7, 2, 1, 5, 8, 3][..], fields, &[0, 15, 0, 15, 0, 4, 5, 6, 0, 1, 0]].concat();
    assert_eq!(shape.unwrap(), expected);
    assert_eq!(bytes[..5], [3, 45, 0, 0, 0]);
    assert_eq!(content(message), b"\x01\x03ada\x02hi\x02\x01\x01");
}

#[test]
fn equal_type_ignores_the_shape_and_a_removed_shape_leaves_the_checked_message() {
    let mut bytes = with_shape(Schema::of::<Line>(), &line());
    assert_eq!(Format::of(&bytes), Format::Checked);
    assert_eq!(fingerprint_without_shape(&bytes), None);
    assert_eq!(Encoding::<Line>::checked().decode(&bytes).unwrap(), line());

    remove_shape(&mut bytes);
    assert_eq!(bytes, Schema::of::<Line>().encode(Format::Checked, &line()).unwrap());
    assert!(is_known(fingerprint_without_shape(&bytes).unwrap()));
}

#[test]
fn field_with_a_default_can_be_added_in_both_directions() {
    assert_eq!(send::<_, Coloured>(&line()).unwrap(), coloured(None));
    assert_eq!(send::<_, Line>(&coloured(Some("red"))).unwrap(), line());

    let counted: Counted = send(&line()).unwrap();
    assert_eq!(counted.copies, 1);
    assert_eq!(send::<_, Line>(&counted).unwrap(), line());

    for font in [None, Some(3)] {
        assert_eq!(send::<_, Line>(&Skipping { from: "ada".into(), text: "hi".into(), font }).unwrap(), line());
    }
    assert_eq!(send::<_, Skipping>(&line()).unwrap().font, None);
}

#[test]
fn sender_needs_no_shape_for_a_type_that_the_receiver_has_too() {
    let bytes = Schema::of::<Line>().encode(Format::Checked, &line()).unwrap();
    assert_eq!(Schema::of::<Coloured>().decode::<Coloured>(&bytes).unwrap(), coloured(None));
}

#[test]
fn optional_arguments_can_be_added_at_the_end() {
    assert_eq!(send::<_, Option<u8>>(&()).unwrap(), None);
    send::<_, ()>(&(Some(1_u8), Some(2_u8))).unwrap();
    assert_eq!(send::<_, (Line, Option<u8>)>(&line()).unwrap(), (line(), None));
    assert_eq!(send::<_, Line>(&(coloured(None), Some(7_u8))).unwrap(), line());
    assert_eq!(send::<_, (u8, u8, Option<u8>)>(&(1_u8, 2_u8)).unwrap(), (1, 2, None));
    assert_eq!(send::<_, ((u8, u8), Option<u8>)>(&(1_u8, 2_u8)).unwrap(), ((1, 2), None));

    let json = serde_json::json!({ "a": [1] });
    assert_eq!(send::<_, (serde_json::Value, Option<u8>)>(&json).unwrap(), (json.clone(), None));
    assert_eq!(send::<_, serde_json::Value>(&(json.clone(), Some(7_u8))).unwrap(), json);

    assert_refused_both_ways(&line(), &(line(), 7_u8));
    assert_refused_both_ways(&(1_u8, 2_u16), &(1_u8, Some(7_u8), 2_u16));

    // The new argument may be the first of the two.
    assert_refused_both_ways(&(1_u8, Some(5_u32)), &(1_u8, Some(0_u32), Some(5_u32)));
    assert_eq!(send::<_, (Option<u32>, Option<bool>)>(&Some(5_u32)).unwrap(), (Some(5), None));
}

#[test]
fn changes_that_could_lose_or_misread_a_value_are_refused() {
    types! {
        struct Required { from: String, text: String, currency: String }
        struct Renamed { from: String, tint: Option<String>, text: String }
        struct Moved { text: String, from: String, colour: Option<String> }
        struct Retyped { from: String, colour: Option<u32>, text: String }
        enum Two { A, B }
        enum Three { A, B, C }
    }
    let text = String::new;
    assert_refused_both_ways(&line(), &Required { from: text(), text: text(), currency: text() });
    assert_refused_both_ways(&coloured(None), &Renamed { from: text(), tint: None, text: text() });
    assert_refused_both_ways(&line(), &Moved { text: text(), from: text(), colour: None });
    assert_refused_both_ways(&coloured(None), &Retyped { from: text(), colour: None, text: text() });
    assert_refused_both_ways(&Two::A, &Three::A);
}

#[test]
fn call_is_refused_unless_its_reply_is_a_version_too() {
    let call = |reply: Schema| Schema::of::<u8>().with_reply(reply);
    let bytes = with_shape(call(Schema::of::<Line>()), &7_u8);
    assert_eq!(call(Schema::of::<Coloured>()).decode::<u8>(&bytes).unwrap(), 7);
    assert!(matches!(call(Schema::of::<String>()).decode::<u8>(&bytes), Err(DecodeError::OtherType)));
}

#[test]
fn aliases_are_no_fields_of_their_own() {
    types! {
        struct Old { #[serde(alias = "author", alias = "by")] from: String, text: String, kind: OldKind }
        enum OldKind { #[serde(alias = "Plain")] Text, Picture(u8) }
        #[serde(deny_unknown_fields)]
        struct New { #[serde(alias = "from")] sender: String, text: String, kind: OldKind, colour: Option<u8> }
    }
    let old = Old { from: "ada".into(), text: "hi".into(), kind: OldKind::Picture(7) };
    let new = New { sender: "ada".into(), text: "hi".into(), kind: OldKind::Picture(7), colour: None };
    assert_eq!(send::<_, New>(&old).unwrap(), new);
    assert_eq!(send::<_, Old>(&new).unwrap(), old);
}

#[test]
fn field_can_be_added_to_a_type_that_contains_itself() {
    types! {
        struct Thread { replies: Vec<Self> }
        struct Voted { votes: Option<u32>, replies: Vec<Self>, best: Option<Box<Self>> }
    }
    let leaf = || Voted { votes: None, replies: Vec::new(), best: None };
    let voted = Voted { votes: Some(2), replies: vec![leaf()], best: Some(Box::new(leaf())) };
    let thread: Thread = send(&voted).unwrap();
    assert_eq!(thread, Thread { replies: vec![Thread { replies: Vec::new() }] });
    assert_eq!(send::<_, Voted>(&thread).unwrap(), Voted { replies: vec![leaf()], ..leaf() });
}

#[test]
fn field_can_be_added_within_tagged_enums_but_is_not_dropped_beside_flatten() {
    types! {
        #[serde(tag = "type")] enum Internal<T> { Post(T) }
        #[serde(tag = "type", content = "content")] enum Adjacent<T> { Post(T) }
        struct Flat<T> { id: u8, #[serde(flatten)] line: T }
    }
    let red = coloured(Some("red"));
    assert_eq!(send::<_, Internal<Line>>(&Internal::Post(red.clone())).unwrap(), Internal::Post(line()));
    assert_eq!(send::<_, Internal<Coloured>>(&Internal::Post(line())).unwrap(), Internal::Post(coloured(None)));
    assert_eq!(send::<_, Adjacent<Line>>(&Adjacent::Post(red.clone())).unwrap(), Adjacent::Post(line()));

    // What is flattened may be an untagged enum, and the field may tell its variants apart.
    assert_eq!(send::<_, Flat<Coloured>>(&Flat { id: 1, line: line() }).unwrap(), Flat { id: 1, line: coloured(None) });
    let error = send::<_, Flat<Line>>(&Flat { id: 1, line: red }).unwrap_err();
    assert_eq!(error.to_string(), "value doesn't fit the type: field `colour` would be lost");
}

#[test]
fn new_variant_of_an_untagged_enum_is_not_taken_for_an_old_one() {
    types! {
        #[serde(untagged)] enum Old { Post { text: String } }
        #[serde(untagged)] enum New { Edit { id: u8, text: String }, Post { text: String } }
    }
    let error = send::<_, Old>(&New::Edit { id: 1, text: "hi".into() }).unwrap_err();
    assert_eq!(error.to_string(), "value doesn't fit the type: field `id` would be lost");

    // Beside such an enum, the shape shows what was added.
    let post = Old::Post { text: "hi".into() };
    assert_eq!(send::<_, (Line, Old)>(&(coloured(Some("red")), post.clone())).unwrap(), (line(), post));
}

#[test]
fn value_without_a_fingerprint_may_gain_a_field_beside_a_skipped_one() {
    types! {
        struct Further {
            from: String,
            text: String,
            #[serde(skip_serializing_if = "Option::is_none")] font: Option<u8>,
            size: Option<u8>,
        }
    }
    let further = Further { from: "a".into(), text: "b".into(), font: None, size: Some(9) };
    let bytes = encode_naming_skipped_fields(&further).unwrap();
    assert_eq!(bytes[5..], *b"\xd9\xd9\xf7\xbf\x64from\x61a\x64text\x61b\x64font\xf7\x64size\x09\xff");
    assert_eq!(Schema::UNKNOWN.decode::<Skipping>(&bytes).unwrap().font, None);
    assert_eq!(Schema::UNKNOWN.decode::<Further>(&bytes).unwrap(), further);
    assert!(Schema::UNKNOWN.decode::<Coloured>(&bytes).is_err(), "`colour` may be `size` under another name");
}

#[test]
fn message_without_bytes_cannot_have_endless_parts() {
    let mut bytes = with_shape(Schema::of::<Vec<()>>(), &Vec::<()>::new()).to_vec();
    bytes.pop();
    bytes.extend([253, 255, 255, 255, 255, 255, 255, 255, 127]);
    let error = Schema::of::<(Vec<()>, Option<u8>)>().decode::<(Vec<()>, Option<u8>)>(&bytes).unwrap_err();
    assert!(error.to_string().ends_with("it has too many parts, or is nested too deep"), "{error}");
}

types! {
    struct Level(u8);
    enum Event { Quit, Unit(()), Move(i16, i8), Say { line: Line } }
    struct Everything<T> {
        numbers: (u8, u16, u32, u64, u128, i8, i16, i32, i64, i128),
        floats: (f32, f64),
        texts: (char, String, Vec<u8>, Bytes, Vec<Level>),
        options: (Option<Option<bool>>, Option<()>),
        compact: (IpAddr, Duration, [u8; 3]),
        events: BTreeMap<(u8, bool), Event>,
        changed: T,
    }
}

proptest! {
    /// Fails if a part of serde's data model is changed by its translation.
    #[test]
    fn all_other_parts_keep_their_values(
        numbers: (u8, u16, u32, u64, u128, i8, i16, i32, i64, i128),
        floats in (-1e9_f32..1e9, -1e300..1e300),
        (letter, text, bytes) in any::<(char, String, Vec<u8>)>(),
        options: (Option<Option<bool>>, Option<()>),
        compact: (IpAddr, Duration, [u8; 3]),
    ) {
        let events = [Event::Quit, Event::Unit(()), Event::Move(numbers.6, numbers.5), Event::Say { line: line() }];
        let events: BTreeMap<_, _> = (0..).map(|key| (key, true)).zip(events).collect();
        let texts = (letter, text, bytes.clone(), bytes.clone().into(), bytes.into_iter().map(Level).collect());
        let old = Everything { numbers, floats, texts, options, compact, events, changed: line() };

        let new: Everything<Coloured> = send(&old).unwrap();
        prop_assert_eq!(send::<_, Everything<Line>>(&new).unwrap(), old);
    }

    #[test]
    fn damaged_shapes_and_messages_decode_or_are_refused(
        changes in prop::collection::vec((any::<prop::sample::Index>(), 0_u8..16), 1..4),
    ) {
        let sent = (vec![coloured(Some("red"))], Some(Event::Quit));
        let mut bytes = with_shape(Schema::of::<(Vec<Coloured>, Option<Event>)>(), &sent).to_vec();
        for (position, byte) in changes {
            let position = position.index(bytes.len());
            bytes[position] = byte;
        }
        let _ = Schema::of::<Vec<Line>>().decode_whole::<Vec<Line>>(&bytes);
    }
}
