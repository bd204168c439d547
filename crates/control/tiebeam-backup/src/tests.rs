//! Repositories in memory, on virtual time.

#[cfg(feature = "encryption")]
mod encryption;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, PIECE_BYTES_MAX, Restore};
use tiebeam_wire::Instant;
use tiebeam_world::ClusterClock;

use crate::keys::Keys;
use crate::lock::{Lock, STALE_AFTER};
use crate::progress::Progress;
use crate::reader::SourceReader;
use crate::repository::{BACKUPS, PACKS, PINS, Repository, UPLOADS, is_id, new_id};
use crate::retention::{PIN_MS, Retention, pin_name};
use crate::store::{MemoryStore, Object, Store};
use crate::verify::verify;
use crate::writer::{self, Mode, NewBackup};

/// Adds virtual time and failures to a [`MemoryStore`].
struct Memory {
    objects: MemoryStore,
    began: Instant,
    /// How many more writes and removals succeed.
    changes_left: AtomicUsize,
}

impl Memory {
    fn change(&self) -> Result<(), BackupError> {
        if self.changes_left.load(Ordering::Relaxed) == 0 {
            return Err(BackupError::Failed("store is down".to_owned()));
        }
        self.changes_left.fetch_sub(1, Ordering::Relaxed);
        Ok(())
    }
}

#[async_trait]
impl Store for Memory {
    async fn put(&self, folder: &str, name: &str, data: Bytes) -> Result<(), BackupError> {
        self.change()?;
        let now_ms = tiebeam_world::now().since(self.began).as_millis() as i64;
        self.objects.put_at(folder, name, data, now_ms);
        Ok(())
    }

    async fn get(&self, folder: &str, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, BackupError> {
        self.objects.get(folder, name, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<Object>, BackupError> {
        self.objects.list(folder).await
    }

    async fn delete(&self, folder: &str, name: &str) -> Result<(), BackupError> {
        self.change()?;
        self.objects.delete(folder, name).await
    }

    async fn delete_partial(&self, _: &str) -> Result<(), BackupError> {
        Ok(())
    }
}

/// Pieces whose names begin with `log/` never change.
#[derive(Default)]
struct Source {
    pieces: Vec<(String, Bytes)>,
    /// How long the export goes on after its last piece.
    pause: Duration,
    read: AtomicUsize,
    /// How many more exports put an extra piece, and then are outdated.
    outdated: AtomicUsize,
}

impl BackupSource for Source {
    fn name(&self) -> &'static str {
        "test"
    }

    fn export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            for (name, data) in &self.pieces {
                if !(name.starts_with("log/") && to.keep(name)) {
                    self.read.fetch_add(1, Ordering::Relaxed);
                    to.put(name.clone(), data.clone()).await?;
                }
            }
            tiebeam_world::sleep(self.pause).await;
            if self.outdated.load(Ordering::Relaxed) > 0 {
                self.outdated.fetch_sub(1, Ordering::Relaxed);
                to.put("stale".to_owned(), Bytes::from_static(b"stale")).await?;
                return Err(BackupError::Outdated("cluster has changed".to_owned()));
            }
            Ok(())
        })
    }

    fn check_restore<'a>(&'a self, _: &'a dyn BackupReader, _: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        unreachable!("these tests read the pieces themselves")
    }

    fn restore<'a>(&'a self, _: &'a dyn BackupReader, _: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        unreachable!("these tests read the pieces themselves")
    }
}

/// Enough for a pack of its own.
const LARGE: usize = 300_000;

/// Returns a source with these names and sizes. The content depends on both, and can't be compressed.
fn source(pieces: &[(&str, usize)]) -> Source {
    let piece = |&(name, size): &(&str, usize)| {
        let blocks = (0..size.div_ceil(32)).flat_map(|at| crate::blob::hash(format!("{name}{size} {at}").as_bytes()));
        (name.to_owned(), blocks.take(size).collect())
    };
    Source { pieces: pieces.iter().map(piece).collect(), ..Source::default() }
}

struct Fixture {
    memory: Arc<Memory>,
    repository: Repository,
    cluster_version: u32,
}

impl Fixture {
    fn new() -> Self {
        let changes_left = AtomicUsize::new(usize::MAX);
        let memory = Arc::new(Memory { objects: MemoryStore::default(), began: tiebeam_world::now(), changes_left });
        Self { repository: Repository { store: memory.clone(), keys: Keys::default() }, memory, cluster_version: 4 }
    }

    fn fail_after(&self, changes: usize) {
        self.memory.changes_left.store(changes, Ordering::Relaxed);
    }

