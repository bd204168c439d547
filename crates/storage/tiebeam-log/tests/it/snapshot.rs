use std::sync::{Condvar, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::{CommandsError, GroupConfig, NeededLog, RestoreError, Snapshots, StateMachine, testkit};

use crate::cluster::{Cluster, Journal, NODES, command, quick, states};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Fails if a snapshot loses entries, if a restart applies them twice, or if a replica that was away for long can't
/// catch up after the entries were purged.
#[tokio::test]
async fn lagging_replica_catches_up_from_a_snapshot() {
    let config = GroupConfig { snapshots: Snapshots::Every(40), entries_kept: 5, ..quick() };
    let mut cluster = Cluster::start(config).await;
    let (client, route) = cluster.client();

    let leader = cluster.leader().await;
    let away = NODES.into_iter().find(|n| *n != leader).unwrap();
    cluster.stop_node(away).await;
    for value in 0..200 {
        client.propose(&route, command(value), TIMEOUT).await.unwrap();
    }

    let leader = cluster.leader().await;
    // Purging follows the snapshot in the background.
    while !matches!(cluster.nodes[&leader].group.commands(0, 1), Err(CommandsError::Purged { .. })) {
        tiebeam_world::sleep(Duration::from_millis(20)).await;
    }

    cluster.start_node(away).await;
    client.propose(&route, command(200), TIMEOUT).await.unwrap();
    cluster.settled().await;
    for state in states(&cluster) {
        assert_eq!(state, (0..=200).collect::<Vec<u64>>());
    }

    for node in NODES {
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
    }
    client.propose(&route, command(201), TIMEOUT).await.unwrap();
    cluster.leader().await;
    cluster.settled().await;
    for state in states(&cluster) {
        assert_eq!(state, (0..=201).collect::<Vec<u64>>());
    }
}

/// A journal that takes long to encode.
#[derive(Debug, Default)]
struct SlowJournal(Journal);

/// Whether slow journals may be encoded.
static MAY_WRITE: (Mutex<bool>, Condvar) = (Mutex::new(false), Condvar::new());

impl StateMachine for SlowJournal {
    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        self.0.apply(index, command)
    }

    fn query(&self, request: &[u8]) -> Bytes {
        self.0.query(request)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn freeze(&self) -> impl FnOnce() -> Vec<u8> + Send + use<> {
        let frozen = self.0.clone();
        move || {
            let (may, changed) = &MAY_WRITE;
            let waited = changed.wait_timeout_while(may.lock().unwrap(), TIMEOUT, |may| !*may).unwrap();
            assert!(!waited.1.timed_out(), "commands were blocked while the snapshot was written");
            frozen.snapshot()
        }
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }
}

/// Encoding a store of a million keys takes a second. If that blocked the replica, no writes would be accepted
/// meanwhile, and the leader would miss its heartbeats.
#[tokio::test]
async fn commands_are_applied_while_a_snapshot_is_written() {
    let config = GroupConfig { snapshots: Snapshots::Every(40), entries_kept: 5, ..quick() };
    let mut cluster = testkit::Cluster::<SlowJournal>::start(config).await;
    let (client, route) = cluster.client();

    for value in 0..200 {
        client.propose(&route, command(value), TIMEOUT).await.unwrap();
    }

    *MAY_WRITE.0.lock().unwrap() = true;
    MAY_WRITE.1.notify_all();
    let node = cluster.leader().await;
    while !matches!(cluster.nodes[&node].group.commands(0, 1), Err(CommandsError::Purged { .. })) {
        tiebeam_world::sleep(Duration::from_millis(20)).await;
    }

    cluster.stop_node(node).await;
    cluster.start_node(node).await;
    client.propose(&route, command(200), TIMEOUT).await.unwrap();
    cluster.settled().await;
    let seen = cluster.nodes[&node].group.read(|state| state.0.seen.clone());
    assert_eq!(seen, (0..=200).collect::<Vec<u64>>(), "later commands did not change the frozen state");
}

/// Holds the last command only, whatever its size.
#[derive(Debug, Default)]
struct Register(Bytes);

impl StateMachine for Register {
    fn apply(&mut self, _: u64, command: &Bytes) -> Bytes {
        self.0 = command.clone();
        Bytes::new()
    }

    fn query(&self, _: &[u8]) -> Bytes {
        self.0.clone()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0 = Bytes::copy_from_slice(snapshot);
        Ok(())
    }
}

/// Fails if only the number of entries counts: a single value that is written repeatedly would fill the disk.
#[tokio::test]
async fn log_stays_in_proportion_to_the_state_whatever_the_size_of_commands() {
    let config = GroupConfig { snapshot_log_bytes: 1 << 20, log_bytes_kept: 1 << 19, ..quick() };
    let cluster = testkit::Cluster::<Register>::start(config).await;
    let (client, route) = cluster.client();
    for value in 0..40 {
        client.propose(&route, vec![value; 1 << 17].into(), TIMEOUT).await.unwrap();
    }
    cluster.settled().await;
    for node in cluster.nodes.values() {
        // The entries that make a snapshot due, those that the log keeps behind it, and one more of each.
        let kept = 8 + 4 + 2;
        while node.group.commands(node.group.applied() - kept - 1, 1).is_ok() {
            tiebeam_world::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Counts its commands. Its log is its data, so nothing is purged.
#[derive(Debug, Default)]
struct Ledger {
    commands: u64,
    /// The number of commands applied since the start.
    applied: u64,
}

impl StateMachine for Ledger {
    fn apply(&mut self, _: u64, _: &Bytes) -> Bytes {
        self.commands += 1;
        self.applied += 1;
        Bytes::new()
    }

    fn query(&self, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn needed_log(&self) -> NeededLog {
        NeededLog::Everything
    }

    fn snapshot(&self) -> Vec<u8> {
        self.commands.to_le_bytes().to_vec()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        *self = Self { commands: u64::from_le_bytes(snapshot.try_into().unwrap()), applied: 0 };
        Ok(())
    }
}

/// Fails if a start applies the whole log again, or counts a command twice or not at all.
#[tokio::test]
async fn start_continues_from_a_checkpoint_where_the_log_is_the_data() {
    let config = GroupConfig { snapshots: Snapshots::Every(20), snapshot_log_bytes: 1_000, ..quick() };
    let mut cluster = testkit::Cluster::<Ledger>::start(config).await;
    let (client, route) = cluster.client();
    let node = NODES[0];
    let mut sent = 0;

    let continued = async {
        loop {
            for _ in 0..100 {
                client.propose(&route, vec![7; 100].into(), TIMEOUT).await.unwrap();
                sent += 1;
            }

            cluster.settled().await;
            cluster.stop_node(node).await;
            cluster.start_node(node).await;
            client.propose(&route, vec![7; 100].into(), TIMEOUT).await.unwrap();
            sent += 1;
            cluster.settled().await;

            let (commands, applied) = cluster.nodes[&node].group.read(|state| (state.commands, state.applied));
            assert_eq!(commands, sent);
            // The checkpoint is written in the background, so the first restart may find none.
            if applied < commands {
                return;
            }
        }
    };

    tiebeam_world::timeout(TIMEOUT, continued).await.expect("checkpoints are written and used");
}
