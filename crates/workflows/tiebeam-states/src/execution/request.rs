//! The facts from which the key, the token and the random values of a request follow.

use crate::definition::Resource;
use crate::encoding::encoded_struct;

/// The facts besides its place on which the idempotency key of a task depends.
#[derive(Debug, Default)]
pub(super) struct RequestKey {
    /// The key that the request had in the execution that this one replaces.
    pub(super) inherited: Option<String>,
    /// The number of earlier requests of the task, each of which has ended with a reported failure.
    pub(super) renewals: u64,
    /// Whether the current request must not be repeated, because no report would answer it.
    pub(super) has_ended: bool,
}

encoded_struct!(RequestKey: inherited, renewals, has_ended);

/// The use of a sequence of random numbers. Each entry into a state has one sequence for each use.
#[derive(Clone, Copy)]
pub(super) enum Sequence {
    Token = 1,
    Request = 2,
    Compensation = 3,
}

/// Tells the child of a task from that of its compensation.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Task = 1,
    Compensation = 2,
}

pub(super) fn starts_workflow(resource: &Resource) -> bool {
    matches!(resource, Resource::Service { service, action, .. } if &**service == "states" && action.starts_with("startExecution"))
}

/// A worker gets no key, and each attempt to start a workflow may start one of its own, as in AWS Step Functions.
pub(super) fn has_idempotency_key(resource: &Resource) -> bool {
    !matches!(resource, Resource::Activity(_)) && !starts_workflow(resource)
}

/// Returns the 64-bit hash FNV-1a, which is the same in every release and on every machine.
pub(super) fn fnv1a(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}
