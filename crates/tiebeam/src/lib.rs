//! A fault-tolerant runtime for clustered programs: actors with the semantics of Erlang/OTP, and durable actors,
//! topics, workflows and keys that survive the loss of a machine. Your program is a node of the cluster, and needs no
//! database or broker beside it.
//!
//! # A first program
//!
//! ```toml
//! [dependencies]
//! tiebeam = { version = "0.1", features = ["durable"] }
//! serde = { version = "1", features = ["derive"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! This program counts visits in a durable actor. It keeps its data in the directory `data`, so each run prints a
//! higher number:
//!
#![cfg_attr(feature = "durable", doc = "```no_run")]
#![cfg_attr(not(feature = "durable"), doc = "```ignore")]
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Counter {
//!     visits: u64,
//! }
//!
//! #[tiebeam::durable(kind = "counter")]
//! impl Counter {
//!     #[call]
//!     fn visit(&mut self) -> u64 {
//!         self.visits += 1;
//!         self.visits
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let node = tiebeam::Node::builder().app(Counter::APP).dir("data").start().await?;
//!     let visits = node.handle().durable::<Counter>().get("ada").visit().await?;
//!     println!("visits: {visits}");
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! # Find your task
//!
//! Each of these pages has an example. The [`prelude`] imports the most common names, and the [manual] has longer
//! guides.
//!
//! ## Nodes
//!
//! | To | Use |
//! |---|---|
//! | start a node in memory, in a directory or in a cluster | [`NodeBuilder`] |
//! | reach actors, topics, workflows and keys from a node | [`Handle`] |
//! | start your own code with each node | [`Application`] |
//! | use a cluster from a program that is no node | [`Client`] |
//! | pass on any error with `?`, and ask whether a retry can help | [`Error`] |
//!
//! ## Actors
//!
//! An actor owns its state and handles one message at a time. If it crashes, its supervisor starts it anew.
//!
//! | To | Use |
//! |---|---|
//! | write an actor, start it and call it | [`actors`] |
//! | handle casts, late replies and shutdown | [`#[actor]`](macro@actor) |
//! | set timers, and watch other actors | [`Ctx`] |
//! | restart an actor that crashes, and find it by name | [`ChildSpec`] |
//! | restart several actors together | [`Supervisor`] |
//! | share work among a fixed number of actors | [`pool`] |
//! | call an actor without knowing its type | [`#[protocol]`](macro@protocol) |
//!
//! ## Durable state
//!
//! A durable actor is an object with a key, such as one account. The cluster stores each change before the call
//! returns.
//!
//! | To | Use |
//! |---|---|
//! | write a durable actor, run it and call it | [`durable`][durable actors] |
//! | set timers, send messages and publish records in the same commit | [`Tx`] |
//! | store configuration, take locks and watch changes | [`kv`] |
//! | cache values, and invalidate them on all nodes | [`cache`] |
//!
//! ## Topics
//!
//! A topic is a replicated log. Any number of consumer groups read it, each at its own pace.
//!
//! | To | Use |
//! |---|---|
//! | create a topic, publish records and consume them | [`topics`] |
//! | publish and consume your own types | [`TypedTopic`] |
//! | spread jobs over many workers | [`Queue`] |
//! | read and write exactly once | [`TransactionalProducer`] |
//! | transform a stream, with back-pressure | [`pipeline`] |
//!
//! ## Workflows
//!
//! A workflow is an async function that records each step, and continues on another node after a crash.
//!
//! | To | Use |
//! |---|---|
//! | write a workflow, run it and get its result | [`workflow`][workflows] |
//! | retry and undo steps, sleep, and wait for signals | [`Wf`] |
//! | start, signal and query an instance | [`Workflows`] |
//! | test a workflow without waiting | [`TestKit`] |
//! | start workflows at fixed times | [`schedule`] |
//!
//! ## Other processes
//!
//! | To | Use |
//! |---|---|
//! | list the members, and call functions on them | [`cluster`] |
//! | run one actor for each key, on any node | [`virtual_actors`] |
//! | run exactly one actor in the cluster | [`singletons`] |
//! | run a program in any language as an actor | [`port`] |
//! | protect calls with circuit breakers and rate limits | [`guard`] |
//!
//! # The admin client
//!
//! The module [`admin`] is a typed client of the HTTP API, for tools that operate a cluster from outside. A service
//! needs nothing from it.
//!
//! # Features
//!
//! No feature is on by default. The crate then runs the actors, ports and pipelines of one process. Choose the first of
//! `cluster`, `durable` and `node` that has what you need, because each takes longer to build.
//!
//! | Feature | Includes | Adds |
//! |---|---|---|
//! | `cluster` | `admin` | nodes, actors across nodes, keys, caches, metrics and the HTTP API |
//! | `durable` | `cluster` | durable actors, topics, queues, workflows, events and `Client` |
//! | `node` | `durable` | the dashboard, Kafka's protocol, schedules, routes, bridges, deployments and models |
//! | `admin` | | the admin client |
//! | `docker` | | containers as children of supervisors |
//! | `protobuf` | | types of `prost` in messages, ports and topics |
//! | `backup` | `node` | backups to a directory or to S3 |
//! | `encryption` | `backup` | encrypted backups |
//! | `graph` | `node` | queries of graph databases over Bolt, and bridges to them |
//! | `kafka-bridge` | `node` | bridges to other Kafka brokers; it compiles librdkafka and links OpenSSL |
//! | `rabbitmq` | `node` | bridges to RabbitMQ |
//! | `onnx` | `node` | ONNX models that run on the nodes |
//! | `schemas` | `node` | the schema registry |
//! | `wasm` | `node` | deployments of WebAssembly modules |
//!
#![doc = concat!("[manual]: ", env!("TIEBEAM_MANUAL"), "README.md")]
// The first definition of a link counts, so an item whose feature is off leads to the table of features.
#![cfg_attr(
    not(feature = "admin"),
    doc = "
[`admin`]: #features
"
)]
#![cfg_attr(
    not(feature = "cluster"),
    doc = "
