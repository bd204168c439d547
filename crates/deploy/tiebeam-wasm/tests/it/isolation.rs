use serde_json::json;
use tiebeam_actor::ExitReason;
use tiebeam_wasm::testkit::{Counter, module};
use tiebeam_world::lock;

use crate::site::{Native, Site, add};

#[tokio::test]
async fn each_fault_ends_only_its_actor_and_frees_its_memory() {
    let site = Site::new(json!({ "timeout": "200ms", "memory": "8MiB" }));
    let release = site.release(Counter::version(1)).await;
    let other = site.start(&release).await;
    let before = release.memory_bytes();
    for (count, (tag, body, expected)) in (1..).zip([
        (2, "", "a handler has computed for longer than 200ms; see module.timeout"),
        (3, "", "`unreachable` instruction executed"),
        (4, "", "an actor needs more memory than 8MiB; see module.memory"),
        (7, "", "call stack exhausted"),
        (5, r#""panic""#, "7"),
        (5, r#"{"open-file":"/etc/passwd"}"#, "its request can't be read: unknown variant `open-file`"),
    ]) {
        let reason = site.crash(site.start(&release).await.pid(), tag, body.as_bytes()).await;
        assert!(reason.contains(expected), "{reason}");
        assert_eq!((add(&other).await.0, release.crashes().0), (count, u64::from(count)));
    }
    assert_eq!(release.memory_bytes(), before);
}

/// The runtime has one thread, so this never ends unless handlers yield.
#[tokio::test]
async fn endless_handlers_let_others_run_and_can_be_killed() {
    let site = Site::new(json!({ "timeout": "1h" }));
    let release = site.release(Counter::version(1)).await;
    let other = site.start(&release).await;
    let mut looping = Vec::new();
    for _ in 0..4 {
        looping.push(site.start(&release).await.pid());
        site.system.forward_cast(looping[looping.len() - 1], 2, Vec::new().into()).unwrap();
    }
    for count in 1..20 {
        assert_eq!(add(&other).await, (count, 1));
    }
    for pid in looping {
        let ended = site.system.wait(pid);
        site.system.exit(pid, ExitReason::Kill);
        assert_eq!(ended.await, ExitReason::Killed);
    }
}

#[tokio::test]
async fn crash_counts_instead_of_a_stop_that_the_handler_has_asked_for() {
    let site = Site::new(json!({}));
    let stop = br#"{"stop": "Normal"}"#;
    let counter = site.start(&site.release(Counter { crashes: true, ..Counter::version(1) }).await).await;
    assert!(site.crash(counter.pid(), 8, stop).await.contains("unreachable"));
    let counter = site.start(&site.release(Counter::version(1)).await).await;
    let ended = site.system.wait(counter.pid());
    site.send(counter.pid(), 8, stop).await.unwrap();
    assert_eq!(ended.await, ExitReason::Normal);
}

#[tokio::test]
async fn waiting_is_no_computing() {
    let site = Site::new(json!({ "timeout": "50ms" }));
    let counter = site.start(&site.release(Counter::version(1)).await).await;
    assert_eq!(site.ask(&counter, json!({ "sleep": 400 })).await, json!(null));
    site.send(counter.pid(), 8, br#"{"sleep": 5}"#).await.expect("nor are many short waits");
}

#[tokio::test]
async fn actors_of_an_instance_share_its_total_memory() {
    let site = Site::new(json!({ "memory": "256KiB", "total_memory": "1MiB" }));
    let first = site.start(&site.release(Counter::version(1)).await).await;
    let spawn = || site.ask(&first, json!({ "spawn": { "actor": "Counter", "link": true } }));
    for _ in 1..8 {
        assert!(spawn().await["serial"].is_u64());
    }
    let expected = "the actors of its instance need more memory than 1MiB; see module.total_memory";
    assert_eq!((spawn().await, add(&first).await), (json!({ "Other": expected }), (1, 1)));
}

#[tokio::test]
async fn modules_that_cannot_run_are_refused_with_the_reason() {
    let site = Site::new(json!({ "timeout": "50ms" }));
    let with = |items: &str, body: &str| {
        let entry = format!(r#"(func (export "tiebeam_1") (param i32 i32 i64 i32) (result i32) {body} (i32.const 0))"#);
        module(&format!(r#"(module {items} (memory (export "memory") 1) {entry})"#))
    };
    let write = r#"(import "tiebeam" "write" (func $write (param i32 i32)))"#;
    let whole = Counter::version(1).module();
    let durable = Counter { durable: Some(Default::default()), ..Counter::default() };
    for (bytes, expected) in [
        (whole[..whole.len() / 2].to_vec(), "it isn't valid"),
        (module("(module)"), "it doesn't export tiebeam_1"),
        (with(r#"(import "wasi_snapshot_preview1" "fd_write" (func))"#, ""), r#"it imports "fd_write" from "wasi"#),
        (with(r#"(import "tiebeam" "exec" (func))"#, ""), "tiebeam::exec"),
        (with("(func $start (loop $again (br $again))) (start $start)", ""), "longer than 50ms"),
        (with("(table 100000000 funcref)", ""), "more memory than 64MiB"),
        (with(write, "(call $write (i32.const 65535) (i32.const 2))"), "outside its memory"),
        (with("", ""), "its description can't be read"),
        (durable.module(), "add that to module.allow.durable"),
    ] {
        let error = site.try_release(bytes).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[tokio::test]
async fn only_granted_keys_topics_services_and_kinds_are_reached() {
    let allow = json!({ "keys": ["a/"], "read_keys": ["b/"], "topics": ["t"], "services": ["s"], "durable": ["d"] });
    let site = Site::new(json!({ "allow": allow }));
    let counter = site.start(&site.release(Counter::version(1)).await).await;
    let durable = |kind| json!({ "call-durable": { "kind": kind, "key": "k", "method": "m", "timeout_ms": 1 } });
    for (allowed, refused) in [
        (json!({ "get-key": "b/1" }), json!({ "get-key": "b" })),
        (
            json!({ "list-keys": { "prefix": "a/", "after": "" } }),
            json!({ "list-keys": { "prefix": "", "after": "" } }),
        ),
        (json!({ "put-key": { "key": "a/1" } }), json!({ "put-key": { "key": "b/1" } })),
        (json!({ "delete-key": "a/1" }), json!({ "delete-key": "b/1" })),
        (json!({ "publish": { "topic": "t" } }), json!({ "publish": { "topic": "t2" } })),
        (
            json!({ "call-service": { "name": "s", "timeout_ms": 1 } }),
            json!({ "call-service": { "name": "t", "timeout_ms": 1 } }),
        ),
        (durable("d"), durable("e")),
    ] {
        assert_eq!(site.ask(&counter, json!({ "cluster": allowed })).await, "served");
        let error = site.ask(&counter, json!({ "cluster": refused })).await;
        assert!(error.as_str().unwrap().starts_with("the module may not "), "{error}");
    }
    assert_eq!((lock(&site.recorder.requests).len(), lock(&site.recorder.lines).len()), (7, 7));
}

#[tokio::test]
async fn only_actors_of_granted_services_exist_for_a_module() {
    let site = Site::new(json!({ "allow": { "services": ["prices"] } }));
    let release = site.release(Counter::version(1)).await;
    let counter = site.start(&release).await;
    let price = site.system.spawn::<Native>(());
    let other = site.system.spawn::<Native>(());
    let price = price.await.unwrap();
    let other = other.await.unwrap();
    lock(&site.recorder.prices).push(price.pid());
    assert_eq!(site.ask(&counter, json!({ "instances": "prices" })).await, json!([price.pid()]));
    assert!(site.ask(&counter, json!({ "instances": "other" })).await.is_string());
    let call = |to| site.ask(&counter, json!({ "call": { "to": to, "tag": 1, "timeout_ms": 60_000 } }));
    // The module's body is no message of the actor, which shows that it has arrived.
    assert_eq!([call(price.pid()).await, call(other.pid()).await], ["Incompatible", "NoProc"]);
    let pid = other.pid();
    for request in
        [json!({ "link": pid }), json!({ "monitor": pid }), json!({ "exit": { "pid": pid, "reason": "Kill" } })]
    {
        let reason = site.crash(site.start(&release).await.pid(), 5, request.to_string().as_bytes()).await;
        assert!(reason.starts_with("the module may not reach the actor"), "{reason}");
    }
    assert_eq!(add(&other).await, (1, 0));
}
