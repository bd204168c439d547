//! Tests nodes whose programs have different versions of a message.

use std::time::Duration;

use tiebeam::cluster::rpc::Function;
use tiebeam::cluster::virtual_actors::{HostingConfig, Kind};
use tiebeam::{CallError, Node};
use tiebeam_testkit::Wait;
use tokio::sync::mpsc;

const WAIT: Wait = Wait::secs(60);

macro_rules! release {
    ($name:ident { $($field:tt)* } ($($argument:ident: $type:ty)?)) => {
        mod $name {
            use tokio::sync::mpsc;

            #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
            pub(super) struct Line {
                pub(super) text: String,
                $($field)*
            }

            pub(super) struct Room(mpsc::UnboundedSender<Line>);

            #[tiebeam::actor(vis = pub(super))]
            impl Room {
                const fn init(heard: mpsc::UnboundedSender<Line>) -> Self {
                    Self(heard)
                }

                #[call(tag = 1)]
                fn echo(&self, line: Line $(, $argument: $type)?) -> Line {
                    $(let _ = $argument;)?
                    line
                }

                #[cast(tag = 2)]
                fn say(&self, line: Line) {
                    self.0.send(line).unwrap();
                }
            }
        }
    };
}

release!(old {}());
release!(new { pub(super) mood: Option<String>, #[serde(default)] pub(super) likes: u32, } (is_loud: Option<bool>));
release!(broken { pub(super) author: String, } ());

struct Pair {
    old: Node,
    new: Node,
    _dir: tempfile::TempDir,
}

async fn pair() -> Pair {
    let dir = tempfile::tempdir().unwrap();
    let old = Node::builder().dir(dir.path()).start().await.unwrap();
    let new = Node::builder().join(dir.path()).start().await.unwrap();
    Pair { old, new, _dir: dir }
}

fn old_line() -> old::Line {
    old::Line { text: "hi".to_owned() }
}

fn new_line() -> new::Line {
    new::Line { text: "hi".to_owned(), mood: Some("glad".to_owned()), likes: 3 }
}

fn with_defaults() -> new::Line {
    new::Line { text: "hi".to_owned(), ..new::Line::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_casts_and_groups_take_a_new_field_and_argument_in_both_directions() {
    let nodes = pair().await;
    let here = nodes.old.handle();
    let there = nodes.new.handle();
    let (old_sender, mut old_heard) = mpsc::unbounded_channel();
    let (new_sender, mut new_heard) = mpsc::unbounded_channel();
    let old_room = here.system().spawn::<old::Room>(old_sender).await.unwrap();
    let new_room = there.system().spawn::<new::Room>(new_sender).await.unwrap();

    let upwards = here.system().addr::<old::Room>(new_room.pid());
    let downwards = there.system().addr::<new::Room>(old_room.pid());
    // A cast comes first, so that no earlier answer can have taught the sender anything.
    upwards.cast(old::RoomSay(old_line())).await;
    downwards.cast(new::RoomSay(new_line())).await;
    assert_eq!((old_heard.recv().await, new_heard.recv().await), (Some(old_line()), Some(with_defaults())));
    for _ in 0..3 {
        assert_eq!(upwards.call(old::RoomEcho(old_line())).await, Ok(old_line()));
        assert_eq!(downwards.call(new::RoomEcho(new_line(), Some(true))).await, Ok(with_defaults()));
    }

    let old_group = here.cluster().groups().group::<old::Room>("rooms");
    let new_group = there.cluster().groups().group::<new::Room>("rooms");
    old_group.join(&old_room).unwrap();
    new_group.join(&new_room).unwrap();
    WAIT.until_true("both are members", || old_group.members().len() + new_group.members().len() == 4).await;
    new_group.broadcast(new::RoomSay(new_line()));
    assert_eq!((old_heard.recv().await, new_heard.recv().await), (Some(old_line()), Some(new_line())));
    old_group.broadcast(old::RoomSay(old_line()));
    assert_eq!((old_heard.recv().await, new_heard.recv().await), (Some(old_line()), Some(with_defaults())));
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcasts_functions_presence_and_virtual_actors_take_a_new_field() {
    const OLD: Function<old::Line, old::Line> = Function::checked("echo");
    const NEW: Function<new::Line, new::Line> = Function::checked("echo");
    let nodes = pair().await;
    let here = nodes.old.handle().cluster();
    let there = nodes.new.handle().cluster();
    let timeout = Duration::from_secs(30);

    here.rpc().offer(&OLD, |_, line| async { line });
    there.rpc().offer(&NEW, |_, line| async { line });
    assert_eq!(here.rpc().call(there.node(), &OLD, &old_line(), timeout).await.unwrap(), old_line());
    assert_eq!(there.rpc().call(here.node(), &NEW, &new_line(), timeout).await.unwrap(), with_defaults());

    let mut old_reader = here.pubsub().topic::<old::Line>("down").stream(9).unwrap();
    let mut new_reader = there.pubsub().topic::<new::Line>("up").stream(9).unwrap();
    WAIT.until_true("it is sent down", || there.pubsub().topic("down").publish(&new_line()).nodes == 1).await;
    WAIT.until_true("it is sent up", || here.pubsub().topic("up").publish(&old_line()).nodes == 1).await;
    assert_eq!((old_reader.next().await, new_reader.next().await), (Some(old_line()), Some(with_defaults())));

    let visitor = nodes.new.handle().system().spawn::<new::Room>(mpsc::unbounded_channel().0).await.unwrap();
    there.presence().topic("lobby").track("ann", &visitor, &new_line()).unwrap();
    WAIT.until_true("ann is present", || !here.presence().topic("lobby").list().is_empty()).await;
    assert_eq!(here.presence().topic("lobby").list()[0].meta::<old::Line>().unwrap(), old_line());

    let rooms = Kind::<old::Room>::new("rooms");
    here.virtual_actors().host(&rooms, HostingConfig::default(), |_| mpsc::unbounded_channel().0).await.unwrap();
    let rooms = Kind::<new::Room>::new("rooms");
    WAIT.until_true("the host is known", || !there.virtual_actors().hosts(&rooms).is_empty()).await;
    let room = there.virtual_actors().actor_ref(&rooms, "lobby");
    assert_eq!(room.call(new::RoomEcho(new_line(), None)).await.unwrap(), with_defaults());
}

#[tokio::test(flavor = "multi_thread")]
async fn message_that_lacks_a_required_field_is_refused_and_listed_with_its_type_and_nodes() {
    let nodes = pair().await;
    let sender = nodes.old.handle();
    let receiver = nodes.new.handle();
    let room = receiver.system().spawn::<broken::Room>(mpsc::unbounded_channel().0).await.unwrap();

    let refused = sender.system().addr::<old::Room>(room.pid()).call(old::RoomEcho(old_line())).await;
    assert_eq!(refused, Err(CallError::Incompatible));
    let is_listed = async || {
        let problems = format!("{:?}", nodes.old.problems().await);
        let from = format!("{} can't read messages from {}", receiver.name(), sender.name());
        problems.contains("message_incompatible") && problems.contains(&from) && problems.contains("broken::RoomEcho")
    };
    WAIT.until("the problem is listed", is_listed).await;
}

/// Nodes in one process know each other's types. Here the new node is a process of its own, so shapes must travel.
#[tokio::test(flavor = "multi_thread")]
async fn programs_in_two_processes_learn_each_others_types() {
    const OLD: Function<old::Line, old::Line> = Function::checked("echo");
    const NEW: Function<new::Line, new::Line> = Function::checked("echo");
    const JOIN: &str = "CHANGED_MESSAGES_JOIN";
    let timeout = Duration::from_secs(30);

    if let Some(dir) = std::env::var_os(JOIN) {
        let node = Node::builder().join(dir).start().await.unwrap();
        let cluster = node.handle().cluster();
        let mut reader = cluster.pubsub().topic::<new::Line>("up").stream(9).unwrap();
        assert_eq!(reader.next().await, Some(with_defaults()));

        let rooms = cluster.groups().group::<new::Room>("rooms");
        WAIT.until_true("the room is known", || !rooms.members().is_empty()).await;
        let room = rooms.members().remove(0);
        for _ in 0..3 {
            assert_eq!(room.call(new::RoomEcho(new_line(), Some(true))).await, Ok(with_defaults()));
            assert_eq!(cluster.rpc().call(room.pid().node, &NEW, &new_line(), timeout).await.unwrap(), with_defaults());
        }
        rooms.broadcast(new::RoomSay(new_line()));
        return std::future::pending().await;
    }

    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    let cluster = node.handle().cluster();
    let (sender, mut heard) = mpsc::unbounded_channel();
    let room = node.handle().system().spawn::<old::Room>(sender).await.unwrap();
    cluster.groups().group::<old::Room>("rooms").join(&room).unwrap();
    cluster.rpc().offer(&OLD, |_, line| async { line });

    let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
    command.args(["changed_messages::programs_in_two_processes", "--nocapture"]).env(JOIN, dir.path());
    let mut second = command.kill_on_drop(true).spawn().unwrap();
    WAIT.until_true("it subscribes", || cluster.pubsub().topic("up").publish(&old_line()).nodes == 1).await;
    tokio::select! {
        line = heard.recv() => assert_eq!(line, Some(old_line())),
        status = second.wait() => panic!("the new program has ended: {status:?}"),
    }
}
