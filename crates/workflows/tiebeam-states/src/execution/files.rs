//! The files of a map: reads its items from them, and writes its results to them.
//!
//! Each read and each write is a task that isn't part of the history.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_units::timestamp;

use super::branch::{BranchId, Children, Iteration, MapRun, Pending, Writing};
use super::map_run::{iteration_arn, iteration_name};
use super::states::AttemptValues;
use super::{Execution, Output, Revision, TaskId, TaskRequest};
use crate::definition::{Flow, Reader, Resource, ResultForm, StateKind, Template, Writer};
use crate::failure::{Failure, names};
use crate::history::HistoryKind;
use crate::items::source::{GET_OBJECT, ItemSource};
use crate::items::{self, parts};
use crate::value::{Fields, Value};

impl Execution {
    /// Starts the task that reads the file of items, or lists the files.
    pub(super) fn start_reading(
        &mut self,
        id: BranchId,
        reader: &Reader,
        mut children: Box<Children>,
    ) -> Result<(), Failure> {
        let Some(run) = &mut children.map else { return Ok(()) };
        let input = self.file_parameters(id, reader.parameters.as_ref(), &run.input, "ItemReader")?;
        if self.is_streamed(&run.map) {
            let items_max = self.limit(id, reader.config.max_items.as_ref(), &run.input)?;
            let percentage = run.tolerated.map_or(0.0, |tolerance| tolerance.percentage);
            run.stream.source = Some(ItemSource::new(input, items_max));
            run.stream.is_counting = (percentage > 0.0 && percentage < 100.0) || has_compensation(&run.map.processor);
            self.set_pending(id, Pending::Children(children));
            self.report_map_run(id);
            self.advance(id);
            return Ok(());
        }
        run.reading.bucket = input.get("Bucket").cloned().unwrap_or_default();
        let task = self.start_file_task(id, &run.name, &reader.resource, input);
        self.set_pending(id, Pending::Reading(task, children));
        Ok(())
    }

    /// Returns the parameters of a writer. They are the same for all its files.
    pub(super) fn destination(&mut self, id: BranchId, run: &MapRun, writer: &Writer) -> Result<Value, Failure> {
        match &run.stream.destination {
            Some(destination) => Ok(destination.clone()),
            None => self.file_parameters(id, writer.parameters.as_ref(), &run.input, "ResultWriter"),
        }
    }

    fn file_parameters(
        &mut self,
        id: BranchId,
        parameters: Option<&Template>,
        input: &Value,
        field: &str,
    ) -> Result<Value, Failure> {
        let Some(parameters) = parameters else { return Ok(Value::empty_object()) };
        self.evaluate(id, AttemptValues::default(), |scope| scope.template(parameters, input, field))
    }

    pub(super) fn start_file_task(&mut self, id: BranchId, state: &Arc<str>, resource: &str, input: Value) -> TaskId {
        let request = self.file_request(id, state, resource, input);
        let task = request.id;
        self.tasks.insert(task, id);
        self.outputs.push(Output::StartTask(Box::new(request)));
        task
    }

    pub(super) fn file_request(&mut self, id: BranchId, state: &Arc<str>, resource: &str, input: Value) -> TaskRequest {
        let (entry, attempt) = self.entry_and_attempt(id);
        TaskRequest {
            id: TaskId(self.next_id()),
            state: Arc::clone(state),
            entry,
            attempt,
            resource: Resource::new(resource),
            input,
            token: format!("{}/{}", self.identity.id, self.random.uuid()).into(),
            credentials: None,
            timeout_seconds: None,
            is_compensation: false,
        }
    }

    /// Keeps a part of a large file, if `task` reads one.
    pub(super) fn part_read(&mut self, task: TaskId, part: &Value) {
        if let Some(branch) = self.tasks.get(&task).and_then(|id| self.branches.get_mut(id))
            && let Pending::Reading(_, children) | Pending::Children(children) = &mut branch.pending
            && let Some(run) = &mut children.map
        {
            parts::append(&mut run.reading.parts, part);
        }
    }

    /// Returns the branch of the map for which `task` reads or writes a file.
    pub(super) fn file_task(&self, task: TaskId) -> Option<BranchId> {
        let id = *self.tasks.get(&task)?;
        let pending = &self.branches.get(&id)?.pending;
        matches!(pending, Pending::Reading(..) | Pending::Writing(..) | Pending::Failing(..) | Pending::Children(_))
            .then_some(id)
    }

