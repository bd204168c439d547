//! Runs flows within a state: the branches of a parallel state and the iterations of a map.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::branch::{
    Branch, BranchId, ChildExecution, Children, Iteration, MapRun, Pending, QueuedItem, Reading, Stream, Tolerance,
};
use super::environment::Subject;
use super::map_run::DISTRIBUTED_CONCURRENCY_MAX;
use super::states::AttemptValues;
use super::{Execution, Revision};
use crate::definition::{Batcher, Flow, Map, Operand, OperandValue, QueryLanguage, State, Template};
use crate::evaluation::{quoted, unexpected};
use crate::failure::Failure;
use crate::history::HistoryKind;
use crate::items::{self, Item};
use crate::limits::{BRANCH_INPUT_BYTES_MAX, ITERATION_FREE_EVENTS, PAYLOAD_BYTES_MAX, WORK_BYTES_MAX};
use crate::value::{FIELD_BYTES, Fields, Value, canonical};

/// Maximum number of iterations at once if the definition sets no limit.
const INLINE_CONCURRENCY_MAX: usize = 40;

/// The memory of a branch without its variables, in bytes.
const BRANCH_BYTES: usize = 2048;
/// The memory of an item that waits for its iteration, with the place of its result, in bytes.
const WAITING_ITEM_BYTES: usize = 256;

impl Execution {
    pub(super) fn start_parallel(
        &mut self,
        id: BranchId,
        state: &State,
        branches: &[Arc<Flow>],
        input: Value,
    ) -> Result<(), Failure> {
        self.admit_children(id, &state.name, branches.len(), &input)?;
        self.record_next_event(id, HistoryKind::ParallelStateStarted);
        let mut running = BTreeMap::new();
        for (index, flow) in branches.iter().enumerate() {
            running.extend(self.spawn_child(id, index, flow, input.clone(), None).map(|child| (index, child)));
        }
        self.set_pending(id, Pending::Children(Box::new(Children { running, ..Children::default() })));
        Ok(())
    }

    /// Checks the input of `count` new branches of a state, and counts their memory.
    fn admit_children(&mut self, id: BranchId, state: &str, count: usize, input: &Value) -> Result<(), Failure> {
        if input.is_longer_than(BRANCH_INPUT_BYTES_MAX) {
            return Err(Failure::too_large("input", state));
        }
        let variables = self.branches.get(&id).map_or(0, |branch| branch.variables.len());
        self.count_created(count.saturating_mul(BRANCH_BYTES + variables * FIELD_BYTES))
    }

    fn spawn_child(
        &mut self,
        parent: BranchId,
        index: usize,
        flow: &Arc<Flow>,
        input: Value,
        map: Option<Value>,
    ) -> Option<BranchId> {
        let parent_branch = self.branches.get(&parent)?;
        let distributed =
            matches!(&parent_branch.state().kind, crate::definition::StateKind::Map(map) if map.distributed);
        let is_in_iteration = self.revision >= Revision::Third && parent_branch.child_execution.is_some();
        let child = Branch {
            free_events: if is_in_iteration { parent_branch.free_events } else { 0 },
            parent: Some((parent, index)),
            previous_event: parent_branch.previous_event,
            hidden: parent_branch.hidden || distributed,
            map: map.or_else(|| parent_branch.map.clone()),
            child_execution: parent_branch.child_execution.clone(),
            ..Branch::new(Arc::clone(flow), input, parent_branch.variables.clone())
        };
        Some(self.spawn(child))
    }

