//! Tests that long instances continue without a replay.

use super::executions::{Endpoint, tasks};
use super::*;
use crate::command::{Command, Message};
use crate::partition::Partition;

const ROUNDS: u64 = 200;

/// Sends a signal whenever the instance sleeps. Every other time, a second one races with its next sleep.
async fn signal_all(log: &MemoryLog, mut after_round: impl FnMut(u64)) {
    let is_asleep = |partition: &Partition| partition.queued(0, 1).is_empty();
    for round in 0..ROUNDS {
        if round % 3 == 2 {
            tiebeam_world::sleep(Duration::from_micros(round % 4 * 1_000 + 500)).await;
        } else {
            log.until(is_asleep).await;
            after_round(round);
        }
        let message = Message::Signal { name: "next".to_owned(), payload: round.to_string().into() };
        log.apply(&Command::Send { id: "i".to_owned(), message_id: round, message }.encode());
    }
    log.until(|partition| partition.counts().running == 0).await;
}

/// Fails if each signal runs the code from its beginning, or if a parked run misses a signal or a change of leader.
#[tokio::test(start_paused = true)]
async fn long_code_is_replayed_only_by_a_new_leader() {
    let log = MemoryLog::new();
    let mut registry = Registry::new();
    let begun = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&begun);
    registry.register("sum", move |wf: Wf, _| {
        counter.fetch_add(1, Ordering::Relaxed);
        async move {
            let mut sum = 0;
            for _ in 0..ROUNDS {
                sum += String::from_utf8_lossy(&wf.receive_bytes("next").await).parse::<u64>().unwrap();
            }
            Ok(sum.to_string().into())
        }
    });
    log.start("i", "sum", b"");
    log.lead(1);
    let _engine = engine(&log, registry, Config::default()).await;
    let mut when_long = 0;
    signal_all(&log, |round| match round {
        30 => when_long = begun.load(Ordering::Relaxed),
        99 => log.lead(2),
        _ => {}
    })
    .await;
    assert_eq!(log.result("i"), format!("Completed {}", (0..ROUNDS).sum::<u64>()));
    let replays = begun.load(Ordering::Relaxed) - when_long;
    // The wall clock goes on while virtual time stands still, so a slow machine may drop a parked run for its drift.
    assert!((1..10).contains(&replays), "{replays} replays for 170 signals");
}

#[tokio::test(start_paused = true)]
async fn long_execution_continues_without_its_journal() {
    let source = format!(
        r#"{{"QueryLanguage":"JSONata","StartAt":"Next","States":{{
        "Next":{{"Type":"Task","Resource":"signal:next","TimeoutSeconds":3600,"Next":"More",
            "Output":{{"last":"{{% $states.result %}}","sum":"{{% $states.input.sum + $states.result %}}"}}}},
        "More":{{"Type":"Choice","Choices":[{{"Condition":"{{% $states.input.last + 1 < {ROUNDS} %}}","Next":"Next"}}],
            "Default":"Done"}},
        "Done":{{"Type":"Succeed","Output":"{{% $states.input.sum %}}"}}}}}}"#
    );
    let log = MemoryLog::new();
    log.start_definition("i", &source, r#"{"sum":0}"#);
    log.lead(1);
    let _engine = engine(&log, tasks(&Endpoint::default()), Config::default()).await;
    // A replay would need the first chunk of the journal.
    let mut first_chunk = None;
    signal_all(&log, |round| match round {
        60 => first_chunk = log.replace_first_chunk("i", vec![1, 0, 0, 0]),
        198 => drop(log.replace_first_chunk("i", first_chunk.take().unwrap())),
        _ => {}
    })
    .await;
    assert_eq!(log.result("i"), format!("Completed {}", (0..ROUNDS).sum::<u64>()));
}

/// The limit of events comes long before that of bytes.
#[tokio::test(start_paused = true)]
async fn execution_that_has_used_half_of_its_events_counts_as_large() {
    let source = r#"{"StartAt":"Count","States":{
        "Count":{"Type":"Pass","Parameters":{"left.$":"States.MathAdd($.left, -1)"},"Next":"More"},
        "More":{"Type":"Choice","Choices":[{"Variable":"$.left","NumericGreaterThan":0,"Next":"Count"}],"Default":"Wait"},
        "Wait":{"Type":"Task","Resource":"signal:go","End":true}}}"#;
    let log = MemoryLog::new();
    log.start_definition("short", source, r#"{"left":3000}"#);
    log.start_definition("long", source, r#"{"left":3200}"#);
    log.lead(1);
    let _engine = engine(&log, tasks(&Endpoint::default()), Config::default()).await;
    log.until(|partition| partition.queued(0, 1).is_empty()).await;
    assert_eq!(log.read(Partition::large_journals), 1);
}

/// Fails if the engine kept to the default limit, or if a lower limit were ignored.
#[tokio::test(start_paused = true)]
async fn definition_declares_its_limit_of_events() {
    let source = |limit: u64| {
        format!(
            r#"{{"MaxEvents":{limit},"StartAt":"Count","States":{{
            "Count":{{"Type":"Pass","Parameters":{{"left.$":"States.MathAdd($.left, -1)"}},"Next":"More"}},
            "More":{{"Type":"Choice","Choices":[{{"Variable":"$.left","NumericGreaterThan":0,"Next":"Count"}}],
                "Default":"Done"}},
            "Done":{{"Type":"Succeed"}}}}}}"#
        )
    };
    for (limit, result) in [
        (250_000, r#"Completed {"left":0}"#),
        (100, "Failed States.Runtime: The execution reached the maximum number of history events (100)."),
    ] {
        let log = MemoryLog::new();
        log.start_definition("i", &source(limit), r#"{"left":10000}"#);
        log.lead(1);
        let _engine = engine(&log, tasks(&Endpoint::default()), Config::default()).await;
        log.until(|partition| partition.counts().running == 0).await;
        assert_eq!(log.result("i"), result);
    }
    let problems = crate::parse_definition(&source(250_001)).unwrap_err();
    assert!(problems[0].to_string().contains("/MaxEvents"), "{problems:?}");
}