    /// Returns the id, how many pieces were read, and how many bytes were sent.
    async fn back_up(&self, cluster_id: u64, source: Source) -> Result<(String, usize, u64), BackupError> {
        let id = new_id(1_800_000_000_000);
        let progress = Progress::default();
        let source = Arc::new(source);
        let mode = Mode::Incremental;
        let clock = ClusterClock::default();
        let sources = &[source.clone() as _];
        let new = NewBackup { id: &id, cluster_id, cluster_version: self.cluster_version, mode, clock, sources };
        Box::pin(writer::write(&self.repository, &new, &progress)).await?;
        Ok((id, source.read.load(Ordering::Relaxed), progress.view().sent_bytes))
    }

    async fn read(&self, id: &str) -> Result<Vec<(String, Bytes)>, BackupError> {
        let manifest = self.repository.manifest(id).await?;
        let progress = &Progress::default();
        let reader =
            SourceReader { repository: &self.repository, pieces: &manifest.contents.sources["test"], progress };
        let mut pieces = Vec::new();
        for piece in reader.list("") {
            pieces.push((piece.name.clone(), reader.get(&piece.name).await?));
        }
        Ok(pieces)
    }

    async fn verify(&self, id: &str) -> Result<(), BackupError> {
        verify(&self.repository, id, &Progress::default()).await
    }

    async fn keep_newest(&self, cluster_id: u64) -> Result<(), BackupError> {
        Retention { cluster_id, count: 1, after_ms: i64::MAX }.enforce(&self.repository).await
    }

    async fn count(&self, folder: &str) -> usize {
        self.memory.list(folder).await.unwrap().len()
    }

