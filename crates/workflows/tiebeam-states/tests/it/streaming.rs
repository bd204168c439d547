//! Maps that read and write while they run. Each execution continues from a checkpoint after every event.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde_json::json;
use tiebeam_states::ItemPage;
use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Event, Execution, Outcome, Output, Revision, RunStatus, TaskRequest};
use tiebeam_states::value::Value;

use crate::stub::identity;

struct Driver {
    machine: Arc<StateMachine>,
    execution: Execution,
    tasks: VecDeque<TaskRequest>,
    outcome: Option<Outcome>,
    pages: i64,
    /// The rows in each page. The one column of a row has its index.
    page_rows: i64,
    unreadable_page: Option<i64>,
    /// Whether all writes fail.
    is_storage_down: bool,
    files: BTreeMap<String, String>,
    /// The inputs of the iterations' tasks.
    calls: Vec<String>,
    /// The last checkpoint, and the last one at which an iteration ran.
    checkpoint: Vec<u8>,
    working_checkpoint: Vec<u8>,
    checkpoint_bytes_max: usize,
}

impl Driver {
    /// Starts a map over a file of `pages`, with further `fields`.
    fn start(pages: i64, fields: &serde_json::Value) -> Self {
        let mut map = json!({ "Type": "Map", "End": true, "MaxConcurrency": 2,
            "ItemReader": { "Resource": "arn:aws:states:::s3:getObject",
                "ReaderConfig": { "InputType": "CSV", "CSVHeaderLocation": "GIVEN", "CSVHeaders": ["n"] } },
            "ItemProcessor": { "ProcessorConfig": { "Mode": "DISTRIBUTED" }, "StartAt": "A",
                "States": { "A": { "Type": "Task", "Resource": "work", "End": true } } } });
        map.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let definition = Value::parse(&json!({ "StartAt": "M", "States": { "M": map } }).to_string()).unwrap();
        let machine = Arc::new(StateMachine::new(&definition).unwrap());
        let mut execution = Execution::new(Arc::clone(&machine), identity(false));
        execution.receive(0, Event::Started { input: Value::empty_object() });
        Self {
            machine,
            execution,
            tasks: VecDeque::new(),
            outcome: None,
            pages,
            page_rows: 5,
            unreadable_page: None,
            is_storage_down: false,
            files: BTreeMap::new(),
            calls: Vec::new(),
            checkpoint: Vec::new(),
            working_checkpoint: Vec::new(),
            checkpoint_bytes_max: 0,
        }
    }

    /// Runs to the end, and returns the output or the error. `work` does the tasks; its error is their cause.
    fn run(&mut self, work: impl Fn(&Value) -> Result<Value, String>) -> String {
        loop {
            self.settle();
            match self.outcome.take() {
                Some(Outcome::Succeeded(output)) => return output.to_string(),
                Some(Outcome::Failed { error, .. }) => return error.unwrap().to_string(),
                other => assert_eq!(other, None),
            }
            let TaskRequest { id: task, resource, input, .. } = self.tasks.pop_front().unwrap();
            let outcome = if resource.name() == "work" {
                self.calls.push(input.to_string());
                work(&input)
            } else {
                self.serve(&input).ok_or_else(String::new)
            };
            let event = match outcome {
                Ok(output) => Event::TaskSucceeded { task, output },
                Err(cause) => Event::TaskFailed { task, error: Some("Broken".into()), cause: Some(cause.into()) },
            };
            self.execution.receive(0, event);
        }
    }

    fn settle(&mut self) {
        while self.execution.step() {}
        for output in self.execution.take_outputs() {
            match output {
                Output::StartTask(task) => self.tasks.push_back(*task),
                Output::CancelTask(id) => self.tasks.retain(|task| task.id != id),
                Output::Ended(outcome) => self.outcome = Some(outcome),
                _ => {}
            }
        }
        if self.execution.can_checkpoint() {
            self.checkpoint = self.execution.checkpoint(self.tasks.make_contiguous());
            self.checkpoint_bytes_max = self.checkpoint_bytes_max.max(self.checkpoint.len());
            if self.tasks.iter().any(|task| task.resource.name() == "work") {
                self.working_checkpoint.clone_from(&self.checkpoint);
            }
            let restored = Execution::new(Arc::clone(&self.machine), identity(false)).restore(&self.checkpoint);
            let (execution, tasks) = restored.unwrap();
            assert!(self.tasks == tasks);
            self.execution = execution;
        }
    }

    fn serve(&mut self, input: &Value) -> Option<Value> {
        let Some(cursor) = input.get(ItemPage::CURSOR_FIELD) else {
            let text = |name| input.get(name).unwrap().as_str().unwrap().to_owned();
            if self.is_storage_down {
                return None;
            }
            assert!(self.files.insert(text("Key"), text("Body")).is_none());
            return Some(Value::empty_object());
        };
        let page = cursor.as_i64().unwrap_or(0);
        let rows: String = (0..self.page_rows).map(|row| format!("{}\n", page * self.page_rows + row)).collect();
        let next = (page + 1 < self.pages).then(|| Value::from(page + 1));
        (Some(page) != self.unreadable_page).then(|| ItemPage::new(rows.into(), next).into())
    }

