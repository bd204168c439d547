//! Tests the followers of durable actors and of workflows.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tiebeam::cluster::TestCluster;
use tiebeam::durable::limits::FOLLOWER_BACKLOG_MAX;
use tiebeam::durable::{DurableError, DurableTestKit, Follower, Position, Tx, Update};
use tiebeam::workflow::{Registry, Signal, Wf, WorkflowError};
use tiebeam::{Node, workflow};

const GO: Signal<()> = Signal::new("go");

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Board {}

#[tiebeam::durable(emits = u64, vis = pub(super))]
impl Board {
    #[call(http)]
    fn write(&self, tx: &mut Tx<Self>, from: u64, count: u64) -> Option<String> {
        (from..from + count).for_each(|number| tx.emit(number));
        tx.caller().map(str::to_owned)
    }

    #[call(http)]
    fn wave(&self, tx: &Tx<Self>, text: String) {
        tx.notify(&text);
    }

    #[call]
    fn fail(&self, tx: &mut Tx<Self>) -> Result<(), String> {
        tx.emit(13);
        tx.notify("never");
        Err("no".to_owned())
    }

    #[call]
    fn erase(&self, tx: &mut Tx<Self>) {
        tx.delete();
    }
}

#[workflow]
async fn answer(wf: Wf) -> Result<(), WorkflowError> {
    wf.emit("asked").await?;
    wf.receive(&GO).await;
    wf.notify("one");
    wf.notify("two");
    wf.emit("answered").await
}

#[workflow]
async fn large(wf: Wf) -> Result<(), WorkflowError> {
    wf.emit(&u128::MAX).await
}

async fn kit() -> DurableTestKit {
    DurableTestKit::start(&[Board::APP], |_| Registry::new().with(ANSWER).with(LARGE)).await
}

/// Returns the next updates in short.
async fn next<E: std::fmt::Display + serde::de::DeserializeOwned>(
    follower: &mut Follower<E>,
    count: usize,
) -> Vec<String> {
    let mut updates = Vec::new();
    while updates.len() < count {
        updates.push(match tokio::time::timeout(Duration::from_secs(90), follower.next()).await.unwrap().unwrap() {
            Update::Event { event, .. } => event.to_string(),
            Update::Notice(notice) => format!("notice {notice}"),
            other => if matches!(other, Update::Reset) { "reset" } else { "end" }.to_owned(),
        });
    }
    updates
}

