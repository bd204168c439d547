//! The bytes of all formats. A change of them needs a new cluster version.

use expect_test::expect;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tiebeam_wire::codec;

use crate::actor::{HttpMethod, Signature};
use crate::effects::{ActorId, Destination, Effects, Message, Publication, Timer, WorkflowSignal, WorkflowStart};
use crate::error::DurableError;
use crate::job::{Input, Job, Mismatch, Obstacle, Origin, Outcome, Page, Reply, RowRange, Snapshot, Step};
use crate::position::Position;
use crate::protocol::{self, Action, Change, EventPage, Follow, Query, Request, RequestId, Response, StoredEvent};
use crate::tables::{
    ACTORS, ActorRow, Attempts, Counts, DeadLetterRow, EventRow, Invocation, Key, Mailbox, OUTGOING, Outbox, Outgoing,
    ROW_VERSION, ReplyRow, TimerRow,
};

fn text(bytes: &[u8]) -> String {
    bytes
        .iter()
        .map(|byte| if byte.is_ascii_lowercase() { char::from(*byte).into() } else { format!(" {byte} ") })
        .collect::<String>()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

fn row(value: &impl Serialize) -> String {
    text(&codec::encode(ROW_VERSION, value))
}

/// Makes a value whose type has no literal outside its crate.
fn of<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).unwrap()
}

fn actor() -> ActorId {
    ActorId::new("kind", "key")
}

fn message() -> Message {
    Message::new(actor(), "m".into(), "a".into())
}

fn snapshot() -> Snapshot {
    Snapshot { version: 2, json: "s".into(), event_count: 3, is_folded: true }
}

fn timer() -> Timer {
    of(json!({ "due_ms": 2, "period_ms": 3, "method": "m", "arguments": "a" }))
}

