use crate::Model;

/// A single value, such as that of a key. Each write should use a unique value; otherwise the check finds fewer
/// violations.
#[derive(Clone, Copy, Debug)]
pub struct Register;

/// An operation on a [`Register`] with its result. `None` stands for a missing value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOperation {
    /// A read that returned this value.
    Read(Option<u64>),
    /// A write of this value, which may have no answer.
    Write(u64),
    /// A compare-and-set.
    Replace {
        /// The value that the register had to hold.
        expected: Option<u64>,
        /// The value that the register holds afterwards, if it was replaced.
        value: u64,
        /// Whether the value was replaced, or `None` if there was no answer.
        was_done: Option<bool>,
    },
}

impl Model for Register {
    type State = Option<u64>;
    type Operation = RegisterOperation;

    fn step(state: &Self::State, operation: &RegisterOperation) -> Option<Self::State> {
        match *operation {
            RegisterOperation::Read(value) => (value == *state).then_some(*state),
            RegisterOperation::Write(value) => Some(Some(value)),
            RegisterOperation::Replace { expected, value, was_done } => {
                let holds = expected == *state;
                let after = if holds { Some(value) } else { *state };
                was_done.is_none_or(|was_done| was_done == holds).then_some(after)
            }
        }
    }
}
