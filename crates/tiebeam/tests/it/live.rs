//! Tests what a live application needs of actors that are written with the macro: broadcasts, presence, sockets, and one
//! order of their life cycles.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam::actors::Offer;
use tiebeam::agent::Agent;
use tiebeam::cluster::names::OnConflict;
use tiebeam::cluster::presence::PresenceEvent;
use tiebeam::cluster::pubsub::Missed;
use tiebeam::cluster::rpc::Function;
use tiebeam::cluster::services::InstanceSpec;
use tiebeam::cluster::virtual_actors::{HostingConfig, Kind};
use tiebeam::config::toml;
use tiebeam::pipeline::TopicFlow;
use tiebeam::prelude::*;
use tiebeam::supervisor::{DynamicSpec, DynamicSupervisor, Restart};
use tiebeam::{AppError, BoxFuture};
use tiebeam_testkit::Wait;
use tiebeam_world::{now, sleep};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const WAIT: Wait = Wait::secs(60);

#[derive(Clone, Serialize, Deserialize)]
struct Line(String);

/// Is in a room, and notes all that it hears there.
struct Member(Vec<String>);

#[tiebeam::actor(vis = pub(crate))]
impl Member {
    fn init((room, name): (String, String), ctx: &mut Ctx<Self>) -> tiebeam::Result<Self> {
        let node = ctx.node();
        let me = ctx.addr();
        node.cluster().pubsub().topic::<Line>(&room).subscribe(&me)?.monitor(&me);
        node.cluster().groups().group(&room).join(&me)?;

        let presence = node.cluster().presence().topic(room);
        presence.track(&name, &me, &())?;
        presence.monitor(&me)?;
        Ok(Self(Vec::new()))
    }

    #[info]
    fn on_line(&mut self, Line(text): Line) {
        self.0.push(text);
    }

    #[info]
    fn on_gap(&mut self, missed: Missed) {
        self.0.push(format!("gap in {}", missed.topic));
    }

    #[info]
    async fn on_presence(&mut self, event: PresenceEvent, _ctx: &mut Ctx<Self>) {
        match event {
            PresenceEvent::Joined(entry) => self.0.push(format!("{} joined", entry.key)),
            PresenceEvent::Left(entry) => self.0.push(format!("{} left", entry.key)),
            PresenceEvent::Updated { .. } => {}
        }
    }

    #[cast(tag = 1)]
    fn announce(&mut self, text: String, times: usize) {
        self.0.push(text.repeat(times));
    }

    #[cast]
    fn whisper(&mut self, text: String) {
        self.0.push(text);
    }

    #[call]
    fn heard(&self) -> Vec<String> {
        self.0.clone()
    }
}

impl Clone for MemberWhisper {
    fn clone(&self) -> Self {
        Self(format!("copy of {}", self.0))
    }
}

async fn join(node: &Handle, room: &str, name: &str) -> Addr<Member> {
    node.system().spawn::<Member>((room.to_owned(), name.to_owned())).await.unwrap()
}

