//! Requests that wait at a replica until the state machine has an answer.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::testkit::{Cluster, quick};
use tiebeam_log::{RestoreError, Route, StateMachine};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Each command of one byte raises that flag, and a request waits for one.
#[derive(Debug, Default)]
struct Flags {
    raised: BTreeSet<u8>,
    last: Option<u8>,
    peeks: AtomicU32,
}

impl StateMachine for Flags {
    fn apply(&mut self, _: u64, command: &Bytes) -> Bytes {
        self.last = Some(command[0]);
        self.raised.insert(command[0]);
        Bytes::new()
    }

    fn query(&self, _: &[u8]) -> Bytes {
        "raised".into()
    }

    fn peek(&self, request: &[u8]) -> Option<Bytes> {
        self.peeks.fetch_add(1, Ordering::Relaxed);
        self.raised.contains(&request[0]).then(|| self.query(request))
    }

    fn peek_version(&self) -> Option<u64> {
        Some(0)
    }

    fn peek_key(&self, request: &[u8]) -> Option<u32> {
        Some(request[0].into())
    }

    fn changed_peek_keys(&self) -> impl Iterator<Item = u32> {
        self.last.map(u32::from).into_iter()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.raised.iter().copied().collect()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.raised = snapshot.iter().copied().collect();
        Ok(())
    }
}

/// Fails if each command wakes all waiting requests, or if one isn't woken by its own command.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_wakes_only_the_requests_with_its_key() {
    const WAITING: u8 = 100;
    let cluster = Cluster::<Flags>::start(quick()).await;
    cluster.everyone_votes().await;
    let (client, route) = cluster.client();

    let leader = cluster.leader().await;
    let follower = *cluster.nodes.keys().find(|id| **id != leader).unwrap();
    let at_follower = Route { replicas: vec![follower], ..route.clone() };
    let peeks = || cluster.nodes[&follower].group.read(|flags| flags.peeks.load(Ordering::Relaxed));

    let wait = |flag| {
        let client = client.clone();
        let route = at_follower.clone();
        tiebeam_world::spawn("test.wait", async move { client.query_stale(&route, &[flag], TIMEOUT).await.unwrap() })
    };
    let waiting: Vec<_> = (0..WAITING).map(wait).collect();
    while peeks() < WAITING.into() {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }

    let mut slow = 0;
    for (flag, answer) in (0..).zip(waiting) {
        client.propose(&route, vec![flag].into(), TIMEOUT).await.unwrap();
        let committed = tiebeam_world::now();
        assert_eq!(answer.await.unwrap().unwrap(), "raised");
        slow += u32::from(tiebeam_world::now().since(committed) > Duration::from_secs(1));
        assert!(slow < 5, "requests are answered only when they are repeated");
    }

    // Waking all would take 5,000. A request is also repeated every two seconds.
    assert!(peeks() < 2_000, "{} requests were tried", peeks());
}
