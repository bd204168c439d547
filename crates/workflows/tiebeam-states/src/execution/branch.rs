//! A sequence of states: the execution itself, a branch of a parallel state, or an iteration of a map.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::event::{TaskId, TimerId};
use crate::definition::{Flow, Map, ResultForm, State};
use crate::encoding::{Decoder, Encoded, Encoder, encoded_enum, encoded_struct};
use crate::failure::Failure;
use crate::items::Item;
use crate::items::source::ItemSource;
use crate::limits::{RESULT_FILE_BYTES, RUNNING_ITEMS_BYTES_MAX};
use crate::value::{Fields, Value};

pub(super) type BranchId = u64;

/// The approximate size of the description of an iteration without its input and its outcome, in bytes.
const DESCRIPTION_BYTES: usize = 512;

/// The bytes that each result counts beside its text, since a checkpoint also has its index.
pub(super) const RESULT_INDEX_BYTES: usize = 8;

/// The purpose of a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Wait,
    Retry,
    TaskTimeout,
    TaskHeartbeat,
}

#[derive(Clone, Debug)]
pub(super) struct Branch {
    pub(super) flow: Arc<Flow>,
    /// The branch whose state started this one, and the index among its branches.
    pub(super) parent: Option<(BranchId, usize)>,
    /// The state that it is in or about to enter.
    pub(super) state_name: Arc<str>,
    pub(super) input: Value,
    /// All variables in scope: its own, and copies of the outer ones from when it began.
    pub(super) variables: Fields,
    /// The value of `$$.Map`.
    pub(super) map: Option<Value>,
    /// The innermost iteration of a distributed map that it belongs to.
    pub(super) child_execution: Option<Arc<ChildExecution>>,
    /// Whether its events are left out of the history, as those of a distributed map are.
    pub(super) hidden: bool,
    /// The number of its further hidden events that don't count towards the limit of the execution.
    pub(super) free_events: u32,
    /// The number of hidden events that have counted, with those of the ended branches below it.
    pub(super) counted_events: u64,
    /// The predecessor of the next event in the history.
    pub(super) previous_event: u64,
    /// The previous event when the state was entered.
    pub(super) event_before_state: u64,
    pub(super) entered_event: u64,
    /// The number of states that the execution had entered with this one.
    pub(super) entry: u64,
    pub(super) entered_ms: i64,
    /// Retries so far, for each retrier of the state.
    pub(super) retries: Vec<u64>,
    pub(super) pending: Pending,
    /// The attempts of the state whose tokens are valid, the newest last. A checkpoint has them apart from the branch.
    pub(super) callbacks: Vec<Callback>,
}

/// An attempt of a task that ends with a report.
#[derive(Clone, Debug)]
pub(super) struct Callback {
    pub(super) task: TaskId,
    pub(super) token: Arc<str>,
    /// Whether its request was accepted, after which only a report or a timeout ends it.
    pub(super) is_delivered: bool,
}

/// An iteration of a distributed map, which the context object shows as an execution.
#[derive(Debug)]
pub(super) struct ChildExecution {
    /// The name of its map run.
    pub(super) run: Arc<str>,
    pub(super) index: usize,
    pub(super) input: Value,
    pub(super) started_ms: i64,
}

/// What a branch waits for.
#[derive(Clone, Debug, Default)]
pub(super) enum Pending {
    #[default]
    None,
    Timer(TimerId),
    Task(RunningTask),
    Children(Box<Children>),
    /// A map waits for the file that its items are in, in the first two revisions.
    Reading(TaskId, Box<Children>),
    /// A map waits until a file of its results is written.
    Writing(TaskId, Box<Writing>),
    /// A map waits for such a file, and fails after the last one.
    Failing(TaskId, Box<Failing>),
}

#[derive(Clone, Debug)]
pub(super) struct RunningTask {
    pub(super) id: TaskId,
    pub(super) timeout: Option<TimerId>,
    pub(super) heartbeat: Option<TimerId>,
    pub(super) timeout_seconds: Option<u64>,
    pub(super) heartbeat_seconds: Option<u64>,
}

/// Flows that run within a state.
#[derive(Clone, Debug, Default)]
pub(super) struct Children {
    pub(super) running: BTreeMap<usize, BranchId>,
    /// The outputs of the flows that have ended, unless they are written already. A tolerated failure has none.
    pub(super) results: BTreeMap<usize, Option<Value>>,
    pub(super) failed: usize,
    pub(super) map: Option<MapRun>,
}

#[derive(Clone, Debug)]
pub(super) struct MapRun {
    pub(super) name: Arc<str>,
    pub(super) map: Arc<Map>,
    /// The state's input, for the item selector.
    pub(super) input: Value,
    pub(super) waiting: VecDeque<QueuedItem>,
    /// The number of iterations that have begun.
    pub(super) started: usize,
    pub(super) tolerated: Option<Tolerance>,
    /// Maximum number of iterations at once.
    pub(super) concurrency_max: usize,
    /// The name of the run of a distributed map.
    pub(super) arn: Arc<str>,
    pub(super) reading: Reading,
    /// The iterations that run, and the ended ones that the map may still have to describe.
    pub(super) iterations: BTreeMap<usize, Iteration>,
    pub(super) stream: Stream,
}

