//! Tests groups with members on several nodes.

use tiebeam_actor::{Addr, ExitReason, Pid};
use tiebeam_cluster::groups::{Broadcast, GroupEvents, LeaveError};
use tiebeam_cluster::names::OnConflict;
use tiebeam_cluster::{ClusterRegistryError, Group};
use tiebeam_net::DenyList;
use tiebeam_wire::{Incarnation, Role};

use crate::host::{Host, WAIT, all_joined, config, next, soon};
use crate::recorder::{Record, Recorder, group_event, spawn_recorder};
use crate::split::Pair;

fn room(host: &Host) -> Group<Recorder> {
    host.cluster.groups().scope("chat").group("room")
}

fn pids(members: &[Addr<Recorder>]) -> Vec<Pid> {
    members.iter().map(Addr::pid).collect()
}

async fn wait_for_members(host: &Host, expected: &[Pid]) {
    WAIT.until_true("the members to be seen", || pids(&room(host).members()) == expected).await;
}

async fn next_event(events: &mut GroupEvents) -> String {
    group_event(&soon("a change of the group", events.next()).await.unwrap())
}

async fn pair() -> (Host, Host) {
    let one = Host::core(1, &[]).await;
    let two = Host::start(config(2, Role::Edge, &[one.address()])).await.unwrap();
    all_joined(&[&one, &two]).await;
    (one, two)
}

/// A member that joined twice must leave twice, and all nodes see the same members.
#[tokio::test(flavor = "multi_thread")]
async fn members_of_all_nodes_are_seen_as_often_as_they_joined() {
    let (one, two) = pair().await;
    let (a, _) = spawn_recorder(&one).await;
    let (b, _) = spawn_recorder(&two).await;
    room(&one).join(&a).unwrap();
    room(&one).join(&a).unwrap();
    assert_eq!(pids(&room(&one).members()), [a.pid(), a.pid()], "seen here at once");
    room(&two).join(&b).unwrap();
    for host in [&one, &two] {
        wait_for_members(host, &[a.pid(), a.pid(), b.pid()]).await;
        assert_eq!(host.cluster.groups().scope("chat").groups(), ["room"]);
    }
    assert_eq!((room(&two).local_members().len(), room(&one).local_members().len()), (1, 2));
    assert_eq!(one.cluster.groups().scope("other").group::<Recorder>("room").members(), []);
    room(&one).leave(&a).unwrap();
    wait_for_members(&two, &[a.pid(), b.pid()]).await;
    let remote_pid = b.pid();
    let group = "room".to_owned();
    assert_eq!(room(&one).leave(&b), Err(LeaveError::NotMember { pid: remote_pid, group }));
    assert_eq!(
        room(&one).join(&b),
        Err(ClusterRegistryError::NoProc { pid: remote_pid }),
        "a node registers only its own actors"
    );
    room(&one).leave(&a).unwrap();
    room(&two).leave(&b).unwrap();
    WAIT.until_true("the group to be gone", || one.cluster.groups().scope("chat").groups().is_empty()).await;
}

/// The group removes actors that have ended.
#[tokio::test(flavor = "multi_thread")]
async fn actor_that_ends_leaves_all_its_groups() {
    let (one, two) = pair().await;
    let (a, _) = spawn_recorder(&one).await;
    let (b, _) = spawn_recorder(&one).await;
    let other = one.cluster.groups().group::<Recorder>("other");
    for group in [&room(&one), &other] {
        group.join(&a).unwrap();
        group.join(&a).unwrap();
        group.join(&b).unwrap();
    }
    wait_for_members(&two, &[a.pid(), a.pid(), b.pid()]).await;
    one.system.exit(a.pid(), ExitReason::Kill);
    wait_for_members(&two, &[b.pid()]).await;
    WAIT.until_true("the other group", || {
        pids(&two.cluster.groups().group::<Recorder>("other").members()) == [b.pid()]
    })
    .await;
    one.system.wait(a.pid()).await;
    assert_eq!(room(&one).join(&a), Err(ClusterRegistryError::NoProc { pid: a.pid() }));
}

/// When an actor learns that a node is down, the group has already removed the members on that node.
#[tokio::test(flavor = "multi_thread")]
async fn members_of_a_killed_node_are_removed_before_it_is_reported_down() {
    let (one, two) = pair().await;
    let mut members = one.cluster.subscribe();
    assert_eq!(next(&mut members).await, "up n2 i1");
    let (a, _) = spawn_recorder(&one).await;
    let (b, _) = spawn_recorder(&two).await;
    room(&one).join(&a).unwrap();
    room(&two).join(&b).unwrap();
    wait_for_members(&one, &[a.pid(), b.pid()]).await;
    drop(two);
    assert_eq!(next(&mut members).await, "down n2 i1");
    assert_eq!(pids(&room(&one).members()), [a.pid()]);
}

