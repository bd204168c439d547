//! Checks whether recorded operations on a shared value are linearizable: whether one order explains all their results.
//!
//! A history holds each operation with the time of its call and of its return. It is *linearizable* if all operations
//! can be put in one order in which each takes effect between its two times, and in which a single copy of the value
//! would have returned the same results. [`check`] searches for such an order; the single copy is a [`Model`].
//!
//! - An operation without an answer has no return: it may have taken effect at any time after its call, or never.
//! - Independent parts, such as keys, are checked one by one: a history is linearizable if and only if each
//!   part is, and the search grows quickly with the number of concurrent operations.
//!
//! [`transfers`] checks another kind of history: that of money which moves between accounts. [`reports`] checks
//! the problems that a cluster lists under faults.
//!
//! This crate is only for tests. It doesn't check other guarantees, such as the serializability of transactions over
//! several keys.
//!
//! Further reading: "Linearizability" (Herlihy and Wing, 1990); "Testing for Linearizability" (Lowe, 2017), whose
//! algorithm this crate implements and which builds on Wing and Gong; "Faster Linearizability Checking via
//! P-Compositionality" (Horn and Kroening, 2015).

mod order;
mod register;
pub mod reports;
pub mod transfers;

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;

use order::{Event, Order};
pub use register::{Register, RegisterOperation};

/// The sequential specification of a shared value.
pub trait Model {
    /// The state of the value.
    type State: Clone + Default + Eq + Hash + Debug;
    /// An operation together with its result.
    type Operation: Debug;

    /// Applies an operation. Returns the new state, or `None` if the operation can't have its recorded result in
    /// `state`. An operation with an unknown result is always possible, if necessary without an effect.
    fn step(state: &Self::State, operation: &Self::Operation) -> Option<Self::State>;
}

/// One operation of one caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timed<O> {
    /// The time of the call, by a clock that all callers share.
    pub called: u64,
    /// The time of the return, or `None` if there was no answer.
    pub returned: Option<u64>,
    /// The operation and its result.
    pub operation: O,
}

/// A history for which no linearizable order exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation<S> {
    /// The operations of the longest order that was found, as indexes into the history.
    pub explained: Vec<usize>,
    /// The state after these operations.
    pub state: S,
    /// The index of an operation that had returned by then, but doesn't fit into the order.
    pub unexplained: usize,
}

/// Searches for an order that explains `history`, which may be in any order itself.
///
/// Time and memory grow with the length of the history, and steeply with the number of concurrent operations.
///
/// # Errors
/// Returns a [`Violation`] if there is no such order.
pub fn check<M: Model>(history: &[Timed<M::Operation>]) -> Result<(), Violation<M::State>> {
    let mut order = Order::new(history);
    let mut state = M::State::default();
    // The visited combinations of linearized operations and state. A second visit would find nothing new.
    let mut seen = HashSet::new();
    let mut linearized = OperationSet::new(history.len());
    let mut path: Vec<(usize, M::State)> = Vec::new();
    let mut longest: Option<Violation<M::State>> = None;

    let mut next = order.first();
    while let Some(at) = next {
        match order.event(at) {
            Event::Call(operation) => {
                let after = M::step(&state, &history[operation].operation);
                linearized.set(operation);
                match after.filter(|after| seen.insert((linearized.clone(), after.clone()))) {
                    Some(after) => {
                        path.push((at, std::mem::replace(&mut state, after)));
                        order.unlink(at);
                        next = order.first();
                    }
                    None => {
                        linearized.clear(operation);
                        next = order.after(at);
                    }
                }
            }
            // This operation must have taken effect by now, but it couldn't, so the search backtracks.
            Event::Return(unexplained) => {
                if longest.as_ref().is_none_or(|longest| longest.explained.len() < path.len()) {
                    let explained = path.iter().map(|(at, _)| order.event(*at).operation()).collect();
                    longest = Some(Violation { explained, state: state.clone(), unexplained });
                }

                let Some((last, before)) = path.pop() else {
                    return Err(longest.expect("it is set above at the latest"));
                };
                state = before;
                linearized.clear(order.event(last).operation());
                order.relink(last);
                next = order.after(last);
            }
        }
    }
    Ok(())
}

/// The set of linearized operations, with one bit for each.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct OperationSet(Vec<u64>);

impl OperationSet {
    fn new(operations: usize) -> Self {
        Self(vec![0; operations.div_ceil(64)])
    }

    fn set(&mut self, operation: usize) {
        self.0[operation / 64] |= 1 << (operation % 64);
    }

    fn clear(&mut self, operation: usize) {
        self.0[operation / 64] &= !(1 << (operation % 64));
    }
}

#[cfg(test)]
mod tests;