[`NodeBuilder`]: #features
[`Handle`]: #features
[`Application`]: #features
[`kv`]: #features
[`cache`]: #features
[`cluster`]: #features
[`virtual_actors`]: #features
[`singletons`]: #features
"
)]
#![cfg_attr(
    not(feature = "durable"),
    doc = "
[durable actors]: #features
[`Client`]: #features
[`Tx`]: #features
[`topics`]: #features
[`TypedTopic`]: #features
[`Queue`]: #features
[`TransactionalProducer`]: #features
[workflows]: #features
[`Wf`]: #features
[`Workflows`]: #features
[`TestKit`]: #features
"
)]
#![cfg_attr(
    not(feature = "node"),
    doc = "
[`schedule`]: #features
"
)]
//! [durable actors]: mod@durable
//! [`Tx`]: durable::Tx
//! [`TypedTopic`]: topics::TypedTopic
//! [`Queue`]: topics::Queue
//! [`TransactionalProducer`]: topics::TransactionalProducer
//! [workflows]: mod@workflow
//! [`Wf`]: workflow::Wf
//! [`Workflows`]: workflow::Workflows
//! [`TestKit`]: workflow::TestKit
//! [`virtual_actors`]: cluster::virtual_actors
//! [`singletons`]: cluster::singletons

#![cfg_attr(docsrs, feature(doc_cfg))]
// Examples and guides must not teach former names.
#![doc(test(attr(deny(deprecated), allow(unused))))]

pub mod actors;
#[cfg(feature = "admin")]
pub mod admin;
#[cfg(feature = "node")]
pub mod bridge;
#[cfg(feature = "cluster")]
pub mod cache;
mod clone_probe;
#[cfg(feature = "cluster")]
pub mod cluster;
#[cfg(feature = "cluster")]
pub mod config;
#[cfg(feature = "node")]
pub mod deployments;
#[cfg(feature = "durable")]
pub mod durable;
mod error;
#[cfg(feature = "durable")]
pub mod events;
#[cfg(feature = "graph")]
pub mod graph;
mod init;
#[cfg(feature = "cluster")]
pub mod kv;
#[cfg(feature = "node")]
pub mod model;
// Rustdoc would put this module's feature on the methods of each type that it exports, such as those of `System`.
#[cfg(not(doc))]
#[cfg(feature = "cluster")]
#[doc(hidden)]
#[rustfmt::skip]
pub mod node;
pub mod pipeline;
pub mod port;
pub mod prelude;
mod protocol;
#[cfg(feature = "node")]
pub mod schedule;
pub mod supervisor;
#[cfg(feature = "durable")]
pub mod topics;
#[cfg(feature = "durable")]
pub mod workflow;

