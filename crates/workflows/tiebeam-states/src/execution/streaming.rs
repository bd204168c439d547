//! Runs a map over any number of items in bounded memory, from [`Revision::Third`] on.
//!
//! The map reads a page of items when none waits, and writes a file of results when it has collected enough of them.
//! Iterations run meanwhile.

use std::sync::Arc;

use super::branch::{BranchId, Children, MapRun, Pending, RESULT_INDEX_BYTES, Stream};
use super::files::{ResultFolder, file_text, has_compensation};
use super::{Execution, Output, Revision, TaskId};
use crate::definition::{Map, QueryLanguage, Selector, State, StateKind, Template};
use crate::failure::{Failure, names};
use crate::items::error::ReadError;
use crate::items::parts;
use crate::items::source::ItemSource;
use crate::limits::{
    COMPENSABLE_ITEMS_BYTES_MAX, MAP_RESULTS_BYTES_MAX, PAYLOAD_BYTES_MAX, REDRIVABLE_BYTES_MAX, RESULT_FILE_BYTES,
};
use crate::value::Value;

/// The least that the outcome of a task takes in a journal, in bytes.
const TASK_OUTCOME_BYTES: usize = 32;

/// Why a page was not taken.
enum PageError {
    /// The file is wrong, for this cause.
    File(String),
    State(Failure),
}

/// Checkpoints store the cause, so it becomes a text here.
impl From<ReadError> for PageError {
    fn from(error: ReadError) -> Self {
        Self::File(error.to_string())
    }
}

impl Execution {
    pub(super) fn is_streamed(&self, map: &Map) -> bool {
        self.revision >= Revision::Third && (map.distributed || map.reader.is_some())
    }

    /// Returns the task that writes a file of results, if the next file is already full. The caller should hold back
    /// the outcomes of other tasks until it has ended, since they would pile up.
    #[must_use]
    pub fn overdue_write(&self) -> Option<TaskId> {
        self.map_runs.current.keys().find_map(|id| {
            let stream = &self.map_children(*id)?.1.stream;
            stream.write_task.filter(|_| stream.is_backlogged())
        })
    }

    pub(super) fn map_children(&self, id: BranchId) -> Option<(&Children, &MapRun)> {
        let Pending::Children(children) = &self.branches.get(&id)?.pending else { return None };
        Some((children.as_ref(), children.map.as_ref()?))
    }

    pub(super) fn stream(&mut self, id: BranchId) -> Option<&mut Stream> {
        let Pending::Children(children) = &mut self.branches.get_mut(&id)?.pending else { return None };
        Some(&mut children.map.as_mut()?.stream)
    }

    /// Calls `change` with the children of a branch, which doesn't have them meanwhile.
    fn with_children<E>(
        &mut self,
        id: BranchId,
        change: impl FnOnce(&mut Self, &mut Children) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(branch) = self.branches.get_mut(&id) else { return Ok(()) };
        let mut pending = std::mem::take(&mut branch.pending);
        let changed = if let Pending::Children(children) = &mut pending { change(self, children) } else { Ok(()) };
        self.set_pending(id, pending);
        changed
    }

    /// Does all that a state can do next: writes results, starts flows, reads items, or ends.
    pub(super) fn advance(&mut self, id: BranchId) {
        let Some((children, _)) = self.map_children(id).filter(|(_, run)| self.is_streamed(&run.map)) else {
            return self.fill(id);
        };
        if children.has_too_many_failures() {
            return self.fail_map_run(id);
        }
        if let Err(failure) = self.with_children(id, |this, children| this.release_results(id, children)) {
            return self.fail(id, failure);
        }
        self.fill(id);
        self.start_write(id);
        self.start_read(id);
        self.end_if_done(id);
    }

    fn end_if_done(&mut self, id: BranchId) {
        let Some((children, run)) = self.map_children(id) else { return };
        if !children.running.is_empty() || !run.waiting.is_empty() || run.stream.file.is_some() {
            return;
        }
        if let Some(error) = &run.stream.read_error {
            let cause = match run.stream.queued_items {
                0 => error.clone(),
                items => format!("The map has processed the first {items} items, and no others. {error}"),
            };
            self.write_and_fail(id, names::ITEM_READER_FAILED, cause);
        } else if run.has_all_items() {
            self.end_children(id, self.branches[&id].previous_event);
        }
    }

    fn start_read(&mut self, id: BranchId) -> Option<()> {
        let (_, run) = self.map_children(id)?;
        let can_read = run.stream.read_task.is_none() && run.stream.read_error.is_none();
        if !can_read || !run.waiting.is_empty() || run.has_all_items() {
            return None;
        }
        let map = Arc::clone(&run.map);
        let name = Arc::clone(&run.name);
        let (resource, input) = run.stream.source.as_ref()?.request(map.reader.as_ref()?);
        let task = self.start_file_task(id, &name, resource, input);
        self.stream(id)?.read_task = Some(task);
        Some(())
    }