async fn until_heard(member: &Addr<Member>, expected: &[&str]) {
    WAIT.until(&format!("{expected:?} was heard"), async || member.heard().await.unwrap() == expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn actor_of_the_macro_gets_presence_published_values_broadcasts_and_gaps() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let cluster = node.handle().cluster();
    let ada = join(node.handle(), "lobby", "ada").await;
    let bob = join(node.handle(), "lobby", "bob").await;
    until_heard(&ada, &["ada joined", "bob joined"]).await;

    cluster.pubsub().topic("lobby").publish(&Line("hello".to_owned()));
    let sent = cluster.groups().group::<Member>("lobby").broadcast(MemberAnnounce("!".to_owned(), 3));
    assert_eq!(sent.here, 2);
    bob.stop(ExitReason::Normal).await.unwrap();
    until_heard(&ada, &["ada joined", "bob joined", "hello", "!!!", "bob left"]).await;

    cluster.pubsub().topic("lobby").publish(&7_u64);
    until_heard(&ada, &["ada joined", "bob joined", "hello", "!!!", "bob left", "gap in lobby"]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_uses_a_clone_that_the_program_has_written_for_a_cast() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let ada = join(node.handle(), "lobby", "ada").await;
    until_heard(&ada, &["ada joined"]).await;

    node.handle().cluster().groups().group::<Member>("lobby").broadcast(MemberWhisper("psst".to_owned()));
    until_heard(&ada, &["ada joined", "copy of psst"]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn actor_without_a_node_fails_with_a_hint() {
    let failed = System::local().spawn::<Member>(("lobby".to_owned(), "ada".to_owned())).await.unwrap_err();
    assert!(failed.to_string().contains("the actor has no node; hint:"), "{failed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn fifty_thousand_members_subscribe_and_watch_their_rooms() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let mut members = Vec::new();
    for number in 0..50_000 {
        members.push(join(node.handle(), &format!("room-{}", number / 2), &number.to_string()).await);
    }
    let last = members.last().unwrap();
    until_heard(last, &["49998 joined", "49999 joined"]).await;

    let published = node.handle().cluster().pubsub().topic("room-24999").publish(&Line("hello".to_owned()));
    assert_eq!(published.here, 2);
    until_heard(last, &["49998 joined", "49999 joined", "hello"]).await;
    until_heard(&members[0], &["0 joined", "1 joined"]).await;
    node.stop().await;
}

/// Owns a socket. Its cast has an argument that can't be cloned either.
struct Connection(TcpStream);

#[tiebeam::actor(vis = pub(crate))]
impl Connection {
    fn init(socket: TcpStream) -> Self {
        Self(socket)
    }

    #[call]
    async fn write(&mut self, text: String) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    #[cast]
    fn move_to(&mut self, socket: TcpStream) {
        self.0 = socket;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_child_owns_a_socket_and_is_not_restarted() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (socket, _) = listener.accept().await.unwrap();

    let system = System::local();
    let spec = DynamicSpec { restart: Restart::Permanent, ..DynamicSpec::default() };
    let connections = system.spawn::<DynamicSupervisor<Connection>>(spec).await.unwrap();
    let connection = connections.start_temporary_child(socket).await.unwrap();
    assert_eq!(connections.which_children().await.unwrap()[0].restart, Restart::Temporary);
    connection.write("hello".to_owned()).await.unwrap();

    system.exit(connection.pid(), ExitReason::Kill);
    let mut received = String::new();
    client.read_to_string(&mut received).await.unwrap();
    assert_eq!(received, "hello");
    WAIT.until("the child is forgotten", async || connections.which_children().await.unwrap().is_empty()).await;
}

/// Counts the lines of its room, and saves the count when it ends.
struct Counter {
    key: String,
    lines: u64,
}

#[tiebeam::actor(vis = pub(crate))]
impl Counter {
    fn init(key: String, ctx: &mut Ctx<Self>) -> tiebeam::Result<Self> {
        let _subscription = ctx.node().cluster().pubsub().topic::<Line>(&key).subscribe(&ctx.addr())?;
        Ok(Self { key, lines: 0 })
    }

    #[info]
    fn on_line(&mut self, _line: Line) {
        self.lines += 1;
    }

    #[call(tag = 1)]
    fn lines(&self) -> u64 {
        self.lines
    }

    async fn terminate(&mut self, ctx: &mut Ctx<Self>) {
        ctx.node().kv().put(&self.key, self.lines.to_string()).await.unwrap();
    }
}

const COUNTERS: Kind<Counter> = Kind::new("counters");

async fn host_counters(node: &Handle, idle: Duration) -> tiebeam::Result<()> {
    let hosting = HostingConfig { idle, ..HostingConfig::default() };
    Ok(node.cluster().virtual_actors().host(&COUNTERS, hosting, |activation| activation.key).await?)
}

async fn lines_of(node: &Handle, key: &str) -> u64 {
    let counter = node.cluster().virtual_actors().actor_ref(&COUNTERS, key);
    counter.lines().timeout(Duration::from_secs(60)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn virtual_actor_saves_when_the_only_core_stops() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    host_counters(node.handle(), Duration::from_secs(300)).await.unwrap();
    assert_eq!(lines_of(node.handle(), "lobby").await, 0);
    node.handle().cluster().pubsub().topic("lobby").publish(&Line("hello".to_owned()));
    node.stop().await;

    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    let saved = node.handle().kv().get("lobby").await.unwrap();
    assert_eq!(saved.map(|pair| pair.value), Some("1".into()));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn published_values_keep_a_virtual_actor_awake_until_they_end() {
    let idle = Duration::from_secs(2);
    let node = Node::builder().in_memory().start().await.unwrap();
    host_counters(node.handle(), idle).await.unwrap();
    assert_eq!(lines_of(node.handle(), "lobby").await, 0);

    let lobby = node.handle().cluster().pubsub().topic("lobby");
    let end = now() + 2 * idle;
    while now() < end {
        assert_eq!(lobby.publish(&Line("hello".to_owned())).here, 1);
        sleep(Duration::from_millis(50)).await;
    }

    WAIT.until_true("the actor is idle", || node.handle().cluster().virtual_actors().activations(&COUNTERS) == 0).await;
    node.stop().await;
}

/// Registers one of everything. Its first start then fails, and its second one panics.
struct Flaky;

static ATTEMPTS: AtomicU32 = AtomicU32::new(0);
static RUNNING_TASKS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(3);

const OFFER: Offer<Agent<u64>, u64> = Offer::checked("stock");
const FUNCTION: Function<(), ()> = Function::checked("first-attempt");

impl Flaky {
    async fn register(node: &Handle, attempt: u32) -> tiebeam::Result<()> {
        let cluster = node.cluster();
        host_counters(node, Duration::from_secs(300)).await?;
        node.supervise(ChildSpec::actor::<Agent<u32>>(format!("attempt-{attempt}"), attempt)).await?;
        node.run_consumer(TopicFlow::read("orders", "billing").write_to(node, "invoices")).await?;

        let running = RUNNING_TASKS.try_acquire().unwrap();
        let for_ever = async move {
            let _running = running;
            std::future::pending::<()>().await;
        };
        node.tasks().spawn("for-ever", for_ever).await?;

        node.system().starter().named("stock").spawn::<Agent<i8>>(0).await?;
        // This actor has a life of its own, so what it registers stays.
        node.system().spawn::<Member>(("attempts".to_owned(), attempt.to_string())).await?;

        let counter = node.system().spawn::<Counter>("lobby".to_owned()).await?;
        node.system().register("counter", counter.pid())?;
        cluster.names().register("counter", &counter, OnConflict::Exit)?;
        cluster.groups().group("counters").join(&counter)?;
        cluster.presence().topic("counters").track("counter", &counter, &())?;
        cluster.services().register(InstanceSpec::new("counters", "one"), &counter)?;
        let _subscription = cluster.pubsub().topic::<Line>("news").subscribe(&counter)?;

        if attempt == 1 {
            node.system().offer(&OFFER, |stock| stock);
            cluster.rpc().offer(&FUNCTION, async |_, ()| {});
        }
        Ok(())
    }
}

impl Application for Flaky {
    fn name(&self) -> &'static str {
        "flaky"
    }

    fn start(&self, node: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        Box::pin(async move {
            let attempt = ATTEMPTS.fetch_add(1, Ordering::Relaxed) + 1;
            Self::register(&node, attempt).await?;
            match attempt {
                1 => Err("the database is down".into()),
                2 => panic!("the database has answered nonsense"),
                _ => Ok(()),
            }
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_start_leaves_nothing_registered() {
    let node = Node::builder().in_memory().app(Flaky).start().await.unwrap();
    WAIT.until_true("the application has started", || node.health().ready).await;
    assert_eq!(ATTEMPTS.load(Ordering::Relaxed), 3);

    let system = node.handle().system();
    let cluster = node.handle().cluster();
    let children = system.processes().into_iter().flat_map(|process| process.children).map(|child| child.id);
    assert_eq!(children.filter(|id| id.starts_with("attempt")).collect::<Vec<_>>(), ["attempt-3"]);
    WAIT.until_true("one task is left", || RUNNING_TASKS.available_permits() == 2).await;

    assert_eq!(system.processes().iter().filter(|process| process.kind.ends_with("Agent<i8>")).count(), 1);
    assert_eq!(cluster.presence().topic("attempts").list().len(), 3);
    assert_eq!(cluster.groups().group::<Counter>("counters").members().len(), 1);
    assert_eq!(cluster.presence().topic("counters").list().len(), 1);
    assert_eq!(cluster.pubsub().topic("news").publish(&Line(String::new())).here, 1);
    assert!(!system.withdraw(&OFFER));
    assert!(!cluster.rpc().withdraw(&FUNCTION));
    assert_eq!(lines_of(node.handle(), "hall").await, 0);
    node.stop().await;
}
