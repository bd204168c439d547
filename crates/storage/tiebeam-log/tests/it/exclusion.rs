//! Replicas on nodes that are out of their cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_cluster::Exclusion;
use tiebeam_log::ProposeError;
use tiebeam_wire::NodeId;

use crate::cluster::{Cluster, NODES, command, quick};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn start() -> Cluster {
    let cluster = Cluster::start(quick()).await;
    cluster.everyone_votes().await;
    write(&cluster, 1).await;
    cluster
}

async fn write(cluster: &Cluster, value: u64) {
    let (client, route) = cluster.client();
    client.propose(&route, command(value), TIMEOUT).await.unwrap();
}

async fn read(cluster: &Cluster) -> Vec<u64> {
    let (client, route) = cluster.client();
    tiebeam_wire::codec::decode(1, &client.query(&route, &[], TIMEOUT).await.unwrap()).unwrap()
}

fn lose_files(cluster: &Cluster, lost: &[NodeId]) {
    let intact: BTreeSet<NodeId> = NODES.into_iter().filter(|node| !lost.contains(node)).collect();
    for (id, node) in &cluster.nodes {
        node.groups.set_nodes_with_files(Some(intact.clone()));
        if lost.contains(id) {
            node.groups.exclusions().begin(Exclusion::FilesLost);
        }
    }
}

async fn assert_all_refuse(cluster: &Cluster, value: u64) {
    for node in cluster.nodes.values() {
        let refused = node.group.propose(command(value)).await.unwrap_err();
        assert!(matches!(&refused, ProposeError::Stopped { reason, .. } if reason.contains("deleted")), "{refused}");
    }
}

#[tokio::test]
async fn leader_without_its_files_hands_over_and_the_others_take_commands() {
    let cluster = start().await;
    let lost = cluster.leader().await;
    lose_files(&cluster, &[lost]);

    let hand_over = async {
        while cluster.leader().await == lost {
            cluster.nodes[&lost].groups.tick();
            tiebeam_world::sleep(Duration::from_millis(20)).await;
        }
    };
    tiebeam_world::timeout(TIMEOUT, hand_over).await.unwrap();
    write(&cluster, 2).await;
}

#[tokio::test]
async fn only_replica_with_its_files_takes_no_command_until_another_has_them_again() {
    let cluster = start().await;
    lose_files(&cluster, &NODES[1..]);
    assert_all_refuse(&cluster, 2).await;

    for node in cluster.nodes.values() {
        node.groups.exclusions().end(Exclusion::FilesLost);
        node.groups.set_nodes_with_files(None);
    }
    write(&cluster, 3).await;
    assert_eq!(read(&cluster).await, [1, 3]);
}

#[tokio::test]
async fn group_that_has_lost_all_files_is_read_also_after_an_election() {
    let mut cluster = start().await;
    lose_files(&cluster, &NODES);
    assert_all_refuse(&cluster, 2).await;

    let leader = cluster.leader().await;
    cluster.stop_node(leader).await;
    assert_eq!(read(&cluster).await, [1]);
}

#[tokio::test]
async fn removed_majority_answers_nothing() {
    let cluster = start().await;
    cluster.nodes.values().for_each(|node| node.groups.exclusions().begin(Exclusion::Removed));

    let (client, route) = cluster.client();
    let wait = Duration::from_millis(300);
    let write = client.propose(&route, command(2), wait).await.unwrap_err();
    let read = client.query(&route, &[], wait).await.unwrap_err();
    for refused in [write, read] {
        assert!(refused.to_string().contains("was removed from the cluster"), "{refused}");
    }
}
