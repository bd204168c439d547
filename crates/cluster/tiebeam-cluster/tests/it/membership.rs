//! Tests cluster membership.

use std::time::Duration;

use tiebeam_actor::ExitReason;
use tiebeam_cluster::{Member, NODE_MONITORS_MAX, NodeInfo, QuorumStatus, Reach, Readiness, StartError, Voters};
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::host::{Host, WAIT, all_joined, claim_address, config, is_quiet, next, soon};
use crate::recorder::spawn_recorder;
use crate::split::Pair;

#[tokio::test(flavor = "multi_thread")]
async fn node_joins_by_a_seed_and_both_sides_know_it() {
    let one = Host::core(1, &[]).await;
    let two = Host::start(config(2, Role::Edge, &[one.address()])).await.unwrap();
    assert_eq!(next(&mut one.cluster.subscribe()).await, "up n2 i1");
    assert_eq!(next(&mut two.cluster.subscribe()).await, "up n1 i1");
    let members = one.cluster.members();
    let expected = Member {
        node: NodeId(2),
        name: "node-2".into(),
        role: Role::Edge,
        address: two.address(),
        incarnation: Incarnation(1),
        live: true,
        reach: Reach::Connected,
        ..members[1].clone()
    };
    assert_eq!(members[1], expected);
    assert_eq!((members.len(), members[0].node, members[0].live), (2, NodeId(1), true));
    assert_eq!(two.cluster.address_of(NodeId(1)), Some(one.address()));
    assert_eq!(two.cluster.address_of(NodeId(9)), None);
}

/// Nodes 2 and 3 only know node 1, and find each other through gossip.
#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_find_each_other_from_one_seed() {
    let one = Host::core(1, &[]).await;
    let two = Host::core(2, &[one.address()]).await;
    let three = Host::core(3, &[one.address()]).await;
    all_joined(&[&one, &two, &three]).await;
    let answer = two.cluster.address_of(NodeId(3));
    assert_eq!(answer, Some(three.address()));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_dial_each_other_at_once_keep_one_connection() {
    for round in 0..10 {
        let a = claim_address();
        let b = claim_address();
        let mut one = config(1, Role::Core, &[b]);
        let mut two = config(2, Role::Core, &[a]);
        one.net.listen = a;
        two.net.listen = b;
        one.peers = vec![(NodeId(1), a.into()), (NodeId(2), b.into())];
        two.peers.clone_from(&one.peers);
        let (one, two) = tokio::join!(Host::start(one), Host::start(two));
        let one = one.unwrap();
        let two = two.unwrap();
        let mut ones = one.cluster.subscribe();
        let mut twos = two.cluster.subscribe();
        assert_eq!((next(&mut ones).await, next(&mut twos).await), ("up n2 i1".into(), "up n1 i1".into()));
        one.wait_for_connections(1).await;
        two.wait_for_connections(1).await;
        assert!(is_quiet(&mut ones) && is_quiet(&mut twos), "round {round}: a connection in use was given up");
    }
}

/// Fails if ICMP messages about closed ports are ignored.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn killed_node_is_detected_long_before_the_idle_timeout() {
    let mut long_timeout = config(2, Role::Core, &[]);
    long_timeout.net.idle_timeout = Duration::from_secs(600);
    let two = Host::start(long_timeout).await.unwrap();
    let mut one = config(1, Role::Core, &[two.address()]);
    one.net.idle_timeout = Duration::from_secs(600);
    let one = Host::start(one).await.unwrap();
    let mut events = one.cluster.subscribe();
    assert_eq!(next(&mut events).await, "up n2 i1");
    drop(two);
    assert_eq!(next(&mut events).await, "down n2 i1");
    let members = one.cluster.members();
    assert_eq!((members.len(), members[1].live), (2, false), "known, but not live");
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_node_is_down_then_up() {
    let one = Host::core(1, &[]).await;
    let two = Host::core(2, &[one.address()]).await;
    let mut events = one.cluster.subscribe();
    assert_eq!(next(&mut events).await, "up n2 i1");
    let mut again = config(2, Role::Core, &[one.address()]);
    again.net.incarnation = Incarnation(2);
    let two = two.restart(again).await;
    assert_eq!(next(&mut events).await, "down n2 i1");
    assert_eq!(next(&mut events).await, "up n2 i2");
    all_joined(&[&one, &two]).await;
    assert!(is_quiet(&mut events));
}

