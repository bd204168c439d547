use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tiebeam_pipeline::flow::{Join, Window};
use tiebeam_pipeline::{Flow, source};

use crate::support::system;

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
