use std::sync::{Condvar, Mutex};

use openraft::entry::RaftEntry as _;
use openraft::vote::RaftLeaderId as _;

use super::*;
use crate::snapshot::Meta;
use crate::testkit::{Cluster, GROUP, NODES, quick};
use crate::type_config::{Entry, LogId};
use crate::{RestoreError, StateMachine};

const TIMEOUT: Duration = Duration::from_secs(60);

/// How long the leader of the test waits for an installation.
const PATIENCE: Duration = Duration::from_millis(300);

/// Whether [`SlowRestore::restore`] may return.
static MAY_RESTORE: (Mutex<bool>, Condvar) = (Mutex::new(false), Condvar::new());

/// Holds its last snapshot.
#[derive(Debug, Default)]
struct SlowRestore(Vec<u8>);

impl StateMachine for SlowRestore {
    fn apply(&mut self, _: u64, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn query(&self, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let (may_restore, changed) = &MAY_RESTORE;
        drop(changed.wait_timeout_while(lock(may_restore), TIMEOUT, |may_restore| !*may_restore));
        self.0 = snapshot.to_vec();
        Ok(())
    }
}

/// Fails if openraft gets a snapshot while it installs another one, which makes its core panic.
// Tasks that read the state block their threads during a restore.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn snapshot_waits_for_an_installation_that_the_leader_has_given_up() {
    let mut cluster = Cluster::<SlowRestore>::start(quick()).await;
    cluster.everyone_votes().await;
    cluster.stop_node(NODES[0]).await;
    cluster.stop_node(NODES[1]).await;
    let follower = &cluster.nodes[&NODES[2]].group;
    let replica = &follower.replica;

    // The follower has entries beyond both snapshots from an earlier leader, and doesn't know that they are committed.
    let heartbeat =
        |vote, prev_log_id| AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
    let earlier = Vote::new_committed(1_000, NODES[0].0);
    replica.append_locally(heartbeat(earlier, None)).await.unwrap();
    let (last, _) = replica.store().last_and_committed().unwrap();
    let log_id = |index| LogId::new(earlier.leader_id().to_committed(), index);
    let entries = (replica.store().count()..100).map(|index| Entry::new_blank(log_id(index))).collect();
    replica.append_locally(AppendEntriesRequest { entries, ..heartbeat(earlier, last) }).await.unwrap();

    let vote = Vote::new_committed(1_001, NODES[1].0);
    let membership = (**replica.last_membership.borrow()).clone();
    let install = |index: u64, state: &[u8]| {
        let meta = Meta { last_log_id: Some(log_id(index)), membership: membership.clone() };
        let mut draft = replica.parts.snapshots.begin(GROUP, &to_disk(&meta)).unwrap();
        draft.write(state).unwrap();
        Box::pin(replica.install(vote, openraft_snapshot(&meta, SnapshotData::Received(draft)), Vec::new()))
    };
    assert!(tiebeam_world::timeout(PATIENCE, install(50, b"first")).await.is_err());
    // These wait in the core's queue, and the second one later holds up what follows it.
    for index in [60, 70] {
        let answer = replica.append_locally(heartbeat(vote, Some(log_id(index))));
        assert!(tiebeam_world::timeout(PATIENCE, answer).await.is_err());
    }
    let mut second = install(80, b"second");
    let early = tiebeam_world::timeout(PATIENCE, &mut second).await;
    *lock(&MAY_RESTORE.0) = true;
    MAY_RESTORE.1.notify_all();
    assert!(early.is_err(), "{early:?}");

    second.await.unwrap().unwrap();
    assert_eq!(follower.applied(), 81);
    assert_eq!(follower.read(|state| state.0.clone()), b"second");
}
