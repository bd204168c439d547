use proptest::prelude::*;

use super::*;

fn encoded(protocol: Protocol, call: Option<u64>, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    protocol.encode(call, body, &mut out).unwrap();
    out
}

/// Decodes `bytes`, which arrive in pieces of `piece` bytes, with a limit of 8 bytes for a body.
fn decoded(protocol: Protocol, bytes: &[u8], piece: usize) -> Result<Vec<Item>, String> {
    let mut decoder = Decoder::new(protocol, 8);
    let mut items = Vec::new();
    for piece in bytes.chunks(piece) {
        decoder.buffer().extend(piece);
        while let Some(item) = decoder.next().map_err(|error| error.to_string())? {
            items.push(item);
        }
    }
    items.extend(decoder.finish());
    Ok(items)
}

#[track_caller]
fn assert_decodes(protocol: Protocol, bytes: &[u8], expected: &[Item]) {
    for piece in [1, 7, bytes.len()] {
        assert_eq!(decoded(protocol, bytes, piece).unwrap(), expected, "in pieces of {piece}");
    }
}

fn reply(id: u64, body: &'static [u8]) -> Item {
    Item::Answer { id, result: Ok(body.into()) }
}

fn error(id: u64, text: &str) -> Item {
    Item::Answer { id, result: Err(PortError::Program(text.to_owned())) }
}

fn text(text: &str) -> Item {
    Item::Text(text.to_owned())
}

#[test]
fn requests_and_messages_have_their_golden_bytes() {
    assert_eq!(encoded(Protocol::Lines, Some(7), b"a b"), b"request 7 a b\n");
    assert_eq!(encoded(Protocol::Lines, None, b"a b"), b"a b\n");
    assert_eq!(encoded(Protocol::JsonLines, Some(7), b"[1,\r\n2]"), b"{\"id\":7,\"request\":[1,  2]}\n");
    assert_eq!(encoded(Protocol::JsonLines, None, b"1"), b"{\"message\":1}\n");
    assert_eq!(encoded(Protocol::Frames, Some(7), b"ab"), b"\0\0\0\x02\x01\0\0\0\0\0\0\0\x07ab");
    assert_eq!(encoded(Protocol::Frames, None, b"ab"), b"\0\0\0\x02\0\0\0\0\0\0\0\0\0ab");
}

#[test]
fn byte_order_mark_of_a_json_request_is_dropped() {
    assert_eq!(encoded(Protocol::JsonLines, Some(7), b"\xef\xbb\xbf1"), b"{\"id\":7,\"request\":1}\n");
}

