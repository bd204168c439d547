//! Partitions whose replicas move their batches from the log to segments.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_log::{Group, StateMachine};
use tiebeam_storage::fault::{MemDisk, Moment};
use tiebeam_topics::Offset;
use tiebeam_topics::batch::{BatchBuilder, EncodedBatch, Outcome, ProducerStamp, Record};
use tiebeam_topics::compaction::{Bounds, Cleaner};
use tiebeam_topics::fetch::{FetchError, compacted_end, read_batches};
use tiebeam_topics::hosting::{Copier, PartitionStore};
use tiebeam_topics::partition::{
    Command, Partition, Produce, Retention, USE_SEGMENTS, advance_compaction_point, append,
};
use tiebeam_topics::settings::{TopicSettings, WhenFull};
use tiebeam_wire::NodeId;

use crate::cluster::{NodeStorage, TopicReplicas, wait_until, with_timeout};
use crate::mesh::Mesh;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn at(offset: u64) -> Offset {
    Offset::ZERO.advance(offset)
}

/// Starts a node on each of `disks`, with segments of about 20 records.
async fn start(disks: &[MemDisk]) -> Option<TopicReplicas> {
    let storage = |disk: &MemDisk| NodeStorage { dir: "/node".into(), disk: Arc::new(disk.clone()) };
    let cluster = TopicReplicas::start_at(disks.iter().map(storage).collect(), 1).await.ok()?;
    let mut settings = TopicSettings::default();
    settings.segment_bytes_max = 22_000;
    cluster.settings.set(settings);
    Some(cluster)
}

