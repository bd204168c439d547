//! Tests the proposer with several entries in flight.

use std::future::pending;

use futures::future::join_all;
use tiebeam_log::StateMachine;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::ClusterClock;

use super::*;
use crate::partition::Partition;
use crate::replica::{PendingReply, Serve};

const COMMIT_TIME: Duration = Duration::from_millis(20);

/// A log whose commits take [`COMMIT_TIME`].
#[derive(Clone, Default)]
struct SlowLog(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    partition: Partition,
    /// The ids that each committed entry starts.
    entries: Vec<Vec<String>>,
    appends: usize,
    /// The append that has a fault, from 1.
    fault: Option<(usize, Fault)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Refused,
    /// The entry is committed, but its reply is an error.
    ReplyLost,
    /// Neither the entry nor any that is appended after it is committed.
    Truncated,
}

impl State {
    fn commit(&mut self, command: &Bytes) -> Bytes {
        let operations = Operation::decode_all(command).unwrap();
        self.entries.push(operations.iter().filter_map(Operation::started_id).map(str::to_owned).collect());
        self.partition.apply(1, command)
    }
}

impl Replica for SlowLog {
    type BatchingGuard = ();

    async fn propose(&self, command: Bytes) -> Result<Bytes, OutcomeUnknown> {
        tiebeam_world::sleep(COMMIT_TIME).await;
        Ok(lock(&self.0).commit(&as_operations(&command)))
    }

    async fn append(&self, command: Bytes, _: u64) -> Option<PendingReply<'_>> {
        let command = as_operations(&command);
        let mut state = lock(&self.0);
        state.appends += 1;

        let lost = || OutcomeUnknown("lost".to_owned());
        let outcome = match state.fault {
            Some((at, Fault::Refused)) if at == state.appends => return None,
            Some((at, Fault::Truncated)) if at <= state.appends => Err(lost()),
            Some((at, Fault::ReplyLost)) if at == state.appends => {
                state.commit(&command);
                Err(lost())
            }
            _ => Ok(state.commit(&command)),
        };
        let committed_at = tiebeam_world::now() + COMMIT_TIME;
        Some(tiebeam_world::sleep_until(committed_at).map(|()| outcome).boxed())
    }

    fn read<T>(&self, read: impl FnOnce(&Partition) -> T) -> T {
        read(&lock(&self.0).partition)
    }

    async fn wait_until_leader(&self) -> u64 {
        1
    }

    async fn wait_until_deposed(&self, _: u64) {
        pending().await
    }

    fn batch_proposals(&self, _: Serve) {}

    fn clock(&self) -> ClusterClock {
        ClusterClock::default()
    }

    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::NEWEST
    }

    async fn applied_past(&self, _: u64) -> u64 {
        pending().await
    }
}

/// Returns an entry as a list of operations, whichever format it has.
fn as_operations(entry: &Bytes) -> Bytes {
    let commands = match Command::decode(entry) {
        Ok(Command::Batch(commands)) => commands,
        Ok(command) => vec![command],
        Err(_) => return entry.clone(),
    };
    Operation::encode_all(&commands.into_iter().map(Operation::Command).collect::<Vec<_>>())
}

/// Starts `count` instances, whose ids count from 0, with `pause` between them. Returns how long each has taken.
async fn start_in_turn(log: &SlowLog, count: u32, pause: Duration) -> Vec<Duration> {
    let (proposer, work) = Proposer::new(log.clone(), 1);
    let _work = tiebeam_world::spawn("test.proposer", work).into_guard();

    let start = async |number: u32| {
        tiebeam_world::sleep(pause * number).await;
        let began = tiebeam_world::now();
        let command = Command::Start { id: number.to_string(), definition: "d".to_owned(), input: Bytes::new() };
        let reply = proposer.propose(command).await.unwrap();
        assert!(matches!(reply, Reply::Started | Reply::AlreadyStarted { .. }), "{reply:?}");
        tiebeam_world::now().since(began)
    };
    join_all((0..count).map(start)).await
}

#[tokio::test(start_paused = true)]
async fn command_does_not_wait_for_the_entries_before_it() {
    let times = start_in_turn(&SlowLog::default(), 4, Duration::from_millis(2)).await;
    assert_eq!(times, [COMMIT_TIME; 4]);
}

#[tokio::test(start_paused = true)]
async fn open_entries_are_repeated_in_order_and_stored_once() {
    let cases = [(Fault::Refused, "0123"), (Fault::Truncated, "0123"), (Fault::ReplyLost, "0123123")];
    for (fault, expected) in cases {
        let log = SlowLog::default();
        lock(&log.0).fault = Some((2, fault));

        start_in_turn(&log, 4, Duration::from_millis(2)).await;

        let state = lock(&log.0);
        assert_eq!(state.entries.concat().concat(), expected, "{fault:?}");
        assert_eq!(state.partition.counts().started, 4, "{fault:?}");
    }
}

/// Twenty commands arrive during each commit.
#[tokio::test(start_paused = true)]
async fn entries_stay_large_under_load() {
    let log = SlowLog::default();
    start_in_turn(&log, 1_000, Duration::from_millis(1)).await;

    let entries = lock(&log.0).entries.len();
    assert!(entries <= 1_000 / 5, "{entries} entries");
}