    fn start_write(&mut self, id: BranchId) -> Option<()> {
        let (_, run) = self.map_children(id).filter(|(_, run)| run.stream.write_task.is_none())?;
        let input = run.stream.file.clone()?;
        let resource = run.map.writer.as_ref()?.resource.clone()?;
        let name = Arc::clone(&run.name);
        let task = self.start_file_task(id, &name, &resource, input);
        self.stream(id)?.write_task = Some(task);
        Some(())
    }

    pub(super) fn cancel_stream(&mut self, stream: &Stream) {
        for task in stream.read_task.into_iter().chain(stream.write_task) {
            if self.tasks.remove(&task).is_some() {
                self.outputs.push(Output::CancelTask(task));
            }
        }
    }

    /// Handles the outcome of a read or a write. After a failure, a redrive repeats it.
    pub(super) fn end_stream_task(&mut self, id: BranchId, task: TaskId, outcome: Result<Value, Arc<str>>) {
        let Some(stream) = self.stream(id) else { return };
        if stream.write_task == Some(task) {
            stream.write_task = None;
            if let Err(cause) = outcome {
                return self.fail_file_task(id, names::RESULT_WRITER_FAILED, cause);
            }
            stream.file = None;
            self.map_runs.confirm_written(id);
            return self.advance(id);
        }

        stream.read_task = None;
        let page = outcome.map_err(|cause| PageError::File(cause.to_string()));
        match page.and_then(|page| self.with_children(id, |this, children| this.take_page(id, children, page))) {
            Ok(()) => {
                self.report_map_run(id);
                self.advance(id);
            }
            Err(PageError::File(cause)) => {
                if let Some(stream) = self.stream(id) {
                    stream.read_error = Some(cause);
                }
                self.advance(id);
            }
            Err(PageError::State(failure)) => self.fail(id, failure),
        }
    }

    /// Queues the items of a page. After an error, the reader is still before that page.
    fn take_page(&mut self, id: BranchId, children: &mut Children, page: Value) -> Result<(), PageError> {
        let Some(run) = &mut children.map else { return Ok(()) };
        let (Some(reader), Some(mut source)) = (&run.map.reader, run.stream.source.clone()) else { return Ok(()) };

        let long_numbers = self.revision.long_numbers();
        let page = long_numbers.apply(parts::join(std::mem::take(&mut run.reading.parts), page)?);
        let mut truncated_rows = 0;
        let items = source.read(page, &reader.config, &mut truncated_rows)?;
        let items: Vec<_> = items.into_iter().map(|(key, item)| (key, long_numbers.apply(item))).collect();
        check_compensable(run, &source)?;

        let is_whole = source.has_ended() && source.pages == 1;
        if run.stream.is_counting && !is_whole {
            if source.has_ended() {
                run.stream.is_counting = false;
                run.stream.counted_items = Some(source.items);
                source = source.rewound();
            }
            run.stream.source = Some(source);
            return Ok(());
        }

        let bytes = items.iter().map(|(_, item)| item.expanded_bytes()).fold(0, usize::saturating_add);
        self.count_created(bytes).map_err(PageError::State)?;

        let before = run.stream.source.replace(source);
        if let Err(failure) = self.queue_items(id, run, items) {
            run.stream.source = before;
            return Err(PageError::State(failure));
        }
        self.truncated_rows += truncated_rows;
        Ok(())
    }