async fn leader(cluster: &TopicReplicas) -> Group<Partition> {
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
    let mut all = Vec::new();
    let (mut next, end) = group.read(|partition| (partition.start(), partition.end()));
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
    // Raft puts the purge off while it tries to send those entries to the node that is away.
    with_timeout(async {
        while group.commands(200, 1).is_ok() {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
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

async fn until_off(disk: &MemDisk) {
    while !disk.is_off() {
        tiebeam_world::sleep(Duration::from_millis(1)).await;
    }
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
    let is_done = tokio::select! {
        done = work => done.is_some(),
        () = until_off(disk) => false,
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
    let group = leader(&cluster).await;
    let store = &cluster.nodes[&NODES[0]].store;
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
        let key = Some(key.into());
        let value = (bytes > 0).then(|| vec![0; bytes].into());
        group.propose(batch_of(&Record { timestamp_ms, key, value, ..Record::default() })).await.unwrap();
        assert!(group.shorten_log().await);
    };
    let mut cleaner = Cleaner::default();
    let mut settings = TopicSettings::default();
    let mut run = async |settings: &TopicSettings, now_ms, replicated| {
        let bounds = Bounds { end: Offset::MAX, replicated: at(replicated) };
        cleaner.run_if_due(&group, settings, bounds, now_ms).await.unwrap();
        records(&group).await.unwrap().iter().map(|record| record.offset.get()).collect::<Vec<_>>()
    };
    let ms = Duration::from_millis;
    settings.segment_age_max = ms(10);
    settings.compaction_lag_min = ms(100);
    settings.tombstone_retention = ms(5_000);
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
        let key = Some(key.into());
        let value = (bytes > 0).then(|| vec![0; bytes].into());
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
    let mut cleaner = Cleaner::default();
    let mut settings = TopicSettings::default();
    let lag = Duration::from_millis(100);
    settings.compaction_lag_min = lag;
    settings.compaction_lag_max = Some(lag);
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
    settings.retention.compact = true;
    settings.retention.max_bytes = Some(5_000);
    settings.when_full = WhenFull::Halt;
    cluster.settings.set(settings.clone());
    assert!(group.read(Partition::is_halted));
    Cleaner::default().run_if_due(&group, &settings, UNBOUNDED, 0).await.unwrap();
    assert!(!group.read(Partition::is_halted));
    assert!((1_000..2_000).contains(&group.read(Partition::extent).bytes));
}

/// Starts three nodes that have the records up to offset 60 in their segments. The first record is `first`.
async fn start_with_segments(disks: &[MemDisk; 3], first: bytes::Bytes) -> (TopicReplicas, Group<Partition>) {
    let cluster = start(disks).await.unwrap();
    let mut settings = TopicSettings::clone(&cluster.settings.get());
    settings.index_interval_bytes = 1_000;
    cluster.settings.set(settings);
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    group.propose(first).await.unwrap();
    publish(&group, 1..60).await;
    move_all(&cluster, 60).await;
    (cluster, group)
}

/// Lets all nodes move the records before `end` to their segments.
async fn move_all(cluster: &TopicReplicas, end: u64) {
    for node in cluster.nodes.values() {
        wait_until(&node.partitions[0], |partition| partition.end() == at(end)).await;
        assert!(node.partitions[0].shorten_log().await);
    }
}

/// Waits until no log has the entries that follow offset 60. A leader keeps them while it tries to send them.
async fn until_purged(cluster: &TopicReplicas) {
    let purged = async {
        while cluster.nodes.values().any(|node| node.partitions[0].commands(90, 1).is_ok()) {
            tiebeam_world::sleep(Duration::from_millis(5)).await;
        }
    };
    with_timeout(purged).await;
}

fn follower(group: &Group<Partition>) -> NodeId {
    *NODES.iter().find(|node| Some(**node) != group.leader()).unwrap()
}

/// Fails if the replica needs room for its deleted records beside the new ones, or takes them for lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_replica_removes_its_deleted_segments_before_it_copies() {
    let (mut cluster, group) = start_with_segments(&[(); 3].map(|()| MemDisk::new()), numbered(0)).await;
    let away = follower(&group);
    cluster.stop_node(away).await;
    publish(&group, 60..200).await;
    group.propose(Command::DeleteRecords { before: at(100) }.encode()).await.unwrap();
    move_all(&cluster, 200).await;
    until_purged(&cluster).await;
    cluster.copy_bytes_per_second = 50_000;
    cluster.start_node(away).await;
    let copy = &cluster.nodes[&away].partitions[0];
    wait_until(copy, |partition| partition.end() >= at(60)).await;
    let (segments, _) = copy.read(Partition::segments).unwrap();
    let has_copied = async {
        while segments.end() <= at(100) {
            tiebeam_world::sleep(Duration::from_millis(5)).await;
        }
    };
    with_timeout(has_copied).await;
    assert!(segments.first_end() > Some(at(100)));
    assert_eq!(segments.first_missing(at(0)..at(60)), None);
    assert_has(copy, 100..200).await;
}

fn keyed(key: &'static str, value: Option<&'static str>) -> bytes::Bytes {
    batch_of(&Record { key: Some(key.into()), value: value.map(Into::into), ..Record::default() })
}

/// Returns settings by which each run of a cleaner is due, and tombstones expire at once.
fn eager() -> TopicSettings {
    let mut settings = TopicSettings::default();
    settings.compaction_lag_max = Some(Duration::ZERO);
    settings.tombstone_retention = Duration::ZERO;
    settings
}

async fn keyed_offsets(group: &Group<Partition>) -> Vec<u64> {
    records(group)
        .await
        .unwrap()
        .iter()
        .filter(|record| record.key.is_some())
        .map(|record| record.offset.get())
        .collect()
}

/// Fails if a tombstone goes while a replica has the value: a repair could then join the two replicas' batches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tombstone_stays_until_every_replica_has_deleted_the_value() {
    let (cluster, group) = start_with_segments(&[(); 3].map(|()| MemDisk::new()), keyed("gone", Some("secret"))).await;
    group.propose(keyed("gone", None)).await.unwrap();
    publish(&group, 61..63).await;
    move_all(&cluster, 63).await;
    let mut cleaners = [Cleaner::default(); 3];
    let mut run = async |number: usize, now_ms| {
        let replica = &cluster.nodes[&NODES[number]].partitions[0];
        let bounds = Bounds { end: Offset::MAX, replicated: compacted_end(&cluster.mesh, &NODES, group.id()).await };
        cleaners[number].run_if_due(replica, &eager(), bounds, now_ms).await.unwrap();
        keyed_offsets(replica).await
    };
    assert_eq!([run(1, 0).await, run(2, 0).await], [[60], [60]]);
    publish(&group, 63..70).await;
    move_all(&cluster, 70).await;
    assert_eq!([run(1, 1).await, run(2, 1).await], [[60], [60]], "the first replica still has the value");
    assert_eq!(run(0, 1).await, [60]);
    assert!(run(1, 2).await.is_empty());
    assert_eq!(compacted_end(&cluster.mesh, &[NODES[0], NodeId(9)], group.id()).await, Offset::ZERO);
}

/// Fails if a replica with an older copy of its disk keeps a value whose tombstone the others have removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outdated_replica_replaces_its_segments_before_it_takes_compacted_ones() {
    let disks = [(); 3].map(|()| MemDisk::new());
    let (mut cluster, group) = start_with_segments(&disks, keyed("gone", Some("secret"))).await;
    let away = follower(&group);
    cluster.stop_node(away).await;
    publish(&group, 60..100).await;
    group.propose(keyed("gone", None)).await.unwrap();
    publish(&group, 101..160).await;
    move_all(&cluster, 160).await;
    until_purged(&cluster).await;
    for replica in cluster.nodes.values().map(|node| &node.partitions[0]) {
        let mut cleaner = Cleaner::default();
        for now_ms in 0..2 {
            cleaner.run_if_due(replica, &eager(), UNBOUNDED, now_ms).await.unwrap();
        }
        assert!(keyed_offsets(replica).await.is_empty());
    }
    cluster.start_node(away).await;
    let copy = &cluster.nodes[&away].partitions[0];
    wait_until(copy, |partition| partition.end() == at(160)).await;
    let offsets = async |copy: Group<Partition>| {
        records(&copy).await.unwrap().iter().map(|record| record.offset.get()).collect::<Vec<_>>()
    };
    let expected: Vec<u64> = (1..100).chain(101..160).collect();
    assert_eq!(offsets(copy.clone()).await, expected);
    cluster.stop_node(away).await;
    cluster.start_node(away).await;
    assert_eq!(offsets(cluster.nodes[&away].partitions[0].clone()).await, expected);
}

/// Compacts all replicas but the first, which so resembles an older copy of its disk. Then stores the compaction point.
async fn compact_all_but_the_first(cluster: &TopicReplicas) {
    let mut settings = TopicSettings::clone(&cluster.settings.get());
    settings.retention.compact = true;
    cluster.settings.set(settings);
    for node in &NODES[1..] {
        let mut cleaner = Cleaner::default();
        for now_ms in 0..2 {
            cleaner.run_if_due(&cluster.nodes[node].partitions[0], &eager(), UNBOUNDED, now_ms).await.unwrap();
        }
    }
    let group = leader(cluster).await;
    let point = compacted_end(&cluster.mesh, &NODES[1..], group.id()).await;
    group.propose(advance_compaction_point(point)).await.unwrap();
    for node in cluster.nodes.values() {
        wait_until(&node.partitions[0], |partition| partition.compaction_point() == point).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repair_from_or_of_an_outdated_replica_brings_no_deleted_key_back() {
    let disks = [(); 3].map(|()| MemDisk::new());
    let (cluster, group) = start_with_segments(&disks, keyed("gone", Some("secret"))).await;
    group.propose(keyed("gone", None)).await.unwrap();
    publish(&group, 61..100).await;
    move_all(&cluster, 100).await;
    compact_all_but_the_first(&cluster).await;

    let current = &cluster.nodes[&NODES[1]];
    disks[1].flip_bit(&segment_files(&disks[1])[0], 50_000);
    assert!(records(&current.partitions[0]).await.is_err());
    let error = current.copier.repair(&current.partitions[0], &NODES[..1]).await.unwrap_err();
    assert_eq!(error.to_string(), "no replica that answers is compacted up to offset 99 yet");
    current.copier.repair(&current.partitions[0], &[NODES[0], NODES[2]]).await.unwrap();
    assert!(keyed_offsets(&current.partitions[0]).await.is_empty());

    // The outdated replica loses the tombstone, and keeps the value.
    let outdated = &cluster.nodes[&NODES[0]];
    for file in &segment_files(&disks[0])[1..] {
        disks[0].flip_bit(file, 500);
    }
    while records(&outdated.partitions[0]).await.is_err() {
        assert!(outdated.copier.repair(&outdated.partitions[0], &NODES[1..2]).await.unwrap().is_some());
    }
    assert!(keyed_offsets(&outdated.partitions[0]).await.is_empty());
    assert_eq!(records(&outdated.partitions[0]).await.unwrap().len(), 98);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_transactions_are_forgotten_only_where_their_records_are_gone() {
    let (cluster, group) = start_with_segments(&[(); 3].map(|()| MemDisk::new()), numbered(0)).await;
    let topics = cluster.topics();
    for number in 0..20_u8 {
        let mut builder = BatchBuilder::default();
        builder.push(&Record::new("aborted").with_key("a")).unwrap();
        let batch = builder.build(Some(ProducerStamp { id: 7, epoch: 0, base_sequence: number.into() })).unwrap();
        let produce = Produce { transaction: u64::from(number) + 1, ..Produce::default() };
        for batch in [EncodedBatch::from(batch.in_transaction()), EncodedBatch::marker(7, 0, Outcome::Abort, 5)] {
            topics.produce(&cluster.topic.partitions[0], produce, &[batch], Duration::from_secs(60)).await.unwrap();
        }
    }
    publish(&group, 100..101).await;
    move_all(&cluster, 101).await;
    compact_all_but_the_first(&cluster).await;
    let sizes = NODES.map(|node| cluster.nodes[&node].partitions[0].read(|partition| partition.snapshot().len()));
    assert_eq!(sizes[0] - sizes[1], 20 * 9, "each of these transactions takes 9 bytes of a snapshot");
    for node in cluster.nodes.values() {
        assert!(keyed_offsets(&node.partitions[0]).await.is_empty());
    }
}

/// Fails if a repair needs a replica whose whole segment is intact.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_with_damage_in_different_batches_repair_each_other() {
    let disks = [(); 3].map(|()| MemDisk::new());
    let (cluster, _) = start_with_segments(&disks, numbered(0)).await;
    for (disk, byte) in disks.iter().zip([2_500, 18_500, 10_500]) {
        disk.flip_bit(&segment_files(disk)[0], 8 * byte);
    }
    for (own, others) in [(0, &NODES[1..2]), (1, &[NODES[2], NODES[0]][..])] {
        let node = &cluster.nodes[&NODES[own]];
        assert!(records(&node.partitions[0]).await.is_err());
        assert!(node.copier.repair(&node.partitions[0], others).await.unwrap().is_some());
        assert_has(&node.partitions[0], 0..60).await;
    }
}

#[tokio::test]
async fn file_that_can_not_be_removed_is_named_and_the_others_go() {
    let disk = MemDisk::new();
    let paths =
        ["a/0/0-100-0.index", "a/0/0-100-0.log", "b/0/0-101-0.log"].map(|name| PathBuf::from("/topics").join(name));
    paths.iter().for_each(|path| disk.put(path, b"bytes"));
    let store = PartitionStore::new(Arc::new(disk.clone()), "/topics", Copier::new(Arc::new(Mesh::default()), 1));
    disk.fail_at(disk.operations().len());
    let error = store.remove(|_| true).unwrap_err().to_string();
    assert!(error.starts_with("/topics/a/0/0-100-0.index: "), "{error}");
    assert_eq!(disk.paths(), paths[..1]);
}

/// A file that appears behind the store's back shows whether it has listed that directory again.
#[tokio::test]
async fn only_the_first_removal_lists_the_directories_of_other_groups() {
    let disk = MemDisk::new();
    let [known, unknown] = ["a/0/0-100-0.log", "b/0/0-100-0.log"].map(|name| PathBuf::from("/topics").join(name));
    disk.put(&known, b"bytes");
    let store = PartitionStore::new(Arc::new(disk.clone()), "/topics", Copier::new(Arc::new(Mesh::default()), 1));
    store.remove(|_| false).unwrap();
    disk.put(&unknown, b"bytes");
    store.remove(|_| true).unwrap();
    assert_eq!(disk.paths(), [unknown]);
}

/// Fails if a size limit deletes the records of a topic that was compacted, because of bytes that are gone already.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn size_limit_counts_only_what_compaction_has_left() {
    let cluster = start(&[MemDisk::new()]).await.unwrap();
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    for key in ["a", "b", "b", "b", "b", "b", "b", "c"] {
        put_all(&group, &[(0, key, 600_000)]).await;
    }
    let expired = |max_bytes| {
        let limit = Retention { max_bytes: Some(max_bytes), ..Retention::default() };
        group.read(|partition| partition.expired(limit, 0))
    };
    assert_eq!(expired(2_000_000), Some(at(6)));
    Cleaner::default().run_if_due(&group, &eager(), UNBOUNDED, 0).await.unwrap();
    assert_eq!([2_000_000, 1_500_000].map(expired), [None, Some(at(2))]);
}

/// Fails if a batch counts as freed while it moves from the log to a segment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn size_limit_deletes_the_same_records_while_batches_move() {
    let cluster = start(&[MemDisk::new()]).await.unwrap();
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    let limit = Retention { max_bytes: Some(2_000_000), ..Retention::default() };
    // Records are deleted in pairs, and one pair fits into the limit.
    for end in (4..=32).step_by(2) {
        while group.read(Partition::end) < at(end) {
            put_all(&group, &[(0, "a", 600_000)]).await;
        }
        check_while_batches_move(&group, |partition| assert_eq!(partition.expired(limit, 0), Some(at(end - 2)))).await;
    }
}

/// Fails if a batch counts twice while it moves, which would halt a compacted partition below its limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn size_of_a_compacted_partition_stays_the_same_while_batches_move() {
    let cluster = start(&[MemDisk::new()]).await.unwrap();
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    for _ in 0..5 {
        put_all(&group, &[(0, "a", 600_000)]).await;
    }
    Cleaner::default().run_if_due(&group, &eager(), UNBOUNDED, 0).await.unwrap();
    for kept in 2..16 {
        put_all(&group, &[(0, "b", 600_000)]).await;
        check_while_batches_move(&group, |partition| assert_eq!(partition.extent().bytes / 600_000, kept)).await;
    }
}

