//! Tests which types of messages cross nodes, and what happens if the types of two nodes differ.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{
    Actor, CallError, Ctx, ExitReason, Handler, MessageTable, NoConnection, RemoteSignal, ReplyTo, RoomFuture, Router,
    System,
};
use tiebeam_cluster::rpc::Function;
use tiebeam_cluster::virtual_actors::{HostingConfig, Kind, VirtualError};
use tiebeam_wire::{Incarnation, NodeId, codec};

use crate::host::{Host, all_joined, three, until};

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
    let (actors, kind) = (one.cluster.virtual_actors(), Kind::<Echo<N, S>>::new(kind));
    until("the host to be known", || !actors.hosts(&kind).is_empty()).await;
    (direct, actors.actor_ref(&kind, "a").call(message).timeout(LONG).await)
}

async fn assert_echoed<M>(hosts: &[Host; 3], name: &'static str, message: M)
where
    M: Data + Clone + Sync + PartialEq + std::fmt::Debug,
{
    let replies = send::<M, Same, M, Same>(hosts, name, message.clone()).await;
    assert_eq!(replies, (Ok(message.clone()), Ok(message.clone())));
    let function = Function::<M, M>::new(name);
    hosts[1].cluster.rpc().offer(&function, |_, message| async move { message });
    assert_eq!(hosts[0].cluster.rpc().call(hosts[1].node(), &function, &message, LONG).await, Ok(message));
}

#[tokio::test(flavor = "multi_thread")]
async fn types_that_need_names_cross_nodes() {
    let hosts = hosts().await;
    assert_echoed(&hosts, "tagged", payment()).await;
    assert_echoed(&hosts, "untagged", vec![Untagged::Number(1), Untagged::Text("a".into())]).await;
    assert_echoed(&hosts, "skips", Skips { note: None, cents: 5 }).await;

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
    let (system, router) = (System::new(NodeId(1), Incarnation(1)), Arc::new(PlainNode::default()));
    system.install_router(Arc::clone(&router) as Arc<dyn Router>);
    let pid = tiebeam_actor::Pid { node: NodeId(2), incarnation: Incarnation(1), serial: 1 };
    let (positional, mixed) = (Transfer { from: 1, to: 2 }, Ok::<u8, Payment>(7));
    system.addr::<Echo<Transfer>>(pid).call(positional.clone()).await.unwrap_err();
    system.addr::<Echo<Result<u8, Payment>>>(pid).call(mixed.clone()).await.unwrap_err();
    assert_eq!(*router.0.lock().unwrap(), [codec::encode(1, &positional), codec::encode(1, &mixed)]);
}
