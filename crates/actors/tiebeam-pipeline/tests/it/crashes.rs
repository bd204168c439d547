use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_pipeline::{Ack, BoxError, Consumer, Output, Pipeline, Processor, Producer, Stage, Subscription, source};

use crate::support::{Seen, completed, system};

/// Emits each number twice, and crashes between the two for some of them.
struct Twice {
    crashes: Arc<AtomicU32>,
}

impl Processor for Twice {
    type Input = u64;
    type Event = u64;

    async fn handle(&mut self, n: &u64, output: &mut Output<u64>) -> Result<(), BoxError> {
        output.emit(*n);
        if n.is_multiple_of(97) && !self.crashes.fetch_add(1, Ordering::Relaxed).is_multiple_of(3) {
            panic!("crash at {n}");
        }
        output.emit(*n);
        Ok(())
    }
}

/// Fails if the event in progress is lost with the worker, or if the half that it emitted is passed on.
#[tokio::test]
async fn crashed_worker_loses_and_repeats_nothing() {
    let seen = Seen::new();
    let crashes = Arc::<AtomicU32>::default();
    let mut pipeline = Pipeline::new("crash");
    let numbers = pipeline.add(source::iter("numbers", 0..2_000_u64));
    let counted = Arc::clone(&crashes);
    let twice = Stage::processor("twice", move || Twice { crashes: Arc::clone(&counted) });
    let twice = pipeline.add(twice.subscribe(&numbers, Subscription::demand(100)));
    pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&twice, Subscription::demand(10)));
    let pipeline = pipeline.start(&system()).await.unwrap();
    completed(&pipeline).await;
    assert_eq!(seen.take(), (0..2_000).flat_map(|n| [n, n]).collect::<Vec<_>>());
    let stage = &pipeline.stages()[1];
    assert_eq!((stage.handled, stage.emitted, stage.failed), (2_000, 4_000, 0));
    assert!(stage.restarts >= 20, "{stage:?}");
}

struct FailsOnSome;

impl Consumer for FailsOnSome {
    type Event = u64;

    async fn handle(&mut self, n: &u64) -> Result<(), BoxError> {
        assert_ne!(*n, 3, "crashes every time");
        if *n == 5 { Err("fails every time".into()) } else { Ok(()) }
    }
}

/// Fails if one bad event stops the pipeline.
#[tokio::test]
async fn event_that_always_fails_is_reported_and_skipped() {
    let failed = Arc::<Mutex<Vec<(u64, String)>>>::default();
    let mut pipeline = Pipeline::new("poison");
    let numbers = pipeline.add(source::iter("numbers", 0..10_u64));
    let reported = Arc::clone(&failed);
    let failing = Stage::consumer("failing", || FailsOnSome)
        .subscribe(&numbers, Subscription::default())
        .retry_pause(Duration::from_millis(1))
        .on_failed(move |n, error| reported.lock().unwrap().push((*n, error.to_owned())));
    pipeline.add(failing);
    let pipeline = pipeline.start(&system()).await.unwrap();
    completed(&pipeline).await;
    let stage = &pipeline.stages()[1];
    assert_eq!((stage.handled, stage.failed, stage.restarts), (10, 2, 3));
    let expected = [(3, "worker crashed while it handled the event".to_owned()), (5, "fails every time".to_owned())];
    assert_eq!(*failed.lock().unwrap(), expected);
}

/// A stage that crashes all the time ends the pipeline with its name.
#[tokio::test]
async fn pipeline_that_crashes_too_often_reports_unfinished_stages() {
    let mut pipeline = Pipeline::new("hopeless").intensity(5, Duration::from_secs(60));
    let numbers = pipeline.add(source::iter("numbers", std::iter::repeat(3)));
    pipeline.add(Stage::consumer("failing", || FailsOnSome).subscribe(&numbers, Subscription::default()));
    let error = pipeline.start(&system()).await.unwrap().wait().await.unwrap_err();
    assert_eq!(error.unfinished, ["numbers", "failing"]);
}

/// Emits tens with an acknowledgement each.
struct Tens {
    next: Arc<AtomicU64>,
    acks: Arc<Mutex<Vec<(u64, bool)>>>,
}

impl Producer for Tens {
    type Event = u64;