/// Moves all batches to segments, and meanwhile runs `check` without a pause, to see states that last microseconds.
async fn check_while_batches_move(group: &Group<Partition>, check: impl Fn(&Partition)) {
    let mover = group.clone();
    let moving = tiebeam_world::spawn("mover", async move { mover.shorten_log().await });
    while !moving.is_finished() {
        group.read(&check);
    }
    assert!(moving.await.unwrap());
    assert_eq!(group.read(Partition::unmoved), None);
    group.read(&check);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamp_from_the_future_delays_compaction_only_by_the_lag() {
    let cluster = start(&[MemDisk::new()]).await.unwrap();
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    for record in [(i64::MAX / 2, "a", 1), (0, "b", 1), (0, "b", 1)] {
        put_all(&group, &[record]).await;
    }
    let mut cleaner = Cleaner::default();
    let mut settings = eager();
    settings.compaction_lag_min = Duration::from_millis(100);
    for (now_ms, expected) in [(1_000, &[0, 1, 2][..]), (1_100, &[0, 1, 2]), (1_101, &[0, 2])] {
        cleaner.run_if_due(&group, &settings, UNBOUNDED, now_ms).await.unwrap();
        assert_eq!(keyed_offsets(&group).await, expected);
    }
}

/// Returns the command that appends a record of 6 kB, which is large for segments of 22 kB. Every second one has
/// the form that compressed batches and those above 1 MiB need.
fn large(offset: u64) -> bytes::Bytes {
    const APPEND_ALL: u8 = 4;
    let record = Record { timestamp_ms: offset.cast_signed(), ..Record::new(vec![b'A' + offset as u8; 6_000]) };
    let mut command = batch_of(&record).to_vec();
    if offset % 2 == 1 {
        command[0] = APPEND_ALL;
    }
    command.into()
}

/// Returns in how many files the large record at `offset` is. A file with two names counts once.
fn copies(disk: &MemDisk, offset: u64) -> usize {
    let value = vec![b'A' + offset as u8; 6_000];
    let files = disk.paths().into_iter().filter_map(|path| disk.contents(path));
    files.filter(|file| file.windows(value.len()).any(|part| part == value)).collect::<BTreeSet<_>>().len()
}

/// Fails if a run of large batches is copied from the log, or if a segment serves a batch that the partition refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_batches_are_written_once_on_each_replica() {
    let disks = [(); 3].map(|()| MemDisk::new());
    let mut cluster = start(&disks).await.unwrap();
    let group = leader(&cluster).await;
    group.propose(USE_SEGMENTS).await.unwrap();
    let refused = {
        let mut batch = BatchBuilder::default();
        batch.push(&Record::new(vec![0; 6_000])).unwrap();
        append(&batch.build(Some(ProducerStamp { id: 7, epoch: 0, base_sequence: 5 })).unwrap())
    };
    for offset in 0..20 {
        if offset == 16 {
            group.propose(refused.clone()).await.unwrap();
        }
        group.propose(large(offset)).await.unwrap();
        for node in cluster.nodes.values() {
            wait_until(&node.partitions[0], |partition| partition.end() > at(offset)).await;
            assert!(node.partitions[0].shorten_log().await);
        }
    }
    for disk in &disks {
        assert_eq!((3..16).map(|offset| copies(disk, offset)).collect::<Vec<_>>(), [1; 13]);
        assert!(segment_files(disk).len() <= 9, "segments grow in place: {:?}", segment_files(disk));
    }
    for node in NODES {
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
        assert_has(&cluster.nodes[&node].partitions[0], 0..20).await;
    }
}

