//! The rules by which an execution runs.

use crate::value::LongNumbers;

/// The rules by which an execution runs.
///
/// Recorded events fit only the rules that they were recorded with. So a correction that changes what an execution does
/// belongs to a new revision, and each execution keeps the one with which it began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Revision {
    /// The rules of clusters before version 3.
    First,
    /// Differs from the first as follows:
    ///
    /// - The timeouts of an activity begin when a worker takes its task.
    /// - A function or a durable actor that gave no answer may have had an effect, and is compensated.
    /// - The context object has Amazon resource names, and describes the iteration within a distributed map.
    /// - The iterations of every distributed map have events that don't count towards the limit.
    /// - An iteration whose failure is tolerated keeps its place in the output of its map.
    /// - The size of a batch is that of the whole input of its iteration.
    /// - An `ItemSelector` applies to each item before batches are made, not to each batch.
    /// - A CSV file without headers fails its map.
    Second,
    /// Differs from the second in that a CSV file fails its map if it has an open quote, or a row with stray fields.
    /// Also, a task's token depends on the time at which the task is scheduled, and the retry of a `Parallel` or
    /// `Map` state reads the signals of the failed attempt again.
    ///
    /// Maps read their items and write their results while they run, backslashes in CSV files are escapes, and the
    /// execution can have checkpoints.
    /// Histories have `TaskStateAborted`, `MapRunAborted` and the like.
    Third,
    /// Differs from the third as follows:
    ///
    /// - A number that is too long for a 64-bit integer and for a double keeps its digits.
    /// - All attempts of a task or a compensation get the same token, random values and time in their parameters.
    /// - A callback gets a new key and a new token after its service has reported a failure.
    /// - A key follows from the state's name and its occurrence in its branch, and so does the name of a child that has
    ///   no `Name`.
    #[default]
    Fourth,
}

impl Revision {
    /// Returns the treatment of the long numbers that enter an execution.
    pub(crate) fn long_numbers(self) -> LongNumbers {
        if self >= Self::Fourth { LongNumbers::Kept } else { LongNumbers::Rounded }
    }
}