    pub(super) fn start_map(&mut self, id: BranchId, state: &State, map: &Map) -> Result<(), Failure> {
        let input = self.effective_input(id, state, None)?;
        let mut count = |operand: &Option<Operand>| match operand {
            Some(operand) => {
                self.evaluate(id, AttemptValues::default(), |scope| scope.integer(operand, &input)).map(Some)
            }
            None => Ok(None),
        };
        let concurrency = count(&map.max_concurrency)?.and_then(|limit| usize::try_from(limit).ok());

        let items = if map.reader.is_some() { Vec::new() } else { self.items(id, state, map, &input)? };
        self.record_next_event(id, HistoryKind::MapStateStarted { length: items.len() });
        let tolerated = self.tolerance(id, map, &input)?.filter(|_| map.distributed);

        let mut arn = Arc::from("");
        if map.distributed {
            let map_run_arn = self.new_map_run_arn(map);
            arn = map_run_arn.as_str().into();
            self.record_next_event(id, HistoryKind::MapRunStarted { map_run_arn });
        }

        let concurrency_limit = if map.distributed { DISTRIBUTED_CONCURRENCY_MAX } else { INLINE_CONCURRENCY_MAX };
        let run = MapRun {
            name: Arc::clone(&state.name),
            map: Arc::new(map.clone()),
            input,
            waiting: VecDeque::new(),
            started: 0,
            tolerated,
            concurrency_max: concurrency.filter(|limit| *limit > 0).unwrap_or(concurrency_limit).min(concurrency_limit),
            arn,
            reading: Reading::default(),
            iterations: BTreeMap::new(),
            stream: Stream::default(),
        };

        let children = Box::new(Children { map: Some(run), ..Children::default() });
        match &map.reader {
            Some(reader) => self.start_reading(id, reader, children),
            None => self.start_items(id, children, items),
        }
    }

