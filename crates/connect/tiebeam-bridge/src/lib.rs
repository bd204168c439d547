//! The interface between topics and other systems, and the loop that copies a topic to one of them.
//!
//! ```text
//! declaration ─▶ Connector::prepare ─▶ Bridge::run ─┬─ inbound:  the connector reads, and publishes to topics
//!                                                   └─ outbound: export reads a topic, and writes to a Sink
//! ```
//!
//! # Contract
//!
//! - A [`Connector`] checks a [`Declaration`] without any IO, and refuses every setting that it doesn't use.
//! - A [`Bridge`] doesn't reconnect. It returns the error, and its supervisor runs it again after a pause.
//! - A run may be dropped at any `await`, and may overlap with that of a node which was cut off. Neither loses a
//!   record.
//! - A position is stored only after the records before it are durable on the other side, or are dead letters.

mod connector;
mod context;
mod error;
mod export;
mod exports;
mod position;
mod progress;
mod redrive;
mod retries;
mod secrets;
mod sink;
mod stage;

#[doc(inline)]
pub use tiebeam_topics::names::{Pattern, Selection, Template};

pub use self::connector::{Bridge, Connector, Declaration, Direction, Local};
pub use self::context::{BridgeContext, DRAIN_TIMEOUT, dead_letter_topic, dead_letters, group, is_internal};
pub use self::error::{BridgeError, InvalidBridge};
pub use self::export::export;
pub use self::position::ensure_position;
pub use self::progress::{Counts, Progress};
pub use self::redrive::redrive;
pub use self::secrets::Secrets;
pub use self::sink::{Origin, Outbound, Rejection, Sink};
pub use self::stage::sink_stage;