/// After a split, a node returns with its state, and its members are visible again.
#[tokio::test(flavor = "multi_thread")]
async fn members_disappear_during_a_split_and_return_after_it() {
    let pair = Pair::start().await;
    let (a, _) = spawn_recorder(&pair.one).await;
    let (b, _) = spawn_recorder(&pair.two).await;
    let mut ones = room(&pair.one).events().unwrap();
    let mut twos = room(&pair.two).events().unwrap();
    room(&pair.one).join(&a).unwrap();
    assert_eq!(next_event(&mut ones).await, format!("room +1 {}", a.pid()));
    room(&pair.two).join(&b).unwrap();
    assert_eq!(next_event(&mut ones).await, format!("room +1 {}", b.pid()));
    wait_for_members(&pair.two, &[a.pid(), b.pid()]).await;
    pair.cut().await;
    assert_eq!((pids(&room(&pair.one).members()), pids(&room(&pair.two).members())), (vec![a.pid()], vec![b.pid()]));
    assert_eq!(next_event(&mut ones).await, format!("room -1 {}", b.pid()));
    let (c, _) = spawn_recorder(&pair.two).await;
    room(&pair.two).join(&c).unwrap();
    pair.heal().await;
    for host in [&pair.one, &pair.two] {
        wait_for_members(host, &[a.pid(), b.pid(), c.pid()]).await;
    }
    let mut back = [next_event(&mut ones).await, next_event(&mut ones).await];
    back.sort();
    assert_eq!(back, [format!("room +1 {}", b.pid()), format!("room +1 {}", c.pid())]);
    // The second node didn't read its events during the split. It must still see the members leave and return.
    let events: Vec<String> =
        [next_event(&mut twos).await, next_event(&mut twos).await, next_event(&mut twos).await].into();
    assert!(events.contains(&format!("room +1 {}", a.pid())), "{events:?}");
}

/// After a restart, the group doesn't contain pids of the earlier incarnation.
#[tokio::test(flavor = "multi_thread")]
async fn restarted_node_inherits_no_members() {
    let (one, two) = pair().await;
    let (old, _) = spawn_recorder(&two).await;
    room(&two).join(&old).unwrap();
    let mut events = room(&one).events().unwrap();
    assert_eq!(next_event(&mut events).await, format!("room +1 {}", old.pid()));
    let mut again = config(2, Role::Edge, &[one.address()]);
    again.net.incarnation = Incarnation(2);
    let two = two.restart(again).await;
    assert_eq!(next_event(&mut events).await, format!("room -1 {}", old.pid()));
    let (new, _) = spawn_recorder(&two).await;
    room(&two).join(&new).unwrap();
    assert_eq!(next_event(&mut events).await, format!("room +1 {}", new.pid()));
    for host in [&one, &two] {
        wait_for_members(host, &[new.pid()]).await;
    }
}

/// An actor that joins while a watcher starts is reported exactly once.
#[tokio::test(flavor = "multi_thread")]
async fn monitors_receive_current_members_and_each_change_once() {
    let (one, two) = pair().await;
    let (a, _) = spawn_recorder(&one).await;
    let (b, _) = spawn_recorder(&two).await;
    let (watcher, recording) = spawn_recorder(&two).await;
    room(&one).join(&a).unwrap();
    wait_for_members(&two, &[a.pid()]).await;
    let monitoring = two.cluster.groups().scope("chat").monitor(&watcher).unwrap();
    let mut expected = vec![format!("room +1 {}", a.pid())];
    recording.wait_for(&expected).await;
    room(&two).join(&b).unwrap();
    let aside = two.cluster.groups().scope("chat").group::<Recorder>("aside");
    aside.join(&b).unwrap();
    two.cluster.groups().scope("elsewhere").group::<Recorder>("room").join(&b).unwrap();
    expected.extend([format!("room +1 {}", b.pid()), format!("aside +1 {}", b.pid())]);
    recording.wait_for(&expected).await;
    two.system.exit(b.pid(), ExitReason::Kill);
    WAIT.until_true("both leaves", || recording.all().len() == 5).await;
    monitoring.stop();
    let left = recording.all().split_off(3);
    assert!(left.contains(&format!("room -1 {}", b.pid())) && left.contains(&format!("aside -1 {}", b.pid())));
}

