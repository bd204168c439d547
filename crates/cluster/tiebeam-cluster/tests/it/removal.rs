//! A removed node learns of its removal from the voters that refuse it.

use tiebeam_net::{DenyList, DenyListEntry};
use tiebeam_wire::NodeId;

use crate::host::{Host, WAIT, all_joined, voting};

/// Starts the only voter, and another core.
async fn voter_and_spare() -> (Host, Host) {
    let voter = Host::start(voting(1, &[1], &[])).await.unwrap();
    let spare = Host::start(voting(2, &[1], &[voter.address()])).await.unwrap();
    all_joined(&[&voter, &spare]).await;
    (voter, spare)
}

#[tokio::test(flavor = "multi_thread")]
async fn connected_node_learns_of_its_removal() {
    let (voter, spare) = voter_and_spare().await;
    voter.cluster.forget(spare.node()).unwrap();
    WAIT.until_true("the node to know", || spare.cluster.is_removed()).await;
    assert!(!voter.cluster.is_removed());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_was_down_learns_of_its_removal_after_the_deny_list_was_reloaded() {
    let voter = Host::start(voting(1, &[1], &[])).await.unwrap();
    voter.cluster.forget(NodeId(2)).unwrap();
    voter.cluster.deny(DenyList::default());
    let back = Host::start(voting(2, &[1], &[voter.address()])).await.unwrap();
    WAIT.until_true("the node to know", || back.cluster.is_removed()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_is_no_removal() {
    let (voter, spare) = voter_and_spare().await;
    voter.cluster.revoke(DenyListEntry::Node(spare.node())).unwrap();
    until_alone(&spare).await;
    assert!(!spare.cluster.is_removed());
}

/// The spare may have its ban from an earlier cluster with the same ids.
#[tokio::test(flavor = "multi_thread")]
async fn ban_by_a_node_without_a_vote_is_no_removal() {
    let (voter, spare) = voter_and_spare().await;
    spare.cluster.ban(voter.node()).unwrap();
    until_alone(&voter).await;
    assert!(!voter.cluster.is_removed());
}

/// Core 2 never reaches core 3, which has given up both others.
#[tokio::test(flavor = "multi_thread")]
async fn removed_core_tells_the_one_that_was_removed_with_it() {
    let survivor = Host::start(voting(3, &[3], &[])).await.unwrap();
    survivor.cluster.set_first_epoch(70);
    survivor.cluster.ban(NodeId(1)).unwrap();
    survivor.cluster.ban(NodeId(2)).unwrap();

    let first = Host::start(voting(1, &[1, 2, 3], &[survivor.address()])).await.unwrap();
    first.cluster.set_first_epoch(70);
    WAIT.until_true("the first to know", || first.cluster.confirmed_removal().is_some()).await;

    let second = Host::start(voting(2, &[1, 2, 3], &[first.address()])).await.unwrap();
    second.cluster.set_first_epoch(70);
    WAIT.until_true("the second to know", || second.cluster.confirmed_removal().is_some()).await;
    assert!(second.cluster.is_removed() && !survivor.cluster.is_removed());
}

#[tokio::test(flavor = "multi_thread")]
async fn ban_by_a_voter_with_the_data_of_another_cluster_is_no_removal() {
    let (stray, core) = voter_and_spare().await;
    stray.cluster.set_first_epoch(70);
    core.cluster.set_first_epoch(80);

    stray.cluster.ban(core.node()).unwrap();
    until_alone(&core).await;
    assert!(!core.cluster.is_removed());
}

async fn until_alone(host: &Host) {
    WAIT.until_true("the node to be alone", || host.cluster.members().iter().filter(|member| member.live).count() == 1)
        .await;
}
