use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tiebeam_pipeline::flow::{Join, Window};
use tiebeam_pipeline::{BoxError, Consumer, Dispatcher, Flow, Overflow, Stage, Subscription, input, source};

use crate::support::{Seen, completed, system};

fn words() -> Vec<String> {
    (0..20_000_u64).map(|n| format!("word{}", n * n % 101)).collect()
}

#[tokio::test]
async fn counts_of_words_equal_a_plain_count() {
    let lines: Vec<String> = words().chunks(10).map(|words| words.join(" ")).collect();
    let counts = Flow::from_stage("words", source::iter("lines", lines))
        .workers(2)
        .flat_map(|line: String| line.split(' ').map(str::to_owned).collect::<Vec<_>>())
        .count_by_key(3, String::clone)
        .collect(&system())
        .await
        .unwrap();
    let mut expected = HashMap::<String, u64>::new();
    for word in words() {
        *expected.entry(word).or_default() += 1;
    }
    assert_eq!(counts.len(), expected.len());
    assert_eq!(counts.into_iter().collect::<HashMap<_, _>>(), expected);
}

/// Fails if the counts of a worker are lost when it crashes.
#[tokio::test]
async fn state_survives_a_crash() {
    let calls = Arc::new(AtomicU64::new(0));
    let sums = Flow::from_stage("sums", source::iter("numbers", 1..=1_000_u64))
        .map(move |n| {
            assert!(!(calls.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(100), "crash on purpose");
            n
        })
        .reduce(|| 0, |sum, n| *sum += n)
        .collect(&system())
        .await
        .unwrap();
    assert_eq!(sums, [500_500]);
}

#[tokio::test]
async fn functions_run_in_order() {
    let system = system();
    let numbers = || Flow::from_stage("numbers", source::iter("numbers", 0..20_u32));
    let odd = numbers().filter(|n| n % 2 == 1).filter_map(|n| (n > 10).then_some(n * 10)).map(|n| n + 1);
    assert_eq!(odd.collect(&system).await.unwrap(), [111, 131, 151, 171, 191]);
    let mut unique = numbers().map(|n| n % 7).unique_by_key(2, |n| *n).collect(&system).await.unwrap();
    unique.sort_unstable();
    assert_eq!(unique, (0..7).collect::<Vec<_>>());
}

#[tokio::test]
async fn flows_merge_and_join() {
    let system = system();
    let flow = |name: &str, items: Vec<(u32, char)>| Flow::from_stage("join", source::iter(name, items));
    let left = || flow("left", vec![(1, 'a'), (2, 'b'), (2, 'c')]);
    let right = || flow("right", vec![(2, 'x'), (3, 'y')]);
    let mut merged = left().merge(right()).collect(&system).await.unwrap();
    merged.sort_unstable();
    assert_eq!(merged, [(1, 'a'), (2, 'b'), (2, 'c'), (2, 'x'), (3, 'y')]);
    let inner = [(Some('b'), Some('x')), (Some('c'), Some('x'))];
    let expected = [
        (Join::Inner, vec![]),
        (Join::Left, vec![(Some('a'), None)]),
        (Join::Right, vec![(None, Some('y'))]),
        (Join::Full, vec![(Some('a'), None), (None, Some('y'))]),
    ];
    for (join, alone) in expected {
        let joined = left().join(2, join, right(), (|left: &(u32, char)| left.0, |right: &(u32, char)| right.0));
        let joined = joined.map(|(left, right)| (left.map(|(_, c)| c), right.map(|(_, c)| c)));
        let mut found = joined.collect(&system).await.unwrap();
        let mut expected = [inner.to_vec(), alone].concat();
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected, "{join:?}");
    }
}

#[tokio::test]
#[expect(deprecated, reason = "the former spelling must keep working")]
async fn windows_group_events_by_their_time() {
    let events = (0..1_000_u64).map(|n| (n * 10, n % 3));
    let windows = Flow::from_stage("windows", source::iter("events", events)).reduce_by_window(
        2,
        Window::fixed(Duration::from_secs(1)),
        (|event: &(u64, u64)| event.0, |event: &(u64, u64)| event.1),
        || 0_u64,
        |count, _| *count += 1,
    );
    let found = windows.collect(&system()).await.unwrap();
    let found: BTreeMap<(u64, u64), u64> = found.into_iter().map(|w| ((w.start_ms, w.key), w.value)).collect();
    let mut expected = BTreeMap::new();
    for n in 0..1_000_u64 {
        *expected.entry((n * 10 / 1_000 * 1_000, n % 3)).or_default() += 1;
    }
    assert_eq!(found, expected);
}