/// Node 1 isn't notified that node 2 was killed, and node 2 doesn't dial. The restarted node 2 answers packets of the
/// old connection with a stateless reset, which node 1 detects. Without a reset key that survives restarts, node 1
/// would only notice at the idle timeout.
#[tokio::test(flavor = "multi_thread")]
async fn restart_is_noticed_long_before_the_idle_timeout() {
    let mut long_timeout = config(2, Role::Core, &[]);
    long_timeout.net.idle_timeout = Duration::from_secs(600);
    let two = Host::start(long_timeout.clone()).await.unwrap();
    let mut one = config(1, Role::Core, &[two.address()]);
    one.net.idle_timeout = Duration::from_secs(600);
    let one = Host::start(one).await.unwrap();
    let mut events = one.cluster.subscribe();
    assert_eq!(next(&mut events).await, "up n2 i1");
    long_timeout.net.incarnation = Incarnation(2);
    let _two = two.restart(long_timeout).await;
    assert_eq!(next(&mut events).await, "down n2 i1");
    assert_eq!(next(&mut events).await, "up n2 i2");
}

/// A restarted seed node knows no members, so the other nodes must reconnect to it.
#[tokio::test(flavor = "multi_thread")]
async fn seed_that_restarts_is_found_again() {
    let one = Host::core(1, &[]).await;
    let two = Host::core(2, &[one.address()]).await;
    let three = Host::core(3, &[one.address()]).await;
    all_joined(&[&one, &two, &three]).await;
    let mut again = config(1, Role::Core, &[]);
    again.net.incarnation = Incarnation(2);
    let one = one.restart(again).await;
    WAIT.until_true("the new incarnation to be known", || {
        two.cluster.members()[0].incarnation == Incarnation(2) && three.cluster.members()[0].live
    })
    .await;
    all_joined(&[&one, &two, &three]).await;
}

