//! Partitions whose replicas move their batches from the log to segments.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_log::Group;
use tiebeam_storage::fault::{MemDisk, Moment};
use tiebeam_topics::Offset;
use tiebeam_topics::batch::{BatchBuilder, Record};
use tiebeam_topics::compaction::{Bounds, Cleaner};
use tiebeam_topics::fetch::{FetchError, read_batches};
use tiebeam_topics::partition::{Command, Partition, USE_SEGMENTS, append};
use tiebeam_topics::settings::{TopicSettings, WhenFull};
use tiebeam_wire::NodeId;

use crate::cluster::{Cluster, NodeStorage, wait_until, with_timeout};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn at(offset: u64) -> Offset {
    Offset::ZERO.advance(offset)
}

/// Starts a node on each of `disks`, with segments of about 20 records.
async fn start(disks: &[MemDisk]) -> Option<Cluster> {
    let storage = |disk: &MemDisk| NodeStorage { dir: "/node".into(), disk: Arc::new(disk.clone()) };
    let cluster = Cluster::start_at(disks.iter().map(storage).collect(), 1).await.ok()?;
    let mut settings = TopicSettings::default();
    settings.segment_bytes_max = 22_000;
    cluster.settings.set(settings);
    Some(cluster)
}

async fn leader(cluster: &Cluster) -> Group<Partition> {
    cluster.nodes[&with_timeout(cluster.leader(0)).await].partitions[0].clone()
}

fn batch_of(record: &Record) -> bytes::Bytes {
    let mut batch = BatchBuilder::default();
    batch.push(record).unwrap();
    append(&batch.build(None).unwrap())
}

/// Returns the command that appends a record of 1 kB, which has its offset as its timestamp.
fn numbered(offset: u64) -> bytes::Bytes {
    batch_of(&Record { timestamp_ms: offset.cast_signed(), ..Record::new(vec![offset as u8; 1_000]) })
}

async fn publish(group: &Group<Partition>, offsets: Range<u64>) {
    for offset in offsets {
        group.propose(numbered(offset)).await.unwrap();
    }
}

/// Returns all records that the replica keeps.
async fn records(group: &Group<Partition>) -> Result<Vec<Record>, FetchError> {
    let (mut all, (mut next, end)) = (Vec::new(), group.read(|partition| (partition.start(), partition.end())));
    while next < end {
        let batches = read_batches(group, next, 10_000).await?;
        all.extend(batches.iter().flat_map(|batch| batch.records()).filter(|record| record.offset >= next));
        next = batches.last().unwrap().end_offset();
    }
    Ok(all)
}

async fn assert_has(group: &Group<Partition>, offsets: Range<u64>) {
    wait_until(group, |partition| (partition.start()..partition.end()) == (at(offsets.start)..at(offsets.end))).await;
    let read = records(group).await.unwrap();
    let read: Vec<_> = read.iter().map(|record| (record.offset.get(), record.timestamp_ms.cast_unsigned())).collect();
    assert_eq!(read, offsets.map(|offset| (offset, offset)).collect::<Vec<_>>());
}

fn segment_files(disk: &MemDisk) -> Vec<PathBuf> {
    let is_segment = |path: &PathBuf| path.starts_with("/node/topics/timber/0") && path.extension().unwrap() == "log";
    disk.paths().into_iter().filter(is_segment).collect()
}

/// Fails if the log keeps the records, if a replica that was away gets a snapshot without them or faster than its
/// limit, or if it gets records that were deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_replica_copies_the_segments_at_its_rate_before_it_continues() {
    let disks = [(); 3].map(|()| MemDisk::new());
    let mut cluster = start(&disks).await.unwrap();
    let group = leader(&cluster).await;
    publish(&group, 0..30).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    let away = *NODES.iter().find(|node| Some(**node) != group.leader()).unwrap();
    cluster.stop_node(away).await;
    publish(&group, 30..400).await;
    group.propose(Command::DeleteRecords { before: at(100) }.encode()).await.unwrap();
    assert!(group.shorten_log().await);
    assert!(group.commands(200, 1).is_err(), "the log is purged");
    assert_has(&group, 100..400).await;

    cluster.copy_bytes_per_second = 100_000;
    let began = tiebeam_world::now();
    cluster.start_node(away).await;
    let copy = &cluster.nodes[&away].partitions[0];
    assert_has(copy, 100..400).await;
    assert!(
        tiebeam_world::now().since(began) > Duration::from_secs(2),
        "320 kB were copied, the last 100 kB on credit"
    );
    assert!(copy.read(|partition| partition.segments().unwrap().0.bytes()) < 360_000);
    publish(&leader(&cluster).await, 400..410).await;
    assert_has(copy, 100..410).await;
}