fn numbers(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn follower_begins_at_its_position_and_hears_nothing_of_a_failed_method() {
    let kit = kit().await;
    let boards = kit.durable::<Board>();
    let board = boards.get("a");
    board.write(0, 5).await.unwrap();

    let mut new = boards.follow("a").await.unwrap();
    let mut last = boards.follow("a").last(2).await.unwrap();
    let mut all = boards.follow("a").after(0).await.unwrap();
    board.fail().await.unwrap_err();
    boards.get("other").write(99, 1).await.unwrap();
    board.wave("hi".to_owned()).await.unwrap();
    board.write(5, 1).await.unwrap();

    assert_eq!(next(&mut new, 2).await, [r#"notice "hi""#, "5"]);
    assert_eq!(next(&mut last, 4).await, ["3", "4", r#"notice "hi""#, "5"]);
    let Update::Event { position, event: 0, .. } = all.next().await.unwrap() else { panic!("the first event") };
    let kept: Position = position.to_string().parse().unwrap();
    assert_eq!(next(&mut boards.follow("a").after(kept).await.unwrap(), 5).await, numbers(1..6));
}

#[tokio::test(start_paused = true)]
async fn follower_that_is_not_read_holds_up_nobody_and_loses_no_event() {
    let mut kit = kit().await;
    let boards = kit.durable::<Board>();
    let mut slow = boards.follow("a").await.unwrap();
    let mut quick = boards.follow("a").await.unwrap();

    let batch = FOLLOWER_BACKLOG_MAX as u64 / 2;
    for round in 0..20 {
        boards.get("a").write(round * batch, batch).await.unwrap();
        assert_eq!(next(&mut quick, batch as usize).await, numbers(round * batch..(round + 1) * batch));
        if round % 7 == 0 {
            kit.restart().await;
        }
    }
    assert_eq!(next(&mut slow, 20 * batch as usize).await, numbers(0..20 * batch));
}

#[tokio::test(start_paused = true)]
async fn position_of_a_deleted_history_is_not_taken_for_one_of_the_new() {
    let kit = kit().await;
    let boards = kit.durable::<Board>();
    let mut present = boards.follow("a").await.unwrap();
    boards.get("a").write(0, 1).await.unwrap();
    let Update::Event { position, .. } = present.next().await.unwrap() else { panic!("an event") };

    boards.get("a").erase().await.unwrap();
    boards.get("a").write(0, 2).await.unwrap();
    assert_eq!(next(&mut present, 3).await, ["reset", "0", "1"]);
    assert_eq!(next(&mut boards.follow("a").after(position).await.unwrap(), 3).await, ["reset", "0", "1"]);

    kit.durable_actors().delete("board", "a").await.unwrap();
    assert_eq!(next(&mut present, 1).await, ["reset"]);
}

#[tokio::test(start_paused = true)]
async fn workflow_emits_once_despite_a_restart_and_its_stream_ends_with_it() {
    let mut kit = kit().await;
    assert!(matches!(kit.follow_workflow::<String>("w").await, Err(DurableError::NotFound(_))));
    let instance = kit.workflows().start(&ANSWER, "w", &()).await.unwrap();
    let mut follower = kit.follow_workflow::<String>("w").after(0).await.unwrap();
    assert_eq!(next(&mut follower, 1).await, ["asked"]);

    kit.restart().await;
    kit.skip(Duration::from_secs(1)).await;
    instance.signal(&GO, &()).await.unwrap();
    assert_eq!(next(&mut follower, 4).await, [r#"notice "one""#, r#"notice "two""#, "answered", "end"]);

    let mut late = kit.follow_workflow::<String>("w").after(0).await.unwrap();
    assert_eq!(next(&mut late, 3).await, ["asked", "answered", "end"]);
    assert_eq!(kit.durable_actors().overview().await.unwrap().kinds, []);

    kit.workflows().start(&LARGE, "large", &()).await.unwrap();
    let mut exact = kit.follow_workflow::<u128>("large").after(0).await.unwrap();
    assert_eq!(next(&mut exact, 1).await, [u128::MAX.to_string()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_on_an_edge_gets_each_event_once_while_every_core_is_killed_in_turn() {
    let with_code = |name: &str, node: tiebeam::NodeBuilder| if name == "edge-1" { node.app(Board::APP) } else { node };
    let mut cluster = TestCluster::start(3, 1, with_code).await.unwrap();
    let boards = cluster.node("edge-1").durable::<Board>();
    let mut follower = boards.follow("a").await.unwrap();
    let reader = tiebeam_world::spawn("test", async move { (next(&mut follower, 120).await, follower) });

    for (round, core) in (0..).zip(["core-1", "core-2", "core-3"]) {
        let board = boards.get("a");
        let writer = tiebeam_world::spawn("test", async move {
            for number in round * 40..(round + 1) * 40 {
                board.write(number, 1).await.unwrap();
            }
        });
        cluster.kill(core).await;
        writer.await.unwrap();
        cluster.restart(core).await.unwrap();
        cluster.ready().await;
    }

    let (events, mut follower) = reader.await.unwrap();
    assert_eq!(events, numbers(0..120));
    // A notice is lost while the session is being replaced, so begin another follower, which waits for that.
    let mut second = boards.follow("a").await.unwrap();
    boards.get("a").wave("back".to_owned()).await.unwrap();
    assert_eq!(second.next().await.unwrap(), Update::Notice(json!("back")));
    assert_eq!(follower.next().await.unwrap(), Update::Notice(json!("back")));
}

fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kilobytes =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse().ok());
    kilobytes.unwrap_or(0_u64) * 1024
}

/// Also prints the memory and the delays, which depend on the machine and the build.
#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::async_yields_async, reason = "the tasks are awaited at the end")]
async fn fifty_thousand_followers_of_ten_thousand_actors_each_hear_their_own() {
    const ACTORS: u64 = 10_000;
    let node = Node::builder().in_memory().app(Board::APP).start().await.unwrap();
    let boards = node.handle().durable::<Board>();
    let mut probe = boards.follow("probe").await.unwrap();
    let before = resident_bytes();

    let follow = async |index: u64| {
        let mut follower = boards.follow((index % ACTORS).to_string()).await.unwrap();
        tiebeam_world::spawn("test", async move {
            follower.next().await.unwrap() == Update::Notice(json!((index % ACTORS).to_string()))
        })
    };
    let waiting: Vec<_> = stream::iter(0..5 * ACTORS).map(follow).buffer_unordered(256).collect().await;
    eprintln!("{} bytes for each follower with its task", resident_bytes().saturating_sub(before) / (5 * ACTORS));

    let mut notices = Vec::new();
    let mut commits = Vec::new();
    for number in 0..200 {
        let began = tiebeam_world::std_now();
        let heard = async { probe.next().await.map(|_| began.elapsed()) };
        notices.push(tokio::join!(boards.get("probe").wave(String::new()).into_future(), heard).1.unwrap());

        boards.get("probe").write(number, 1).await.unwrap();
        let replied = tiebeam_world::std_now();
        probe.next().await.unwrap();
        commits.push(replied.elapsed());
    }
    for (what, mut delays) in [("from a call to its notice", notices), ("from a reply to its event", commits)] {
        delays.sort();
        eprintln!("{what}: median {:?}, 99th percentile {:?}", delays[100], delays[197]);
    }

    let wave = async |key: u64| boards.get(key.to_string()).wave(key.to_string()).await.unwrap();
    stream::iter(0..ACTORS).for_each_concurrent(256, wave).await;
    for follower in waiting {
        assert!(follower.await.unwrap());
    }
    node.stop().await;
}
