//! Tests the node's side against programs that are scripts of lines.

use std::time::Duration;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tiebeam_durable::DurableTestKit;
use tiebeam_workflow::{Event, Status};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};
use tokio::net::TcpStream;

use crate::connection::Connection;
use crate::error::SessionEnd;
use crate::limits::LINE_BYTES_MAX;
use crate::listener::Listener;
use crate::protocol::jobs::JobReply;
use crate::protocol::manifest::Manifest;
use crate::protocol::turns::{AttemptReply, CheckReply, Turn};
use crate::protocol::{ProgramLine, Request};
use crate::suspects::{Admission, Suspects};
use crate::{jobs, proxy};

/// The program's end of a connection.
struct Program(BufReader<DuplexStream>);

fn connect() -> (Connection, Program) {
    let (node, program) = tokio::io::duplex(64 * 1024);
    (Connection::open(Box::new(node), None), Program(BufReader::new(program)))
}

impl Program {
    async fn read(&mut self) -> Value {
        let mut line = String::new();
        self.0.read_line(&mut line).await.unwrap();
        serde_json::from_str(&line).unwrap()
    }

    async fn write(&mut self, line: &str) {
        self.0.write_all(format!("{line}\n").as_bytes()).await.unwrap();
    }

    /// Waits for the request `name`, and returns its id.
    async fn expect(&mut self, name: &str) -> Value {
        loop {
            let line = self.read().await;
            if line["request"].get(name).is_some() {
                return line["id"].clone();
            }
        }
    }

    async fn answer(&mut self, name: &str, reply: Value) {
        let id = self.expect(name).await;
        self.write(&json!({"id": id, "reply": reply}).to_string()).await;
    }
}

fn manifest() -> Value {
    let method = json!({"name": "look", "is_read": true});
    let kind = json!({"name": "k", "version": 1, "has_fold": false, "has_migration": false, "is_exposed": false, "methods": [method]});
    json!({"version": 1, "sdk": "test", "purpose": "serve", "hang_timeout_ms": 1000, "kinds": [kind], "workflows": ["w"]})
}

fn operation(id: u64, action: Value) -> Value {
    json!({"id": id, "at": "app.py:1", "action": action})
}

async fn kit_with(connection: &Connection) -> DurableTestKit {
    kit_with_suspects(connection, Suspects::default()).await
}

async fn kit_with_suspects(connection: &Connection, suspects: Suspects) -> DurableTestKit {
    let admission = Admission::new(suspects);
    let mut registry = None;
    let mut kit = DurableTestKit::start(&[], |actors| {
        registry = Some(proxy::registry(connection, &admission, &["w".to_owned()], &actors).without_replay_checks());
        tiebeam_workflow::Registry::new()
    })
    .await;

    let manifest: Manifest = serde_json::from_str(&manifest().to_string()).unwrap();
    let code = jobs::hosted_code(connection.clone(), manifest.kinds, admission);
    let system = tiebeam_actor::System::new(tiebeam_wire::NodeId(2), tiebeam_wire::Incarnation(1));
    tiebeam_durable::restart_with_hosted(&mut kit, &system, code, registry.unwrap()).await.unwrap();
    kit
}

