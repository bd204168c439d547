use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_log::testkit::Mesh;
use tiebeam_log::{Channel, Client, GroupConfig, ProposeError, Route, Term, TransportError};
use tiebeam_wire::{NodeId, Role};

use crate::cluster::{Cluster, GROUP, NODES, command, quick, states};

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn committed_commands_are_applied_by_every_replica_in_one_order() {
    let cluster = Cluster::start(quick()).await;
    let leader = cluster.leader().await;
    for value in 0..50 {
        cluster.nodes[&leader].group.propose(command(value)).await.unwrap();
    }
    cluster.settled().await;
    for state in states(&cluster) {
        assert_eq!(state, (0..50).collect::<Vec<u64>>());
    }
}

#[tokio::test]
async fn follower_refuses_a_proposal_and_names_the_leader() {
    let cluster = Cluster::start(quick()).await;
    let leader = cluster.leader().await;
    let follower = NODES.into_iter().find(|n| *n != leader).unwrap();
    // The follower learns of its leader from the first append, which may still be on its way.
    cluster.nodes[&leader].group.propose(command(1)).await.unwrap();
    cluster.settled().await;
    let error = cluster.nodes[&follower].group.propose(command(2)).await.unwrap_err();
    let ProposeError::NotLeader { group, leader: hint } = error else { panic!("{error}") };
    assert_eq!((group, hint), (GROUP, Some(leader)));
    assert!(states(&cluster).iter().all(|state| !state.contains(&2)));
}

/// Fails if a command can be committed without the one that was appended before it.
#[tokio::test]
async fn appended_commands_keep_their_order_and_are_lost_together() {
    // Unlike `propose`, `append` doesn't renew the leader's lease, so that must outlast a stall of the machine.
    let election_timeout = (Duration::from_secs(2), Duration::from_secs(4));
    let cluster = Cluster::start(GroupConfig { election_timeout, ..quick() }).await;
    let leader = cluster.leader().await;
    let group = &cluster.nodes[&leader].group;
    group.propose(command(0)).await.unwrap();
    let first = group.append(command(1), None).await.unwrap();
    let term = first.term;
    assert!(group.append(command(9), Some(Term(term.0 + 1))).await.is_none());
    let follower = NODES.into_iter().find(|n| *n != leader).unwrap();
    assert!(cluster.nodes[&follower].group.append(command(9), None).await.is_none());
    group.append(command(2), Some(term)).await.unwrap().reply.await.unwrap();
    first.reply.await.unwrap();

    cluster.mesh.cut_off(leader);
    // A leader whose lease has run out meanwhile refuses them instead.
    let lost = [group.append(command(8), Some(term)).await, group.append(command(9), Some(term)).await];
    let (client, route) = cluster.client();
    client.propose(&route, command(3), TIMEOUT).await.unwrap();
    cluster.mesh.heal(leader);
    for appended in lost.into_iter().flatten() {
        appended.reply.await.unwrap_err();
    }
    cluster.settled().await;
    assert!(group.append(command(9), Some(term)).await.is_none());
    for state in states(&cluster) {
        assert_eq!(state, [0, 1, 2, 3]);
    }
}

/// Fails if a command counts as appended because its task, which does other work too, had to yield before it saw the
/// refusal.
#[tokio::test]
async fn busy_task_notices_that_its_command_is_refused() {
    let cluster = Cluster::start(quick()).await;
    let group = &cluster.nodes[&cluster.leader().await].group;
    let term = group.wait_until_leader().await;
    // Tokio lets a task complete 128 operations before it has to yield.
    for others in 120..128 {
        let mut append = pin!(group.append(command(9), Some(Term(term.0 + 1))));
        let busy = poll_fn(|context| {
            (0..others).for_each(|_| _ = pin!(tokio::task::consume_budget()).poll(context));
            append.as_mut().poll(context)
        });
        tokio::task::yield_now().await;
        assert!(busy.await.is_none(), "beside {others} other operations");
    }
}