const SECOND: Duration = Duration::from_secs(1);

/// Fails if a window closes while events keep coming, never closes, or is emitted twice.
#[tokio::test(start_paused = true)]
async fn windows_close_after_the_idle_time_and_later_events_are_late() {
    let (events, stage) = input::<(u64, char)>("events", 10, Overflow::Block);
    let closed = Seen::new();
    let late = Seen::new();
    let on_closed = Arc::clone(&closed.0);
    let on_late = Arc::clone(&late.0);
    let pipeline = Flow::from_stage("idle", stage)
        .window(Window::fixed(SECOND).close_after_idle(SECOND * 10), |event| event.0, |event| event.1)
        .on_late(move |event| on_late.lock().unwrap().push(event))
        .count()
        .for_each(move |window| on_closed.lock().unwrap().push((window.start_ms, window.value)));
    let pipeline = pipeline.start(&system()).await.unwrap();
    for time in [1, 2, 3] {
        events.send((time, 'a')).await.unwrap();
        tiebeam_world::sleep(SECOND * 9).await;
    }
    assert_eq!(closed.take(), []);
    tiebeam_world::sleep(SECOND * 2).await;
    assert_eq!(closed.take(), [(0, 3)]);

    events.send((4, 'a')).await.unwrap();
    events.send((1_000, 'a')).await.unwrap();
    tiebeam_world::sleep(SECOND * 11).await;
    assert_eq!((closed.take(), late.take()), (vec![(1_000, 1)], vec![(4, 'a')]));
    assert_eq!(pipeline.stages().iter().map(|stage| stage.late).collect::<Vec<_>>(), [0, 0, 1, 0]);
    pipeline.drain().await.unwrap();
    assert_eq!(closed.take(), []);
}

/// Fails if a worker takes it for a pause that it gets no events because another one is slow.
#[tokio::test(start_paused = true)]
async fn back_pressure_is_no_idle_time() {
    const EVENTS: u64 = 40_000;
    // Key 0 has nearly all events, so the workers of the other keys run out of them.
    let key = |time: &u64| if time.is_multiple_of(100) { time / 100 % 8 } else { 0 };
    let counts = Flow::from_stage("held", source::iter("times", 0..EVENTS))
        .window(Window::count(1_000).close_after_idle(SECOND), |time| *time, key)
        .workers(4)
        .count();
    let (mut pipeline, counts) = counts.into_stage(Dispatcher::demand());
    let seen = Seen::new();
    pipeline.add(Stage::consumer("seen", seen.consumer()).subscribe(&counts, Subscription::manual()));
    let pipeline = pipeline.start(&system()).await.unwrap();
    // Each worker may emit one window. After that, the worker of key 0 holds back the events for all others.
    assert!(pipeline.ask("seen", 1));
    tiebeam_world::sleep(SECOND * 10).await;
    assert!(pipeline.ask("seen", 1_000));
    completed(&pipeline).await;
    let rare: Vec<u64> = seen.take().iter().filter(|window| window.key != 0).map(|window| window.value).collect();
    assert_eq!(rare, [EVENTS / 800; 7]);
}

/// Takes a second for each event.
struct Slow;

impl Consumer for Slow {
    type Event = u64;

    async fn handle(&mut self, _: &u64) -> Result<(), BoxError> {
        tiebeam_world::sleep(SECOND).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn latency_covers_all_stages_and_all_events_that_are_made_from_one() {
    let system = system();
    let (events, stage) = input::<u64>("events", 10, Overflow::Block);
    let (mut pipeline, tripled) =
        Flow::from_stage("timed", stage).flat_map(|n| [n; 3]).into_stage(Dispatcher::demand());
    pipeline.add(Stage::consumer("slow", || Slow).subscribe(&tripled, Subscription::default()));
    let pipeline = pipeline.start(&system).await.unwrap();
    events.send(1).await.unwrap();
    tiebeam_world::sleep(SECOND * 10).await;
    let seconds = |latency: Option<Duration>| latency.map(|latency| latency.as_secs());
    let found: Vec<_> = pipeline.stages().iter().map(|of| (seconds(of.latency_p50), seconds(of.latency_p99))).collect();
    assert_eq!(found, [(Some(3), Some(3)), (None, None), (None, None)]);
    let mut scrape = tiebeam_metrics::Scrape::default();
    tiebeam_pipeline::measure(&system, &mut scrape);
    let text = scrape.into_text();
    assert!(text.contains("tiebeam_pipeline_latency_seconds_count{pipeline=\"timed\",stage=\"events\"} 1"), "{text}");
    pipeline.stop().await;
}