/// An item or a batch that waits for its iteration.
#[derive(Clone, Debug)]
pub(super) struct QueuedItem {
    pub(super) item: Item,
    /// The item, or those of the batch, as reports show them.
    pub(super) items: Vec<Item>,
}

/// The progress of a map that reads and writes while its iterations run.
#[derive(Clone, Debug, Default)]
pub(super) struct Stream {
    pub(super) source: Option<ItemSource>,
    pub(super) read_task: Option<TaskId>,
    /// Why a page wasn't read. The map fails with it once the earlier items are done and their results are written.
    pub(super) read_error: Option<String>,
    /// Whether the items are only counted, for a tolerated percentage or for compensations, and the result of that.
    pub(super) is_counting: bool,
    pub(super) counted_items: Option<usize>,
    /// The number of items that were queued, and the further ones of a batch that the next page may continue.
    pub(super) queued_items: usize,
    pub(super) open_batch: Vec<Item>,
    /// The sizes of the inputs of the running iterations, and of the results that the map holds.
    pub(super) running_bytes: usize,
    pub(super) succeeded_bytes: usize,
    pub(super) failed_bytes: usize,
    /// The number of failed iterations that a redrive can't repeat.
    pub(super) final_failures: usize,
    /// The parameters of the writer, from its first file on.
    pub(super) destination: Option<Value>,
    /// The input of the task that writes the newest file, until it has succeeded.
    pub(super) file: Option<Value>,
    pub(super) write_task: Option<TaskId>,
    /// The sizes of the files so far.
    pub(super) succeeded_files: Vec<usize>,
    pub(super) failed_files: Vec<usize>,
}

/// The progress of an `ItemReader` in the first two revisions. Later ones use only its parts.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    pub(super) bucket: Value,
    /// The parts of a large file that have arrived.
    pub(super) parts: String,
    /// The keys of the listed files that are still to be read, the next one last.
    pub(super) unread: Option<Vec<Value>>,
    pub(super) items: Vec<Item>,
}

/// The facts about an iteration that a `ResultWriter` reports.
#[derive(Clone, Debug, Default)]
pub(super) struct Iteration {
    /// See [`QueuedItem::items`].
    pub(super) items: Vec<Item>,
    pub(super) input: Value,
    /// The size of the input, if the map streams.
    pub(super) input_bytes: usize,
    pub(super) started_ms: i64,
    pub(super) stopped_ms: i64,
    pub(super) failure: Failure,
}

/// The progress of a `ResultWriter`.
#[derive(Clone, Debug)]
pub(super) struct Writing {
    pub(super) state: Arc<str>,
    pub(super) resource: Arc<str>,
    /// The inputs of the tasks that write the remaining files, the next one last.
    pub(super) files: Vec<Value>,
    /// The result of the map.
    pub(super) output: Value,
}

/// A map whose iterations have stopped, and which writes their results before it fails.
#[derive(Clone, Debug)]
pub(super) struct Failing {
    /// The state from which a redrive continues.
    pub(super) children: Box<Children>,
    pub(super) writing: Writing,
    pub(super) error: Arc<str>,
    pub(super) cause: String,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    pub(super) count: usize,
    pub(super) percentage: f64,
}

encoded_enum!(Purpose: 0 => Wait, 1 => Retry, 2 => TaskTimeout, 3 => TaskHeartbeat);
encoded_enum!(Pending:
    0 => None,
    1 => Timer(timer),
    2 => Task(task),
    3 => Children(children),
    4 => Reading(task, children),
    5 => Writing(task, writing),
    6 => Failing(task, failing),
);
encoded_struct!(Branch:
    flow, parent, state_name, input, variables, map, child_execution, hidden, free_events, counted_events,
    previous_event, event_before_state, entered_event, entry, entered_ms, retries, pending;
    default callbacks
);
encoded_struct!(Callback: task, token, is_delivered);
encoded_struct!(ChildExecution: run, index, input, started_ms);
encoded_struct!(RunningTask: id, timeout, heartbeat, timeout_seconds, heartbeat_seconds);
encoded_struct!(Children: running, results, failed, map);
encoded_struct!(MapRun:
    name, map, input, waiting, started, tolerated, concurrency_max, arn, reading, iterations, stream,
);
encoded_struct!(QueuedItem: item, items);
encoded_struct!(Stream:
    source, read_task, read_error, is_counting, counted_items, queued_items, open_batch, running_bytes, succeeded_bytes,
    failed_bytes, final_failures, destination, file, write_task, succeeded_files, failed_files,
);
encoded_struct!(Reading: bucket, parts, unread, items);
encoded_struct!(Iteration: items, input, input_bytes, started_ms, stopped_ms, failure);
encoded_struct!(Writing: state, resource, files, output);
encoded_struct!(Failing: children, writing, error, cause);
encoded_struct!(Tolerance: count, percentage);

