//! Replays random nests of joins and races, whose steps have the same name and often end together.

use futures::future::{BoxFuture, join_all, select};
use futures::{FutureExt, StreamExt, stream};

use super::*;
use crate::testkit::TestKit;

/// Returns a well-mixed number for the part `index` of the plan `seed`.
fn part(seed: u64, index: u64) -> u64 {
    let mixed = (seed ^ index.rotate_left(40)).wrapping_add(index + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    mixed ^ (mixed >> 29)
}

/// Does the plan `seed`, and returns what its steps returned in the order in which the code got that.
fn follow(wf: &Wf, seed: u64, depth: u32) -> BoxFuture<'_, String> {
    let inner = move |index| follow(wf, part(seed, index), depth - 1);
    let duration = Duration::from_secs(part(seed, 8) % 3);
    let work = move |_| async move {
        if !duration.is_zero() {
            tiebeam_world::sleep(duration).await;
        }
        if seed.is_multiple_of(7) { Err(StepError::Permanent(seed.to_string())) } else { Ok(seed) }
    };
    async move {
        match part(seed, 9) % 4 + if depth == 0 { 4 } else { 0 } {
            0 => inner(0).await + &inner(1).await,
            1 => join_all((0..3).map(inner)).await.concat(),
            2 => select(inner(0), inner(1)).await.factor_first().0,
            3 => stream::iter(0..4).map(inner).buffer_unordered(2).collect().await,
            4 => wf.sleep(duration).map(|()| format!("slept {seed} ")).await,
            _ => match wf.run("step", Retry::default(), work).await {
                Ok(result) => format!("{seed}={result} "),
                Err(error) => format!("{seed}={error} "),
            },
        }
    }
    .boxed()
}

#[tokio::test(start_paused = true)]
async fn random_code_takes_the_same_course_in_each_run() {
    let mut registry = Registry::new();
    let courses = Arc::new(Mutex::new(BTreeMap::new()));
    registry.register("w", move |wf: Wf, _| {
        let courses = Arc::clone(&courses);
        async move {
            let course = follow(&wf, wf.id().parse().unwrap(), 3).await;
            let first = courses.lock().unwrap().entry(wf.id().to_owned()).or_insert_with(|| course.clone()).clone();
            assert_eq!(first, course);
            Ok(wf.receive_bytes("end").await)
        }
    });
    let mut kit = TestKit::start(registry).await;
    let ids = (0..200).map(|seed: u64| seed.to_string());
    for id in ids.clone() {
        kit.workflows().start(&id, "w", "").await.unwrap();
    }
    for seconds in [3, 3_600] {
        kit.skip(Duration::from_secs(seconds)).await;
        kit.restart().await;
    }
    for id in ids {
        kit.workflows().signal(&id, "end", "").await.unwrap();
        let view = kit.workflows().wait(&id, Duration::from_secs(60)).await.unwrap().unwrap().view;
        assert_eq!(view.status, Status::Completed, "plan {id}: {}", view.error);
    }
}