#[tokio::test(start_paused = true)]
async fn line_outside_the_protocol_ends_the_connection_and_the_program_learns_why() {
    let too_long = "x".repeat(LINE_BYTES_MAX + 1);
    for (line, expected) in [
        ("hello", "malformed line: expected value at line 1 column 1"),
        (r#"{"id": 1, "reply": NaN}"#, "malformed line: expected value"),
        (r#"{"id": 1, "reply": 1, "more": 2}"#, "malformed line: unknown field `more`"),
        (r#"{"id": 1}"#, "malformed line: expected an id with a reply"),
        (r#"{"id": 1, "reply": {"version": 1}}"#, "malformed reply to hello: missing field `sdk`"),
        (r#"{"id": 2, "reply": null}"#, "out of turn: request 2 isn't open"),
        (r#"{"message": {"notice": {"request": 1, "value": 0}}}"#, "out of turn: request 1 is no open attempt"),
        (r#"{"id": 1, "error": "too old"}"#, "has given up: too old"),
        (&too_long, "a line of more than 33554432 bytes"),
    ] {
        let (connection, mut program) = connect();
        let script = async {
            program.expect("hello").await;
            program.write(line).await;
            program.read().await
        };
        let (greeted, last_line) = tokio::join!(connection.greet(), script);

        let reason = greeted.unwrap_err().to_string();
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(last_line, json!({"message": {"end": {"reason": reason, "is_failure": true}}}));
    }
}

#[tokio::test(start_paused = true)]
async fn line_at_the_limit_is_read() {
    let (connection, mut program) = connect();
    let text = "x".repeat(LINE_BYTES_MAX - r#"{"id":1,"reply":""}"#.len());
    let (reply, ()) =
        tokio::join!(connection.ask::<String>(&Request::Ping {}, "reply"), program.answer("ping", json!(text)));
    assert_eq!(reply.unwrap().len(), text.len());
}

#[test]
fn manifest_that_cannot_be_used_is_refused() {
    for (pointer, value, expected) in [
        ("/version", json!(2), "it speaks version 2, and the node only [1]"),
        ("/hang_timeout_ms", json!(0), "its hang timeout is 0ns"),
        ("/workflows", json!(["w", "w"]), r#"it has the workflow "w" twice"#),
        ("/workflows/0", json!(""), "the name of a workflow has 0 bytes"),
        ("/kinds/0/name", json!("tiebeam.workflow"), "no kind can have the name"),
        ("/workflows", (0..5000).map(|number| number.to_string()).collect(), "more than 4096 names"),
    ] {
        let mut manifest = manifest();
        *manifest.pointer_mut(pointer).unwrap() = value;
        let reason = serde_json::from_str::<Manifest>(&manifest.to_string()).unwrap().check().unwrap_err().to_string();
        assert!(reason.contains(expected), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn program_hangs_only_if_it_answers_nothing_at_all() {
    let (connection, mut program) = connect();
    let began = tiebeam_world::now();
    let slow_work = async {
        for _ in 0..10 {
            tiebeam_world::sleep(Duration::from_secs(40)).await;
            let jobs = connection.ask::<IgnoredAny>(&Request::Jobs(&[]), "reply");
            assert!(tokio::join!(jobs, program.answer("jobs", json!([]))).0.is_ok());
        }
    };

    tokio::join!(connection.watch_for_hang(Duration::from_secs(60)), slow_work);
    assert_eq!(connection.ended().await, SessionEnd::Hung(Duration::from_secs(60)));
    assert!((460..=520).contains(&tiebeam_world::now().since(began).as_secs()));
}

#[tokio::test(start_paused = true)]
async fn turn_that_breaks_a_rule_ends_the_connection_and_records_nothing() {
    let now = |id| operation(id, json!({"now": {}}));
    let patch = operation(1, json!({"patch": {"name": "p", "is_deprecated": false}}));
    for (turn, expected) in [
        (json!({}), "a run neither ends nor waits"),
        (json!({"operations": [now(2), now(2)]}), "operation 2 follows operation 2"),
        (json!({"operations": [now(1)], "dropped": [7]}), "dropped operation 7 isn't open"),
        (json!({"operations": [patch]}), "a run neither ends nor waits"),
        (json!({"operations": [operation(1, json!({"fly": {}}))]}), "malformed turn: unknown variant `fly`"),
    ] {
        let (connection, mut program) = connect();
        let kit = kit_with(&connection).await;
        kit.workflows().start("i", "w", "").await.unwrap();
        program.answer("begin", turn).await;

        let reason = connection.ended().await.to_string();
        assert!(reason.contains(expected), "{reason}");
        kit.skip(Duration::from_secs(600)).await;
        let view = kit.workflows().status("i").await.unwrap().unwrap();
        assert_eq!((view.status, view.position), (Status::Running, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn step_is_recorded_although_the_next_turn_is_lost() {
    let (connection, mut program) = connect();
    let kit = kit_with(&connection).await;
    kit.workflows().start("i", "w", "").await.unwrap();
    program.answer("begin", json!({"operations": [operation(1, json!({"step": {"name": "a", "input": 0}}))]})).await;
    program.answer("attempt", json!({"value": 5})).await;
    program.expect("resume").await;
    drop(program);

    kit.skip(Duration::ZERO).await;
    let journal = kit.workflows().recorded_events("i").await.unwrap();
    assert!(matches!(journal.last().unwrap().event, Event::StepCompleted { .. }), "{journal:?}");
}

#[tokio::test(start_paused = true)]
async fn step_that_keeps_ending_its_program_waits_ever_longer_and_is_stuck_in_the_end() {
    let suspects = Suspects::default();
    let mut waits = Vec::new();
    let error = loop {
        let (connection, mut program) = connect();
        let kit = kit_with_suspects(&connection, suspects.clone()).await;
        kit.workflows().start("i", "w", "").await.unwrap();
        program
            .answer("begin", json!({"operations": [operation(1, json!({"step": {"name": "a", "input": 0}}))]}))
            .await;

        let began = tiebeam_world::now();
        if tiebeam_world::timeout(Duration::from_secs(600), program.expect("attempt")).await.is_err() {
            break kit.workflows().status("i").await.unwrap().unwrap().error;
        }
        waits.push(tiebeam_world::now().since(began).as_secs());
        drop(program);
        kit.skip(Duration::ZERO).await;
    };

    assert!(
        error.starts_with("code has crashed or blocked its program 8 times during the step a at app.py:1"),
        "{error}"
    );
    assert!(waits.len() == 8 && waits[..2] == [0, 0] && waits[2..].iter().sum::<u64>() > 10, "{waits:?}");
}

#[tokio::test(start_paused = true)]
async fn code_that_never_waits_meets_the_limit_of_its_journal_early() {
    let (connection, mut program) = connect();
    let kit = kit_with(&connection).await;
    kit.workflows().start("i", "w", "").await.unwrap();

    let mut turns = 0;
    let answer = json!({"answer": {"name": "a", "value": "x".repeat(100_000)}});
    while let Some(id) = program.read().await.get("id") {
        turns += 1;
        program
            .write(&json!({"id": id, "reply": {"operations": [operation(turns, answer.clone())]}}).to_string())
            .await;
        assert!(turns < 300, "the node holds {turns} answers");
    }
    kit.skip(Duration::ZERO).await;
    assert_eq!(kit.workflows().status("i").await.unwrap().unwrap().status, Status::Stuck);
}

#[tokio::test(start_paused = true)]
async fn method_that_takes_longer_than_the_engine_waits_fails_in_the_end() {
    let (connection, mut program) = connect();
    let kit = kit_with(&connection).await;
    let slow_program = async {
        loop {
            let id = program.expect("jobs").await;
            tiebeam_world::sleep(Duration::from_secs(11)).await;
            program.write(&json!({"id": id, "reply": [{"results": [{"done": {"reply": 1}}]}]}).to_string()).await;
        }
    };

    let actor = tiebeam_durable::ActorId::new("k", "a");
    let call = kit.durable_actors().call_encoded(actor, ("look".to_owned(), b"{}"), None, Duration::from_secs(600));
    let error = tokio::select! {
        called = call => called.unwrap_err(),
        never = slow_program => never,
    };
    assert!(error.to_string().ends_with("or taken more than 10s, 3 times"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn program_that_answers_pings_but_forgets_a_turn_is_ended() {
    let (connection, mut program) = connect();
    let forgetful = async {
        loop {
            program.answer("ping", json!({})).await;
        }
    };
    let watch = futures::future::join(
        connection.ask::<IgnoredAny>(&Request::Jobs(&[]), "reply"),
        connection.watch_for_hang(Duration::from_secs(60)),
    );
    tokio::select! {
        biased;
        _ = watch => assert!(connection.ended().await.to_string().ends_with("request 1 is still open after later ones")),
        () = forgetful => {}
    }
}

#[tokio::test(start_paused = true)]
async fn cancellation_waits_for_the_turn_that_names_the_compensation() {
    let step = json!({"operations": [operation(1, json!({"step": {"name": "a", "input": 0, "undo": {}}}))]});
    let sleep = json!({"operations": [operation(2, json!({"sleep": {"ms": 1_000_000_000}}))]});
    let (connection, mut program) = connect();
    let mut kit = kit_with(&connection).await;
    kit.workflows().start("i", "w", "").await.unwrap();
    program.answer("begin", step.clone()).await;
    program.answer("attempt", json!({"value": 5})).await;
    program.answer("resume", sleep.clone()).await;

    kit.restart().await;
    kit.workflows().cancel("i", "test").await.unwrap();
    let slow_turn = program.expect("begin").await;
    kit.skip(Duration::from_secs(600)).await;
    program.write(&json!({"id": slow_turn, "reply": step}).to_string()).await;
    program.answer("resume", sleep).await;

    program.answer("undo", json!({"value": null})).await;
    kit.skip(Duration::ZERO).await;
    assert_eq!(kit.workflows().status("i").await.unwrap().unwrap().status, Status::Compensated);
}

#[tokio::test(start_paused = true)]
async fn results_in_the_journal_match_golden_bytes() {
    let call =
        json!({"call": {"call": {"kind": "k", "key": "a", "method": "look", "arguments": {}}, "fingerprint": 0}});
    let (connection, mut program) = connect();
    let kit = kit_with(&connection).await;
    kit.workflows().start("i", "w", "").await.unwrap();
    program.answer("begin", json!({"operations": [operation(1, json!({"step": {"name": "a", "input": 0}}))]})).await;
    program.answer("attempt", json!({"value": [5]})).await;
    program.answer("resume", json!({"operations": [operation(2, call)]})).await;
    program.answer("jobs", json!([{"results": [{"refused": 7}]}])).await;
    program.answer("resume", json!({"end": {"result": null}})).await;
    kit.skip(Duration::ZERO).await;

    let mut results = Vec::new();
    for recorded in kit.workflows().recorded_events("i").await.unwrap() {
        if let Event::StepCompleted { result, .. } = recorded.event {
            results.push(result);
        }
    }
    assert_eq!(results, [&b"\xd9\xd9\xf7\x43[5]"[..], b"\xd9\xd9\xf7\x4d{\"refused\":7}"]);
}

#[tokio::test(start_paused = true)]
async fn outcome_that_breaks_a_rule_ends_the_connection() {
    let done = |effects| json!({"done": {"reply": 1, "effects": effects}});
    for (reply, expected) in [
        (json!([]), "0 outcomes for 1 jobs"),
        (json!([{"results": []}]), "it has no result"),
        (json!([{"results": [done(json!({})), done(json!({}))]}]), "more results than calls"),
        (json!([{"results": [done(json!({"deletes": true}))]}]), "method look only reads, but has effects"),
        (json!([{"results": [], "obstacle": {"needs_rows": {"prefix": "", "from": "", "count": 0}}}]), "asks for rows"),
    ] {
        let (connection, mut program) = connect();
        let kit = kit_with(&connection).await;
        let actor = tiebeam_durable::ActorId::new("k", "a");
        let call = kit.durable_actors().call_encoded(actor, ("look".to_owned(), b"{}"), None, Duration::from_secs(5));
        let (called, ()) = tokio::join!(call, program.answer("jobs", reply));

        assert!(called.unwrap_err().is_retryable());
        let reason = connection.ended().await.to_string();
        assert!(reason.contains(expected), "{reason}");
    }
}

#[tokio::test]
async fn listener_takes_only_the_connection_with_its_secret() {
    let listener = Listener::bind().unwrap();
    let address = listener.address().to_owned();
    let (endpoint, secret) = address.split_once('/').unwrap();

    let _silent = TcpStream::connect(endpoint).await.unwrap();
    let mut wrong = TcpStream::connect(endpoint).await.unwrap();
    wrong.write_all(&vec![b'x'; secret.len()]).await.unwrap();
    let mut right = TcpStream::connect(endpoint).await.unwrap();
    right.write_all(secret.as_bytes()).await.unwrap();

    assert_eq!(listener.accept().await.unwrap().peer_addr().unwrap(), right.local_addr().unwrap());
}

#[test]
fn node_reads_every_answer_of_the_vectors() {
    fn assert_is<T: DeserializeOwned>(reply: &str) {
        assert!(serde_json::from_str::<T>(reply).is_ok(), "{reply}");
    }

    let files = [
        include_str!("../vectors/hello.jsonl"),
        include_str!("../vectors/actors.jsonl"),
        include_str!("../vectors/workflows.jsonl"),
    ];
    let mut request = String::new();
    let mut replies = 0;
    for line in files.iter().flat_map(|file| file.lines()) {
        let line: Value = serde_json::from_str(line).unwrap();
        if let Some(fields) = line["node"]["request"].as_object() {
            request = fields.keys().next().unwrap().clone();
        }
        let Some(answer) = line.get("program") else { continue };
        let Some(reply) = serde_json::from_str::<ProgramLine>(&answer.to_string()).unwrap().reply else { continue };

        replies += 1;
        match request.as_str() {
            "hello" => assert_is::<Manifest>(reply.get()),
            "jobs" => assert_is::<Vec<JobReply>>(reply.get()),
            "begin" | "resume" => assert_is::<Turn>(reply.get()),
            "attempt" | "undo" => assert_is::<AttemptReply>(reply.get()),
            "check" => assert_is::<CheckReply>(reply.get()),
            other => assert_eq!(other, "ping"),
        }
    }
    assert_eq!(replies, 22);
}