/// Fails if a write is acknowledged before a majority has the entry. The disk of the dead leader isn't used.
#[tokio::test]
async fn client_survives_leader_failures_without_losing_acknowledged_writes() {
    let mut cluster = Cluster::start(quick()).await;
    let (client, route) = cluster.client();

    let mut acknowledged = Vec::new();
    for value in 0..30 {
        client.propose(&route, command(value), TIMEOUT).await.unwrap();
        acknowledged.push(value);
        if value % 10 == 5 {
            let leader = cluster.leader().await;
            cluster.stop_node(leader).await;
            client.propose(&route, command(1_000 + value), TIMEOUT).await.unwrap();
            acknowledged.push(1_000 + value);
            cluster.start_node(leader).await;
        }
    }

    cluster.leader().await;
    cluster.settled().await;
    for state in states(&cluster) {
        assert_eq!(state, acknowledged);
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start(quick()).await;
    let (client, route) = cluster.client();
    for value in 0..20 {
        client.propose(&route, command(value), TIMEOUT).await.unwrap();
    }
    for node in NODES {
        cluster.stop_node(node).await;
    }
    for node in NODES {
        cluster.start_node(node).await;
    }
    let bytes = client.query(&route, b"", TIMEOUT).await.unwrap();
    let seen: Vec<u64> = tiebeam_wire::codec::decode(1, &bytes).unwrap();
    assert_eq!(seen, (0..20).collect::<Vec<u64>>());
}

/// Fails if a returning leader continues its old term. It doesn't know which entries were committed until a new one is,
/// and its reads would miss the last acknowledged writes.
#[tokio::test]
async fn first_read_after_a_power_loss_sees_everything_acknowledged() {
    for round in 0..10 {
        let cluster = Cluster::start(quick()).await;
        let leader = cluster.leader().await;
        let group = cluster.nodes[&leader].group.clone();
        let before = group.wait_until_leader().await;

        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let writers: Vec<_> = (0..8)
            .map(|writer| {
                let group = group.clone();
                let acknowledged = Arc::clone(&acknowledged);
                let work = async move {
                    for value in (writer..).step_by(8) {
                        let Ok(_) = group.propose(command(value)).await else { return };
                        acknowledged.lock().unwrap().push(value);
                    }
                };
                tiebeam_world::spawn("test.writer", work).into_guard()
            })
            .collect();

        group.applied_past(200 + round).await;
        let acknowledged = acknowledged.lock().unwrap().clone();
        let after = cluster.lose_power().await;
        drop(writers);

        let leader = after.leader().await;
        let group = &after.nodes[&leader].group;
        let read = group.read(|s| s.seen.clone());
        let missed: Vec<_> = acknowledged.into_iter().filter(|value| !read.contains(value)).collect();
        assert!(missed.is_empty(), "round {round}: of {} read, {missed:?} are missing", read.len());
        assert!(group.wait_until_leader().await > before, "round {round}: the old term continued");
    }
}

/// Fails if a leader answers reads without a majority. Its state may be outdated, because the others may have elected a
/// new leader.
#[tokio::test]
async fn leader_that_is_cut_off_answers_no_reads() {
    let cluster = Cluster::start(quick()).await;
    let leader = cluster.leader().await;
    let group = cluster.nodes[&leader].group.clone();
    group.linearize().await.unwrap();
    cluster.mesh.cut_off(leader);
    let confirmed = group.linearize().await;
    assert!(matches!(confirmed, Err(ProposeError::NotLeader { .. })), "{confirmed:?}");
}

/// Fails if a leader acknowledges writes without a majority.
#[tokio::test]
async fn leader_that_is_cut_off_acknowledges_nothing_and_is_deposed() {
    let cluster = Cluster::start(quick()).await;
    let leader = cluster.leader().await;
    let group = cluster.nodes[&leader].group.clone();
    let term = group.wait_until_leader().await;

    cluster.mesh.cut_off(leader);
    let lost = tiebeam_world::spawn("test.propose", {
        let group = group.clone();
        async move { group.propose(command(13)).await }
    });

    let (client, route) = cluster.client();
    client.propose(&route, command(7), TIMEOUT).await.unwrap();
    assert!(!lost.is_finished(), "a proposal without a quorum was answered");

    cluster.mesh.heal(leader);
    group.deposed(term).await;
    assert!(lost.await.unwrap().is_err(), "an entry that was overwritten was acknowledged");

    cluster.leader().await;
    cluster.settled().await;
    for state in states(&cluster) {
        assert_eq!(state, [7]);
    }
}

#[tokio::test]
async fn edge_node_that_asks_to_vote_is_refused() {
    let cluster = Cluster::start(quick()).await;
    cluster.leader().await;
    let edge = cluster.mesh.of(NodeId(9), Role::Edge);
    let answer = edge.request(NODES[0], Channel::Raft, vec![7; 32].into(), TIMEOUT).await;
    let Err(TransportError::Refused { reason, .. }) = answer else { panic!("{answer:?}") };
    assert_eq!(reason, "node n9 has role edge; only core nodes take part in raft");
}

#[tokio::test]
async fn garbage_is_refused_and_does_no_harm() {
    let cluster = Cluster::start(quick()).await;
    let leader = cluster.leader().await;
    let peer = cluster.mesh.of(NODES[1], Role::Core);
    let group = GROUP.0.to_le_bytes();
    for channel in [Channel::Raft, Channel::Group] {
        // State machines define the content of proposals and reads (6 to 8). Requests between members (9, 10, 15 and
        // 16) and to the leader (11, 12) have no content.
        let bodies: &[u8] = if channel == Channel::Raft { &[9, 10, 15, 16] } else { &[6, 7, 8, 9, 10, 11, 12] };
        let kinds = (0..=17_u8).filter(|kind| !bodies.contains(kind));
        for kind in kinds {
            let body: Vec<u8> = group.iter().copied().chain([kind, 255, 255, 255]).collect();
            let answer = peer.request(leader, channel, body.into(), TIMEOUT).await;
            assert!(answer.is_err(), "{channel:?} {kind}");
        }
        assert!(peer.request(leader, channel, vec![1, 2].into(), TIMEOUT).await.is_err());
    }
    cluster.nodes[&leader].group.propose(command(1)).await.unwrap();
}

#[tokio::test]
async fn commands_are_read_back_as_they_were_proposed() {
    let cluster = Cluster::start(quick()).await;
    let leader = cluster.leader().await;
    let group = &cluster.nodes[&leader].group;
    for value in 0..10 {
        group.propose(command(value)).await.unwrap();
    }
    let mut from = 0;
    let mut values = Vec::new();
    while from < group.applied() {
        // Even a limit of one byte returns one entry.
        let commands = group.commands(from, 1).unwrap();
        assert!(commands.next > from);
        values.extend(commands.items.into_iter().map(|(_, c)| c));
        from = commands.next;
    }
    assert_eq!(values, (0..10).map(command).collect::<Vec<_>>());
}

/// Fails if a large command is proposed again while it is still on its way, or if a small one waits for a dead leader.
#[tokio::test(start_paused = true)]
async fn large_command_gets_more_time_before_it_is_proposed_again() {
    for (bytes, expected) in [(1024 * 1024, 2), (15 * 1024 * 1024, 1)] {
        let mesh = Mesh::default();
        let attempts = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&attempts);
        mesh.of(NODES[0], Role::Core).serve(
            Channel::Group,
            Arc::new(move |_, request| {
                // The client also asks whether the replica leads.
                *counted.lock().unwrap() += usize::from(request.len() >= bytes);
                Box::pin(std::future::pending())
            }),
        );
        let client = Client::new(mesh.of(NODES[1], Role::Edge));
        let route = Route { group: GROUP, replicas: vec![NODES[0]] };
        client.propose(&route, vec![0; bytes].into(), Duration::from_secs(4)).await.unwrap_err();
        assert_eq!(*attempts.lock().unwrap(), expected, "{bytes} bytes");
    }
}

/// Fails if late answers to heartbeats are dropped. The followers would keep their leader, and it would serve nothing.
#[tokio::test]
async fn leader_serves_although_answers_take_longer_than_the_heartbeat_interval() {
    let serve = async |rest_after| {
        let heartbeat_interval = Duration::from_millis(40);
        let second = Duration::from_secs(1);
        let config = GroupConfig { heartbeat_interval, election_timeout: (second, 2 * second), rest_after, ..quick() };
        let cluster = Cluster::start(config).await;
        let group = &cluster.nodes[&cluster.leader().await].group;
        let term = group.wait_until_leader().await;
        cluster.mesh.delay_answers(3 * heartbeat_interval);
        // That is longer than the lease and the election timeout.
        assert!(tiebeam_world::timeout(5 * second, group.deposed(term)).await.is_err(), "no heartbeats were sent");
        let (client, route) = cluster.client();
        client.query(&route, b"", TIMEOUT).await.unwrap();
        client.propose(&route, command(1), TIMEOUT).await.unwrap();
    };
    futures::join!(serve(None), serve(Some(TIMEOUT)));
}