impl Encoded for Arc<ChildExecution> {
    fn encode(&self, to: &mut Encoder) {
        to.put::<ChildExecution>(self);
    }

    fn decode(from: &mut Decoder<'_>) -> Option<Self> {
        from.take().map(Self::new)
    }
}

impl Children {
    pub(super) fn has_too_many_failures(&self) -> bool {
        let Some(run) = &self.map else { return false };
        run.tolerated.is_some_and(|tolerance| tolerance.is_exceeded(self.failed, run.expected_iterations()))
    }

    /// Returns whether the map fails because of failures that a redrive can't all repeat.
    pub(super) fn has_failed_finally(&self) -> bool {
        self.has_too_many_failures() && self.map.as_ref().is_some_and(|run| run.stream.final_failures > 0)
    }

    /// Counts the flows that a redrive repeats as running.
    pub(super) fn redrive(&mut self, running: BTreeMap<usize, BranchId>) {
        self.results.retain(|index, _| !running.contains_key(index));
        self.running = running;
        self.failed = 0;
        let Some(MapRun { stream, iterations, .. }) = &mut self.map else { return };
        self.failed = stream.final_failures;
        stream.running_bytes = self.running.keys().filter_map(|index| Some(iterations.get(index)?.input_bytes)).sum();
        stream.failed_bytes = 0;
        stream.read_task = None;
        stream.read_error = None;
        stream.write_task = None;
    }
}

impl MapRun {
    pub(super) fn has_all_items(&self) -> bool {
        self.stream.source.as_ref().is_none_or(ItemSource::has_ended)
    }

    /// Returns the number of all iterations. It is an estimate while batches are still being made, and the highest
    /// number while that of the items is unknown.
    fn expected_iterations(&self) -> usize {
        let queued = self.started + self.waiting.len();
        match self.stream.counted_items {
            _ if self.has_all_items() => queued,
            Some(items) => items.saturating_mul(queued).div_ceil(self.stream.queued_items.max(1)),
            None => usize::MAX,
        }
    }

    /// Counts the size of an iteration's result, and drops what no writer will report.
    pub(super) fn end_iteration(&mut self, index: usize, output: Option<&Value>, now_ms: i64) {
        let Some(iteration) = self.iterations.get_mut(&index) else { return };
        iteration.stopped_ms = now_ms;
        self.stream.running_bytes -= iteration.input_bytes;

        let described_bytes = DESCRIPTION_BYTES + iteration.input_bytes;
        let Some(output) = output else {
            let cause_bytes = iteration.failure.cause.as_ref().map_or(0, |cause| cause.len());
            self.stream.failed_bytes += described_bytes + cause_bytes;
            return;
        };

        if self.map.distributed {
            self.stream.succeeded_bytes += output.encoded_len() + RESULT_INDEX_BYTES;
        }
        if self.map.writer.as_ref().is_some_and(|writer| writer.form == ResultForm::Described) {
            self.stream.succeeded_bytes += described_bytes;
            iteration.items = Vec::new();
        } else {
            self.iterations.remove(&index);
        }
    }
}

impl Stream {
    /// Returns whether the next file of results is full while the last one is still being written.
    pub(super) fn is_backlogged(&self) -> bool {
        self.file.is_some() && self.succeeded_bytes.max(self.failed_bytes) >= RESULT_FILE_BYTES
    }

    /// Returns whether the map's memory allows a further iteration.
    pub(super) fn has_room(&self) -> bool {
        !self.is_backlogged() && (self.source.is_none() || self.running_bytes < RUNNING_ITEMS_BYTES_MAX)
    }
}

impl Tolerance {
    #[expect(clippy::cast_precision_loss, reason = "no map has 2^53 items")]
    pub(super) fn is_exceeded(self, failed: usize, total: usize) -> bool {
        failed > self.count && failed as f64 * 100.0 > self.percentage * total.max(1) as f64
    }
}

impl Branch {
    pub(super) fn new(flow: Arc<Flow>, input: Value, variables: Fields) -> Self {
        Self {
            state_name: Arc::clone(&flow.start_at),
            flow,
            parent: None,
            input,
            variables,
            map: None,
            child_execution: None,
            hidden: false,
            free_events: 0,
            counted_events: 0,
            previous_event: 0,
            event_before_state: 0,
            entered_event: 0,
            entry: 0,
            entered_ms: 0,
            retries: Vec::new(),
            pending: Pending::None,
            callbacks: Vec::new(),
        }
    }

    pub(super) fn state(&self) -> Arc<State> {
        // The parser makes sure that every name leads to a state.
        Arc::clone(self.flow.states.get(&self.state_name).expect("links are checked when a definition is read"))
    }
}