    /// Handles the outcome of a task for which [`Execution::file_task`] has returned `id`.
    pub(super) fn end_file_task(&mut self, id: BranchId, task: TaskId, outcome: Result<Value, Arc<str>>) {
        self.tasks.remove(&task);
        if self.map_children(id).is_some() {
            return self.end_stream_task(id, task, outcome);
        }

        let Some(branch) = self.branches.get_mut(&id) else { return };
        match (std::mem::take(&mut branch.pending), outcome) {
            (Pending::Reading(_, children), Ok(content)) => self.file_read(id, children, content),
            (Pending::Writing(_, mut writing), Ok(_)) => {
                writing.files.pop();
                self.write_next(id, writing);
            }
            (writing @ Pending::Writing(..), Err(cause)) => {
                // A redrive continues with this file.
                self.set_pending(id, writing);
                self.fail_file_task(id, names::RESULT_WRITER_FAILED, cause);
            }
            (Pending::Failing(_, failing), outcome) => self.end_failing_write(id, failing, outcome.err()),
            (_, outcome) => self.fail_file_task(id, names::ITEM_READER_FAILED, outcome.err().unwrap_or_default()),
        }
    }

    pub(super) fn fail_file_task(&mut self, id: BranchId, error: &str, cause: Arc<str>) {
        let error = Some(Arc::from(error));
        let cause = Some(cause);
        self.record_next_event(id, HistoryKind::MapRunFailed { error: error.clone(), cause: cause.clone() });
        self.fail(id, Failure::reported(error, cause));
    }

    /// Takes the items of a file. Then reads the next file, or starts the iterations.
    fn file_read(&mut self, id: BranchId, mut children: Box<Children>, content: Value) {
        let Some(run) = &mut children.map else { return };
        let map = Arc::clone(&run.map);
        let reading = &mut run.reading;
        let Some(Reader { config, .. }) = &map.reader else { return };

        let known = reading.items.len();
        let taken = parts::join(std::mem::take(&mut reading.parts), content).and_then(|content| {
            if config.loads_listed_files && reading.unread.is_none() {
                reading.unread = Some(items::listed_keys(&content)?);
            } else {
                reading.items.extend(items::of_file(content, config, self.revision)?);
            }
            Ok(())
        });
        if let Err(error) = taken {
            return self.fail_file_task(id, names::ITEM_READER_FAILED, error.to_string().into());
        }

        let items_max = match self.limit(id, config.max_items.as_ref(), &run.input) {
            Ok(items_max) => items_max,
            Err(failure) => return self.fail(id, failure),
        };
        reading.items.truncate(items_max);

        // The rows of a small file can take much memory, and a list can name many files.
        let added = reading.items.iter().skip(known).map(|(_, item)| item.expanded_bytes());
        if let Err(failure) = self.count_created(added.fold(0, usize::saturating_add)) {
            return self.fail(id, failure);
        }

        if let Some(key) = reading.unread.as_mut().and_then(Vec::pop).filter(|_| reading.items.len() < items_max) {
            let input = Value::object([("Bucket", reading.bucket.clone()), ("Key", key)]);
            let task = self.start_file_task(id, &run.name, GET_OBJECT, input);
            return self.set_pending(id, Pending::Reading(task, children));
        }

        let items = std::mem::take(&mut reading.items);
        if let Err(failure) = self.start_items(id, children, items) {
            self.fail(id, failure);
        }
    }

    /// Ends a map with a `ResultWriter`, after all its iterations have ended.
    pub(super) fn write_results(
        &mut self,
        id: BranchId,
        run: &MapRun,
        writer: &Writer,
        results: BTreeMap<usize, Option<Value>>,
    ) {
        let entries = self.result_entries(run, writer, results.into_iter());
        let Some(resource) = &writer.resource else {
            let all: Vec<Value> = entries.into_iter().map(|(_, entry)| entry).collect();
            let output = if writer.writes_lines { file_text(&all, writer).into() } else { all.into() };
            return self.end_map_run(id, output);
        };
        match self.destination(id, run, writer) {
            Ok(parameters) => {
                let writing = plan_files(run, (resource, writer), &parameters, entries, Vec::new());
                self.write_next(id, Box::new(writing));
            }
            Err(failure) => self.fail(id, failure),
        }
    }