// `public-items.txt` lists the documented items, and `cargo xtask surface` checks it. The hidden ones are paths of
// earlier releases, and `cargo xtask tidy` refuses any other.
#[cfg(feature = "cluster")]
#[doc(no_inline)]
pub use bytes::Bytes;
#[cfg(feature = "cluster")]
pub use error::node::NodeError;
pub use error::{Error, Result};
#[cfg(feature = "cluster")]
#[doc(no_inline)]
pub use futures::future::BoxFuture;
pub use metrics;
#[doc(hidden)]
pub use protocol::{AddrOf, BoxCall, BoxCast};
#[doc(inline)]
pub use tiebeam_actor::{
    Actor, Addr, CallError, ExitReason, Handler, Info, Pid, ReplyTo, Strategy, Supervisor, SupervisorSpec, System,
    agent, event_manager, pool, registry, state_machine, task,
};
#[doc(hidden)]
#[allow(deprecated, reason = "released programs use these names")]
pub use tiebeam_actor::{
    Agent, Alias, AutoShutdown, CALL_TIMEOUT, Call, CallFuture, Calling, Cast, ChildCounts, ChildError, ChildFailure,
    ChildInfo, ChildState, ChildStatus, CodeChange, Config, Crash, DEADLINE_EXCEEDED, DEADLINE_OVER, Deadline,
    Deferred, DeferredReply, Dest, Dispatch, DynamicSpec, DynamicSupervisor, Encoded, EnteredSpans, EventManager,
    ExitKind, Exported, ExportedState, Handover, Immediate, ImmediateReply, Incident, Intensity, Later, Load, Machine,
    MessageTable, MultiCall, Named, NamedAddr, NoConnection, Offer, Overflow, ParsePidError, PartitionSupervisor,
    Polled, Pool, ProcessInfo, ProcessStatus, ProcessTree, Rank, Ref, RegisterError, Registry, RemoteSignal, Restart,
    Room, RoomFuture, Router, SPAN_MESSAGES_MAX, Shutdown, SpawnError, Starter, StateMachine, Status, Supervised,
    SystemConfig, TASKS_MAX, TIMERS_MAX, Table, Task, TaskSupervisor, TestCtx, TimerId, Trace, TraceEvent, TraceKind,
    TraceLimits, TracedMessage, current_actor, multi_call,
};
#[cfg(feature = "docker")]
#[doc(inline)]
pub use tiebeam_docker as docker;
#[doc(inline)]
pub use tiebeam_guard as guard;
/// Makes a type an actor whose methods are its messages.
///
/// ```
/// use tiebeam::{Ctx, ExitReason, Info, ReplyTo};
///
/// #[derive(Default)]
/// struct Helpline {
///     callers: Vec<ReplyTo<String>>,
/// }
///
/// #[tiebeam::actor]
/// impl Helpline {
///     // Creates the state, in the new process. Takes at most one argument, and `ctx`.
///     async fn init(name: String, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
///         if name.is_empty() {
///             return Err(ExitReason::Other("a helpline needs a name".into()));
///         }
///         ctx.trap_exit();
///         Ok(Self::default())
///     }
///
///     // Replies when it returns: `helpline.count().await?`.
///     #[call]
///     fn count(&self) -> usize {
///         self.callers.len()
///     }
///
///     // Replies when `reply_to` is used: `helpline.wait().timeout(minute).await?`.
///     #[call(deferred)]
///     fn wait(&mut self, reply_to: ReplyTo<String>) {
///         self.callers.push(reply_to);
///     }
///
///     // Never replies: `helpline.next(name).await`, or `helpline.try_next(name)?`,
///     // which doesn't wait for room in the mailbox.
///     #[cast]
///     async fn next(&mut self, name: String, ctx: &mut Ctx<Self>) {
///         if let Some(reply_to) = self.callers.pop() {
///             reply_to.send(format!("{name} at {}", ctx.pid()));
///         }
///     }
///
///     // Handles exits, downs and timers.
///     #[info]
///     fn on_info(&mut self, info: Info, _ctx: &mut Ctx<Self>) {
///         println!("{info:?}");
///     }
///
///     // Describes the state in crash reports and to inspection tools.
///     // `fn hibernate(&mut self)` is supported as well.
///     fn format_status(&self) -> Option<String> {
///         Some(format!("{} callers wait", self.callers.len()))
///     }
///
///     // Cleans up; see `Actor::terminate`.
///     fn terminate(&mut self, reason: &ExitReason) {
///         println!("closed: {reason}");
///     }
/// }
/// ```
///
/// # Methods
///
/// - `init` is required. It is sync or async, takes at most one argument besides `ctx: &mut Ctx<Self>`, and returns
///   `Self`, or a `Result` with an [`ExitReason`] or any other error, such as `anyhow::Result<Self>`.
/// - `#[call]` and `#[cast]` methods are sync or async, and take `&mut self` or `&self`, any number of owned arguments,
///   and optionally `ctx`. An async method on `&self` requires a state that is `Sync`.
/// - `#[call(deferred)]` methods take a `ReplyTo<R>` and send an `R` at any time.
/// - `#[call(tag = 7)]` and `#[cast(tag = 8)]` methods can also be called from other nodes. The tag is added to the
///   actor's [`MessageTable`] and is part of the wire format: never reuse it for another method, and give a method a
///   new tag when its arguments change. The arguments and the reply must implement serde's traits. Calls from other
///   nodes to methods without a tag fail with [`CallError::Incompatible`].
/// - `#[info]` marks a method that receives what the runtime sends, and its one argument says what: each [`Info`], the
///   values of a type that is published, or events such as those of presence. An actor has one such method for each type.
/// - `terminate`, `hibernate` and `format_status` are recognized by name. `terminate` takes the reason, `ctx`, both or
///   neither.
/// - All other methods are left alone.
///
/// The macro recognizes `Ctx`, `ReplyTo`, `ExitReason`, `Info` and `Result` by these names, so don't import them under
/// other names.
///
/// # Generated items
///
/// The methods remain ordinary methods, which can call each other and can be tested without an actor. The macro adds,
/// in the same scope:
///
/// - a tuple struct for each message, named after the actor and the method, as in `HelplineNext(pub String)`.
///   A process group can broadcast that of a cast, if its arguments are `Clone` and the actor isn't generic;
/// - `impl Actor for Helpline`, and [`Handler`] or [`Deferred`] for each message and each type of an `#[info]` method;
/// - the trait `HelplineClient`, implemented for [`Addr<Helpline>`](Addr) and
///   [`NamedAddr<Helpline>`](actors::NamedAddr). Import it where you call the actor from another module. Its methods
///   return [`Call`] and [`Cast`] without boxing;
/// - with the feature `cluster`, the trait `HelplineVirtualClient`, which gives the methods that have a tag to the references
///   of virtual actors and singletons.
///
/// The structs and the trait are `pub`, and so as visible as their module. `#[actor(vis = pub(crate))]` restricts them,
/// which is necessary if a `pub` actor takes private types.
///
/// An actor has only one such block. Implement further messages by hand or through protocols.
/// `#[actor(protocols(A, B))]` adds the tags of protocols to the actor's table.
pub use tiebeam_macros::actor;
/// Makes a type a durable actor, whose state is stored in the cluster.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use tiebeam::durable::Tx;
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Account {
///     cents: u64,
/// }
///
/// #[tiebeam::durable(kind = "account")]
/// impl Account {
///     #[call(http)]
///     fn credit(&mut self, cents: u64) {
///         self.cents += cents;
///     }
///
///     #[call]
///     fn pay(&mut self, tx: &mut Tx<Self>, to: String, cents: u64) -> Result<u64, String> {
///         self.cents = self.cents.checked_sub(cents).ok_or("not enough money")?;
///         tx.actor::<Self>(to).credit(cents);
///         Ok(self.cents)
///     }
/// }
///
/// let (mut account, mut tx) = (Account { cents: 9 }, Tx::test("ada"));
/// assert_eq!(account.pay(&mut tx, "bob".into(), 5), Ok(4));
/// assert_eq!(tx.effects().messages[0].arguments, r#"{"cents":5}"#);
/// ```
///
/// # Options
///
/// | Option | Meaning | Default |
/// |---|---|---|
/// | `kind = "account"` | the name under which the actors are stored; write it, so that the type can be renamed | the type's name in snake case |
/// | `version = 2` | the version of the state | 1 |
/// | `events = "account-events"` | the topic that gets all events | none |
/// | `vis = pub(crate)` | the visibility of the generated types | `pub` |
///
/// # Methods
///
/// - A `#[call]` method takes `&mut self` or `&self`, optionally `&mut Tx<Self>` or `&Tx<Self>`, and owned arguments. It
///   isn't async. Arguments, reply and error are JSON, and arguments are stored by their names. One that takes nothing
///   mutable only reads, and writes nothing to the log.
/// - `#[call(http)]` also lets HTTP, the command line, routes and the tasks of workflows call it.
/// - `#[fold] fn name(&mut self, event: Event)` makes the state follow from events. The other methods then take `&self`.
/// - `fn migrate(version: u32, state: serde_json::Value) -> Result<Self, E>` reads the states of lower versions. Add
///   `serde_json` to your dependencies for it.
///
/// # Generated items
///
/// - `AccountRef`, which [`Actors::get`](durable::Actors::get) returns, has a method for each call. For a `String` it
///   takes any text, so write `pay("bob", 5)` without `.into()`.
/// - `AccountSender`, which [`Tx::actor`](durable::Tx::actor) and [`Tx::timer`](durable::Tx::timer) return, has one for
///   each call that may change something.
/// - `Account::APP` is the [`Application`] that runs the actors.
#[cfg(feature = "durable")]
pub use tiebeam_macros::durable;
/// Makes a trait a protocol: a set of messages that code can send without knowing the type of the actor.
///
/// Use it to decouple parts of a program, to break cycles between the types of actors, and to replace actors by mocks
/// in tests.
///
/// ```
/// use std::sync::Arc;
/// use tiebeam::actors::{AddrOf, BoxCall, BoxCast};
/// use tiebeam::{CallError, Ctx, System};
///
/// #[tiebeam::protocol]
/// pub trait Ledger {
///     /// Returns the balance of an account.
///     #[call]
///     fn balance(&self, account: u64) -> u64;
///
///     /// Records a note.
///     #[cast]
///     fn note(&self, text: String);
/// }
///
/// // Code that uses the protocol:
/// async fn is_rich(ledger: &AddrOf<dyn Ledger>) -> Result<bool, CallError> {
///     Ok(ledger.balance(7).await? >= 1_000_000)
/// }
///
/// // An actor that serves the protocol, in a separate `impl` block:
/// struct Bank;
///
/// #[tiebeam::actor]
/// impl Bank {
///     fn init() -> Self {
///         Self
///     }
/// }
///
/// #[tiebeam::protocol]
/// impl Ledger for Bank {
///     #[call]
///     fn balance(&self, account: u64) -> u64 {
///         account * 10
///     }
///
///     #[cast]
///     async fn note(&mut self, text: String, ctx: &mut Ctx<Self>) {
///         println!("{}: {text}", ctx.pid());
///     }
/// }
///
/// // A mock for tests, which is not an actor:
/// struct RichMock;
///
/// impl Ledger for RichMock {
///     fn balance(&self, _account: u64) -> BoxCall<u64> {
///         BoxCall::ready(Ok(u64::MAX))
///     }
///
///     fn note(&self, _text: String) -> BoxCast<'_> {
///         Box::pin(std::future::ready(()))
///     }
/// }
///
/// # #[tokio::main]
/// # async fn main() -> tiebeam::Result<()> {
/// let system = System::local();
/// let bank = system.spawn::<Bank>(()).await?;
/// assert!(!is_rich(&bank.into()).await?);
/// assert!(is_rich(&AddrOf::new(Arc::new(RichMock))).await?);
/// # Ok(())
/// # }
/// ```
///
/// # Generated items
///
/// For the trait, the macro generates a tuple struct for each message, named after the protocol and the method, as in
/// `LedgerBalance(pub u64)`, and the trait that addresses implement. Its calls return a [`BoxCall`], which has a
/// [`timeout`](actors::BoxCall::timeout) and the errors of any call. Its casts return a [`BoxCast`]. For each cast there
/// is also a method with the prefix `try_`, which doesn't wait; mocks need not implement it.
///
/// [`Addr<A>`](Addr) and [`NamedAddr<A>`](actors::NamedAddr) implement the trait for every actor `A` that handles the
/// messages: each call through [`Deferred`], so that the actor may reply later, and each cast through [`Handler`]. Use
/// `into` to convert them to an [`AddrOf`].
///
/// For the `impl` block, the macro generates the handlers, and keeps the methods as inherent methods. Here a call may
/// be `#[call(deferred)]`. The block must contain all methods of the protocol, unless their messages are handled by
/// hand.
///
/// Tags belong to the trait. They must differ from all other tags in the tables of the actors that serve the protocol,
/// so reserve a range for each protocol, for example from 1000. An actor adds them with `#[actor(protocols(Ledger))]`.
pub use tiebeam_macros::protocol;
/// Makes an async function a workflow with a typed input and result.
///
/// ```
/// use tiebeam::workflow::{Wf, WorkflowError};
///
/// #[tiebeam::workflow]
/// async fn greet(wf: Wf, name: String) -> Result<String, WorkflowError> {
///     wf.call_with("format", name, async |_, name| Ok(format!("Hello, {name}"))).await
/// }
///
/// assert_eq!(GREET.name(), "greet");
/// ```
///
/// The function takes a [`Wf`](workflow::Wf), then optionally its input, then optionally a context. Input and result
/// are JSON, so they need serde's traits. The context is anything that its steps need and that can be cloned, see
/// [`WorkflowFn::with_context`](workflow::WorkflowFn::with_context). The error may be any type that converts into a
/// `Box<dyn Error + Send + Sync>`.
///
/// The function stays as it is. The macro adds a [`WorkflowFn`](workflow::WorkflowFn) with the function's name in upper
/// case and its visibility. The workflow has the function's name too, unless you write `#[workflow(name = "other")]`.
#[cfg(feature = "durable")]
pub use tiebeam_macros::workflow;
#[cfg(feature = "cluster")]
#[doc(inline)]
pub use tiebeam_node::{
    AdminConnectorError, AppError, ConnectError, Node, NodeBuilder, NodeCtx, ProgramError, ReloadError, StartError,
    collect_metrics, telemetry,
};
#[cfg(feature = "durable")]
#[doc(inline)]
pub use tiebeam_node::{Client, TopicAccess};
#[cfg(feature = "cluster")]
#[doc(hidden)]
#[expect(deprecated, reason = "released programs use them")]
pub use tiebeam_node::{EmbeddedError, Program};
#[cfg(feature = "protobuf")]
#[doc(hidden)]
pub use tiebeam_protobuf::Protobuf;
#[doc(inline)]
pub use tiebeam_wire::NodeId;
#[doc(hidden)]
pub use tiebeam_wire::{Incarnation, Instant};
#[doc(hidden)]
pub use tiebeam_world::now;
#[doc(inline)]
pub use tiebeam_world::spans;

// Rustdoc puts these comments before those of the inner crates, whose examples can't use the macros.
/// Tells a supervisor how to start an actor, and to start it again after a crash.
///
/// A restarted actor has a new address, so give it a name and call it by that:
///
/// ```
/// use tiebeam::{ChildSpec, Supervisor, SupervisorSpec, System};
///
/// struct Stock(u64);
///
/// #[tiebeam::actor]
/// impl Stock {
///     fn init(pears: u64) -> Self {
///         Self(pears)
///     }
///
///     #[call]
///     fn count(&self) -> u64 {
///         self.0
///     }
/// }
///
/// #[tokio::main]
/// async fn main() -> tiebeam::Result<()> {
///     let system = System::local();
///     let child = ChildSpec::new("stock", |starter| {
///         starter.named("stock").spawn::<Stock>(10)
///     });
///     system.spawn::<Supervisor>(SupervisorSpec::one_for_one().child(child)).await?;
///
///     let stock = system.named::<Stock>(system.node(), "stock");
///     assert_eq!(stock.count().await?, 10);
///     Ok(())
/// }
/// ```
///
/// A node has its own system and supervisor: pass the child to `node.handle().supervise`, and find it through
/// `node.handle().system()`.
///
/// # Details
#[doc(inline)]
pub use tiebeam_actor::ChildSpec;
/// Lets an actor set timers, and start and watch other actors.
///
/// A method gets it by taking `&mut Ctx<Self>`. Timers, and the ends of watched actors, arrive as an [`Info`]:
///
/// ```
/// use std::time::Duration;
/// use tiebeam::{Ctx, Info};
///
/// const TICK: u64 = 1;
///
/// struct Clock {
///     seconds: u64,
/// }
///
/// #[tiebeam::actor]
/// impl Clock {
///     fn init(ctx: &mut Ctx<Self>) -> Self {
///         ctx.send_after(Duration::from_secs(1), TICK);
///         Self { seconds: 0 }
///     }
///
///     #[info]
///     fn on_info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
///         if info == Info::Timer(TICK) {
///             self.seconds += 1;
///             ctx.send_after(Duration::from_secs(1), TICK);
///         }
///     }
/// }
/// ```
///
/// # Details
#[doc(inline)]
pub use tiebeam_actor::Ctx;
/// Code of your own that starts and stops with a node, and has a section in its configuration.
///
/// Durable actors and workflows are applications already. Write one to start actors or consumers on every node that
/// runs your program:
///
/// ```no_run
/// use tiebeam::agent::Agent;
/// use tiebeam::config::toml;
/// use tiebeam::{AppError, Application, BoxFuture, ChildSpec, Handle, Node};
///
/// struct Shop;
///
/// impl Application for Shop {
///     fn name(&self) -> &'static str {
///         "shop"
///     }
///
///     fn start(
///         &self,
///         node: Handle,
///         _settings: toml::Table,
///     ) -> BoxFuture<'static, Result<(), AppError>> {
///         Box::pin(async move {
///             node.supervise(ChildSpec::actor::<Agent<u64>>("stock", 10)).await?;
///             Ok(())
///         })
///     }
/// }
///
/// fn main() -> std::process::ExitCode {
///     Node::builder().app(Shop).dir("data").run()
/// }
/// ```
///
/// A consumer or a queue's worker stops when you drop it. In `start`, give it to a task that lasts as long as the node:
///
/// ```
/// # #[cfg(feature = "durable")]
/// async fn start_billing(node: tiebeam::Handle) -> Result<(), tiebeam::AppError> {
///     let billing = node.topics().consume("orders", "billing", async |_order| Ok(())).await?;
///     let stopping = node.tasks().stopping();
///     let until_stopped = async move {
///         stopping.await;
///         billing.stop().await;
///     };
///     node.tasks().spawn("billing", until_stopped).await?;
///     Ok(())
/// }
/// ```
///
/// # Details
#[cfg(feature = "cluster")]
#[doc(inline)]
pub use tiebeam_node::Application;
/// Leads from a running [`Node`] to its actors, keys, topics and workflows.
///
/// [`Node::handle`] returns it. Pass a clone to the tasks that need the cluster. An actor gets it from its context:
///
/// ```
/// use tiebeam::prelude::*;
///
/// struct Greeter;
///
/// #[tiebeam::actor]
/// impl Greeter {
///     fn init() -> Self {
///         Self
///     }
///
///     #[call]
///     async fn greet(&mut self, name: String, ctx: &mut Ctx<Self>) -> tiebeam::Result<()> {
///         ctx.node().kv().put("last-guest", name).await?;
///         Ok(())
///     }
/// }
///
/// #[tokio::main]
/// async fn main() -> tiebeam::Result<()> {
///     let node = Node::builder().in_memory().start().await?;
///     let child = ChildSpec::new("greeter", |starter| {
///         starter.named("greeter").spawn::<Greeter>(())
///     });
///     node.handle().supervise(child).await?;
///
///     let system = node.handle().system();
///     let greeter = system.named::<Greeter>(system.node(), "greeter");
///     // The first `?` is for the call, and the second for the method's own result.
///     greeter.greet("Ada".to_owned()).await??;
///     node.stop().await;
///     Ok(())
/// }
/// ```
///
/// # Details
#[cfg(feature = "cluster")]
#[doc(inline)]
pub use tiebeam_node::Handle;

/// Alert rules that each node evaluates over its own metrics: see [`Handle::alerts`].
#[cfg(feature = "cluster")]
pub mod alerts {
    #[doc(hidden)]
    pub use tiebeam_node::alerts::RULES_MAX;
    #[doc(inline)]
    pub use tiebeam_node::alerts::{
        AlertList, AlertRule, AlertRuleError, AlertRuleOrigin, AlertRuleView, AlertView, Alerts,
    };
}

/// Named, bounded background work that is drained when its node stops: see [`Handle::tasks`].
#[cfg(feature = "cluster")]
pub mod background {
    #[doc(hidden)]
    pub use tiebeam_node::tasks::NAME_BYTES_MAX;
    #[doc(inline)]
    pub use tiebeam_node::tasks::{BackgroundTask, CancelTaskError, SpawnTaskError, TaskView, Tasks};
}

/// How much CPU, memory, disk and file handles a node uses, and whether it takes new work: see [`Handle::resources`].
#[cfg(feature = "cluster")]
pub mod resources {
    #[doc(hidden)]
    pub use tiebeam_node::resources::HYSTERESIS_PERCENT;
    #[doc(hidden)]
    pub use tiebeam_node::resources::Thresholds;
    #[doc(inline)]
    pub use tiebeam_node::resources::{Alarm, Capacity, Level, Overloaded, Resource, ResourceMonitor, Usage};
}

/// Items that the generated code uses. Not part of the API.
#[doc(hidden)]
pub mod __private {
    pub use serde;
    #[cfg(feature = "durable")]
    pub use tiebeam_node::workflow::typed::box_workflow;

    pub use crate::__with_node as with_node;
    pub use crate::clone_probe::{CloneProbe, NotClone};
    pub use crate::init::InitError;
    pub use crate::protocol::{Entries, MessageOf, Serves, try_now};
}

/// Keeps generated items that need the feature `cluster`.
#[cfg(feature = "cluster")]
#[doc(hidden)]
#[macro_export]
macro_rules! __with_node {
    ($($item:tt)*) => { $($item)* };
}

/// Drops generated items that need the feature `cluster`.
#[cfg(not(feature = "cluster"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __with_node {
    ($($item:tt)*) => {};
}