    /// Changes the largest object of a folder.
    async fn damage(&self, folder: &str, change: fn(&mut Vec<u8>)) {
        let largest = self.memory.list(folder).await.unwrap().into_iter().max_by_key(|one| one.bytes).unwrap();
        let mut bytes = self.memory.get(folder, &largest.name, None).await.unwrap().unwrap().to_vec();
        change(&mut bytes);
        self.memory.put(folder, &largest.name, bytes.into()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn second_backup_reads_and_sends_only_what_is_new() {
    let fixture = Fixture::new();
    let first = [("empty", 0), ("keys", LARGE), ("log/1", LARGE), ("log/2", 10)];
    let second = [("empty", 0), ("keys", LARGE), ("log/1", LARGE), ("log/2", 10), ("log/3", 1_000)];
    let (old, read, sent) = fixture.back_up(1, source(&first)).await.unwrap();
    assert!(read == 4 && sent > 2 * LARGE as u64, "{read} {sent}");
    let (new, read, sent) = fixture.back_up(1, source(&second)).await.unwrap();
    assert!(read == 3 && sent < 1_100, "{read} {sent}");
    assert!(fixture.read(&old).await.unwrap() == source(&first).pieces);
    assert!(fixture.read(&new).await.unwrap() == source(&second).pieces);
    // The same names mean other data in another cluster.
    assert_eq!(fixture.back_up(2, source(&second)).await.unwrap().1, 5);
}

#[tokio::test(start_paused = true)]
async fn many_small_pieces_share_packs_and_the_largest_piece_is_read_back() {
    let fixture = Fixture::new();
    let mut pieces: Vec<(String, Bytes)> = (0..2_000).map(|n| (format!("{n:04}"), n.to_string().into())).collect();
    pieces.push(("large".to_owned(), vec![7; PIECE_BYTES_MAX].into()));
    let (id, ..) = fixture.back_up(1, Source { pieces: pieces.clone(), ..Source::default() }).await.unwrap();
    assert_eq!(fixture.count(PACKS).await, 1);
    assert!(fixture.read(&id).await.unwrap() == pieces);
    // Its manifest is longer than what a list reads.
    assert!(fixture.repository.list(None, 1).await.unwrap()[0].summary.is_ok());
    let pieces = vec![("larger".to_owned(), vec![0; PIECE_BYTES_MAX + 1].into())];
    assert!(matches!(fixture.back_up(1, Source { pieces, ..Source::default() }).await, Err(BackupError::Refused(_))));
}

#[tokio::test(start_paused = true)]
async fn damaged_pack_is_noticed_and_the_next_backup_sends_it_again() {
    let changes: [fn(&mut Vec<u8>); 2] = [|bytes| bytes[1_000] ^= 1, |bytes| bytes.truncate(1_000)];
    for (change, needs_verification) in changes.into_iter().zip([true, false]) {
        let fixture = Fixture::new();
        let pieces = [("log/1", LARGE), ("log/2", 10)];
        let (id, ..) = fixture.back_up(1, source(&pieces)).await.unwrap();
        assert_eq!(fixture.verify(&id).await, Ok(()));
        fixture.damage(PACKS, change).await;
        assert!(matches!(fixture.read(&id).await, Err(BackupError::Damaged(_))));
        if needs_verification {
            let error = fixture.verify(&id).await.unwrap_err().to_string();
            assert!(error.contains("1 of its pieces") && error.contains("\"log/1\""), "{error}");
        }
        let (next, read, _) = fixture.back_up(1, source(&pieces)).await.unwrap();
        assert_eq!((read, fixture.verify(&next).await), (1, Ok(())));
        assert!(fixture.verify(&id).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn interruption_at_any_write_leaves_only_intact_backups_and_no_lasting_garbage() {
    let old = [("a", LARGE), ("log/1", LARGE)];
    let new = [("b", LARGE), ("c", 10), ("log/1", LARGE)];
    for changes in 0.. {
        let fixture = Fixture::new();
        fixture.back_up(1, source(&old)).await.unwrap();
        fixture.fail_after(changes);
        let written = fixture.back_up(1, source(&[("x", LARGE), ("y", 10), ("log/1", LARGE)])).await;
        let is_complete = written.is_ok() && fixture.keep_newest(1).await.is_ok();
        fixture.fail_after(usize::MAX);
        let listed = fixture.repository.list_of(1).await.unwrap();
        assert_eq!(listed[0].1.sequence, if written.is_ok() { 2 } else { 1 });
        for (id, _) in listed {
            assert_eq!(fixture.verify(&id).await, Ok(()), "after {changes} changes");
        }
        // This waits until a lock that was left behind is stale.
        let (id, ..) = fixture.back_up(1, source(&new)).await.unwrap();
        tiebeam_world::sleep(STALE_AFTER * 2).await;
        fixture.keep_newest(1).await.unwrap();
        assert_eq!((fixture.count(BACKUPS).await, fixture.count(PACKS).await, fixture.count("locks").await), (1, 3, 0));
        assert!(fixture.read(&id).await.unwrap() == source(&new).pieces);
        if is_complete {
            // A lock, two packs, a checkpoint and its removal, a manifest and the release; then a lock, and the old
            // manifest and pack.
            assert_eq!(changes, 10);
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn retention_leaves_the_backups_and_the_running_upload_of_another_cluster() {
    let fixture = Fixture::new();
    let (foreign, ..) = fixture.back_up(2, source(&[("a", LARGE)])).await.unwrap();
    fixture.back_up(1, source(&[("b", LARGE)])).await.unwrap();
    fixture.back_up(1, source(&[("c", LARGE)])).await.unwrap();
    let slow = fixture.back_up(2, Source { pause: STALE_AFTER * 4, ..source(&[("d", LARGE)]) });
    let retention = async {
        tiebeam_world::sleep(STALE_AFTER * 3).await;
        fixture.keep_newest(1).await
    };
    let (slow, retention) = tokio::join!(slow, retention);
    assert!(matches!(retention, Err(BackupError::Refused(_))));
    fixture.keep_newest(1).await.unwrap();
    assert_eq!((fixture.count(BACKUPS).await, fixture.count(PACKS).await), (3, 3));
    assert_eq!((fixture.verify(&foreign).await, fixture.verify(&slow.unwrap().0).await), (Ok(()), Ok(())));
}

#[tokio::test(start_paused = true)]
async fn backup_waits_for_retention_and_stops_when_it_cannot_renew_its_lock() {
    let fixture = Fixture::new();
    let (exclusive, _) = Lock::exclusive(&*fixture.memory).await.unwrap().unwrap();
    let retention = exclusive.hold(async {
        tiebeam_world::sleep(STALE_AFTER * 2).await;
        Ok(fixture.count(PACKS).await)
    });
    let (packs, written) = tokio::join!(retention, fixture.back_up(1, source(&[("a", 10)])));
    assert_eq!((packs, written.is_ok()), (Ok(0), true));

    fixture.fail_after(1);
    let error = fixture.back_up(1, Source { pause: STALE_AFTER, ..source(&[]) }).await.unwrap_err();
    assert!(error.to_string().contains("wasn't renewed"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn young_and_pinned_backups_stay_and_a_damaged_manifest_keeps_all_packs() {
    let fixture = Fixture::new();
    let (old, ..) = fixture.back_up(1, source(&[("a", LARGE)])).await.unwrap();
    fixture.back_up(1, source(&[("b", LARGE)])).await.unwrap();
    Retention { cluster_id: 1, count: 1, after_ms: 0 }.enforce(&fixture.repository).await.unwrap();
    fixture.memory.put(PINS, &pin_name(&old, 7), Bytes::new()).await.unwrap();
    fixture.keep_newest(1).await.unwrap();
    assert_eq!(fixture.verify(&old).await, Ok(()));
    tiebeam_world::sleep(Duration::from_millis(PIN_MS as u64 + 1)).await;
    fixture.keep_newest(1).await.unwrap();
    assert_eq!((fixture.count(BACKUPS).await, fixture.count(PACKS).await, fixture.count(PINS).await), (1, 1, 0));

    fixture.damage(BACKUPS, |bytes| bytes[20] ^= 1).await;
    assert!(fixture.repository.list(None, 1).await.unwrap()[0].summary.is_err());
    fixture.back_up(1, source(&[("c", LARGE)])).await.unwrap();
    assert!(matches!(fixture.keep_newest(1).await, Err(BackupError::Damaged(_))));
    assert_eq!(fixture.count(PACKS).await, 2);
}

#[tokio::test(start_paused = true)]
async fn lock_outlasts_an_outage_of_two_minutes() {
    let fixture = Fixture::new();
    let outage = async {
        tiebeam_world::sleep(Duration::from_secs(14)).await;
        fixture.fail_after(0);
        tiebeam_world::sleep(Duration::from_secs(125)).await;
        fixture.fail_after(usize::MAX);
    };
    let (written, ()) = tokio::join!(fixture.back_up(1, Source { pause: STALE_AFTER, ..source(&[]) }), outage);
    written.unwrap();
}

/// Lets a backup of these large pieces fail after their upload, and cleans up as the next job does.
async fn fail_backup(fixture: &Fixture, pieces: &[(&str, usize)]) {
    // A lock, the packs and a checkpoint.
    fixture.fail_after(pieces.len() + 2);
    fixture.back_up(1, source(pieces)).await.unwrap_err();
    fixture.fail_after(usize::MAX);
    tiebeam_world::sleep(STALE_AFTER * 2).await;
    fixture.keep_newest(1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn next_attempt_sends_only_what_is_not_intact_in_the_repository() {
    let fixture = Fixture::new();
    let pieces = [("a", LARGE), ("b", LARGE), ("c", LARGE)];
    fail_backup(&fixture, &pieces).await;
    fixture.damage(PACKS, |bytes| bytes.truncate(10)).await;
    let (id, _, sent) = fixture.back_up(1, source(&pieces)).await.unwrap();
    assert_eq!((sent / LARGE as u64, fixture.count(UPLOADS).await), (1, 0));
    fixture.keep_newest(1).await.unwrap();
    assert!(fixture.read(&id).await.unwrap() == source(&pieces).pieces);
}

#[tokio::test(start_paused = true)]
async fn attempt_that_was_killed_has_recorded_its_packs() {
    let fixture = Fixture::new();
    let pieces = [("a", 15 * LARGE)];
    let endless = fixture.back_up(1, Source { pause: STALE_AFTER * 2, ..source(&pieces) });
    assert!(tiebeam_world::timeout(STALE_AFTER, endless).await.is_err());
    assert_eq!(fixture.back_up(1, source(&pieces)).await.unwrap().2, 0);
}

#[tokio::test(start_paused = true)]
async fn data_of_the_last_two_failed_attempts_stays_for_a_week() {
    let fixture = Fixture::new();
    for name in ["a", "b", "c", "d"] {
        fail_backup(&fixture, &[(name, LARGE)]).await;
    }
    assert_eq!(fixture.count(PACKS).await, 2);
    tiebeam_world::sleep(Duration::from_millis(PIN_MS as u64)).await;
    fixture.keep_newest(1).await.unwrap();
    assert_eq!((fixture.count(PACKS).await, fixture.count(UPLOADS).await), (0, 0));
}

#[test]
fn only_ids_name_backups() {
    let id = new_id(1_800_000_000_123);
    assert!(id.starts_with("20270115-080000-") && is_id(&id), "{id}");
    assert!(!["", "..", "../../etc/passwd", "20270115-080000-../../ab", "20270115-080000"].into_iter().any(is_id));
}

#[test]
fn ids_sort_by_time_within_a_second() {
    assert!((0..2_000).map(|ms| new_id(1_800_000_000_000 + ms)).is_sorted());
}

#[tokio::test(start_paused = true)]
async fn outdated_backup_begins_again_without_its_pieces_but_not_for_ever() {
    let fixture = Fixture::new();
    let outdated = |times| Source { outdated: AtomicUsize::new(times), ..source(&[("a", 10)]) };
    let (id, _, _) = fixture.back_up(1, outdated(4)).await.unwrap();
    assert_eq!(fixture.read(&id).await.unwrap(), outdated(0).pieces);
    assert!(matches!(fixture.back_up(1, outdated(5)).await, Err(BackupError::Outdated(_))));
    assert_eq!(fixture.count(BACKUPS).await, 1);
}