#[test]
fn a_body_that_could_pass_for_another_request_is_refused() {
    for (protocol, call, body) in [
        (Protocol::Lines, Some(1), "a\nrequest 2 b"),
        (Protocol::Lines, Some(1), "a\rrequest 2 b"),
        (Protocol::Lines, None, "request 2 b"),
        (Protocol::JsonLines, Some(1), r#"1,"id":2"#),
        (Protocol::JsonLines, Some(1), ""),
    ] {
        let refused = protocol.encode(call, body.as_bytes(), &mut Vec::new());
        assert!(matches!(refused, Err(PortError::InvalidRequest(_))), "{body:?}");
    }
}

#[test]
fn plain_lines_are_answers_or_messages() {
    let bytes = b"\xef\xbb\xbfreply 1 a b\r\nreply 2\nerror 3 no\xff\nreply 4x\n\nreply 5 cut";
    let messages = [&b"reply 4x"[..], b""].map(|body| Item::Message(body.into()));
    let [first, second] = messages;
    let expected = [reply(1, b"a b"), reply(2, b""), error(3, "no\u{fffd}"), first, second, text("reply 5 cut")];
    assert_decodes(Protocol::Lines, bytes, &expected);
}

#[test]
fn json_lines_are_answers_or_messages() {
    let bytes = concat!(
        "\u{feff}{\"id\": 1, \"reply\": null}\r\n\r\n",
        "{\"error\": null, \"reply\": [1], \"id\": 2}\n",
        "{\"id\": 3, \"error\": \"no\"}\n{\"id\": 4, \"error\": {\"code\": 1}}\n{\"message\": 5}\n",
    );
    let message = Item::Message("5".into());
    let expected = [reply(1, b"null"), reply(2, b"[1]"), error(3, "no"), error(4, "{\"code\": 1}"), message];
    assert_decodes(Protocol::JsonLines, bytes.as_bytes(), &expected);
}

#[test]
fn debug_output_is_no_answer_or_message() {
    for line in ["hi", "[1, 2]", "7", r#"{"id":1,"request":2}"#, "{'id': 1}", r#"{"level":"info","message":"hi"}"#] {
        assert_decodes(Protocol::JsonLines, format!("{line}\n").as_bytes(), &[text(line)]);
    }
}

#[test]
fn a_malformed_or_large_answer_fails_only_its_call() {
    let large = "1".repeat(5000);
    for (protocol, line) in [
        (Protocol::JsonLines, br#"{"id": 1, "reply": NaN}"#.to_vec()),
        (Protocol::JsonLines, b"{\"id\": 1, \"reply\": \"\xff\"}".to_vec()),
        (Protocol::JsonLines, br#"{"id": 1, "reply": 123456789}"#.to_vec()),
        (Protocol::JsonLines, format!(r#"{{"id": 1, "reply": {large}}}"#).into_bytes()),
        (Protocol::Lines, b"reply 1 123456789".to_vec()),
        (Protocol::Lines, format!("reply 1 {large}").into_bytes()),
    ] {
        let next =
            if protocol == Protocol::Lines { "\nreply 2 12345678\n" } else { "\n{\"id\":2,\"reply\":12345678}\n" };
        for piece in [1, 10_000] {
            let items = decoded(protocol, &[&line, next.as_bytes()].concat(), piece).unwrap();
            assert!(matches!(items[0], Item::Answer { id: 1, result: Err(PortError::InvalidReply(_)) }), "{items:?}");
            assert_eq!(items[1..], [reply(2, b"12345678")]);
        }
    }
}

#[test]
fn frames_are_answers_or_messages() {
    let bytes = b"\0\0\0\x01\x02\0\0\0\0\0\0\0\x07a\0\0\0\x02\x03\0\0\0\0\0\0\0\x08no\0\0\0\0\0\0\0\0\0\0\0\0\0";
    assert_decodes(Protocol::Frames, bytes, &[reply(7, b"a"), error(8, "no"), Item::Message(Bytes::new())]);
    let unknown = decoded(Protocol::Frames, b"\0\0\0\0\x01", 1).unwrap_err();
    assert!(unknown.starts_with("wrote a frame of kind 1"), "{unknown}");
}

#[test]
fn logged_lines_are_cut_and_end_at_a_carriage_return() {
    let long = "x".repeat(OUTPUT_LINE_BYTES_MAX);
    let bytes = format!("1%\r2%\r\n{long}\n{long}yy\nrest");
    let expected = [text("1%"), text("2%"), text(&long), text(&format!("{long} [cut]")), text("rest")];
    assert_decodes(Protocol::None, bytes.as_bytes(), &expected);
}

proptest! {
    #[test]
    fn items_do_not_depend_on_how_bytes_arrive(
        protocol in prop::sample::select(&[Protocol::None, Protocol::Lines, Protocol::JsonLines, Protocol::Frames]),
        words in prop::collection::vec(
            prop::sample::select(&["\n", "\r", "reply ", "1", " ", "{\"id\":", ",\"reply\":", "}", "\0\0\0", "\x02"]),
            0..40,
        ),
        piece in 1..20_usize,
    ) {
        let bytes = words.concat().into_bytes();
        prop_assert_eq!(decoded(protocol, &bytes, piece).ok(), decoded(protocol, &bytes, 1000).ok());
        crate::testkit::decode_output(&bytes);
    }
}
