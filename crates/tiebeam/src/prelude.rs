//! The items that most programs need.
//!
//! ```
//! use tiebeam::prelude::*;
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let spec = SupervisorSpec::new(Strategy::OneForOne);
//!     let supervisor = System::local().spawn::<Supervisor>(spec).await?;
//!     supervisor.stop(ExitReason::Normal).await?;
//!     Ok(())
//! }
//! ```
//!
//! It leaves out [`Error`](crate::Error) and [`Result`](crate::Result), so that it hides no name of the standard library.

#[doc(no_inline)]
pub use crate::{Addr, ChildSpec, Ctx, ExitReason, Info, ReplyTo, Strategy, Supervisor, SupervisorSpec, System};
#[cfg(feature = "cluster")]
#[doc(no_inline)]
pub use crate::{Application, Handle, Node, NodeCtx};
#[cfg(feature = "durable")]
#[doc(no_inline)]
pub use crate::{
    durable::Tx,
    topics::Record,
    workflow::{Wf, WorkflowError},
};