    /// Returns what a writer reports of the iterations that have begun, each entry with whether it is a success.
    pub(super) fn result_entries(
        &self,
        run: &MapRun,
        writer: &Writer,
        results: impl Iterator<Item = (usize, Option<Value>)>,
    ) -> Vec<(bool, Value)> {
        let mut all = Vec::new();
        for (index, output) in results {
            let has_succeeded = output.is_some();
            let entries = match (writer.form, output) {
                (ResultForm::Flatten, Some(Value::Array(items))) => items.into_items(),
                (ResultForm::Flatten | ResultForm::Compact, Some(output)) => vec![output],
                (_, output) => {
                    let Some(iteration) = run.iterations.get(&index) else { continue };
                    vec![self.describe_iteration(run, index, iteration, output)]
                }
            };
            all.extend(entries.into_iter().map(|entry| (has_succeeded, entry)));
        }
        all
    }

    /// Describes an iteration as AWS Step Functions describes the child execution that runs it.
    pub(super) fn describe_iteration(
        &self,
        run: &MapRun,
        index: usize,
        iteration: &Iteration,
        output: Option<Value>,
    ) -> Value {
        // The ARN of a run is `arn:aws:states:REGION:ACCOUNT:mapRun:MACHINE/LABEL:ID`. Without `:ID` it names the map.
        let label_at = run.arn.find('/').unwrap_or_default();
        let id_at = run.arn[label_at..].find(':').map_or(run.arn.len(), |length| label_at + length);
        let map_arn = &run.arn[..id_at];

        let included = || Value::object([("Included", Value::from(true))]);
        let mut fields = Fields::new();
        let mut add = |name: &str, value: Value| {
            fields.insert(name.into(), value);
        };
        add("ExecutionArn", iteration_arn(&run.arn, index).into());
        add("Input", iteration.input.to_string().into());
        add("InputDetails", included());
        // An execution keeps the rules with which it began, and the first ones named an iteration by its index.
        let name = if self.revision == Revision::First { index.to_string() } else { iteration_name(&run.arn, index) };
        add("Name", name.into());
        add("StartDate", timestamp::format(iteration.started_ms).into());
        add("StateMachineArn", map_arn.replacen(":mapRun:", ":stateMachine:", 1).into());
        add("Status", if output.is_some() { "SUCCEEDED" } else { "FAILED" }.into());
        add("StopDate", timestamp::format(iteration.stopped_ms).into());

        if let Some(output) = output {
            add("Output", output.to_string().into());
            add("OutputDetails", included());
        }
        for (name, text) in [("Error", &iteration.failure.error), ("Cause", &iteration.failure.cause)] {
            if let Some(text) = text {
                add(name, Arc::clone(text).into());
            }
        }
        fields.into()
    }

    /// Writes one file at a time, so that the manifest exists only when all the files that it names do.
    pub(super) fn write_next(&mut self, id: BranchId, writing: Box<Writing>) {
        let Some(input) = writing.files.last().cloned() else { return self.end_map_run(id, writing.output) };
        let task = self.start_file_task(id, &writing.state, &writing.resource, input);
        self.set_pending(id, Pending::Writing(task, writing));
    }

    fn end_map_run(&mut self, id: BranchId, output: Value) {
        self.record_next_event(id, HistoryKind::MapRunSucceeded);
        self.record_next_event(id, HistoryKind::MapStateSucceeded);
        self.complete(id, Some(output));
    }
}

pub(super) fn has_compensation(flow: &Flow) -> bool {
    flow.states.values().any(|state| match &state.kind {
        StateKind::Task(task) => task.compensation.is_some(),
        StateKind::Parallel { branches } => branches.iter().any(|branch| has_compensation(branch)),
        StateKind::Map(map) => has_compensation(&map.processor),
        _ => false,
    })
}

/// The place of the files of one map run.
pub(super) struct ResultFolder {
    bucket: Value,
    path: String,
    has_lines: bool,
}

impl ResultFolder {
    pub(super) fn new(run_arn: &str, writer: &Writer, parameters: &Value) -> Self {
        let prefix = parameters.get("Prefix").and_then(Value::as_str).unwrap_or_default().trim_end_matches('/');
        let separator = if prefix.is_empty() { "" } else { "/" };
        Self {
            bucket: parameters.get("Bucket").cloned().unwrap_or_default(),
            path: format!("{prefix}{separator}{}", run_arn.rsplit(':').next().unwrap_or_default()),
            has_lines: writer.writes_lines,
        }
    }

    pub(super) fn key(&self, status: &str, number: usize) -> String {
        let extension = if self.has_lines && status != "PENDING" { "jsonl" } else { "json" };
        format!("{}/{status}_{number}.{extension}", self.path)
    }

    /// Returns the input of the task that writes a file.
    pub(super) fn file(&self, key: &str, body: String) -> Value {
        Value::object([("Bucket", self.bucket.clone()), ("Key", key.into()), ("Body", body.into())])
    }
}

