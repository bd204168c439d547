use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt, poll};
use tiebeam_world::{now, sleep};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn table(options: CacheOptions<String>) -> Table<String> {
    Table::new(options, Arc::default())
}

fn options() -> CacheOptions<String> {
    CacheOptions::new(100_000, String::len)
}

fn key(number: u32) -> Digest {
    Digest::of(&number).unwrap()
}

/// Returns a load that takes a second.
fn slow(value: &str) -> BoxFuture<'_, Result<String, LoadError>> {
    sleep(SECOND).map(|()| Ok(value.to_owned())).boxed()
}

#[tokio::test(start_paused = true)]
async fn concurrent_callers_share_one_load_and_its_error() {
    let table = table(options());
    let error = LoadError::Failed(Arc::new(std::fmt::Error));
    let failing = || sleep(SECOND).map(|()| Err(error.clone())).boxed();
    assert!(join_all((0..1_000).map(|_| table.load(key(1), failing()))).await.iter().all(Result::is_err));
    let values = join_all((0..1_000).map(|_| table.load(key(1), slow("a")))).await;
    assert!(values.into_iter().all(|value| value.unwrap() == "a"));
    assert_eq!((table.usage().loads, table.usage().load_failures, lock(&table.loads).len()), (2, 1, 0));
}

#[tokio::test(start_paused = true)]
async fn waiting_caller_takes_over_a_load_that_was_cancelled_or_has_panicked() {
    let table = table(options());
    let mut cancelled = table.load(key(1), slow("a")).boxed();
    let panics = std::panic::AssertUnwindSafe(table.load(key(1), async { panic!("no database") }.boxed()));
    let mut panics = panics.catch_unwind().boxed();
    let mut waiting = table.load(key(1), slow("c")).boxed();
    assert!(poll!(&mut cancelled).is_pending() && poll!(&mut panics).is_pending() && poll!(&mut waiting).is_pending());
    drop(cancelled);
    assert!(panics.await.is_err());
    assert_eq!(waiting.await.unwrap(), "c");
    assert!(table.load(key(2), slow("a")).now_or_never().is_none());
    assert!(lock(&table.loads).is_empty(), "a load without callers is forgotten");
}

#[tokio::test(start_paused = true)]
async fn invalidation_during_a_load_is_not_lost() {
    for keys in [Some(&[key(1)][..]), None] {
        let table = table(options());
        let mut early = table.load(key(1), slow("old")).boxed();
        assert!(poll!(&mut early).is_pending());
        table.invalidate(keys).await;
        assert_eq!(table.load(key(1), slow("new")).await.unwrap(), "new", "a later caller doesn't join the old load");
        assert_eq!(early.await.unwrap(), "old");
        assert_eq!(table.get(key(1)).await.unwrap(), "new", "the old load ended last, but isn't stored");
    }
}

/// Fails if a reader on another thread gets a value from before an invalidation that has returned.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn no_value_outlives_its_invalidation_under_contention() {
    let table = Arc::new(Table::new(CacheOptions::new(10_000, |_: &u64| 8), Arc::default()));
    let [source, invalidated] = [(); 2].map(|()| Arc::new(AtomicU64::new(0)));

    let readers = [(); 3].map(|()| {
        let table = Arc::clone(&table);
        let source = Arc::clone(&source);
        let invalidated = Arc::clone(&invalidated);
        tiebeam_world::spawn("test.reader", async move {
            while let floor @ ..5_000 = invalidated.load(Ordering::SeqCst) {
                let load = async {
                    let value = source.load(Ordering::SeqCst);
                    tokio::task::yield_now().await;
                    Ok(value)
                };
                assert!(table.load(key(1), load.boxed()).await.unwrap() >= floor);
                tokio::task::yield_now().await;
            }
        })
    });

    for version in 1..=5_000 {
        source.store(version, Ordering::SeqCst);
        table.invalidate((version % 5 != 0).then_some(&[key(1)][..])).await;
        invalidated.store(version, Ordering::SeqCst);
    }
    join_all(readers).await.into_iter().for_each(Result::unwrap);
}

#[tokio::test(start_paused = true)]
async fn entry_is_served_only_while_a_confirmation_or_its_load_is_recent() {
    let table = table(options());
    table.load(key(1), slow("a")).await.unwrap();
    sleep(3 * SECOND).await;
    assert!(table.get(key(1)).await.is_some());
    sleep(SECOND).await;
    assert_eq!(table.get(key(1)).await, None, "the time counts from the start of the load");
    table.confirmation.set(now());
    sleep(4 * SECOND).await;
    assert!(table.get(key(1)).await.is_some());
    sleep(SECOND).await;
    assert_eq!(table.get(key(1)).await, None);

    let mut stuck = table.load(key(2), slow("old")).boxed();
    assert!(poll!(&mut stuck).is_pending());
    sleep(5 * SECOND).await;
    assert_eq!(table.load(key(2), slow("new")).await.unwrap(), "new", "an old load may be stale too");
}

#[tokio::test]
async fn bytes_stay_within_the_limit_after_each_load() {
    let table = table(options());
    let load = async |number, bytes| table.load(key(number), async move { Ok("x".repeat(bytes)) }.boxed()).await;
    let largest = (100_000 - ENTRY_OVERHEAD_BYTES) as usize;
    assert_eq!(load(0, largest + 1).await.unwrap().len(), largest + 1);
    assert_eq!(table.get(key(0)).await, None);
    load(0, largest).await.unwrap();
    assert_eq!((table.get(key(0)).await.is_some(), table.usage().bytes), (true, 100_000));
    table.invalidate(None).await;
    for number in 1..100 {
        load(number, 9_600).await.unwrap();
        assert!(table.usage().bytes <= 100_000);
    }
    assert_eq!(table.usage().entries, 10);
}

/// moka reads the real clock.
#[tokio::test]
async fn entries_expire_and_their_memory_is_freed() {
    let expiry = Duration::from_millis(20);
    for options in [options().time_to_live(expiry), options().time_to_idle(expiry)] {
        let table = table(options);
        table.load(key(1), async { Ok("a".to_owned()) }.boxed()).await.unwrap();
        sleep(2 * expiry).await;
        assert_eq!(table.get(key(1)).await, None);
        table.sweep().await;
        assert_eq!((table.usage().entries, table.usage().bytes), (0, 0));
    }
}

/// Fails with moka's default policy, which refuses a value unless it was asked for more often than all that it would
/// displace together. A large value would then be loaded at every read.
#[tokio::test]
async fn full_cache_keeps_a_new_value_in_place_of_those_that_were_not_read_for_longest() {
    let table = table(options());
    let load = async |number, bytes| table.load(key(number), async move { Ok("x".repeat(bytes)) }.boxed()).await;
    for number in (0..100).chain(0..100).chain([0]) {
        load(number, 600).await.unwrap();
    }
    for _ in 0..50 {
        load(100, 50_000).await.unwrap();
    }
    assert_eq!(table.usage().loads, 101);
    assert_eq!((table.get(key(0)).await.is_some(), table.get(key(1)).await), (true, None));
    assert!(table.usage().bytes <= 100_000);
}
