//! Commands that some or all replicas can't decode.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::testkit::{Cluster, quick};
use tiebeam_log::{RestoreError, StateMachine, UnknownCommand};
use tiebeam_wire::{ClusterVersion, codec};

/// Adds up numbers. Only a replica that `is_new` knows commands of format 2.
#[derive(Debug, Default)]
struct Sum {
    sum: u64,
    is_new: AtomicBool,
}

impl Sum {
    fn decode(&self, command: &[u8]) -> Result<u64, UnknownCommand> {
        let format = if self.is_new.load(Ordering::Relaxed) && command.first() == Some(&2) { 2 } else { 1 };
        Ok(codec::decode(format, command)?)
    }
}

impl StateMachine for Sum {
    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        self.try_apply(index, command).unwrap_or_default()
    }

    fn try_apply(&mut self, _: u64, command: &Bytes) -> Result<Bytes, UnknownCommand> {
        self.sum += self.decode(command)?;
        Ok(Bytes::from(self.sum.to_string()))
    }

    fn admit(&self, command: &Bytes, _: ClusterVersion) -> Result<(), Bytes> {
        self.decode(command).map(drop).map_err(|_| Bytes::from("refused"))
    }

    fn query(&self, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(1, &self.sum)
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.sum = codec::decode(1, snapshot)?;
        Ok(())
    }
}

async fn add(cluster: &Cluster<Sum>, format: u8, number: u64) -> Bytes {
    let (client, route) = cluster.client();
    client.propose(&route, codec::encode(format, &number).into(), Duration::from_secs(20)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_that_no_replica_knows_is_refused_and_stops_none() {
    let cluster = Cluster::<Sum>::start(quick()).await;
    assert_eq!(add(&cluster, 2, 10).await, "refused");
    assert_eq!(add(&cluster, 1, 1).await, "1");
}

/// Fails if a command is committed although the one before it in its request was refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_of_one_request_are_committed_in_order_up_to_a_refused_one() {
    let cluster = Cluster::<Sum>::start(quick()).await;
    cluster.everyone_votes().await;
    let (client, route) = cluster.client();
    let commands = [(1, 1_u64), (1, 10), (2, 100), (1, 1_000)];
    let commands = commands.iter().map(|(format, number)| codec::encode(*format, number).into()).collect();
    assert_eq!(client.propose_all_once(&route, &[], commands, Duration::from_secs(20)).await.unwrap(), ["1", "11"]);
    assert_eq!(add(&cluster, 1, 0).await, "11");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_stops_at_an_unknown_command_and_says_why() {
    let cluster = Cluster::<Sum>::start(quick()).await;
    cluster.everyone_votes().await;
    let leader = cluster.leader().await;
    let (old_id, old) = cluster.nodes.iter().find(|(id, _)| **id != leader).unwrap();
    for (_, node) in cluster.nodes.iter().filter(|(id, _)| *id != old_id) {
        node.group.read(|state| state.is_new.store(true, Ordering::Relaxed));
    }
    add(&cluster, 1, 1).await;
    add(&cluster, 2, 10).await;
    add(&cluster, 1, 100).await;

    let stopped = async {
        loop {
            match old.groups.status().remove(0).stopped {
                Some(reason) => return reason,
                None => tiebeam_world::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let reason = tiebeam_world::timeout(Duration::from_secs(20), stopped).await.unwrap();
    assert!(
        reason.contains("command is unknown to this program") && reason.contains("run a newer program"),
        "{reason}"
    );
    assert_eq!(old.group.read(|state| state.sum), 1);
}