pub(super) fn file_text(entries: &[Value], writer: &Writer) -> String {
    if writer.writes_lines {
        entries.iter().map(|entry| format!("{entry}\n")).collect()
    } else {
        Value::from(entries.to_vec()).to_string()
    }
}

/// Returns the remaining files of each status, and the manifest of all. `pending` has the texts of JSON files.
pub(super) fn plan_files(
    run: &MapRun,
    (resource, writer): (&Arc<str>, &Writer),
    parameters: &Value,
    ended: Vec<(bool, Value)>,
    pending: Vec<String>,
) -> Writing {
    let (succeeded, failed): (Vec<_>, Vec<_>) = ended.into_iter().partition(|(has_succeeded, _)| *has_succeeded);
    let [succeeded, failed] = [succeeded, failed].map(|entries| {
        let entries: Vec<Value> = entries.into_iter().map(|(_, entry)| entry).collect();
        Vec::from_iter((!entries.is_empty()).then(|| file_text(&entries, writer)))
    });

    let folder = ResultFolder::new(&run.arn, writer, parameters);
    let mut files = Vec::from_iter(run.stream.file.clone());
    let mut listed = Fields::new();
    for (status, mut sizes, texts) in [
        ("FAILED", run.stream.failed_files.clone(), failed),
        ("PENDING", Vec::new(), pending),
        ("SUCCEEDED", run.stream.succeeded_files.clone(), succeeded),
    ] {
        for text in texts {
            let key = folder.key(status, sizes.len());
            sizes.push(text.len());
            files.push(folder.file(&key, text));
        }
        let entry = |(number, size): (usize, usize)| {
            Value::object([("Key", Value::from(folder.key(status, number))), ("Size", size.into())])
        };
        listed.insert(status.into(), sizes.into_iter().enumerate().map(entry).collect::<Vec<_>>().into());
    }

    let arn = Value::from(Arc::clone(&run.arn));
    let key = format!("{}/manifest.json", folder.path);
    let bucket = folder.bucket.clone();
    let manifest = [("DestinationBucket", bucket.clone()), ("MapRunArn", arn.clone()), ("ResultFiles", listed.into())];
    files.insert(0, folder.file(&key, Value::object(manifest).to_string()));

    let details = Value::object([("Bucket", bucket), ("Key", key.into())]);
    let output = Value::object([("MapRunArn", arn), ("ResultWriterDetails", details)]);
    Writing { state: Arc::clone(&run.name), resource: Arc::clone(resource), files, output }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::StateMachine;
    use crate::execution::{Event, Identity, Outcome};

    /// Each file has 100 kB, and its rows count 300 MB, since each of them has the long header.
    #[test]
    fn items_of_listed_files_count_towards_the_memory_of_the_execution() {
        let definition = r#"{"StartAt":"A","States":{"A":{"Type":"Map","End":true,
            "ItemProcessor":{"ProcessorConfig":{"Mode":"DISTRIBUTED"},"StartAt":"B","States":{"B":{"Type":"Succeed"}}},
            "ItemReader":{"Resource":"arn:aws:states:::s3:listObjectsV2",
            "ReaderConfig":{"InputType":"CSV","CSVHeaderLocation":"FIRST_ROW","Transformation":"LOAD_AND_FLATTEN"}}}}}"#;
        let machine = StateMachine::new(&Value::parse(definition).unwrap()).unwrap();
        let [id, state_machine_id, role_arn, region] = ["e", "m", "r", "local"].map(Arc::from);
        let identity = Identity { id, state_machine_id, role_arn, region, redrive_count: None, seed: [1, 2] };
        let mut execution = Execution::new(Arc::new(machine), identity).with_revision(Revision::Second);
        let list = Value::parse(r#"[{"Key":"a"},{"Key":"b"},{"Key":"c"}]"#).unwrap();
        let file = Value::from("h".repeat(100_000) + &"\n1".repeat(3_000));
        let mut outputs = execution.handle(0, Event::Started { input: Value::empty_object() });
        for output in [list, file.clone(), file] {
            let Some(Output::StartTask(task)) = outputs.last() else { panic!("no file is read") };
            outputs = execution.handle(0, Event::TaskSucceeded { task: task.id, output });
        }
        let Some(Output::Ended(Outcome::Failed { cause, .. })) = outputs.last() else { panic!("it reads on") };
        assert!(cause.as_deref().unwrap().contains("created more than"), "{cause:?}");
    }
}
