//! Tests which types of messages cross nodes, and what happens if the types of two nodes differ.
#![expect(deprecated, reason = "functions and offers that are declared with `new` must keep working")]

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiebeam_actor::{
    Actor, CallError, Ctx, ExitReason, Handler, MessageTable, NoConnection, Offer, RemoteSignal, ReplyTo, RoomFuture,
    Router, SpawnError, System,
};
use tiebeam_cluster::rpc::{Function, RpcError};
use tiebeam_cluster::singletons::Singleton;
use tiebeam_cluster::tasks::{Placement, RemoteTaskError};
use tiebeam_cluster::virtual_actors::{HostingConfig, Kind, VirtualError};
use tiebeam_wire::{ClusterVersion, Incarnation, NodeId, codec};

use crate::host::{Host, WAIT, all_joined, soon, three};

const LONG: Duration = Duration::from_secs(25);

/// Replies to messages of type `M` as `R` determines.
struct Echo<M, R = Same>(PhantomData<fn(M) -> R>);
struct Same;

trait Data: Serialize + DeserializeOwned + Send + 'static {}
impl<T: Serialize + DeserializeOwned + Send + 'static> Data for T {}

trait Answer<M>: 'static {
    type Reply: Data;
    fn to(message: M) -> Self::Reply;
}

impl<M: Data> Answer<M> for Same {
    type Reply = M;
    fn to(message: M) -> M {
        message
    }
}

impl<M: Data, R: Answer<M>> Actor for Echo<M, R> {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(PhantomData))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<M>(1)
    }
}

impl<M: Data, R: Answer<M>> Handler<M> for Echo<M, R> {
    type Reply = R::Reply;

