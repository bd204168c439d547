use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_pipeline::{BoxError, Pipeline, Spill, Stage, Subscription, input_with_spill};

use crate::support::{Seen, completed, system};

/// Keeps events in memory, and refuses every third one if `fails_sometimes` is set.
#[derive(Default)]
struct Store {
    events: Mutex<VecDeque<u64>>,
    written: AtomicUsize,
    fails_sometimes: AtomicBool,
}

#[derive(Clone)]
struct Shared(std::sync::Arc<Store>);

impl Spill<u64> for Shared {
    fn write<'a>(&'a self, event: &'a u64) -> BoxFuture<'a, Result<(), BoxError>> {
        async move {
            tokio::task::yield_now().await;
            let written = self.0.written.fetch_add(1, Ordering::SeqCst);
            if self.0.fails_sometimes.load(Ordering::SeqCst) && written.is_multiple_of(3) {
                return Err("disk is full".into());
            }
            self.0.events.lock().unwrap().push_back(*event);
            Ok(())
        }
        .boxed()
    }

    fn read(&self, max: usize) -> BoxFuture<'_, Result<Vec<u64>, BoxError>> {
        async move {
            tokio::task::yield_now().await;
            let mut events = self.0.events.lock().unwrap();
            let count = events.len().min(max);
            Ok(events.drain(..count).collect())
        }
        .boxed()
    }
}

/// Fails if a slow consumer holds up the senders, or if events are lost or change their order on their way.
#[tokio::test]
async fn overflowing_events_are_spilled_and_keep_their_order() {
    for fails_sometimes in [false, true] {
        let seen = Seen::new();
        let store = Shared(std::sync::Arc::default());
        store.0.fails_sometimes.store(fails_sometimes, Ordering::SeqCst);
        let (sender, stage) = input_with_spill("numbers", 10, store.clone());
        let mut pipeline = Pipeline::new("spill");
        let numbers = pipeline.add(stage);
        pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&numbers, Subscription::manual()));
        let pipeline = pipeline.start(&system()).await.unwrap();
        if !fails_sometimes {
            // Nobody asks for events, and all of them are accepted.
            for number in 0..1_000 {
                sender.send(number).await.unwrap();
            }
            assert_eq!(store.0.events.lock().unwrap().len(), 990);
        }
        assert!(pipeline.ask("record", usize::MAX / 2));
        for number in if fails_sometimes { 0..2_000 } else { 1_000..2_000 } {
            sender.send(number).await.unwrap();
        }
        let drained = tiebeam_world::timeout(std::time::Duration::from_secs(60), pipeline.drain()).await;
        drained.expect("the pipeline ends").unwrap();
        assert_eq!(seen.take(), (0..2_000).collect::<Vec<_>>());
        assert!(sender.send(1).await.is_err());
    }
}

/// Fails if the stage ends when its senders are gone, but not its events.
#[tokio::test]
async fn stage_ends_only_after_its_spilled_events() {
    let seen = Seen::new();
    let store = Shared(std::sync::Arc::default());
    let (sender, stage) = input_with_spill("numbers", 1, store);
    for number in 0..100 {
        sender.send(number).await.unwrap();
    }
    drop(sender);
    let mut pipeline = Pipeline::new("spilled");
    let numbers = pipeline.add(stage);
    pipeline.add(Stage::consumer("record", seen.consumer()).subscribe(&numbers, Subscription::demand(3)));
    completed(&pipeline.start(&system()).await.unwrap()).await;
    assert_eq!(seen.take(), (0..100).collect::<Vec<_>>());
}