    async fn produce(&mut self, _: usize, output: &mut Output<u64>) -> Result<(), BoxError> {
        let ten = self.next.fetch_add(10, Ordering::Relaxed);
        if ten < 100 {
            output.extend(ten..ten + 10);
            let acks = Arc::clone(&self.acks);
            output.acknowledge_to(Ack::new(move |all_handled| acks.lock().unwrap().push((ten, all_handled))));
        }
        Ok(())
    }
}

/// Fails if a source is notified too early, or not at all, that its events are fully handled.
#[tokio::test]
async fn source_is_notified_when_all_derived_events_are_handled() {
    let acks = Arc::<Mutex<Vec<(u64, bool)>>>::default();
    let next = Arc::<AtomicU64>::default();
    let recorded = Arc::clone(&acks);
    let mut pipeline = Pipeline::new("acks");
    let tens =
        pipeline.add(Stage::producer("tens", move || Tens { next: Arc::clone(&next), acks: Arc::clone(&recorded) }));
    let twice = Stage::processor("twice", || Twice { crashes: Arc::default() });
    let twice = pipeline.add(twice.subscribe(&tens, Subscription::demand(4)));
    // Takes 150 of the 200 events, and no more.
    pipeline.add(Stage::consumer("record", Seen::new().consumer()).subscribe(&twice, Subscription::manual()));
    let pipeline = pipeline.start(&system()).await.unwrap();
    pipeline.ask("record", 150);
    let handled = async {
        while pipeline.stages()[2].handled < 150 {
            tokio::task::yield_now().await;
        }
    };
    tiebeam_world::timeout(Duration::from_secs(20), handled).await.unwrap();
    let before = acks.lock().unwrap().clone();
    assert_eq!(before, (0..70).step_by(10).map(|ten| (ten, true)).collect::<Vec<_>>());
    pipeline.ask("record", 1_000);
    completed(&pipeline).await;
    let mut all = acks.lock().unwrap().clone();
    all.sort_unstable();
    assert_eq!(all, (0..100).step_by(10).map(|ten| (ten, true)).collect::<Vec<_>>());
}

/// Fails if events count as handled that were dropped with their pipeline.
#[tokio::test]
async fn source_is_notified_when_a_stopped_pipeline_dropped_its_events() {
    let acks = Arc::<Mutex<Vec<(u64, bool)>>>::default();
    let next = Arc::<AtomicU64>::default();
    let recorded = Arc::clone(&acks);
    let mut pipeline = Pipeline::new("lost");
    let tens =
        pipeline.add(Stage::producer("tens", move || Tens { next: Arc::clone(&next), acks: Arc::clone(&recorded) }));
    pipeline.add(Stage::consumer("record", Seen::new().consumer()).subscribe(&tens, Subscription::manual()));
    let pipeline = pipeline.start(&system()).await.unwrap();
    pipeline.ask("record", 25);
    let handled = async {
        while pipeline.stages()[1].handled < 25 {
            tokio::task::yield_now().await;
        }
    };
    tiebeam_world::timeout(Duration::from_secs(20), handled).await.unwrap();
    pipeline.stop().await;
    drop((pipeline, tens));
    let notified = async {
        while acks.lock().unwrap().len() < 3 {
            tokio::task::yield_now().await;
        }
    };
    tiebeam_world::timeout(Duration::from_secs(20), notified).await.unwrap();
    assert_eq!(*acks.lock().unwrap(), [(0, true), (10, true), (20, false)]);
}

/// A quick iterator is run by the stages that ask for its items. Fails if they crash with it, or if other items are
/// lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_of_an_iterator_ends_its_own_worker() {
    let seen = Seen::new();
    let items = (0..20_000_u64).inspect(|item| assert!(item % 5_000 != 4_321, "crash on purpose"));
    let mut pipeline = Pipeline::new("iterator");
    let numbers = pipeline.add(source::iter("numbers", items));
    pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&numbers, Subscription::demand(10)));
    let pipeline = pipeline.start(&system()).await.unwrap();
    completed(&pipeline).await;
    let restarts: Vec<u64> = pipeline.stages().iter().map(|stage| stage.restarts).collect();
    assert_eq!(restarts, [4, 0]);
    assert_eq!(seen.take(), (0..20_000).filter(|item| item % 5_000 != 4_321).collect::<Vec<_>>());
}