/// Pages whose code is compiled and run as documentation tests.
#[cfg(all(doctest, feature = "node"))]
mod pages {
    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "README.md"))]
    mod readme {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/actors.md"))]
    mod actors {}

    #[cfg(feature = "rabbitmq")]
    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/bridges.md"))]
    mod bridges {}

    #[cfg(feature = "graph")]
    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/graph-databases.md"))]
    mod graph_databases {}

    #[cfg(feature = "node")]
    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/models.md"))]
    mod models {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/clusters.md"))]
    mod clusters {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/broadcasts.md"))]
    mod broadcasts {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/live-applications.md"))]
    mod live_applications {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/crdts-and-gossip.md"))]
    mod crdts_and_gossip {}

    #[cfg(feature = "protobuf")]
    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/reference/messages.md"))]
    mod messages {}

    #[cfg(feature = "docker")]
    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/containers.md"))]
    mod containers {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/services.md"))]
    mod services {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/keys.md"))]
    mod keys {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/pipelines.md"))]
    mod pipelines {}

    #[cfg(feature = "protobuf")]
    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/ports.md"))]
    mod ports {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/durable-actors.md"))]
    mod durable_actors {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/schedules.md"))]
    mod schedules {}

    #[cfg(feature = "protobuf")]
    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/topics.md"))]
    mod topics {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/consumer-groups.md"))]
    mod consumer_groups {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/queues.md"))]
    mod queues {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/transactions.md"))]
    mod transactions {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/workflows.md"))]
    mod workflows {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/workflows-in-rust.md"))]
    mod workflows_in_rust {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/operations/workflows.md"))]
    mod running_workflows {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/watching.md"))]
    mod watching {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/programs.md"))]
    mod programs {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/retries.md"))]
    mod retries {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/admin-clients.md"))]
    mod admin_clients {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/from-erlang.md"))]
    mod from_erlang {}

    #[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/from-tokio.md"))]
    mod from_tokio {}
}
