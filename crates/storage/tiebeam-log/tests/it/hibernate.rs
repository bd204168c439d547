use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use tiebeam_log::{ExternalData, Group, GroupConfig, LogReader, ProposeError, RestoreError, Snapshots, StateMachine};
use tiebeam_metrics::Scrape;
use tiebeam_wire::{GroupId, NodeId, Role};
use tokio::sync::Semaphore;

use crate::cluster::{Cluster, Journal, NODES, command, states};
use crate::wait::UNLIMITED;

/// Hibernates soon, and has long election timeouts, so that a slow machine doesn't look like a dead leader.
fn config() -> GroupConfig {
    let election_timeout = (Duration::from_secs(1), Duration::from_secs(2));
    GroupConfig { rest_after: Some(Duration::from_millis(50)), election_timeout, ..GroupConfig::default() }
}

/// Returns how many replicas of `node` are in `state`.
fn count(cluster: &Cluster, node: NodeId, state: &str) -> usize {
    let mut scrape = Scrape::default();
    cluster.nodes[&node].groups.measure(&mut scrape);
    let name = format!("tiebeam_log_replicas{{state=\"{state}\"}} ");
    scrape.into_text().lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

async fn until_hibernating(cluster: &Cluster, nodes: &[NodeId]) {
    let all_hibernate = |node: &NodeId| count(cluster, *node, "active") + count(cluster, *node, "quiesced") == 0;
    UNLIMITED.until_true("all replicas hibernate", || nodes.iter().all(all_hibernate)).await;
}

async fn hibernating_cluster() -> (Cluster, NodeId) {
    let cluster = Cluster::start(config()).await;
    let leader = cluster.leader().await;
    cluster.nodes[&leader].group.propose(command(1)).await.unwrap();
    until_hibernating(&cluster, &NODES).await;
    (cluster, leader)
}

fn all_but(node: NodeId) -> Vec<NodeId> {
    NODES.into_iter().filter(|other| *other != node).collect()
}

/// Opens `count` more groups on all nodes, and waits until each has a leader.
async fn open_groups(cluster: &Cluster, count: u64, config: &GroupConfig) {
    let open_on = async |node: NodeId| {
        let mut opened: Vec<Group<Journal>> = Vec::new();
        for id in (100..100 + count).map(GroupId) {
            opened.push(cluster.nodes[&node].groups.open(id, &NODES, config.clone(), Journal::default).await.unwrap());
        }
        UNLIMITED.until_true("each group has a leader", || opened.iter().all(|group| group.leader().is_some())).await;
    };
    join_all(NODES.map(open_on)).await;
}

/// Fails if a request fails or the leader changes after a hibernation, or if an entry is lost or applied again.
#[tokio::test]
async fn hibernating_group_serves_requests_after_one_election() {
    let (cluster, leader) = hibernating_cluster().await;
    let node = &cluster.nodes[&leader];
    let before = node.groups.status()[0].clone();
    assert_eq!((before.leader, &before.members[..]), (Some(leader), &NODES[..]));
    for value in 2..5 {
        node.group.propose(command(value)).await.unwrap();
        until_hibernating(&cluster, &NODES).await;
        node.group.linearize().await.unwrap();
        until_hibernating(&cluster, &NODES).await;
    }
    assert!(states(&cluster).iter().all(|state| *state == [1, 2, 3, 4]));
    let after = &node.groups.status()[0];
    // Each of the six requests has cost one term, and its blank entry.
    assert_eq!((after.leader, after.term, after.applied), (Some(leader), before.term + 6, before.applied + 3 + 6));
}

#[tokio::test]
async fn command_is_appended_in_the_term_that_ends_a_hibernation() {
    let (cluster, leader) = hibernating_cluster().await;

    let appended = cluster.nodes[&leader].group.append(command(2), None).await.unwrap();
    appended.reply.await.unwrap();

    assert_eq!(appended.term.0, cluster.nodes[&leader].groups.status()[0].term);
}

/// Fails if each request to a rarely used group costs an election.
#[tokio::test]
async fn idle_leader_keeps_its_term_while_its_node_has_room() {
    let (cluster, leader) = hibernating_cluster().await;
    let node = &cluster.nodes[&leader];
    node.groups.limit_idle_leaders(1);
    let term = node.group.wait_until_leader().await;

    for value in 2..5 {
        until_hibernating(&cluster, &all_but(leader)).await;
        tiebeam_world::sleep(Duration::from_millis(200)).await;
        node.group.propose(command(value)).await.unwrap();
        cluster.settled().await;
    }

    assert_eq!(node.groups.status()[0].term, term.0);
    assert_eq!(states(&cluster), [[1, 2, 3, 4]; 3]);
}

/// Fails if the memory of idle leaders grows with their number, or if groups that nobody uses keep the places.
#[tokio::test]
async fn only_the_leaders_that_were_used_last_keep_their_terms() {
    let (cluster, node) = hibernating_cluster().await;
    let groups = &cluster.nodes[&node].groups;
    groups.limit_idle_leaders(2);

    let mut opened = Vec::new();
    for id in (100..105).map(GroupId) {
        let group = groups.open(id, &[node], config(), Journal::default).await.unwrap();
        let term = group.wait_until_leader().await;
        opened.push((group, term));
        UNLIMITED.until_true("the group quiesces", || count(&cluster, node, "active") == 0).await;
        tiebeam_world::sleep(Duration::from_millis(200)).await;
    }
    UNLIMITED.until_true("all but two leaders hibernate", || count(&cluster, node, "quiesced") == 2).await;

    let mut has_kept_term = Vec::new();
    for (group, term) in opened.iter().rev() {
        has_kept_term.push(group.wait_until_leader().await == *term);
    }
    assert_eq!(has_kept_term, [true, true, false, false, false]);
}

/// Fails if an idle leader keeps its core, which would try for ever to send the entry.
#[tokio::test]
async fn leader_hibernates_while_a_follower_is_absent_although_its_node_has_room() {
    let (mut cluster, leader) = hibernating_cluster().await;
    cluster.nodes[&leader].groups.limit_idle_leaders(1);
    cluster.stop_node(all_but(leader)[0]).await;

    cluster.nodes[&leader].group.propose(command(2)).await.unwrap();

    until_hibernating(&cluster, &[leader]).await;
}

/// Fails if an idle time ends the term in which a workflow runs a long step, or a consumer holds its state.
#[tokio::test]
async fn leader_keeps_a_term_whose_end_is_awaited() {
    let (cluster, leader) = hibernating_cluster().await;
    let group = &cluster.nodes[&leader].group;
    let term = group.wait_until_leader().await;

    let idle_then_write = async {
        until_hibernating(&cluster, &all_but(leader)).await;
        tiebeam_world::sleep(Duration::from_millis(200)).await;
        group.propose(command(2)).await.unwrap();
    };
    tokio::select! {
        biased;
        () = group.deposed(term) => panic!("the term has ended"),
        () = idle_then_write => {}
    }

    until_hibernating(&cluster, &NODES).await;
}

/// Fails if a leader that has forgotten the progress of its followers sends them its log again, or its snapshot if the
/// log is purged.
#[tokio::test]
async fn leader_sends_only_new_entries_after_hibernating() {
    let purging = GroupConfig { snapshots: Snapshots::Every(1), entries_kept: 0, ..config() };
    for config in [config(), purging] {
        let is_purged = config.entries_kept == 0;
        let cluster = Cluster::start(config).await;
        let group = &cluster.nodes[&cluster.leader().await].group;
        // Large values make a snapshot of 9 kB.
        for proposed in join_all((0..1_000).map(|n| group.propose(command(u64::MAX - n)))).await {
            proposed.unwrap();
        }
        UNLIMITED
            .until_true("the log is purged as configured", || {
                group.commands(group.applied() - 1, 1).is_err() == is_purged
            })
            .await;
        until_hibernating(&cluster, &NODES).await;
        let (_, before) = cluster.mesh.delivered();
        group.propose(command(1)).await.unwrap();
        cluster.settled().await;
        let sent = cluster.mesh.delivered().1 - before;
        assert!(sent < 2_000, "{sent} bytes; purged: {is_purged}");
    }
}

#[tokio::test]
async fn hibernating_group_replaces_a_lost_leader_and_hibernates_without_it() {
    let (mut cluster, lost) = hibernating_cluster().await;
    cluster.stop_node(lost).await;
    let leader = cluster.leader().await;
    cluster.nodes[&leader].group.propose(command(2)).await.unwrap();
    until_hibernating(&cluster, &all_but(lost)).await;
    cluster.start_node(lost).await;
    UNLIMITED.until_true("all replicas have both values", || states(&cluster) == [[1, 2]; 3]).await;
    until_hibernating(&cluster, &NODES).await;
}

/// Fails if a follower checks its leader for each request that it redirects. Votes would queue behind those checks.
#[tokio::test]
async fn follower_redirects_many_requests_with_few_checks_of_its_leader() {
    let (cluster, leader) = hibernating_cluster().await;
    let follower = &cluster.nodes[&all_but(leader)[0]].group;
    cluster.mesh.delay_answers(Duration::from_millis(200));
    let (before, _) = cluster.mesh.delivered();

    for refused in join_all((0..100).map(|value| follower.propose(command(value)))).await {
        assert!(matches!(refused, Err(ProposeError::NotLeader { leader: Some(named), .. }) if named == leader));
    }

    // The nodes' announcements of their starts may be among them.
    let requests = cluster.mesh.delivered().0 - before;
    assert!((8..=8 + 6).contains(&requests), "{requests}");
}

/// Fails if a leader trusts the term in which it began to hibernate.
#[tokio::test]
async fn leader_that_was_replaced_while_it_hibernated_serves_nothing() {
    let (cluster, old) = hibernating_cluster().await;
    cluster.mesh.cut_off(old);
    let (client, mut route) = cluster.client();
    route.replicas = all_but(old);
    client.propose(&route, command(2), Duration::from_secs(60)).await.unwrap();
    let group = &cluster.nodes[&old].group;
    assert_eq!((group.leader(), count(&cluster, old, "hibernating")), (Some(old), 1));
    let (read, written) = futures::join!(group.linearize(), group.propose(command(3)));
    assert!(matches!(read, Err(ProposeError::NotLeader { .. })), "{read:?}");
    assert!(matches!(written, Err(ProposeError::NotLeader { .. })), "{written:?}");
    cluster.mesh.heal(old);
    UNLIMITED.until_true("all replicas have both values", || states(&cluster) == [[1, 2]; 3]).await;
}

/// Fails if a leader forgets a follower that gave no answer. This one never learns that it was disconnected.
#[tokio::test]
async fn follower_that_missed_entries_while_it_hibernated_gets_them() {
    let (cluster, leader) = hibernating_cluster().await;
    let follower = all_but(leader)[0];
    cluster.mesh.of(follower, Role::Core).on_loss(Arc::new(|_| ()));
    cluster.mesh.cut_off(follower);
    cluster.nodes[&leader].group.propose(command(2)).await.unwrap();
    until_hibernating(&cluster, &NODES).await;
    cluster.mesh.heal(follower);
    UNLIMITED.until_true("all replicas have both values", || states(&cluster) == [[1, 2]; 3]).await;
}

#[tokio::test]
async fn hibernating_leader_transfers_its_leadership() {
    let (cluster, old) = hibernating_cluster().await;
    cluster.nodes[&old].groups.transfer_leadership().await;
    UNLIMITED
        .until_true("another node leads", || cluster.nodes[&old].group.leader().is_some_and(|leader| leader != old))
        .await;
    cluster.nodes[&cluster.leader().await].group.propose(command(2)).await.unwrap();
    UNLIMITED.until_true("all replicas have both values", || states(&cluster) == [[1, 2]; 3]).await;
}

/// Fails if an idle replica keeps the tasks of its Raft core, or talks to others.
#[tokio::test]
async fn idle_replicas_have_four_tasks_each_and_send_nothing() {
    let (cluster, _) = hibernating_cluster().await;
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    open_groups(&cluster, 50, &config()).await;
    until_hibernating(&cluster, &NODES).await;
    UNLIMITED.until_true("the tasks of the Raft cores have ended", || tasks() <= before + 50 * 3 * 4).await;
    // Only the nodes' announcements of their starts may follow, one to each other node.
    let (requests, _) = cluster.mesh.delivered();
    tiebeam_world::sleep(config().election_timeout.1 * 2).await;
    assert!(cluster.mesh.delivered().0 - requests <= 6);
}

/// Fails if all groups of a node keep their timers until their usual time is up.
#[tokio::test]
async fn groups_quiesce_early_while_many_are_active() {
    let cluster = Cluster::start(config()).await;
    let patient = GroupConfig {
        heartbeat_interval: Duration::from_secs(1),
        election_timeout: (Duration::from_secs(5), Duration::from_secs(10)),
        rest_after: Some(Duration::from_secs(3_600)),
        ..config()
    };
    open_groups(&cluster, 140, &patient).await;
    UNLIMITED
        .until_true("at most 128 replicas of each node are active", || {
            NODES.into_iter().all(|node| count(&cluster, node, "active") <= 128)
        })
        .await;
}

/// An empty state whose snapshots wait for a permit.
#[derive(Clone)]
struct Slow(Arc<Semaphore>);

impl ExternalData for Slow {
    fn persist(self: Arc<Self>, _: LogReader) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move { self.0.acquire().await.map(drop).map_err(io::Error::other) })
    }

    fn fetch(self: Arc<Self>, _: Bytes, _: NodeId) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

impl StateMachine for Slow {
    fn apply(&mut self, _: u64, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn query(&self, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn external(&self) -> Option<Arc<dyn ExternalData>> {
        Some(Arc::new(self.clone()))
    }
}

/// Fails if the core ends while nobody waits for its snapshot. The next core would never learn of that snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_does_not_hibernate_while_it_writes_a_snapshot() {
    let (cluster, node) = hibernating_cluster().await;
    let slow = Slow(Arc::new(Semaphore::new(0)));
    let state = slow.clone();
    let group = cluster.nodes[&node].groups.open(GroupId(100), &[node], config(), move || state.clone()).await.unwrap();
    group.wait_until_leader().await;
    group.propose(command(1)).await.unwrap();
    assert!(tiebeam_world::timeout(Duration::from_millis(200), group.shorten_log()).await.is_err());
    tiebeam_world::sleep(Duration::from_secs(1)).await;
    assert_eq!(count(&cluster, node, "active") + count(&cluster, node, "quiesced"), 1);
    slow.0.add_permits(1);
    until_hibernating(&cluster, &[node]).await;
    group.propose(command(2)).await.unwrap();
    assert!(group.shorten_log().await);
}
