use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use serde_json::json;
use tiebeam_actor::ExitReason;
use tiebeam_wasm::testkit::Counter;

use crate::site::{Add, Native, PATIENCE, Site, add, until_notified};

#[tokio::test]
async fn mailbox_open_calls_monitors_timers_and_links_stay() {
    let site = Site::new(json!({ "allow": { "any_actor": true } }));
    let counter = site.start(&site.release(Counter::version(1)).await).await;
    let watched = site.system.spawn::<Native>(()).await.unwrap();
    let linked = site.system.spawn::<Native>(()).await.unwrap();
    let deferred = site.system.forward_call(counter.pid(), 6, Vec::new().into(), PATIENCE).unwrap();
    for request in [json!({ "monitor": watched.pid() }), json!({ "link": linked.pid() })] {
        site.ask(&counter, request).await;
    }
    let timer = site.ask(&counter, json!({ "send-after": { "ms": 3_600_000, "tag": 1 } })).await;
    add(&counter).await;
    site.system.suspend(counter.pid()).await.unwrap();
    (0..10).for_each(|_| counter.try_cast(Add).unwrap());

    assert_eq!(site.group.upgrade(&site.release(Counter::version(2)).await, 100).await.unwrap().actors, 1);
    site.system.resume(counter.pid()).await.unwrap();
    assert_eq!(add(&counter).await, (12, 2));
    site.ask(&counter, json!({ "reply": 1 })).await;
    assert_eq!(*deferred.await.unwrap(), *b"7");
    assert_eq!(site.ask(&counter, json!({ "cancel-timer": timer })).await, true);
    watched.stop(ExitReason::Shutdown).await.unwrap();
    until_notified(&counter, 12).await;
    let ended = site.system.wait(counter.pid());
    site.system.exit(linked.pid(), ExitReason::Kill);
    assert_eq!(ended.await, ExitReason::Killed);
}

#[tokio::test]
async fn timer_fires_in_the_module() {
    let site = Site::new(json!({}));
    let counter = site.start(&site.release(Counter::version(1)).await).await;
    site.ask(&counter, json!({ "send-after": { "ms": 1, "tag": 1 } })).await;
    until_notified(&counter, 0).await;
}

#[tokio::test]
async fn actor_that_cannot_be_migrated_keeps_its_code_and_the_others_return_to_it() {
    let site = Site::new(json!({}));
    let old = site.release(Counter::version(1)).await;
    let counters = join_all((0..200).map(|_| site.start(&old))).await;
    add(&counters[0]).await;
    let new = site.release(Counter { refuses_from: Some(1), ..Counter::version(2) }).await;
    let error = site.group.upgrade(&new, 100).await.unwrap_err();
    assert_eq!(error.to_string(), format!("Counter {} can't be migrated: too high", counters[0].pid()));
    assert_eq!((add(&counters[0]).await, add(&counters[199]).await), ((2, 1), (1, 2)));
    site.group.restore(&old).await.unwrap();
    assert_eq!((add(&counters[199]).await, site.group.outdated(&old), new.memory_bytes()), ((2, 1), 0, 0));
}

#[tokio::test]
async fn state_whose_export_exceeds_the_limits_moves_to_a_release_with_higher_ones() {
    let site = Site::new(json!({ "memory": "1MiB", "total_memory": "1MiB" }));
    let counter = site.start(&site.release(Counter { export_pages: 32, ..Counter::version(1) }).await).await;
    add(&counter).await;
    let error = site.group.upgrade(&site.release(Counter::version(2)).await, 100).await.unwrap_err();
    assert!(error.to_string().ends_with("more memory than 1MiB; see module.memory"), "{error}");
    site.group.upgrade(&Site::new(json!({})).release(Counter::version(3)).await, 100).await.unwrap();
    assert_eq!(add(&counter).await, (2, 3));
}

#[tokio::test]
async fn canary_is_a_share_of_the_actors_but_at_least_one_and_not_the_first() {
    for (actors, percent, expected) in [(100, 10, 10), (3, 10, 1), (7, 50, 4)] {
        let site = Site::new(json!({}));
        let old = site.release(Counter::version(1)).await;
        let new = site.release(Counter::version(2)).await;
        let counters = join_all((0..actors).map(|_| site.start(&old))).await;
        assert_eq!(site.group.upgrade(&new, percent).await.unwrap().actors, expected);
        let versions: Vec<_> = join_all(counters.iter().map(add)).await.into_iter().map(|reply| reply.1).collect();
        assert_eq!((versions[0], versions.iter().filter(|version| **version == 2).count()), (1, expected));
        assert_eq!(site.group.upgrade(&new, 100).await.unwrap().actors, actors - expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_is_lost_or_doubled_while_the_code_changes_back_and_forth() {
    let site = Site::new(json!({}));
    let is_over = Arc::new(AtomicBool::new(false));
    let releases = [site.release(Counter::version(1)).await, site.release(Counter::version(2)).await];
    let counters = join_all((0..20).map(|_| site.start(&releases[0]))).await;
    let callers = counters.into_iter().map(|counter| {
        let is_over = Arc::clone(&is_over);
        tiebeam_world::spawn("caller", async move {
            for count in (2..).step_by(2).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                counter.cast(Add).await;
                assert_eq!(add(&counter).await.0, count);
            }
        })
    });
    let callers: Vec<_> = callers.collect();
    for round in 1..=20 {
        assert_eq!(site.group.upgrade(&releases[round % 2], 100).await.unwrap().actors, 20);
    }
    is_over.store(true, Ordering::Relaxed);
    join_all(callers).await.into_iter().for_each(Result::unwrap);
    assert_eq!(releases[1].memory_bytes(), 0);
}
