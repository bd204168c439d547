//! Groups whose requests take long, and overtake each other.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use tiebeam_log::{CommandsError, GroupConfig, RestoreError, Snapshots, StateMachine, testkit};

use crate::cluster::{Cluster, NODES, command, states};

const TIMEOUT: Duration = Duration::from_secs(60);
const MIB: usize = 1024 * 1024;

/// Has long election timeouts, so that neither the links nor a slow machine depose the leader.
fn config() -> GroupConfig {
    let election_timeout = (Duration::from_secs(1), Duration::from_secs(2));
    GroupConfig { election_timeout, rest_after: None, ..GroupConfig::default() }
}

/// Returns a link on which most requests overtake the one before.
fn reordering_link() -> impl Fn(usize) -> Duration {
    let requests = AtomicU64::new(0);
    move |_| Duration::from_millis(60 - requests.fetch_add(1, Ordering::Relaxed) % 5 * 12)
}

#[tokio::test]
async fn commands_keep_their_order_although_appends_overtake_each_other() {
    let cluster = Cluster::start(config()).await;
    cluster.everyone_votes().await;
    let leader = &cluster.nodes[&cluster.leader().await].group;
    cluster.mesh.delay_requests(reordering_link());

    let mut replies = Vec::new();
    for value in 0..200 {
        replies.push(leader.append(command(value), None).await.unwrap().reply);
        tiebeam_world::sleep(Duration::from_millis(2)).await;
    }
    try_join_all(replies).await.unwrap();

    cluster.settled().await;
    assert_eq!(states(&cluster), vec![Vec::from_iter(0..200); 3]);
}

/// The command needs longer than the usual limit of the client, and then than those of the leader and of its appends.
#[tokio::test]
async fn command_that_is_slow_to_arrive_and_to_replicate_is_sent_once() {
    let cluster = Cluster::start(config()).await;
    cluster.everyone_votes().await;
    let leader = &cluster.nodes[&cluster.leader().await].group;
    let (client, route) = cluster.client();
    client.propose(&route, command(0), TIMEOUT).await.unwrap();
    let applied = leader.applied();
    let retries = client.retries();

    cluster.mesh.delay_requests(|bytes| Duration::from_secs(if bytes > 10_000 { 6 } else { 0 }));
    let large = [&command(1)[..], &[0; 10_000]].concat();
    client.propose_patiently(&route, &large, Duration::from_secs(4)).await.unwrap();

    assert_eq!(client.retries(), retries);
    assert_eq!(leader.applied(), applied + 1);
}

/// Has a snapshot of several chunks, no two of which are equal.
#[derive(Debug, Default)]
struct Large {
    is_restored: bool,
}

fn large_snapshot() -> Vec<u8> {
    (0..17).map(|part| vec![part; MIB]).collect::<Vec<_>>().concat()
}

impl StateMachine for Large {
    fn apply(&mut self, _: u64, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn query(&self, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        large_snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.is_restored = snapshot == large_snapshot();
        Ok(())
    }
}

/// The last chunk is the smallest, so it always overtakes two others. A refusal of it would repeat for ever.
#[tokio::test(flavor = "multi_thread")]
async fn snapshot_arrives_whole_although_its_chunks_overtake_each_other() {
    let config = GroupConfig { snapshots: Snapshots::Every(40), entries_kept: 5, log_bytes_kept: 1, ..config() };
    let mut cluster = testkit::Cluster::<Large>::start(config).await;
    cluster.everyone_votes().await;
    cluster.everyone_is_verified().await;
    let leader = cluster.leader().await;
    let away = NODES.into_iter().find(|node| *node != leader).unwrap();
    cluster.stop_node(away).await;

    let (client, route) = cluster.client();
    for value in 0..60 {
        client.propose(&route, command(value), TIMEOUT).await.unwrap();
    }
    while !matches!(cluster.nodes[&leader].group.commands(20, 1), Err(CommandsError::Purged { .. })) {
        tiebeam_world::sleep(Duration::from_millis(20)).await;
    }

    cluster.mesh.delay_requests(|bytes| Duration::from_millis(100 * (bytes / MIB) as u64));
    cluster.start_node(away).await;
    tiebeam_world::timeout(TIMEOUT, cluster.settled()).await.unwrap();

    assert!(cluster.nodes[&away].group.read(|state| state.is_restored));
}