/// Fails if a reader gets damaged records or skips them, or if the replica doesn't get them back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_and_lost_segments_are_copied_again() {
    let disks = [(); 3].map(|()| MemDisk::new());
    let cluster = start(&disks).await.unwrap();
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    publish(&group, 0..100).await;
    let node = &cluster.nodes[&NODES[0]];
    let own = &node.partitions[0];
    wait_until(own, |partition| partition.end() == at(100)).await;
    assert!(own.shorten_log().await);
    let files = segment_files(&disks[0]);
    disks[0].flip_bit(&files[1], 50_000);
    disks[0].lose(&files[3]);
    assert_eq!(cluster.read(0, 100).await.len(), 100, "readers ask another replica");

    for _ in 0..2 {
        assert!(matches!(records(own).await, Err(FetchError::Segment(_))));
        assert!(node.copier.repair(own, &[]).await.is_err());
        assert!(node.copier.repair(own, &NODES[1..]).await.unwrap().is_some());
    }
    assert_eq!(node.copier.repair(own, &NODES[1..]).await.unwrap(), None);
    assert_has(own, 0..100).await;
    assert_eq!(segment_files(&disks[0]).len(), files.len());
}

/// Takes over `disk` with 50 records in its log, moves them to segments and deletes ten. Returns whether it completed.
async fn migrate(disk: &MemDisk) -> bool {
    let Some(cluster) = start(std::slice::from_ref(disk)).await else { return false };
    let node = &cluster.nodes[&NODES[0]];
    let group = &node.partitions[0];
    let work = async {
        group.wait_until_leader().await;
        group.propose(USE_SEGMENTS).await.ok()?;
        group.shorten_log().await.then_some(())?;
        group.propose(Command::DeleteRecords { before: at(25) }.encode()).await.ok()?;
        group.read(Partition::segments)?.0.remove_before(at(25)).ok()
    };
    let power_lost = async {
        while !disk.is_off() {
            tiebeam_world::sleep(Duration::from_millis(1)).await;
        }
    };
    let is_done = tokio::select! {
        done = work => done.is_some(),
        () = power_lost => false,
    };
    node.groups.stop().await;
    is_done && !disk.is_off()
}

/// Fails if the log is purged before its records are durable in segments, or if an interrupted migration doesn't
/// continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_loss_at_every_moment_of_a_migration_keeps_the_records() {
    let old = MemDisk::new();
    let mut cluster = start(std::slice::from_ref(&old)).await.unwrap();
    publish(&leader(&cluster).await, 0..50).await;
    cluster.stop_node(NODES[0]).await;
    for cut in 0.. {
        let disk = old.crash(0);
        disk.cut_power_at(cut, Moment::After);
        let is_done = migrate(&disk).await;
        let mut cluster = start(&[disk.crash(cut as u64)]).await.expect("a power loss is not damage");
        let group = leader(&cluster).await;
        let first = group.read(Partition::start).get();
        assert!(first == 25 || (first == 0 && !is_done), "cut {cut}: the start is {first}");
        assert_has(&group, first..50).await;
        group.propose(USE_SEGMENTS).await.unwrap();
        assert!(group.shorten_log().await && group.read(Partition::unmoved).is_none());
        assert_has(&group, first..50).await;
        cluster.stop_node(NODES[0]).await;
        if is_done {
            return assert!(cut > 15, "only {cut} operations");
        }
    }
}

/// Fails if a new topic serves the segments of a deleted one with its name, or if those stay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_removes_the_files_of_its_group_alone() {
    let disk = MemDisk::new();
    let cluster = start(std::slice::from_ref(&disk)).await.unwrap();
    let (group, store) = (leader(&cluster).await, &cluster.nodes[&NODES[0]].store);
    group.propose(USE_SEGMENTS).await.unwrap();
    publish(&group, 0..5).await;
    assert!(group.shorten_log().await);
    store.remove(|other| other != group.id()).unwrap();
    assert_has(&group, 0..5).await;
    store.remove(|deleted| deleted == group.id()).unwrap();
    publish(&group, 5..6).await;
    assert!(!group.shorten_log().await, "a replica that still runs writes no new file");
    assert!(!disk.paths().iter().any(|path| path.starts_with("/node/topics")));
}

