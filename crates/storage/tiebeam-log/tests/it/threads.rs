//! The threads on which a group's work runs.

use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::testkit::{Cluster, quick};
use tiebeam_log::{GroupConfig, RestoreError, StateMachine};
use tiebeam_wire::ClusterVersion;
use tiebeam_world::ClusterClock;
use tiebeam_world::shards::TaskGroup;

/// Answers with the threads that have prepared and applied a command, or run a query.
#[derive(Default)]
struct Threads;

fn thread_name() -> String {
    std::thread::current().name().unwrap_or_default().to_owned()
}

impl StateMachine for Threads {
    fn prepare(&self, _: Bytes, _: ClusterVersion, _: &ClusterClock) -> Result<Bytes, Bytes> {
        Ok(thread_name().into())
    }

    fn apply(&mut self, _: u64, command: &Bytes) -> Bytes {
        format!("{} {}", String::from_utf8_lossy(command), thread_name()).into()
    }

    fn query(&self, request: &[u8]) -> Bytes {
        if request == b"slow" {
            // Only another task of the same shard ends this.
            let (done, is_done) = mpsc::channel();
            drop(tiebeam_world::shards::spawn_here("test.other", Box::pin(async move { done.send(()) })));
            return format!("{:?}", is_done.recv_timeout(TIMEOUT)).into();
        }
        thread_name().into()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

const TIMEOUT: Duration = Duration::from_secs(30);

/// A slow machine must not change the leader.
async fn start() -> Cluster<Threads> {
    Cluster::start(GroupConfig { election_timeout: (Duration::from_secs(2), Duration::from_secs(3)), ..quick() }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn requests_and_the_state_machine_run_on_the_shard_and_not_on_the_worker() {
    let cluster = start().await;
    let (client, route) = cluster.client();
    assert_eq!(client.propose(&route, Bytes::new(), TIMEOUT).await.unwrap(), "shard-0 shard-0");
    assert_eq!(client.query(&route, b"", TIMEOUT).await.unwrap(), "shard-0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn group_that_waits_for_a_reader_of_its_state_lets_the_others_of_its_shard_run() {
    let cluster = start().await;
    let group = cluster.nodes[&cluster.leader().await].group.clone();
    group.wait_until_leader().await;

    let (release, released) = mpsc::channel::<()>();
    let (begin, begun) = mpsc::channel();
    let read = group.clone();
    let reader = std::thread::spawn(move || read.read(|_| begin.send(()).map(|()| released.recv_timeout(TIMEOUT))));
    begun.recv().unwrap();

    // This lasts far longer than the command needs to reach the state machine.
    let other_group = async move {
        for _ in 0..50 {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
        release.send(())
    };
    let other_group = TaskGroup::movable().spawn("test.other", Box::pin(other_group));

    group.propose(Bytes::new()).await.unwrap();
    assert!(other_group.await.unwrap().is_ok());
    assert_eq!(reader.join().unwrap(), Ok(Ok(())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn state_machine_that_takes_long_lets_the_others_of_its_shard_run() {
    let cluster = start().await;
    let (client, route) = cluster.client();
    assert_eq!(client.query(&route, b"slow", TIMEOUT).await.unwrap(), "Ok(())");
}
