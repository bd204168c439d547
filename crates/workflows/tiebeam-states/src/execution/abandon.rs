//! Saves the work of maps whose execution can't continue, so that another one can do the rest.

use std::sync::Arc;

use super::branch::{BranchId, Children, Pending, Writing};
use super::files::plan_files;
use super::{Execution, TaskRequest};
use crate::items::Item;
use crate::limits::WORK_BYTES_MAX;
use crate::value::Value;

/// The size at which a file of pending items ends, in bytes. The journal that reads it keeps room for results.
const PENDING_FILE_BYTES: usize = 2 * 1024 * 1024;

/// Why no files can be written for an unfinished map.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlanError {
    #[error("{map} hasn't read all its items")]
    UnreadItems { map: Arc<str> },
    #[error("the items of {map} have more than {WORK_BYTES_MAX} bytes")]
    TooLarge { map: Arc<str> },
    /// The template of the `ResultWriter` can't be evaluated.
    #[error("{cause}")]
    Destination { cause: Arc<str> },
}

impl Execution {
    /// Returns, for each unfinished map with a `ResultWriter`, the tasks that write its results so far and the items
    /// whose iterations haven't ended, or why it has none. They must run in their order. The execution doesn't wait for
    /// them, and can't continue afterwards.
    pub fn abandon_maps(&mut self) -> Vec<Result<Vec<TaskRequest>, String>> {
        // An unfinished iteration is repeated as a whole, so the maps within it are left out.
        let parent_of = |id: &BranchId| Some(self.branches.get(id)?.parent?.0);
        let is_nested = |id| std::iter::successors(parent_of(id), parent_of).any(|parent| self.writes_files(parent));
        let ids: Vec<BranchId> = self.branches.keys().filter(|id| !is_nested(id)).copied().collect();

        let mut bytes_left = WORK_BYTES_MAX;
        let tasks = |id| {
            let writing = match std::mem::take(&mut self.branches.get_mut(&id)?.pending) {
                Pending::Writing(_, writing) => Ok(*writing),
                Pending::Failing(_, failing) => Ok(failing.writing),
                Pending::Children(children) => self.abandon_map(id, &children, &mut bytes_left)?,
                _ => return None,
            };

            let writing = writing.map_err(|error| error.to_string());
            Some(writing.map(|Writing { state, resource, files, .. }| {
                files.into_iter().rev().map(|input| self.file_request(id, &state, &resource, input)).collect()
            }))
        };
        ids.into_iter().filter_map(tasks).collect()
    }

    pub(super) fn writes_files(&self, id: BranchId) -> bool {
        let Some(Pending::Children(children)) = self.branches.get(&id).map(|branch| &branch.pending) else {
            return false;
        };
        children.map.as_ref().and_then(|run| run.map.writer.as_ref()).is_some_and(|writer| writer.resource.is_some())
    }

    /// Returns `None` if the state writes no files.
    fn abandon_map(
        &mut self,
        id: BranchId,
        map: &Children,
        bytes_left: &mut usize,
    ) -> Option<Result<Writing, PlanError>> {
        let run = map.map.as_ref()?;
        if run.map.writer.as_ref()?.resource.is_some() && !run.has_all_items() {
            return Some(Err(PlanError::UnreadItems { map: Arc::clone(&run.name) }));
        }
        self.plan_unfinished_map(id, map, bytes_left)
    }

    /// Returns the files for the items that a map has read, or `None` if it writes no files.
    pub(super) fn plan_unfinished_map(
        &mut self,
        id: BranchId,
        map: &Children,
        bytes_left: &mut usize,
    ) -> Option<Result<Writing, PlanError>> {
        let Children { running, results, .. } = map;
        let run = map.map.as_ref()?;
        let writer = run.map.writer.as_ref()?;
        let resource = writer.resource.as_ref()?;

        let begun = running.keys().filter_map(|index| run.iterations.get(index)).flat_map(|iteration| &iteration.items);
        let pending: Vec<Item> = begun.chain(run.waiting.iter().flat_map(|queued| &queued.items)).cloned().collect();

        // Items may share a large part, which each would repeat in a file.
        let inputs = run.iterations.values().map(|iteration| &iteration.input);
        let all = pending.iter().map(|(_, item)| item).chain(inputs);
        let Some(left) = bytes_left.checked_sub(all.map(Value::expanded_bytes).fold(0, usize::saturating_add)) else {
            return Some(Err(PlanError::TooLarge { map: Arc::clone(&run.name) }));
        };
        *bytes_left = left;

        // The failure that exceeds the tolerance isn't among the results.
        let mut ended = results.clone();
        for index in run.iterations.keys().filter(|index| !running.contains_key(*index)) {
            ended.entry(*index).or_default();
        }

        let entries = self.result_entries(run, writer, ended.into_iter());
        Some(match self.destination(id, run, writer) {
            Ok(parameters) => Ok(plan_files(run, (resource, writer), &parameters, entries, pending_files(pending))),
            Err(failure) => Err(PlanError::Destination { cause: failure.cause.unwrap_or_default() }),
        })
    }
}