/// An earlier incarnation must not return, because its pids are invalid.
#[tokio::test(flavor = "multi_thread")]
async fn earlier_incarnation_of_a_node_is_refused() {
    let one = Host::core(1, &[]).await;
    let mut later = config(2, Role::Core, &[one.address()]);
    later.net.incarnation = Incarnation(7);
    let two = Host::start(later).await.unwrap();
    let mut events = one.cluster.subscribe();
    assert_eq!(next(&mut events).await, "up n2 i7");
    drop(two);
    assert_eq!(next(&mut events).await, "down n2 i7");
    let stale = Host::core(2, &[one.address()]).await;
    tiebeam_world::sleep(Duration::from_millis(500)).await;
    assert!(is_quiet(&mut events));
    assert_eq!(stale.cluster.members().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_leaves_is_down_at_once() {
    let one = Host::core(1, &[]).await;
    let mut config = config(2, Role::Core, &[one.address()]);
    // Longer than the test waits, so that only the notification at shutdown can end the connection.
    config.net.idle_timeout = Duration::from_secs(600);
    let two = Host::start(config).await.unwrap();
    let mut ones = one.cluster.subscribe();
    let mut twos = two.cluster.subscribe();
    assert_eq!((next(&mut ones).await, next(&mut twos).await), ("up n2 i1".into(), "up n1 i1".into()));
    let leaving = two.cluster.clone();
    two.run(async move { leaving.shutdown().await }).await;
    assert_eq!(next(&mut ones).await, "down n2 i1");
    assert_eq!((next(&mut twos).await, next(&mut twos).await), ("down n1 i1".into(), "end".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn member_beyond_the_limit_is_refused() {
    let mut small = config(1, Role::Core, &[]);
    small.members_max = 2;
    let one = Host::start(small).await.unwrap();
    let two = Host::core(2, &[one.address()]).await;
    all_joined(&[&one, &two]).await;
    let three = Host::core(3, &[one.address()]).await;
    tiebeam_world::sleep(Duration::from_millis(500)).await;
    assert_eq!(one.cluster.members().iter().filter(|member| member.live).count(), 2);
    assert!(!three.cluster.members()[0].live || three.cluster.members().len() == 1);
}

/// Edges come and go with new ids. Old entries must not prevent new edges from joining.
#[tokio::test(flavor = "multi_thread")]
async fn member_that_is_gone_makes_room_for_another() {
    let mut small = config(1, Role::Core, &[]);
    small.members_max = 2;
    let one = Host::start(small).await.unwrap();
    let mut events = one.cluster.subscribe();
    for node in 2..5 {
        let edge = Host::start(config(node, Role::Edge, &[one.address()])).await.unwrap();
        assert_eq!(next(&mut events).await, format!("up n{node} i1"));
        assert_eq!(one.cluster.members().len(), 2, "the former one was forgotten");
        let leaving = edge.cluster.clone();
        edge.run(async move { leaving.shutdown().await }).await;
        assert_eq!(next(&mut events).await, format!("down n{node} i1"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn port_in_use_is_a_clear_error() {
    let one = Host::core(1, &[]).await;
    let mut same = config(2, Role::Core, &[]);
    same.net.listen = one.address();
    let error = Host::start(same).await.err().unwrap();
    assert!(matches!(error, StartError::Listen(_)), "{error}");
    let source = std::error::Error::source(&error).unwrap().to_string();
    assert_eq!(source, format!("udp address {} can't be bound", one.address()));
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_cannot_start_as_a_member() {
    assert!(matches!(Host::start(config(9, Role::Admin, &[])).await.err(), Some(StartError::Role(Role::Admin))));
}

/// Node info changes after the handshake, so connected nodes must receive updates.
#[tokio::test(flavor = "multi_thread")]
async fn members_receive_the_info_that_a_node_publishes() {
    let one = Host::core(1, &[]).await;
    let mut with_info = config(2, Role::Edge, &[one.address()]);
    with_info.program_version = "1.4.0".to_owned();
    with_info.zone = "eu-1".to_owned();
    let two = Host::start(with_info).await.unwrap();
    all_joined(&[&one, &two]).await;
    let info_of_two = |host: &Host| host.cluster.members()[1].info.clone();
    let expected =
        |readiness, load_percent| NodeInfo { version: "1.4.0".into(), zone: "eu-1".into(), readiness, load_percent };
    WAIT.until_true("the initial info to arrive", || info_of_two(&one) == expected(Readiness::Ready, 0)).await;
    two.cluster.set_load(43);
    two.cluster.set_ready(Readiness::NotReady("warming up".into()));
    let not_ready = expected(Readiness::NotReady("warming up".into()), 40);
    assert_eq!(info_of_two(&two), not_ready, "the node sees its own change at once");
    WAIT.until_true("the change to arrive", || info_of_two(&one) == not_ready).await;
    two.cluster.set_ready(Readiness::Ready);
    WAIT.until_true("the node to be ready", || info_of_two(&one) == expected(Readiness::Ready, 40)).await;
}

/// A node that is cut off must not receive work, even if it considers itself ready.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_reaches_no_majority_is_not_ready() {
    let mut first = config(1, Role::Core, &[]);
    first.voters = Voters { version: 0, nodes: [1, 2].map(NodeId).into() };
    let voters = first.voters.clone();
    let one = Host::start(first).await.unwrap();
    one.cluster.set_ready(Readiness::Ready);
    assert_eq!(one.cluster.quorum_status(), QuorumStatus::Unknown);
    assert_eq!(one.cluster.readiness(), Readiness::NotReady("no majority of voters reached yet".into()));
    let mut second = config(2, Role::Core, &[one.address()]);
    second.voters = voters;
    let two = Host::start(second).await.unwrap();
    soon("the majority", one.cluster.wait_for_majority()).await;
    assert_eq!(one.cluster.readiness(), Readiness::Ready);
    drop(two);
    WAIT.until_true("the node to be cut off", || matches!(one.cluster.quorum_status(), QuorumStatus::CutOff { .. }))
        .await;
    assert_eq!(one.cluster.readiness(), Readiness::NotReady("cut off from the majority".into()));
}

/// Actors receive node events as messages, in order: suspected before down.
#[tokio::test(flavor = "multi_thread")]
async fn monitor_reports_a_node_as_suspect_before_down() {
    let pair = Pair::start().await;
    let (watcher, recording) = spawn_recorder(&pair.one).await;
    let _monitoring = pair.one.cluster.monitor_nodes(&watcher).unwrap();
    recording.wait_for(&["up n2 i1".to_owned()]).await;
    pair.cut().await;
    // On a slow machine, the node may be suspected and recover first. The last events are always the same.
    let ends =
        |with: &[&str]| recording.all().iter().rev().map(String::as_str).zip(with.iter().rev()).all(|(a, b)| a == *b);
    WAIT.until_true("the loss", || ends(&["suspect n2 i1", "down n2 i1"])).await;
    pair.heal().await;
    WAIT.until_true("the return", || ends(&["suspect n2 i1", "down n2 i1", "up n2 i1"])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edge_that_has_seen_another_through_cores_suspects_a_silent_core() {
    let pair = Pair::start_as([Role::Core, Role::Edge], |_| {}).await;
    let other_edge = Host::start(config(3, Role::Edge, &[pair.one.address()])).await.unwrap();
    all_joined(&[&pair.one, &pair.two, &other_edge]).await;
    drop(other_edge);
    all_joined(&[&pair.one, &pair.two]).await;

    // The core becomes the edge's third member, on its second connection.
    pair.cut().await;
    pair.heal().await;

    let (watcher, recording) = spawn_recorder(&pair.two).await;
    let _monitoring = pair.two.cluster.monitor_nodes(&watcher).unwrap();
    recording.wait_for(&["up n1 i1".to_owned()]).await;
    pair.cut().await;

    let expected = ["suspect n1 i1", "down n1 i1"].map(String::from);
    WAIT.until_true("the suspicion and the loss", || recording.all().ends_with(&expected)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn monitors_of_nodes_are_bounded_and_end_with_their_actor() {
    let one = Host::core(1, &[]).await;
    let (watcher, _) = spawn_recorder(&one).await;
    for _ in 0..NODE_MONITORS_MAX {
        drop(one.cluster.monitor_nodes(&watcher).unwrap());
    }
    let (other, recording) = spawn_recorder(&one).await;
    assert!(one.cluster.monitor_nodes(&other).is_err(), "one too many");
    one.system.exit(watcher.pid(), ExitReason::Kill);
    WAIT.until_true("the monitors of the killed actor to end", || one.cluster.monitor_nodes(&other).is_ok()).await;
    let _two = Host::core(2, &[one.address()]).await;
    recording.wait_for(&["up n2 i1".to_owned()]).await;
}

/// A node can be configured with a host name and a file. The file is created later and then changes.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_are_found_by_name_and_by_a_file_that_changes() {
    let one = Host::core(1, &[]).await;
    let two = Host::core(2, &[]).await;
    let path = std::env::temp_dir().join(format!("tiebeam-seeds-{}", std::process::id()));
    let mut searching = config(3, Role::Core, &[]);
    let name = format!("localhost:{}", one.address().port());
    searching.seeds = vec![name.parse().unwrap(), format!("file:{}", path.display()).parse().unwrap()];
    searching.seeds_interval = Duration::from_millis(60);
    let three = Host::start(searching).await.unwrap();
    all_joined(&[&one, &three]).await;
    std::fs::write(&path, format!("# the other one\n{}\n", two.address())).unwrap();
    // Nodes 1 and 2 can only have found each other through gossip from node 3.
    all_joined(&[&one, &two, &three]).await;
    std::fs::remove_file(&path).unwrap();
}

/// A node that listens on all interfaces must determine an address to advertise, or no node could dial it.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_listens_on_all_interfaces_advertises_a_reachable_address() {
    let one = Host::core(1, &[]).await;
    let mut everywhere = config(2, Role::Edge, &[one.address()]);
    everywhere.net.listen = "0.0.0.0:0".parse().unwrap();
    let two = Host::start(everywhere.clone()).await.unwrap();
    all_joined(&[&one, &two]).await;
    assert_eq!(two.address().ip().to_string(), "127.0.0.1");
    assert_eq!(one.cluster.address_of(NodeId(2)), Some(two.address()));
    drop(two);
    everywhere.advertise = Some("localhost:4444".parse().unwrap());
    assert_eq!(Host::start(everywhere).await.unwrap().address().port(), 4444);
}

/// A restarted pod keeps its name but has a new address. The other node must resolve the name again to find it.
#[tokio::test(flavor = "multi_thread")]
async fn peer_that_moves_is_found_by_its_name() {
    let path = std::env::temp_dir().join(format!("tiebeam-peer-{}", std::process::id()));
    let one = Host::core(1, &[]).await;
    let three = Host::core(3, &[]).await;
    std::fs::write(&path, one.address().to_string()).unwrap();
    let mut searching = config(2, Role::Core, &[three.address()]);
    // Use a file, because tests can't change DNS records.
    searching.peers = vec![(NodeId(1), format!("file:{}", path.display()).parse().unwrap())];
    searching.seeds_interval = Duration::from_millis(60);
    let two = Host::start(searching).await.unwrap();
    all_joined(&[&one, &two, &three]).await;
    drop(one);
    let mut moved = config(1, Role::Core, &[]);
    moved.net.incarnation = Incarnation(2);
    let one = Host::start(moved).await.unwrap();
    std::fs::write(&path, one.address().to_string()).unwrap();
    WAIT.until_true("the node that moved to be found", || two.cluster.members()[0].live).await;
    std::fs::remove_file(&path).unwrap();
}
