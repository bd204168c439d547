//! Supervision in detail: when children are restarted and how they are stopped, and supervisors of many equal children.
//!
//! A [`Supervisor`](crate::Supervisor) has a fixed list of children. A [`DynamicSupervisor`] starts children of one
//! kind on request, and a [`PartitionSupervisor`] starts one for each share of the keys.

#[doc(inline)]
pub use tiebeam_actor::{
    AutoShutdown, ChildCounts, ChildError, ChildFailure, ChildInfo, ChildState, ChildStatus, DynamicSpec,
    DynamicSupervisor, Intensity, PartitionSupervisor, Restart, Shutdown, Starter, Supervised,
};
