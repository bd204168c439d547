//! Tests cluster-wide names.

use tiebeam_actor::{ExitReason, Pid};
use tiebeam_cluster::names::{NAME_CONFLICT, NameEvent, OnConflict, RegisterNameError};
use tiebeam_wire::{Incarnation, Role};

use crate::host::{Host, WAIT, all_joined, config, soon};
use crate::recorder::spawn_recorder;
use crate::split::Pair;

async fn wait_for_holder(host: &Host, expected: Option<Pid>) {
    WAIT.until_true("the name to be found", || host.cluster.names().whereis("clerk") == expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn name_is_found_everywhere_until_it_is_unregistered_or_its_actor_ends() {
    let one = Host::core(1, &[]).await;
    let two = Host::core(2, &[one.address()]).await;
    all_joined(&[&one, &two]).await;
    let (a, _) = spawn_recorder(&one).await;
    let (b, _) = spawn_recorder(&two).await;
    let mut events = two.cluster.names().events("clerk").unwrap();
    let mut expect_event = async |before: Option<&Pid>, after: Option<&Pid>| {
        let event = soon("a change of the name", events.next()).await.unwrap();
        assert_eq!(event, NameEvent { name: "clerk".into(), before: before.copied(), after: after.copied() });
    };
    one.cluster.names().register("clerk", &a, OnConflict::Exit).unwrap();
    assert_eq!(one.cluster.names().whereis("clerk"), Some(a.pid()), "the name is visible locally at once");
    expect_event(None, Some(&a.pid())).await;
    assert_eq!(two.cluster.names().list(), [("clerk".to_owned(), a.pid())]);
    let taken = Err(RegisterNameError::Taken { name: "clerk".into(), holder: a.pid() });
    assert_eq!(two.cluster.names().register("clerk", &b, OnConflict::Exit), taken);
    assert!(!two.cluster.names().unregister("clerk"), "a node unregisters only its own names");
    assert!(one.cluster.names().unregister("clerk"));
    expect_event(Some(&a.pid()), None).await;
    two.cluster.names().register("clerk", &b, OnConflict::Exit).unwrap();
    wait_for_holder(&one, Some(b.pid())).await;
    expect_event(None, Some(&b.pid())).await;
    two.system.exit(b.pid(), ExitReason::Kill);
    wait_for_holder(&one, None).await;
    expect_event(Some(&b.pid()), None).await;
}

/// Both sides of a split register the same name. After the split, all nodes must agree on one owner.
#[tokio::test(flavor = "multi_thread")]
async fn conflict_after_a_split_ends_the_earlier_holder() {
    let pair = Pair::start().await;
    let (a, _) = spawn_recorder(&pair.one).await;
    let (b, _) = spawn_recorder(&pair.two).await;
    pair.cut().await;
    pair.one.cluster.names().register("clerk", &a, OnConflict::Exit).unwrap();
    pair.two.cluster.names().register("clerk", &b, OnConflict::Exit).unwrap();
    // Start waiting before the nodes reconnect, because afterwards the actor may have ended already.
    let ended = pair.one.system.wait(a.pid());
    pair.heal().await;
    assert_eq!(soon("the loser to end", ended).await, ExitReason::Other(NAME_CONFLICT.into()));
    for host in [&pair.one, &pair.two] {
        wait_for_holder(host, Some(b.pid())).await;
    }
    assert!(pair.two.system.is_alive(b.pid()));
}

/// An actor that lost its name doesn't get it back when the winner ends.
#[tokio::test(flavor = "multi_thread")]
async fn notified_loser_keeps_running_without_the_name() {
    let pair = Pair::start().await;
    let (a, recording) = spawn_recorder(&pair.one).await;
    let (b, _) = spawn_recorder(&pair.two).await;
    pair.one.cluster.names().register("clerk", &a, OnConflict::notify(&a)).unwrap();
    wait_for_holder(&pair.two, Some(a.pid())).await;
    pair.cut().await;
    assert_eq!(pair.two.cluster.names().whereis("clerk"), None, "its node is lost");
    pair.two.cluster.names().register("clerk", &b, OnConflict::Exit).unwrap();
    assert_eq!(pair.one.cluster.names().whereis("clerk"), Some(a.pid()), "its own node still sees the holder");
    pair.heal().await;
    recording.wait_for(&[format!("clerk is {} and not {}", b.pid(), a.pid())]).await;
    wait_for_holder(&pair.one, Some(b.pid())).await;
    pair.two.system.exit(b.pid(), ExitReason::Kill);
    wait_for_holder(&pair.one, None).await;
    wait_for_holder(&pair.two, None).await;
    assert!(pair.one.system.is_alive(a.pid()));
}

#[tokio::test(flavor = "multi_thread")]
async fn name_returns_after_a_reconnect_but_not_after_a_restart() {
    let pair = Pair::start().await;
    let (a, _) = spawn_recorder(&pair.one).await;
    pair.one.cluster.names().register("clerk", &a, OnConflict::Exit).unwrap();
    wait_for_holder(&pair.two, Some(a.pid())).await;
    pair.cut().await;
    assert_eq!(pair.two.cluster.names().whereis("clerk"), None);
    pair.heal().await;
    wait_for_holder(&pair.two, Some(a.pid())).await;
    let one = Host::core(3, &[]).await;
    let two = Host::core(4, &[one.address()]).await;
    let (c, _) = spawn_recorder(&two).await;
    two.cluster.names().register("clerk", &c, OnConflict::Exit).unwrap();
    wait_for_holder(&one, Some(c.pid())).await;
    let mut again = config(4, Role::Core, &[one.address()]);
    again.net.incarnation = Incarnation(2);
    let two = two.restart(again).await;
    all_joined(&[&one, &two]).await;
    wait_for_holder(&one, None).await;
    wait_for_holder(&two, None).await;
}
