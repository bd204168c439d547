//! Durable actors: state, messages and timers that change in one commit, and survive their node.
//!
//! A durable actor is an object with a key, such as one account. The attribute [`durable`](macro@crate::durable)
//! declares a kind of them, `Account::APP` runs them on a node, and [`Handle::durable`](crate::Handle::durable) calls
//! them:
//!
//! ```
//! use serde::{Deserialize, Serialize};
//! use tiebeam::Node;
//! use tiebeam::durable::DurableError;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Account {
//!     cents: u64,
//! }
//!
//! #[derive(Debug, PartialEq, Serialize, Deserialize)]
//! struct TooLittle;
//!
//! #[tiebeam::durable(kind = "account")]
//! impl Account {
//!     #[call]
//!     fn credit(&mut self, cents: u64) {
//!         self.cents += cents;
//!     }
//!
//!     #[call]
//!     fn debit(&mut self, cents: u64) -> Result<u64, TooLittle> {
//!         self.cents = self.cents.checked_sub(cents).ok_or(TooLittle)?;
//!         Ok(self.cents)
//!     }
//!
//!     #[call]
//!     fn balance(&self) -> u64 {
//!         self.cents
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let node = Node::builder().app(Account::APP).in_memory().start().await?;
//!     let ada = node.handle().durable::<Account>().get("ada");
//!     ada.credit(500).await?;
//!     assert_eq!(ada.debit(200).await?, 300);
//!     assert_eq!(ada.debit(900).await, Err(DurableError::Refused(TooLittle)));
//!     assert_eq!(ada.balance().await?, 300);
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! - The first call to a key creates the actor, with the default state. State, arguments, replies and errors are stored
//!   as JSON, so they need serde's traits.
//! - Each call is one commit. A method that returns `Err` or panics changes nothing, and the caller gets its error as
//!   [`DurableError::Refused`].
//! - Methods aren't async and must do no I/O, because one may run again after a failure. They set timers, send
//!   messages, publish records and start workflows through a [`Tx`]. Leave slow work to a
//!   [workflow](mod@crate::workflow).
//! - A call is retried for 30 seconds, and never applied twice. To make your own retries safe too, add an
//!   [idempotency key](Call::idempotency_key).
//!
//! The [guide] also shows calls over HTTP, rows, event sourcing and changes of the code. [`DurableTestKit`] runs actors
//! on a simulated clock.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/durable-actors.md")]

#[doc(inline)]
pub use tiebeam_node::ActorToken;
#[doc(hidden)]
pub use tiebeam_node::durable::__private;
#[doc(inline)]
pub use tiebeam_node::durable::{
    ActorId, ActorSummary, ActorView, Actors, Call, DeadLetter, Durable, DurableActors, DurableCode, DurableError,
    Effects, EventView, Follow, Follower, JsonCall, KindView, Message, MessageView, NoEvent, OutboxView, Overview,
    ParsePositionError, Position, Publication, RowView, SignalName, Timer, TimerView, Update, WorkflowName,
    WorkflowSignal, WorkflowStart, limits,
};

/// Tests durable actors and their timers, without a node and without waiting.
///
/// It needs the feature `test-util` of Tokio.
///
/// ```
/// use std::time::Duration;
/// use tiebeam::durable::{DurableTestKit, Tx};
/// use tiebeam::workflow::Registry;
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Seat {
///     is_held: bool,
/// }
///
/// #[tiebeam::durable(kind = "seat")]
/// impl Seat {
///     #[call]
///     fn hold(&mut self, tx: &mut Tx<Self>) {
///         self.is_held = true;
///         tx.timer("expiry", Duration::from_secs(600)).release();
///     }
///
///     #[call]
///     fn release(&mut self) {
///         self.is_held = false;
///     }
///
///     #[call]
///     fn is_held(&self) -> bool {
///         self.is_held
///     }
/// }
///
/// // In a test, write #[tokio::test(start_paused = true)].
/// #[tokio::main(flavor = "current_thread", start_paused = true)]
/// async fn main() -> tiebeam::Result<()> {
///     let kit = DurableTestKit::start(&[Seat::APP], |_| Registry::new()).await;
///     let seat = kit.durable::<Seat>().get("7a");
///     seat.hold().await?;
///     kit.skip(Duration::from_secs(3600)).await;
///     assert!(!seat.is_held().await?);
///     Ok(())
/// }
/// ```
///
/// # Details
#[doc(inline)]
pub use tiebeam_node::durable::DurableTestKit;
/// Lets a method of a durable actor set timers, send messages, publish records and start workflows.
///
/// A method gets it by taking `&mut Tx<Self>` after `self`. Callers leave that argument out.
///
/// ```
/// use std::time::Duration;
/// use tiebeam::durable::Tx;
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Cart {
///     items: Vec<String>,
/// }
///
/// #[tiebeam::durable(kind = "cart")]
/// impl Cart {
///     #[call]
///     fn add(&mut self, tx: &mut Tx<Self>, item: String) {
///         self.items.push(item);
///         // Calls `expire` in an hour. It replaces the timer with the same name.
///         tx.timer("expiry", Duration::from_secs(3600)).expire();
///     }
///
///     #[call]
///     fn give(&self, tx: &mut Tx<Self>, to: String, item: String) {
///         // Calls `add` of another cart, in the background.
///         tx.actor::<Cart>(to).add(item);
///     }
///
///     #[call]
///     fn expire(&self, tx: &mut Tx<Self>) {
///         // The record's value is JSON. It waits until the topic exists.
///         tx.publish("abandoned-carts", &self.items);
///         tx.delete();
///     }
/// }
///
/// // A method is a plain function, so a test needs no node.
/// let mut tx = Tx::test("ada");
/// Cart::default().give(&mut tx, "bob".to_owned(), "pear".to_owned());
/// assert_eq!(&*tx.effects().messages[0].to.key, "bob");
/// ```
///
/// # Details
#[doc(inline)]
pub use tiebeam_node::durable::Tx;