    /// Frees the memory of the collected results if they are many: makes a file of them, or drops them if the state
    /// doesn't use them. Failures stay as long as they fit, since a redrive can't repeat them afterwards.
    fn release_results(&mut self, id: BranchId, children: &mut Children) -> Result<(), Failure> {
        let Some(run) = &mut children.map else { return Ok(()) };
        let Stream { succeeded_bytes, failed_bytes, .. } = run.stream;

        let is_output = self.branches.get(&id).is_some_and(|branch| outputs_result(&branch.state()));
        if is_output && run.map.writer.is_none() && run.stream.source.is_some() {
            // The state would fail with this output, so further iterations are in vain.
            let bytes = succeeded_bytes.saturating_sub((RESULT_INDEX_BYTES - 1) * children.results.len());
            check_kept_results(&run.name, bytes, PAYLOAD_BYTES_MAX)?;
        }

        let is_last_chance = run.stream.read_error.is_some() && children.running.is_empty();
        let has_succeeded = succeeded_bytes >= RESULT_FILE_BYTES || (is_last_chance && succeeded_bytes > 0);
        if run.stream.file.is_some() || (!has_succeeded && failed_bytes <= REDRIVABLE_BYTES_MAX) {
            return Ok(());
        }

        let map = Arc::clone(&run.map);
        let writer = map.writer.as_ref().filter(|writer| writer.resource.is_some());
        if let Some(writer) = writer {
            run.stream.destination = Some(self.destination(id, run, writer)?);
        } else if self.branches.get(&id).is_some_and(|branch| uses_result(&branch.state())) {
            return check_kept_results(&run.name, succeeded_bytes + failed_bytes, MAP_RESULTS_BYTES_MAX);
        }

        let (released, kept): (Vec<_>, Vec<_>) = std::mem::take(&mut children.results)
            .into_iter()
            .partition(|(_, output)| output.is_some() == has_succeeded);
        children.results = kept.into_iter().collect();

        if let (Some(writer), Some(destination)) = (writer, &run.stream.destination) {
            let entries = self.result_entries(run, writer, released.iter().cloned());
            let entries: Vec<Value> = entries.into_iter().map(|(_, entry)| entry).collect();
            let text = file_text(&entries, writer);
            let folder = ResultFolder::new(&run.arn, writer, destination);
            let (status, sizes) = if has_succeeded {
                ("SUCCEEDED", &mut run.stream.succeeded_files)
            } else {
                ("FAILED", &mut run.stream.failed_files)
            };
            let key = folder.key(status, sizes.len());
            sizes.push(text.len());
            run.stream.file = Some(folder.file(&key, text));
        }

        for (index, _) in &released {
            run.iterations.remove(index);
        }
        if has_succeeded {
            run.stream.succeeded_bytes = 0;
            self.map_runs.release_successes(id);
        } else {
            run.stream.failed_bytes = 0;
            run.stream.final_failures += released.len();
            self.redrive.drop_failed(id);
            self.map_runs.finalize_failures(id);
        }
        Ok(())
    }

    /// Passes on the hidden events that a flow has counted, which has ended within the state of `parent`. Those of an
    /// iteration over a file no longer count, since the file may have any number of items.
    pub(super) fn return_events(&mut self, parent: BranchId, events: u64) {
        if self.stream(parent).is_some_and(|stream| stream.source.is_some()) {
            self.event_count -= events;
        } else if let Some(parent) = self.branches.get_mut(&parent) {
            parent.counted_events += events;
        }
    }
}

/// Refuses a map with `Compensate` whose file and outcomes can't fit into one journal. A checkpoint has every task that
/// may have to be undone, so such a map can't count on compaction. The sum is a lower bound, since earlier revisions
/// run every map that fits.
fn check_compensable(run: &MapRun, source: &ItemSource) -> Result<(), ReadError> {
    let flow = &run.map.processor;
    let starts_with_task =
        flow.states.get(&flow.start_at).is_some_and(|state| matches!(state.kind, StateKind::Task(_)));
    let tasks = if starts_with_task && run.map.batcher.is_none() { source.items } else { 0 };
    if source.bytes + tasks * TASK_OUTCOME_BYTES <= COMPENSABLE_ITEMS_BYTES_MAX || !has_compensation(flow) {
        return Ok(());
    }
    Err(ReadError::TooLargeToCompensate { map: Arc::clone(&run.name), items: source.items })
}

fn check_kept_results(state: &str, bytes: usize, bytes_max: usize) -> Result<(), Failure> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let cause = format!(
        "The results of the map '{state}' have more than {bytes_max} bytes. Give it a ResultWriter, or \
         discard them with a ResultPath of null or an Output without $states.result."
    );
    Err(Failure::reported(Some(names::DATA_LIMIT_EXCEEDED.into()), Some(cause.into())))
}

/// Returns whether the output of a state contains its whole result.
fn outputs_result(state: &State) -> bool {
    match state.language {
        QueryLanguage::Jsonata => state.output.is_none(),
        QueryLanguage::JsonPath => {
            state.result_selector.is_none() && state.result_path.is_some() && state.output_path == Selector::All
        }
    }
}

/// Returns whether the output or the variables of a state may depend on its result.
fn uses_result(state: &State) -> bool {
    let is_in_output = match state.language {
        QueryLanguage::Jsonata => state.output.as_ref().is_none_or(may_read_result),
        QueryLanguage::JsonPath => match &state.result_selector {
            Some(selector) => may_read_result(selector),
            None => state.result_path.is_some(),
        },
    };
    is_in_output || state.assign.as_ref().is_some_and(may_read_result)
}

fn may_read_result(template: &Template) -> bool {
    match template {
        Template::Literal(_) => false,
        Template::Source { .. } => true,
        Template::Jsonata(expression) => {
            let mut uses = expression.text().split("$states").skip(1);
            uses.any(|rest| !rest.starts_with(".input") && !rest.starts_with(".context"))
        }
        Template::Array(parts) => parts.iter().any(may_read_result),
        Template::Object(parts) => parts.iter().any(|(_, part)| may_read_result(part)),
    }
}