    /// A limit that a field sets; none or 0 is no limit.
    pub(super) fn limit(&mut self, id: BranchId, operand: Option<&Operand>, input: &Value) -> Result<usize, Failure> {
        let Some(operand) = operand else { return Ok(usize::MAX) };
        let limit = self.evaluate(id, AttemptValues::default(), |scope| scope.integer(operand, input))?;
        Ok(usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX))
    }

    /// Starts as many iterations as may run at once.
    pub(super) fn start_items(
        &mut self,
        id: BranchId,
        mut children: Box<Children>,
        items: Vec<Item>,
    ) -> Result<(), Failure> {
        let Some(run) = &mut children.map else { return Ok(()) };
        self.queue_items(id, run, items)?;
        let total = run.waiting.len();
        let limit = run.concurrency_max;
        self.set_pending(id, Pending::Children(children));
        self.report_map_run(id);
        let previous_event = self.branches.get(&id).map_or(0, |branch| branch.previous_event);
        for _ in 0..limit.min(total) {
            self.start_iteration(id, previous_event)?;
        }
        if total == 0 {
            self.end_children(id, previous_event);
        }
        Ok(())
    }

    /// Lets items wait for their iterations. After an error, `run` is unchanged.
    pub(super) fn queue_items(&mut self, id: BranchId, run: &mut MapRun, items: Vec<Item>) -> Result<(), Failure> {
        let mut queued = match &run.map.batcher {
            Some(batcher) => self.make_batches(id, run, batcher, items)?,
            None => items.into_iter().map(|item| QueuedItem { items: vec![item.clone()], item }).collect(),
        };
        self.count_created(queued.len() * WAITING_ITEM_BYTES)?;
        let open_batch = queued.pop_if(|_| run.map.batcher.is_some() && !run.has_all_items());
        run.stream.open_batch = open_batch.map(|batch| batch.items).unwrap_or_default();
        run.stream.queued_items += queued.iter().map(|queued| queued.items.len()).sum::<usize>();
        run.waiting.extend(queued);
        Ok(())
    }

    /// Returns the batches of the open batch's items and of the further `items`.
    fn make_batches(
        &mut self,
        id: BranchId,
        run: &MapRun,
        batcher: &Batcher,
        items: Vec<Item>,
    ) -> Result<Vec<QueuedItem>, Failure> {
        let mut selected = items.clone();
        if let Some(selector) = run.map.item_selector.as_ref().filter(|_| self.revision > Revision::First) {
            self.select_all(id, run, selector, &mut selected)?;
        }

        // Making batches reads all items.
        if selected.iter().map(|(_, item)| item.expanded_bytes()).fold(0, usize::saturating_add) > WORK_BYTES_MAX {
            return Err(Failure::too_large("input", &run.name));
        }

        let items_max = self.limit(id, batcher.max_items.as_ref(), &run.input)?;
        let bytes_max = self.limit(id, batcher.max_bytes.as_ref(), &run.input)?.min(PAYLOAD_BYTES_MAX);
        let input = batcher.input.as_ref().map(|input| {
            self.evaluate(id, AttemptValues::default(), |scope| scope.template(input, &run.input, "BatchInput"))
        });
        let input = input.transpose()?;

        let selected: Vec<Item> = run.stream.open_batch.iter().cloned().chain(selected).collect();
        // Only the selected items of a batch have a bounded size, so the others don't outlast their page.
        let is_whole = run.has_all_items() && run.stream.open_batch.is_empty();
        let mut reported = if is_whole { items.into_iter() } else { selected.clone().into_iter() };

        let batches = items::batches(selected, items_max, bytes_max, input.as_ref(), self.revision);
        let queued = |(key, batch): Item| {
            let length = batch.get("Items").and_then(Value::as_array).map_or(0, <[Value]>::len);
            QueuedItem { item: (key, batch), items: reported.by_ref().take(length).collect() }
        };
        Ok(batches.into_iter().map(queued).collect())
    }

    /// Evaluates and checks how many failed iterations a map tolerates. A limit that isn't set is 0, and a text with a
    /// number counts as that number.
    pub(super) fn tolerance(&mut self, id: BranchId, map: &Map, input: &Value) -> Result<Option<Tolerance>, Failure> {
        let mut value = |operand: &Option<Operand>| match operand {
            Some(operand) => {
                let value = self.evaluate(id, AttemptValues::default(), |scope| scope.operand(operand, input))?;
                let number = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok());
                number.map(Some).ok_or_else(|| unexpected(operand, "number", &value))
            }
            None => Ok(None),
        };
        let count = value(&map.tolerated_failure_count)?;
        let percentage = value(&map.tolerated_failure_percentage)?;

        if count.is_some_and(|count| count < 0.0) {
            return Err(Failure::runtime("ToleratedFailureCount cannot be negative."));
        }
        if percentage.is_some_and(|percentage| !(0.0..=100.0).contains(&percentage)) {
            return Err(Failure::runtime("ToleratedFailurePercentage must be between 0 and 100."));
        }

        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "checked above, and casts saturate"
        )]
        let count = count.unwrap_or(0.0) as usize;
        Ok(Some(Tolerance { count, percentage: percentage.unwrap_or(0.0) }))
    }

    /// The items of a map in its input.
    pub(super) fn items(
        &mut self,
        id: BranchId,
        state: &State,
        map: &Map,
        input: &Value,
    ) -> Result<Vec<Item>, Failure> {
        let items = match (&map.items, &map.items_template) {
            (_, Some(template)) => {
                self.evaluate(id, AttemptValues::default(), |scope| scope.template(template, input, "Items"))?
            }
            // The items may share a large part. Each is checked when its iteration starts.
            (Some(operand), None) => {
                self.evaluate(id, AttemptValues::default(), |scope| scope.operand_of_any_size(operand, input))?
            }
            (None, None) => input.clone(),
        };

        match (items, &map.items) {
            (Value::Array(items), _) => Ok(items.into_items().into_iter().map(|item| (None, item)).collect()),
            (
                Value::Object(fields),
                Some(Operand { value: OperandValue::Jsonata(_) | OperandValue::Literal(_), .. }),
            ) if !fields.is_number() => {
                Ok(fields.into_fields().into_iter().map(|(key, item)| (Some(key), item)).collect())
            }
            (other, Some(operand)) if state.language == QueryLanguage::Jsonata => {
                Err(unexpected(operand, "array", &other))
            }
            (other, None) if state.language == QueryLanguage::Jsonata => {
                Err(Failure::evaluation(format!("Map state input must be an array but was: {}", quoted(&other)), None))
            }
            (_, operand) => {
                let path = match operand {
                    Some(Operand { value: OperandValue::Source(source), .. }) => source.text(),
                    _ => "$",
                };
                // Messages show a path into the context object like a path into a value.
                let path = path.strip_prefix('$').filter(|path| path.starts_with('$')).unwrap_or(path);
                Err(Failure::runtime(format!("Reference path \"{path}\" must point to array.")))
            }
        }
    }

    /// Starts the next waiting iteration, if there is one. `previous_event` is the event that led to it.
    pub(super) fn start_iteration(&mut self, id: BranchId, previous_event: u64) -> Result<(), Failure> {
        let Some(branch) = self.branches.get_mut(&id) else { return Ok(()) };
        branch.previous_event = previous_event;
        let Pending::Children(children) = &mut branch.pending else { return Ok(()) };
        let Some(run) = &mut children.map else { return Ok(()) };

        // The item waits until its iteration has started, so that a redrive finds it if the start fails.
        let has_room = children.running.len() < run.concurrency_max && run.stream.has_room();
        let Some(next) = run.waiting.front().filter(|_| has_room) else { return Ok(()) };

        let (key, item) = next.item.clone();
        let index = run.started;
        let name = Arc::clone(&run.name);
        let map = Arc::clone(&run.map);
        let input = run.input.clone();
        let child_of = (map.distributed && self.revision > Revision::First).then(|| Arc::clone(&run.arn));

        let map_context = map_context(index, key, item.clone());
        let is_selected = map.batcher.is_some() && self.revision > Revision::First;
        let item = match map.item_selector.as_ref().filter(|_| !is_selected) {
            Some(selector) => self.select(id, selector, &input, map_context.clone())?.0,
            None => item,
        };
        self.admit_children(id, &name, 1, &item)?;
        let input_bytes = if self.is_streamed(&map) { item.encoded_len() } else { 0 };

        let started = if map.distributed {
            previous_event
        } else {
            self.record_branch_event(id, previous_event, HistoryKind::MapIterationStarted { name, index })
        };

        let child = self.spawn_child(id, index, &map.processor, item.clone(), Some(map_context));
        let Some(child) = child else { return Ok(()) };
        if let Some(branch) = self.branches.get_mut(&child) {
            branch.previous_event = started;
            if map.reader.is_some() || child_of.is_some() {
                branch.free_events = ITERATION_FREE_EVENTS;
            }
            if let Some(run) = child_of {
                let child = ChildExecution { run, index, input: item.clone(), started_ms: self.now_ms };
                branch.child_execution = Some(Arc::new(child));
            }
        }

        if let Some(branch) = self.branches.get_mut(&id)
            && let Pending::Children(children) = &mut branch.pending
            && let Some(run) = &mut children.map
            && let Some(QueuedItem { items, .. }) = run.waiting.pop_front()
        {
            children.running.insert(index, child);
            let started_ms = self.now_ms;
            run.iterations
                .insert(index, Iteration { items, input: item, input_bytes, started_ms, ..Iteration::default() });
            run.started += 1;
            run.stream.running_bytes += input_bytes;
        }
        Ok(())
    }

    /// Applies an `ItemSelector` to the item in `map_context`. Also returns the bytes of work that this took.
    pub(super) fn select(
        &mut self,
        id: BranchId,
        selector: &Template,
        input: &Value,
        map_context: Value,
    ) -> Result<(Value, usize), Failure> {
        let before = self.branches.get_mut(&id).and_then(|branch| branch.map.replace(map_context));
        let describe = |(item, _): &(Value, usize)| canonical(item);
        let selected = self.evaluate_repeatably(id, AttemptValues::default(), Subject::Item, describe, |scope| {
            Ok((scope.template(selector, input, "ItemSelector")?, scope.work.bytes()))
        });
        if let Some(branch) = self.branches.get_mut(&id) {
            branch.map = before;
        }
        selected
    }

    /// Applies an `ItemSelector` to all items at once, since the batches depend on their sizes.
    fn select_all(
        &mut self,
        id: BranchId,
        run: &MapRun,
        selector: &Template,
        items: &mut [Item],
    ) -> Result<(), Failure> {
        let mut work_left = WORK_BYTES_MAX;
        let first = run.stream.queued_items + run.stream.open_batch.len();
        for (index, (key, item)) in (first..).zip(items) {
            let (selected, work) =
                self.select(id, selector, &run.input, map_context(index, key.clone(), item.clone()))?;
            work_left = work_left.checked_sub(work).ok_or_else(|| Failure::too_large("input", &run.name))?;
            *item = selected;
        }
        Ok(())
    }

    /// Handles the success of the flow at `index`, with `previous_event` as its last event.
    pub(super) fn child_succeeded(&mut self, id: BranchId, index: usize, output: Value, previous_event: u64) {
        self.end_child(id, index, Some(output), previous_event);
    }

    fn end_child(&mut self, id: BranchId, index: usize, output: Option<Value>, previous_event: u64) {
        let is_streamed = self.map_children(id).is_some_and(|(_, run)| self.is_streamed(&run.map));
        let Some(branch) = self.branches.get_mut(&id) else { return };
        let Pending::Children(children) = &mut branch.pending else { return };

        children.running.remove(&index);
        if let Some(run) = &mut children.map {
            run.end_iteration(index, output.as_ref(), self.now_ms);
        }
        children.results.insert(index, output);

        let idle = children.running.is_empty();
        let mut last = previous_event;
        if let Some(run) = &children.map {
            let more = !run.waiting.is_empty();
            if !run.map.distributed {
                let name = Arc::clone(&run.name);
                let event =
                    self.record_branch_event(id, previous_event, HistoryKind::MapIterationSucceeded { name, index });
                last = if more { previous_event } else { event };
            }
            if more && !is_streamed {
                if let Err(failure) = self.start_iteration(id, previous_event) {
                    self.record_aborted_children(id, previous_event);
                    self.fail(id, failure);
                }
                return;
            }
        }

        if let Some(branch) = self.branches.get_mut(&id) {
            branch.previous_event = last;
        }
        if is_streamed {
            self.advance(id);
        } else if idle {
            self.end_children(id, last);
        }
    }

    /// Completes a state after all its flows have ended.
    pub(super) fn end_children(&mut self, id: BranchId, last: u64) {
        let Some(branch) = self.branches.get_mut(&id) else { return };
        let Pending::Children(children) = std::mem::take(&mut branch.pending) else { return };

        match &children.map {
            Some(run) => {
                if let Some(writer) = &run.map.writer {
                    return self.write_results(id, run, writer, children.results);
                }
                let mut last = last;
                if run.map.distributed {
                    self.record_next_event(id, HistoryKind::MapRunSucceeded);
                    last = self.branches.get(&id).map_or(last, |branch| branch.previous_event);
                }
                self.record_branch_event(id, last, HistoryKind::MapStateSucceeded);
            }
            None => drop(self.record_branch_event(id, last, HistoryKind::ParallelStateSucceeded)),
        }

        let tolerated = |index: usize| {
            let run = children.map.as_ref().filter(|_| self.revision > Revision::First)?;
            Some(self.describe_iteration(run, index, run.iterations.get(&index)?, None))
        };
        let results = children.results.into_iter();
        let results: Vec<Value> = results.filter_map(|(index, output)| output.or_else(|| tolerated(index))).collect();
        self.complete(id, Some(results.into()));
    }

    /// Handles the failure of the flow at `index`, with `previous_event` as its last event.
    pub(super) fn child_failed(&mut self, id: BranchId, index: usize, failure: Failure, previous_event: u64) {
        let Some(branch) = self.branches.get_mut(&id) else { return };
        let Pending::Children(children) = &mut branch.pending else { return };

        children.running.remove(&index);
        children.failed += 1;
        if let Some(iteration) = children.map.as_mut().and_then(|run| run.iterations.get_mut(&index)) {
            iteration.failure = failure.clone();
            iteration.stopped_ms = self.now_ms;
        }

        let Some(run) = &children.map else {
            branch.previous_event = previous_event;
            self.record_aborted_children(id, previous_event);
            return self.fail(id, failure);
        };

        if run.tolerated.is_some() {
            if !children.has_too_many_failures() {
                return self.end_child(id, index, None, previous_event);
            }
            return self.fail_map_run(id);
        }

        branch.previous_event = previous_event;
        let name = Arc::clone(&run.name);
        self.record_aborted_children(id, previous_event);
        self.record_branch_event(id, previous_event, HistoryKind::MapIterationFailed { name, index });
        self.fail(id, failure);
    }

    /// Ends all flows of a state that failed.
    pub(super) fn cancel_children(&mut self, children: &Children) {
        if let Some(run) = &children.map {
            self.cancel_stream(&run.stream);
        }

        for (index, child) in &children.running {
            let Some(branch) = self.branches.get_mut(child) else { continue };
            let pending = std::mem::take(&mut branch.pending);
            let previous_event = branch.previous_event;
            self.cancel(pending);

            if let Some(run) = children.map.as_ref().filter(|_| self.revision < Revision::Third) {
                let name = Arc::clone(&run.name);
                self.record_branch_event(
                    *child,
                    previous_event,
                    HistoryKind::MapIterationAborted { name, index: *index },
                );
            }
            self.branches.remove(child);
        }
    }
}

/// Returns the value of `$$.Map` for an item.
pub(super) fn map_context(index: usize, key: Option<Arc<str>>, item: Value) -> Value {
    let mut fields = Fields::new();
    fields.insert("Index".into(), index.into());
    fields.extend(key.map(|key| ("Key".into(), key.into())));
    fields.insert("Value".into(), item);
    Value::object([("Item", Value::from(fields))])
}