#[test]
fn rows_match_golden_bytes() {
    let attempts = Attempts { due_ms: 4, failed: 5, errors: 2, mismatches: 3, error: Some("e".into()) };
    let record: Publication = of(json!({ "topic": "t", "key": "k", "value": "v", "event": 2 }));
    let start: WorkflowStart = of(json!({ "name": "w", "is_deployed": true, "id": "i", "input": "x" }));

    let lines = [
        text(&Key::actor(ACTORS, &actor()).0),
        text(&Key::due("kind", 2, 3, "name").0),
        text(&Key::reply(&actor(), &RequestId::Session { session: [2, 3], sequence: 4 }).0),
        text(&Key::reply(&actor(), &RequestId::Key("id".into())).0),
        text(&Key::destination(OUTGOING, &Destination::Topic("t".into())).0),
        row(&Counts { actors: 2, messages: 3, timers: 4, dead_letters: 5 }),
        row(&ActorRow { number: 4, changed_ms: 5, event_count: 6, snapshot: snapshot() }),
        row(&Mailbox { number: 2, first: 3, end: 4, attempts: attempts.clone() }),
        row(&Invocation { method: "m".into(), arguments: "a".into() }),
        row(&TimerRow { timer: timer(), attempts }),
        row(&ReplyRow { tag: 2, expires_ms: 3, reply: Reply::Refused("r".into()) }),
        row(&Outbox { first: 2, end: 3, written: vec![4] }),
        row(&Outgoing::Record { kind: "kind".into(), at_ms: 3, record }),
        row(&Outgoing::Workflow { from: actor(), start }),
        row(&DeadLetterRow { at_ms: 2, error: "e".into(), timer: None, content: Outgoing::Message(message()) }),
        row(&EventRow { at_ms: 2, json: "e".into() }),
    ];

    expect![[r#"
        35 0 4 kindkey
        160 0 4 kind 0 0 0 0 0 0 0 2 0 0 0 0 0 0 0 3 name
        39 0 0 0 0 0 0 0 0 2 0 0 0 0 0 0 0 3
        39 1 0 4 kind 0 3 keyid
        41 1 1 1 t
        1 2 3 4 5
        1 4 10 6 2 1 s 3 1
        1 2 3 4 8 5 2 3 1 1 e
        1 1 m 1 a
        1 4 1 6 1 m 1 a 8 5 2 3 1 1 e
        1 2 6 1 1 r
        1 2 3 1 4
        1 1 4 kind 6 1 t 1 k 1 v 1 2
        1 2 4 kind 3 key 1 w 1 1 i 1 x
        1 4 1 e 0 0 4 kind 3 key 1 m 1 a
        1 4 1 e"#]]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn messages_match_golden_bytes() {
    let input = Input { method: "m".into(), arguments: "a".into(), origin: Origin::Timer { missed_ticks: 4 } };
    let pages =
        vec![Page { prefix: "p".into(), from: "f".into(), rows: vec![("k".into(), "v".into())], is_last: true }];
    let events = vec!["e".into()];
    let inputs = vec![input.clone()];
    let full = vec![Destination::Partition(5)];
    let job =
        Job { actor: actor(), now_ms: 2, snapshot: Some(snapshot()), event_count: 4, events, inputs, pages, full };

    let mut effects = Effects::default();
    effects.messages = vec![message()];
    effects.timers = [("t".into(), Some(timer()))].into();
    let steps =
        vec![Step::Done { reply: "r".into(), effects: effects.into() }, Step::Rejected(Reply::Failed("f".into()))];
    let obstacles = [
        Obstacle::NeedsRows(RowRange { prefix: "p".into(), from: "f".into(), count: 2 }),
        Obstacle::Mismatch(Mismatch::Data("d".into())),
    ];

    let requests = [
        Request::Actor { actor: actor(), id: RequestId::Key("id".into()), action: Action::Call(input) },
        Request::Deliver { source: 2, first: 3, messages: vec![message()] },
        Request::Resolve { kind: "kind".into(), number: 2, retries: true },
        Request::Query(Query::DeadLetters { kind: "kind".into(), first: 2, limit: 3 }),
    ];
    let response: Response = Err(DurableError::Unavailable("u".into()));

    let mut lines = vec![row(&job), row(&Outcome { steps, snapshot: None, obstacle: None }), row(&obstacles)];
    lines.extend(requests.iter().map(|request| text(&protocol::encode(request))));
    lines.push(text(&protocol::encode(&response)));

    expect![[r#"
        1 4 kind 3 key 4 1 2 1 s 3 1 4 1 1 e 1 1 m 1 a 2 4 1 1 p 1 f 1 1 k 1 v 1 1 0 5
        1 2 1 1 r 1 4 kind 3 key 1 m 1 a 0 0 1 1 t 1 4 1 6 1 m 1 a 0 0 0 2 2 1 f 0 0
        1 0 1 p 1 f 2 1 3 1 d
        6 0 4 kind 3 key 1 2 id 0 1 m 1 a 2 4
        6 1 2 3 1 4 kind 3 key 1 m 1 a
        6 2 4 kind 2 1
        6 3 3 4 kind 2 3
        6 1 7 1 u"#]]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn signals_and_listed_methods_match_golden_bytes() {
    let signal: WorkflowSignal = of(json!({ "workflow": "w", "id": "i", "name": "n", "payload": "p" }));
    let mut effects = Box::<Effects>::default();
    effects.signals.push(signal.clone());
    let step = Step::Done { reply: "r".into(), effects };
    assert_eq!(row(&step), "1 3 1 r 0 0 0 0 0 0 0 1 1 w 1 i 1 n 1 p");
    assert_eq!(codec::decode::<Step>(ROW_VERSION, &codec::encode(ROW_VERSION, &step)).unwrap(), step);
    let outgoing = Outgoing::Signal { from: actor(), key: [5, 6], signal };
    assert_eq!(row(&outgoing), "1 3 4 kind 3 key 5 6 1 w 1 i 1 n 1 p");
    let signature = Signature { docs: "d".into(), arguments: "a".into(), reply: "r".into() };
    assert_eq!(row(&HttpMethod { kind: "k".into(), name: "n".into(), signature }), "1 1 k 1 n 1 d 1 a 1 r");
}

#[test]
fn record_with_the_id_of_its_item_matches_golden_bytes() {
    let record = of(json!({ "topic": "t", "key": "k", "value": "v", "event": null }));
    let outgoing = Outgoing::Item { kind: "kind".into(), at_ms: 3, record, id: [7; 16] };
    assert_eq!(row(&outgoing), "1 4 4 kind 6 1 t 1 k 1 v 0 7 7 7 7 7 7 7 7 7 7 7 7 7 7 7 7");
}

#[test]
fn message_with_its_id_matches_golden_bytes() {
    let outgoing = Outgoing::IdentifiedMessage { message: message(), id: [7; 16] };
    assert_eq!(row(&outgoing), "1 5 4 kind 3 key 1 m 1 a 7 7 7 7 7 7 7 7 7 7 7 7 7 7 7 7");

    let request = Request::DeliverIdentified { source: 2, first: 3, messages: vec![(message(), Some([7; 16]))] };
    assert_eq!(text(&protocol::encode(&request)), "6 4 2 3 1 4 kind 3 key 1 m 1 a 1 7 7 7 7 7 7 7 7 7 7 7 7 7 7 7 7");
}

#[test]
fn formats_of_followers_and_tokens_match_golden_bytes() {
    let follow = |request| text(&protocol::encode(&Request::Follow(request)));
    let mut with_notice = Effects::default();
    with_notice.notices.push("n".into());
    let position = Position::from(3);
    let event = StoredEvent { position, at_ms: 4, json: "e".into() };

    let lines = [
        follow(Follow::Read { actor: actor(), after: Some(position), last: 2 }),
        follow(Follow::Open),
        follow(Follow::Watch { session: 2, sequence: 3, added: vec![actor()], removed: Vec::new() }),
        follow(Follow::Poll { session: 2, sequence: 3, hold_ms: 4 }),
        row(&Step::Done { reply: "r".into(), effects: Box::new(with_notice) }),
        row(&Step::Notified { reply: "r".into(), notices: vec!["n".into()] }),
        row(&Origin::Token { caller: "c".into() }),
        json!(EventPage { is_reset: true, start: position, events: vec![event.clone()], has_more: false }).to_string(),
        json!([Change::Head(position), Change::Event { previous: position, event }, Change::Notice("n".into())])
            .to_string(),
    ];
    expect![[r#"
        6 5 0 4 kind 3 key 1 1 51 2
        6 5 1
        6 5 2 2 3 1 4 kind 3 key 0
        6 5 3 2 3 4
        1 4 1 r 0 0 0 0 0 0 0 0 1 1 n
        1 5 1 r 1 1 n
        1 3 1 c
        {"events":[{"at_ms":4,"json":"e","position":"3"}],"has_more":false,"is_reset":true,"start":"3"}
        [{"Head":"3"},{"Event":{"event":{"at_ms":4,"json":"e","position":"3"},"previous":"3"}},{"Notice":"n"}]"#]]
    .assert_eq(&lines.join("\n"));
}