/// A broadcast sends a single frame to each node, and all messages of a sender use the same lane, which keeps their
/// order.
#[tokio::test(flavor = "multi_thread")]
async fn broadcast_reaches_every_member_once_in_order_with_one_frame_per_node() {
    let (one, two) = pair().await;
    let (a, at_a) = spawn_recorder(&one).await;
    let (b, at_b) = spawn_recorder(&two).await;
    let (c, at_c) = spawn_recorder(&two).await;
    room(&one).join(&a).unwrap();
    room(&two).join(&b).unwrap();
    room(&two).join(&b).unwrap();
    room(&two).join(&c).unwrap();
    wait_for_members(&one, &[a.pid(), b.pid(), b.pid(), c.pid()]).await;
    for number in 0..500 {
        let sent = room(&one).broadcast(Record(number));
        assert_eq!(sent, Broadcast { here: 1, missed_here: 0, nodes: 1, missed_nodes: 0 });
    }
    let expected: Vec<String> = (0..500).map(|number| number.to_string()).collect();
    for recording in [at_a, at_b, at_c] {
        recording.wait_for(&expected).await;
    }
    let nobody = one.cluster.groups().group::<Recorder>("nobody").broadcast(Record(0));
    assert_eq!(nobody, Broadcast::default());
}

/// A broadcast doesn't wait for slow members, and returns how many members it didn't reach.
#[tokio::test(flavor = "multi_thread")]
async fn member_with_a_full_mailbox_misses_a_broadcast_without_blocking_others() {
    let one = Host::core(1, &[]).await;
    let (slow, _) = spawn_recorder(&one).await;
    let (a, recording) = spawn_recorder(&one).await;
    room(&one).join(&slow).unwrap();
    room(&one).join(&a).unwrap();
    one.system.suspend(slow.pid()).await.unwrap();
    let mailbox_capacity = tiebeam_actor::SystemConfig::default().mailbox_messages_max as usize;
    for number in 0..mailbox_capacity {
        WAIT.until_true("the fast member to have room", || recording.all().len() + 100 > number).await;
        assert_eq!(room(&one).broadcast(Record(0)), Broadcast { here: 2, ..Broadcast::default() });
    }
    WAIT.until_true("the fast member to receive all messages", || recording.all().len() == mailbox_capacity).await;
    assert_eq!(room(&one).broadcast(Record(1)), Broadcast { here: 1, missed_here: 1, ..Broadcast::default() });
    WAIT.until_true("the fast member to receive the last message", || {
        recording.all().last().is_some_and(|last| last == "1")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn name_that_is_too_long_is_refused() {
    let one = Host::core(1, &[]).await;
    let (a, _) = spawn_recorder(&one).await;
    let refused = one.cluster.groups().group::<Recorder>("x".repeat(256)).join(&a);
    assert_eq!(refused, Err(ClusterRegistryError::TooLarge { what: "group", size: 256, limit: 255 }));
    assert_eq!(one.cluster.groups().group::<Recorder>("x".repeat(255)).join(&a), Ok(()));
}

/// Removing a node removes its members, and it can't rejoin.
#[tokio::test(flavor = "multi_thread")]
async fn removed_node_is_forgotten_for_good() {
    let (one, two) = pair().await;
    let (b, _) = spawn_recorder(&two).await;
    room(&two).join(&b).unwrap();
    wait_for_members(&one, &[b.pid()]).await;
    one.cluster.forget(two.node()).unwrap();
    assert_eq!(pids(&room(&one).members()), []);
    one.cluster.deny(DenyList::default());
    WAIT.until_true("the removed node to be refused", || one.cluster.members().len() == 1).await;
    WAIT.until_true("the removed node to be disconnected", || {
        two.cluster.members().iter().filter(|member| member.live).count() == 1
    })
    .await;
}

/// A draining node isn't found any more, and its actors can't join groups.
#[tokio::test(flavor = "multi_thread")]
async fn actors_of_a_node_that_drains_are_not_found_and_still_answer() {
    let (one, two) = pair().await;
    let (a, recording) = spawn_recorder(&one).await;
    let (b, _) = spawn_recorder(&two).await;
    room(&one).join(&a).unwrap();
    room(&two).join(&b).unwrap();
    one.cluster.names().register("clerk", &a, OnConflict::Exit).unwrap();
    wait_for_members(&two, &[a.pid(), b.pid()]).await;
    WAIT.until_true("the name to be seen", || two.cluster.names().whereis("clerk").is_some()).await;
    one.cluster.drain();
    wait_for_members(&one, &[b.pid()]).await;
    wait_for_members(&two, &[b.pid()]).await;
    WAIT.until_true("the name to be gone", || two.cluster.names().whereis("clerk").is_none()).await;
    assert_eq!(room(&one).join(&a), Err(ClusterRegistryError::Draining));
    two.system.addr::<Recorder>(a.pid()).cast(Record(7)).await;
    recording.wait_for(&["7".to_owned()]).await;
}