    async fn handle(&mut self, message: M, _: &mut Ctx<Self>) -> R::Reply {
        R::to(message)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Payment {
    Card {
        #[serde(flatten)]
        rest: BTreeMap<String, u32>,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Skips {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    cents: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Transfer {
    from: u32,
    to: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Swapped {
    to: u32,
    from: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u32),
    Text(String),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Renamed {
    remark: Option<String>,
    cents: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<T> {
    Item { item: T },
}

/// Types that bincode or a usual CBOR library would change or refuse.
type Awkward = (Tagged<(SocketAddr, Option<Value>, Option<Option<u8>>, (), SystemTime)>, Value, BTreeMap<u128, i128>);

fn awkward() -> Awkward {
    let item = (([127, 0, 0, 1], 80).into(), Some(Value::Null), Some(None), (), SystemTime::UNIX_EPOCH);
    (Tagged::Item { item }, json!({ "a": [1.5] }), BTreeMap::from([(u128::MAX, i128::MIN)]))
}

/// Has the structure of a `u8`, but is never decoded.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "u8")]
struct Unreadable(u8);

impl TryFrom<u8> for Unreadable {
    type Error = &'static str;
    fn try_from(_: u8) -> Result<Self, &'static str> {
        Err("unreadable")
    }
}

impl Answer<u8> for Unreadable {
    type Reply = Self;
    fn to(number: u8) -> Self {
        Self(number)
    }
}

/// Answers through the path in the message.
struct ThroughPath;

impl Answer<(ReplyTo<Payment>, Payment)> for ThroughPath {
    type Reply = ();
    fn to((path, payment): (ReplyTo<Payment>, Payment)) {
        path.send(payment);
    }
}

fn payment() -> Payment {
    Payment::Card { rest: BTreeMap::from([("cents".into(), 5)]) }
}

async fn hosts() -> [Host; 3] {
    let hosts = three().await;
    all_joined(&hosts.each_ref()).await;
    hosts
}

/// Sends `message` from `one` to an actor of type `Echo<M, R>` on `two`, as if it were an `Echo<N, S>`, and to a
/// virtual one.
async fn send<M: Data, R: Answer<M>, N: Data + Clone, S: Answer<N>>(
    [one, two, _]: &[Host; 3],
    kind: &'static str,
    message: N,
) -> (Result<S::Reply, CallError>, Result<S::Reply, VirtualError>) {
    let pid = two.system.spawn::<Echo<M, R>>(()).await.unwrap().pid();
    let direct = one.system.addr::<Echo<N, S>>(pid).call(message.clone()).timeout(LONG).await;
    two.cluster.virtual_actors().host(&Kind::<Echo<M, R>>::new(kind), HostingConfig::default(), |_| ()).await.unwrap();
    let actors = one.cluster.virtual_actors();
    let kind = Kind::<Echo<N, S>>::new(kind);
    WAIT.until_true("the host to be known", || !actors.hosts(&kind).is_empty()).await;
    (direct, actors.actor_ref(&kind, "a").call(message).timeout(LONG).await)
}

async fn assert_echoed<M>(hosts: &[Host; 3], name: &'static str, message: M)
where
    M: Data + Clone + Sync + PartialEq + std::fmt::Debug,
{
    let replies = send::<M, Same, M, Same>(hosts, name, message.clone()).await;
    assert_eq!(replies, (Ok(message.clone()), Ok(message.clone())));
    for function in [Function::<M, M>::new(name), Function::checked(name)] {
        let replies = run(hosts, function, function, &message).await;
        assert_eq!(replies, (Ok(message.clone()), Ok(message.clone())));
    }
}

/// Lets `two` offer a function that returns its argument. Calls it from `one`, and runs it as a task.
async fn run<M: Data, N: Data>(
    [one, two, _]: &[Host; 3],
    offered: Function<M, M>,
    called: Function<N, N>,
    argument: &N,
) -> (Result<N, RpcError>, Result<N, RemoteTaskError>) {
    two.cluster.rpc().offer(&offered, |_, argument| async move { argument });
    two.cluster.tasks().offer(&offered, |argument| async move { argument }).await.unwrap();
    WAIT.until_true("the task to be known", || !one.cluster.tasks().offered_by(&called).is_empty()).await;
    let reply = one.cluster.rpc().call(two.node(), &called, argument, LONG).await;
    (reply, one.cluster.tasks().run(Placement::Node(two.node()), &called, argument, LONG).await)
}

/// Asserts that a function, a task and an offer refuse `argument`.
async fn assert_refused<M: Data, N: Data + Clone>(
    hosts: &[Host; 3],
    (offered, called): (Function<M, M>, Function<N, N>),
    (offer, requested): (Offer<Echo<u8>, M>, Offer<Echo<u8>, N>),
    argument: N,
) {
    let (call, task) = run(hosts, offered, called, &argument).await;
    assert_eq!(call.err(), Some(RpcError::Incompatible("f".into())));
    assert_eq!(task.err(), Some(RemoteTaskError::Incompatible("f".into())));
    hosts[1].system.offer(&offer, drop);
    let spawned = hosts[0].system.spawn_on(hosts[1].node(), &requested, argument).await;
    assert_eq!(spawned.err(), Some(SpawnError::Incompatible { node: hosts[1].node(), offer: "f" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn functions_tasks_and_offers_refuse_other_types() {
    let hosts = hosts().await;
    let note = Skips { note: Some("a".into()), cents: 5 };
    macro_rules! refused {
        ($new:ident, $offered:ty, $argument:expr) => {
            let functions = (Function::$new("f"), Function::$new("f"));
            assert_refused::<$offered, _>(&hosts, functions, (Offer::$new("f"), Offer::$new("f")), $argument).await;
        };
    }
    refused!(new, Renamed, note.clone());
    refused!(new, Transfer, Swapped { from: 1, to: 2 });
    refused!(checked, Renamed, note.clone());
    refused!(checked, i64, 100_u32);
    refused!(checked, Tagged<Renamed>, Tagged::Item { item: note });
}

#[tokio::test(flavor = "multi_thread")]
async fn field_renamed_within_a_tagged_enum_is_incompatible() {
    let message = Tagged::Item { item: Skips { note: Some("a".into()), cents: 5 } };
    let replies = send::<Tagged<Renamed>, Same, _, Same>(&hosts().await, "renamed", message).await;
    assert_eq!(replies, (Err(CallError::Incompatible), Err(VirtualError::Incompatible)));
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_types_reach_groups_subscribers_and_singletons() {
    static RECEIVED: Mutex<Option<Awkward>> = Mutex::new(None);
    struct Keep;
    impl Answer<Awkward> for Keep {
        type Reply = ();
        fn to(message: Awkward) {
            *RECEIVED.lock().unwrap() = Some(message);
        }
    }
    let [one, two, _three] = hosts().await;

    let group = |host: &Host| host.cluster.groups().group::<Echo<Awkward, Keep>>("g");
    group(&two).join(&two.system.spawn(()).await.unwrap()).unwrap();
    WAIT.until_true("the member to be known", || group(&one).broadcast(awkward()).nodes == 1).await;
    WAIT.until_true("the broadcast", || *RECEIVED.lock().unwrap() == Some(awkward())).await;

    let mut subscriber = two.cluster.pubsub().topic::<Awkward>("t").stream(1).unwrap();
    WAIT.until_true("the subscriber to be known", || one.cluster.pubsub().topic("t").publish(&awkward()).nodes == 1)
        .await;
    assert_eq!(soon("the message", subscriber.next()).await, Some(awkward()));

    let singleton = Singleton::<Echo<Awkward>>::new("s");
    two.cluster.singletons().host(&singleton, None, drop).await.unwrap();
    WAIT.until_true("the singleton to run", || two.cluster.singletons().is_here(&singleton)).await;
    assert_eq!(one.cluster.singletons().actor_ref(&singleton).call(awkward()).timeout(LONG).await, Ok(awkward()));
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_types_are_metadata_of_presence() {
    let [one, two, _three] = hosts().await;
    let actor = one.system.spawn::<Echo<u8>>(()).await.unwrap();
    let room = |host: &Host| host.cluster.presence().topic("room");
    room(&one).track("a", &actor, &Transfer { from: 1, to: 2 }).unwrap();
    room(&one).track("b", &actor, &payment()).unwrap();
    one.cluster.raise_version(ClusterVersion::V3);
    room(&one).track("c", &actor, &awkward()).unwrap();
    room(&one).track("d", &actor, &Transfer { from: 1, to: 2 }).unwrap();
    WAIT.until_true("all entries", || room(&two).list().len() == 4).await;
    let entries = room(&two).list();
    assert_eq!(entries[0].meta::<(u32, u32)>().unwrap(), (1, 2), "positional, as earlier releases read it");
    assert_eq!(entries[1].meta::<Payment>().unwrap(), payment());
    assert_eq!(entries[2].meta::<Awkward>().unwrap(), awkward());
    assert!(entries[3].meta::<Swapped>().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn types_that_need_names_cross_nodes() {
    let hosts = hosts().await;
    assert_echoed(&hosts, "tagged", payment()).await;
    assert_echoed(&hosts, "untagged", vec![Untagged::Number(1), Untagged::Text("a".into())]).await;
    assert_echoed(&hosts, "skips", Skips { note: None, cents: 5 }).await;
    assert_echoed(&hosts, "awkward", awkward()).await;

    // Such a message is encoded twice, but its reply path can be moved only once.
    type Actor = Echo<(ReplyTo<Payment>, Payment), ThroughPath>;
    let pid = hosts[1].system.spawn::<Actor>(()).await.unwrap().pid();
    let (path, reply) = ReplyTo::channel();
    hosts[0].system.addr::<Actor>(pid).call((path, payment())).timeout(LONG).await.unwrap();
    assert_eq!(reply.await, Ok(payment()));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_calls_that_were_not_handled_are_incompatible() {
    let hosts = hosts().await;
    let swapped = send::<Transfer, Same, Swapped, Same>(&hosts, "swapped", Swapped { from: 1, to: 2 }).await;
    assert_eq!(swapped, (Err(CallError::Incompatible), Err(VirtualError::Incompatible)));
    let other_reply = send::<u8, Same, u8, Unreadable>(&hosts, "same", 1).await;
    assert!(!other_reply.0.unwrap_err().is_unhandled(), "the types have one structure, so the handler ran");
    assert!(other_reply.1.unwrap_err().may_have_been_done());
}

/// Stands for a node that reads only plain messages.
#[derive(Default)]
struct PlainNode(Mutex<Vec<Vec<u8>>>);

impl Router for PlainNode {
    fn route(&self, _: NodeId, signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        if let RemoteSignal::Message { body, .. } = signal {
            self.0.lock().unwrap().push(body.to_vec());
        }
        Err(NoConnection)
    }
}

#[tokio::test]
async fn node_without_the_feature_gets_the_bytes_of_the_codec() {
    let system = System::new(NodeId(1), Incarnation(1));
    let router = Arc::new(PlainNode::default());
    system.install_router(Arc::clone(&router) as Arc<dyn Router>);
    let pid = tiebeam_actor::Pid { node: NodeId(2), incarnation: Incarnation(1), serial: 1 };
    let positional = Transfer { from: 1, to: 2 };
    let mixed = Ok::<u8, Payment>(7);
    system.addr::<Echo<Transfer>>(pid).call(positional.clone()).await.unwrap_err();
    system.addr::<Echo<Result<u8, Payment>>>(pid).call(mixed.clone()).await.unwrap_err();
    assert_eq!(*router.0.lock().unwrap(), [codec::encode(1, &positional), codec::encode(1, &mixed)]);
}