/// Returns JSON texts that an `ItemReader` can read: arrays, or objects for items with keys.
fn pending_files(items: Vec<Item>) -> Vec<String> {
    let mut files = Vec::<Vec<Item>>::new();
    let mut bytes = 0;
    for (key, item) in items {
        let size = item.encoded_len() + key.as_ref().map_or(0, |key| key.len());
        bytes += size;
        if let Some(file) = files.last_mut().filter(|_| bytes <= PENDING_FILE_BYTES) {
            file.push((key, item));
        } else {
            files.push(vec![(key, item)]);
            bytes = size;
        }
    }
    files.iter().map(|file| file_value(file).to_string()).collect()
}

fn file_value(items: &[Item]) -> Value {
    let keyed = Value::object(items.iter().filter_map(|(key, item)| Some((key.clone()?, item.clone()))));
    // The items of several files can have the same key, or only some have one. An object would lose some of them.
    if keyed.as_object().is_some_and(|fields| fields.len() == items.len()) {
        return keyed;
    }
    items.iter().map(|(_, item)| item.clone()).collect::<Vec<_>>().into()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::definition::StateMachine;
    use crate::execution::{Event, Identity};

    const WAIT: &str = r#"{"Type":"Wait","Seconds":9,"End":true}"#;

    /// Returns a map with a writer over `items`, an expression, whose iterations run `state`, which is called `name`.
    fn map(items: &str, fields: &str, (name, state): (&str, &str)) -> String {
        format!(
            r#"{{"Type":"Map","End":true,"MaxConcurrency":1,{fields}"Items":"{{% {items} %}}",
            "ItemProcessor":{{"ProcessorConfig":{{"Mode":"DISTRIBUTED"}},"StartAt":"{name}","States":{{"{name}":{state}}}}},
            "ResultWriter":{{"Resource":"arn:aws:states:::s3:putObject","Arguments":{{"Bucket":"b"}}}}}}"#
        )
    }

    fn abandoned(items: &str) -> Result<Vec<Value>, String> {
        files_of(&map(items, "", ("B", WAIT)))
    }

    /// Abandons a map whose first iteration runs. Returns the bodies of its files.
    fn files_of(map: &str) -> Result<Vec<Value>, String> {
        let definition = format!(r#"{{"QueryLanguage":"JSONata","StartAt":"A","States":{{"A":{map}}}}}"#);
        let machine = StateMachine::new(&Value::parse(&definition).unwrap()).unwrap();
        let [id, state_machine_id, role_arn, region] = ["e", "m", "r", "local"].map(Arc::from);
        let identity = Identity { id, state_machine_id, role_arn, region, redrive_count: None, seed: [1, 2] };
        let mut execution = Execution::new(Arc::new(machine), identity);
        execution.handle(0, Event::Started { input: "x".repeat(200_000).into() });
        let body = |task: &TaskRequest| Value::parse(task.input.get("Body").unwrap().as_str().unwrap()).unwrap();
        let [files] = execution.abandon_maps().try_into().unwrap();
        Ok(files?.iter().map(body).collect())
    }

    #[test]
    fn pending_items_are_those_that_the_outermost_writing_map_has_read() {
        let selected = r#""ItemSelector":{"x":1},"ItemBatcher":{"MaxItemsPerBatch":2},"#;
        let outer = map("{'a':1,'b':2,'c':3}", selected, ("Inner", &map("[7,8]", "", ("B", WAIT))));
        assert_eq!(files_of(&outer).unwrap()[0].to_string(), r#"{"a":1,"b":2,"c":3}"#);
    }

    #[test]
    fn pending_items_keep_their_keys_and_fit_into_files_that_a_reader_takes() {
        assert_eq!(abandoned("{'ada':1,'bob':2}").unwrap()[0].to_string(), r#"{"ada":1,"bob":2}"#);
        let same_key = [1_i64, 2].map(|item| (Some(Arc::from("a")), Value::from(item)));
        assert_eq!(pending_files(same_key.into()), ["[1,2]"]);
        let files = abandoned("[1..25].($states.input)").unwrap();
        let lengths: Vec<_> = files.iter().map(|file| file.as_array().map(<[Value]>::len)).collect();
        assert_eq!(lengths, [Some(5), Some(10), Some(10), None]);
        assert!(abandoned("[1..2000].($states.input)").unwrap_err().starts_with("the items of A have more than"));
    }
}