/// Checks each setting of the cleaner by the records that remain.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_follows_its_lags_its_ratio_and_the_retention_of_tombstones() {
    let cluster = start(&[MemDisk::new()]).await.unwrap();
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    let put = async |timestamp_ms, key: &'static str, bytes: usize| {
        let (key, value) = (Some(key.into()), (bytes > 0).then(|| vec![0; bytes].into()));
        group.propose(batch_of(&Record { timestamp_ms, key, value, ..Record::default() })).await.unwrap();
        assert!(group.shorten_log().await);
    };
    let (mut cleaner, mut settings) = (Cleaner::default(), TopicSettings::default());
    let mut run = async |settings: &TopicSettings, now_ms, replicated| {
        let bounds = Bounds { end: Offset::MAX, replicated: at(replicated) };
        cleaner.run_if_due(&group, settings, bounds, now_ms).await.unwrap();
        records(&group).await.unwrap().iter().map(|record| record.offset.get()).collect::<Vec<_>>()
    };
    let ms = Duration::from_millis;
    (settings.segment_age_max, settings.compaction_lag_min, settings.tombstone_retention) =
        (ms(10), ms(100), ms(5_000));
    for (timestamp_ms, key, bytes) in [(0, "a", 1), (0, "a", 9_000), (0, "b", 1), (1_000, "b", 0), (1_000, "c", 1)] {
        put(timestamp_ms, key, bytes).await;
    }
    assert_eq!(run(&settings, 1_000, 9).await, [0, 1, 2, 3, 4], "the segment isn't old yet");
    assert_eq!(run(&settings, 1_010, 9).await, [1, 2, 3, 4], "the deletion of b is too young to count");
    for now_ms in [1_200, 1_900] {
        assert_eq!(run(&settings, now_ms, 9).await, [1, 2, 3, 4], "too little is new");
    }
    settings.compaction_lag_max = Some(ms(500));
    assert_eq!(run(&settings, 2_000, 9).await, [1, 3, 4], "it has waited too long");
    assert_eq!(run(&settings, 7_000, 9).await, [1, 3, 4], "the deletion is retained");
    assert_eq!(run(&settings, 7_001, 3).await, [1, 3, 4], "a replica lacks it");
    assert_eq!(run(&settings, 7_002, 9).await, [1, 4]);
}

/// Appends one batch of records with these timestamps, keys and sizes. A size of 0 deletes the key.
async fn put_all(group: &Group<Partition>, records: &[(i64, &'static str, usize)]) {
    let mut batch = BatchBuilder::default();
    for &(timestamp_ms, key, bytes) in records {
        let (key, value) = (Some(key.into()), (bytes > 0).then(|| vec![0; bytes].into()));
        batch.push(&Record { timestamp_ms, key, value, ..Record::default() }).unwrap();
    }
    group.propose(append(&batch.build(None).unwrap())).await.unwrap();
}

const UNBOUNDED: Bounds = Bounds { end: Offset::MAX, replicated: Offset::MAX };

/// Fails if a value outlives `max.compaction.lag.ms` because a young record is near it, or because it or its deletion
/// is in the last batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_value_is_erased_as_soon_as_its_deletion_is_old_enough() {
    let cluster = start(&[MemDisk::new()]).await.unwrap();
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    let (mut cleaner, mut settings, lag) = (Cleaner::default(), TopicSettings::default(), Duration::from_millis(100));
    (settings.compaction_lag_min, settings.compaction_lag_max) = (lag, Some(lag));
    let mut run = async |now_ms| {
        let has_run = cleaner.run_if_due(&group, &settings, UNBOUNDED, now_ms).await.unwrap().is_some();
        (has_run, records(&group).await.unwrap().iter().map(|record| record.offset.get()).collect::<Vec<_>>())
    };
    for record in [(0, "a", 1), (0, "a", 0), (1_000, "b", 1)] {
        put_all(&group, &[record]).await;
    }
    assert_eq!(run(1_000).await, (true, vec![1, 2]));
    put_all(&group, &[(1_000, "c", 1), (1_000, "c", 0), (2_000, "b", 0)]).await;
    assert_eq!(run(2_000).await, (true, vec![1, 2, 4, 5]), "the deletion of b is too young");
    assert_eq!(run(3_000).await, (true, vec![1, 4, 5]));
    assert_eq!(run(4_000).await, (false, vec![1, 4, 5]));
}

/// Fails if bytes that compaction has removed count against the limit, or if a halt keeps compaction from running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_ends_the_halt_of_a_partition() {
    let cluster = start(&[MemDisk::new()]).await.unwrap();
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    for _ in 0..5 {
        put_all(&group, &[(0, "a", 1_000)]).await;
    }
    let mut settings = TopicSettings::default();
    (settings.retention.compact, settings.retention.max_bytes, settings.when_full) =
        (true, Some(5_000), WhenFull::Halt);
    cluster.settings.set(settings.clone());
    assert!(group.read(Partition::is_halted));
    Cleaner::default().run_if_due(&group, &settings, UNBOUNDED, 0).await.unwrap();
    assert!(!group.read(Partition::is_halted));
    assert!((1_000..2_000).contains(&group.read(Partition::extent).bytes));
}