    fn file(&self, name: &str) -> &str {
        self.files.iter().find(|(key, _)| key.ends_with(name)).unwrap().1
    }

    /// Returns the number of entries in each file that the manifest lists for `status`.
    fn written(&self, status: &str) -> Vec<usize> {
        let (_, manifest) = self.files.iter().find(|(key, _)| key.ends_with("manifest.json")).unwrap();
        let manifest: serde_json::Value = serde_json::from_str(manifest).unwrap();
        let entries = |file: &serde_json::Value| {
            let text = &self.files[file["Key"].as_str().unwrap()];
            assert_eq!(file["Size"], text.len());
            text.lines().count()
        };
        manifest["ResultFiles"][status].as_array().unwrap().iter().map(entries).collect()
    }
}

fn row(input: &Value) -> i64 {
    input.get("n").unwrap().as_str().unwrap().parse().unwrap()
}

fn large() -> String {
    "x".repeat(250_000)
}

fn writer() -> serde_json::Value {
    json!({ "Resource": "arn:aws:states:::s3:putObject", "Parameters": { "Bucket": "b" },
        "WriterConfig": { "Transformation": "COMPACT", "OutputType": "JSONL" } })
}

#[test]
fn batches_and_indexes_continue_across_pages() {
    let fields = json!({ "ItemSelector": { "i.$": "$$.Map.Item.Index" }, "ItemBatcher": { "MaxItemsPerBatch": 7 } });
    let mut driver = Driver::start(3, &fields);
    let output = driver.run(|batch| Ok(batch.get("Items").unwrap().as_array().unwrap().last().unwrap().clone()));
    assert_eq!(output, r#"[{"i":6},{"i":13},{"i":14}]"#);
    let succeeded = driver.execution.map_runs()[0].count(RunStatus::Succeeded);
    assert_eq!((succeeded.iterations, succeeded.items), (3, 15));
}

#[test]
fn results_and_failures_are_written_as_they_come() {
    let mut driver = Driver::start(5, &json!({ "ResultWriter": writer(), "ToleratedFailureCount": 6 }));
    driver.run(|input| if row(input) < 6 { Err("x".repeat(1_300_000)) } else { Ok(large().into()) });
    assert_eq!((driver.written("SUCCEEDED"), driver.written("FAILED")), (vec![5, 5, 5, 4], vec![5, 1]));
    let run = &driver.execution.map_runs()[0];
    assert_eq!((run.counts(), run.not_redrivable.iterations, run.written.items), ([0, 0, 19, 6, 0], 5, 20));
}

#[test]
fn results_without_a_writer_are_dropped_only_if_the_state_does_not_use_them() {
    let result = Value::from(large());
    let mut dropping = Driver::start(3, &json!({ "ResultPath": null }));
    assert_eq!(dropping.run(|_| Ok(result.clone())), "{}");
    assert!(dropping.checkpoint_bytes_max < 1_100_000, "{}", dropping.checkpoint_bytes_max);
    for (fields, calls) in [(json!({}), 2), (json!({ "OutputPath": "$[0]" }), 34)] {
        let mut keeping = Driver::start(8, &fields);
        assert_eq!(keeping.run(|_| Ok(result.clone())), "States.DataLimitExceeded");
        assert_eq!(keeping.calls.len(), calls);
    }
}

#[test]
fn map_that_could_not_keep_the_failures_that_failed_it_is_not_redriven() {
    let mut driver = Driver::start(1, &json!({ "ResultPath": null, "ToleratedFailureCount": 1 }));
    assert_eq!(driver.run(|_| Err("x".repeat(7_000_000))), "States.ExceedToleratedFailureThreshold");
    assert!(!driver.execution.redrive(0));
}

#[test]
fn map_with_too_many_items_to_compensate_fails_before_the_first() {
    let task = json!({ "Type": "Task", "Resource": "work", "Compensate": "undo", "End": true });
    let processor = json!({ "ProcessorConfig": { "Mode": "DISTRIBUTED" }, "StartAt": "A", "States": { "A": task } });
    let fields = json!({ "ResultPath": null, "ItemProcessor": processor, "MaxConcurrency": 1 });
    let mut small = Driver::start(2, &fields);
    assert_eq!(small.run(|_| Ok(Value::Null)), "{}");
    assert_eq!(small.calls.len(), 10);
    // 50,000 items fit into the journal of earlier revisions, so their first task runs.
    for (pages, expected, calls) in
        [(50, "States.ExceedToleratedFailureThreshold", 1), (230, "States.ItemReaderFailed", 0)]
    {
        let mut driver = Driver::start(pages, &fields);
        driver.page_rows = 1_000;
        assert_eq!(driver.run(|_| Err(String::new())), expected);
        assert_eq!(driver.calls.len(), calls);
    }
}

#[test]
fn redrive_continues_at_the_page_that_could_not_be_read() {
    let mut driver = Driver::start(3, &json!({}));
    driver.unreadable_page = Some(2);
    assert_eq!(driver.run(|input| Ok(row(input).into())), "States.ItemReaderFailed");
    driver.unreadable_page = None;
    assert!(driver.execution.redrive(0));
    assert_eq!(driver.run(|input| Ok(row(input).into())), "[0,1,2,3,4,5,6,7,8,9,10,11,12,13,14]");
    assert_eq!(driver.calls.len(), 15);
}

#[test]
fn results_before_an_unreadable_page_are_written() {
    let mut driver = Driver::start(3, &json!({ "ResultWriter": writer() }));
    driver.unreadable_page = Some(2);
    assert_eq!(driver.run(|input| Ok(row(input).into())), "States.ItemReaderFailed");
    assert_eq!(driver.file("SUCCEEDED_0.jsonl"), "0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n");
    assert_eq!(driver.written("SUCCEEDED"), [10]);
}

#[test]
fn failed_map_writes_a_manifest_and_its_redrive_writes_another() {
    let mut driver = Driver::start(1, &json!({ "ResultWriter": writer() }));
    let ended = driver.run(|input| if row(input) == 2 { Err("no".to_owned()) } else { Ok(row(input).into()) });
    assert_eq!((&*ended, driver.calls.len()), ("States.ExceedToleratedFailureThreshold", 3));
    assert_eq!(["SUCCEEDED", "FAILED", "PENDING"].map(|status| driver.written(status)), [[2], [1], [1]]);
    assert!(driver.file("FAILED_0.jsonl").contains(r#""Cause":"no""#));
    assert_eq!(driver.file("PENDING_0.json"), r#"[{"n":"3"},{"n":"4"}]"#);
    let run = &driver.execution.map_runs()[0];
    assert_eq!((run.counts(), run.written.items), ([1, 0, 2, 1, 1], 3));

    driver.files.clear();
    assert!(driver.execution.redrive(0));
    driver.run(|input| Ok(row(input).into()));
    assert_eq!((driver.file("SUCCEEDED_0.jsonl"), driver.calls.len()), ("0\n1\n2\n3\n4\n", 6));
    assert!(driver.written("FAILED").is_empty() && driver.written("PENDING").is_empty());
}

#[test]
fn failed_map_keeps_its_error_if_its_files_cannot_be_written() {
    let mut driver = Driver::start(2, &json!({ "ResultWriter": writer() }));
    driver.is_storage_down = true;
    assert_eq!(driver.run(|_| Err(String::new())), "States.ExceedToleratedFailureThreshold");
    driver.is_storage_down = false;
    assert!(driver.execution.redrive(0));
    driver.run(|_| Ok(Value::Null));
    assert_eq!(driver.written("SUCCEEDED"), [10]);
}

#[test]
fn redrive_writes_the_file_that_could_not_be_written() {
    let mut driver = Driver::start(2, &json!({ "ResultWriter": writer() }));
    driver.is_storage_down = true;
    assert_eq!(driver.run(|_| Ok(large().into())), "States.ResultWriterFailed");
    driver.is_storage_down = false;
    assert!(driver.execution.redrive(0));
    driver.run(|_| Ok(large().into()));
    assert_eq!((driver.written("SUCCEEDED"), driver.calls.len()), (vec![5, 5], 10));
}

#[test]
fn tolerated_percentage_is_that_of_the_whole_file() {
    for (failures, expected, calls) in [(4, "{}", 40), (40, "States.ExceedToleratedFailureThreshold", 5)] {
        let mut driver = Driver::start(8, &json!({ "ToleratedFailurePercentage": 10, "ResultPath": null }));
        let ended = driver.run(|input| if row(input) < failures { Err(String::new()) } else { Ok(Value::Null) });
        assert_eq!((&*ended, driver.calls.len()), (expected, calls));
    }
}

/// Journals have checkpoints, so later versions must read these bytes.
#[test]
fn checkpoint_matches_golden_bytes_and_its_beginnings_are_refused() {
    let mut driver = Driver::start(2, &json!({ "ToleratedFailureCount": 1, "ResultWriter": writer() }));
    driver.execution = driver.execution.with_revision(Revision::Third);
    driver.run(|input| if row(input) == 0 { Ok(Value::Bool(true)) } else { Err("no".to_owned()) });
    for (name, checkpoint) in [("checkpoint", &driver.working_checkpoint), ("failing-map", &driver.checkpoint)] {
        let golden = std::fs::read_to_string(format!("{}/tests/it/{name}.hex", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert_eq!(hex::encode(checkpoint), golden.replace('\n', ""));
        for length in 0..checkpoint.len() {
            let new = Execution::new(Arc::clone(&driver.machine), identity(false));
            assert!(new.restore(&checkpoint[..length]).is_none());
        }
    }
}