/// Fails if a batch is acknowledged before its blob is durable, or if the log drops a file before a segment has it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_loss_at_every_moment_of_large_batches_keeps_the_records() {
    for cut in 0.. {
        let disk = MemDisk::new();
        let mut acknowledged = 0;
        let cluster = start(std::slice::from_ref(&disk)).await.unwrap();
        let group = leader(&cluster).await;
        group.propose(USE_SEGMENTS).await.unwrap();
        disk.cut_power_at(disk.operations().len() + cut, Moment::After);
        let work = async {
            while acknowledged < 8 && group.propose(large(acknowledged)).await.is_ok() {
                acknowledged += 1;
                if acknowledged % 2 == 0 && !group.shorten_log().await {
                    break;
                }
            }
        };
        tokio::select! {
            () = work => {}
            () = until_off(&disk) => {}
        }
        let is_done = !disk.is_off();
        cluster.nodes[&NODES[0]].groups.stop().await;
        for crash in 0..2 {
            let mut cluster = start(&[disk.crash(2 * cut as u64 + crash)]).await.expect("a power loss is not damage");
            let group = leader(&cluster).await;
            group.propose(USE_SEGMENTS).await.unwrap();
            let end = group.read(Partition::end).get();
            assert!((acknowledged..=acknowledged + 1).contains(&end), "cut {cut}: {end} of {acknowledged} records");
            group.propose(large(end)).await.unwrap();
            assert!(group.shorten_log().await);
            assert_has(&group, 0..end + 1).await;
            cluster.stop_node(NODES[0]).await;
        }
        if is_done {
            return assert!(disk.paths().iter().any(|path| path.extension().is_some_and(|end| end == "blob")));
        }
    }
}
