//! Saves the work of maps that end before their items do, so that a team can tell which items are done.

use std::sync::Arc;

use super::branch::{Branch, BranchId, Children, MapRun, Pending, Writing};
use super::files::plan_files;
use super::{Execution, TaskRequest};
use crate::items::Item;
use crate::limits::WORK_BYTES_MAX;
use crate::value::Value;

/// The size at which a file of pending items ends, in bytes. The journal that reads it keeps room for results.
const PENDING_FILE_BYTES: usize = 2 * 1024 * 1024;

/// Why no files can be written for an unfinished map.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PlanError {
    /// The map has items that no file would list, and no redrive will process.
    #[error("{map} hasn't read all its items")]
    UnreadItems {
        /// The name of the map's state.
        map: Arc<str>,
    },
    /// The files would take too much memory.
    #[error("the items of {map} have more than {WORK_BYTES_MAX} bytes")]
    TooLarge {
        /// The name of the map's state.
        map: Arc<str>,
    },
    /// The template of the `ResultWriter` can't be evaluated.
    #[error("{cause}")]
    Destination {
        /// The cause of the failed evaluation.
        cause: Arc<str>,
    },
}

impl Execution {
    /// Returns, for each unfinished map with a `ResultWriter`, the tasks that write its results so far and the items
    /// whose iterations haven't ended, or why it has none. They must run in their order. The execution doesn't wait for
    /// them, and can't continue afterwards.
    pub fn abandon_maps(&mut self) -> Vec<Result<Vec<TaskRequest>, String>> {
        let ids: Vec<BranchId> = self.branches.keys().copied().filter(|id| !self.is_in_writing_map(*id)).collect();

        let mut bytes_left = WORK_BYTES_MAX;
        let tasks = |id| {
            let writing = match std::mem::take(&mut self.branches.get_mut(&id)?.pending) {
                Pending::Writing(_, writing) => Ok(*writing),
                Pending::Failing(_, failing) => Ok(failing.writing),
                Pending::Children(children) => self.abandon_map(id, &children, &mut bytes_left)?,
                _ => return None,
            };

            Some(writing.map(|writing| self.write_requests(id, writing)).map_err(|error| error.to_string()))
        };
        ids.into_iter().filter_map(tasks).collect()
    }

    /// Returns, for each map with a `ResultWriter` that was aborted since the last call, the tasks that write its
    /// results so far and the read items whose iterations haven't ended. They must run in their order.
    ///
    /// A timeout, a stop or the failure of another state aborts a map. The execution doesn't wait for the tasks, and
    /// takes the same course whether or not this is called.
    pub fn take_aborted_maps(&mut self) -> Vec<Result<Vec<TaskRequest>, PlanError>> {
        let random = self.random.clone();
        let last_id = self.last_id;
        let created_bytes = self.created_bytes;

        let mut bytes_left = WORK_BYTES_MAX;
        let aborted = std::mem::take(&mut self.aborted_maps).into_iter();
        let maps = aborted.filter_map(|(id, branch)| self.plan_aborted_map(id, branch, &mut bytes_left)).collect();

        self.random = random;
        self.last_id = last_id;
        self.created_bytes = created_bytes;
        maps
    }

    /// Drops the maps that [`Execution::take_aborted_maps`] would return, as a caller does after a replay.
    pub fn forget_aborted_maps(&mut self) {
        self.aborted_maps.clear();
    }

    /// Keeps the map of a branch that stops waiting for `pending`, if it has results that it won't write by itself.
    pub(super) fn keep_aborted_map(&mut self, id: BranchId, pending: &Pending) {
        let has_results = match pending {
            Pending::Children(children) => children.map.as_ref().is_some_and(|run| run.started > 0 && has_files(run)),
            Pending::Writing(..) | Pending::Failing(..) => true,
            _ => false,
        };
        if has_results
            && self.map_runs.is_running(id)
            && !self.is_in_writing_map(id)
            && let Some(branch) = self.branches.get(&id)
        {
            self.aborted_maps.push((id, Branch { pending: pending.clone(), ..branch.clone() }));
        }
    }

    fn plan_aborted_map(
        &mut self,
        id: BranchId,
        mut branch: Branch,
        bytes_left: &mut usize,
    ) -> Option<Result<Vec<TaskRequest>, PlanError>> {
        // The writer's parameters need the branch as it was. After a catcher, the id belongs to a later state.
        let pending = std::mem::take(&mut branch.pending);
        let successor = self.branches.insert(id, branch);

        let writing = match pending {
            Pending::Writing(_, writing) => Some(Ok(*writing)),
            Pending::Failing(_, failing) => Some(Ok(failing.writing)),
            Pending::Children(children) => self.plan_unfinished_map(id, &children, bytes_left),
            _ => None,
        };
        let requests = writing.map(|writing| Ok(self.write_requests(id, writing?)));

        self.branches.remove(&id);
        self.branches.extend(successor.map(|branch| (id, branch)));
        requests
    }

    fn write_requests(&mut self, id: BranchId, Writing { state, resource, files, .. }: Writing) -> Vec<TaskRequest> {
        files.into_iter().rev().map(|input| self.file_request(id, &state, &resource, input)).collect()
    }

    /// An unfinished iteration is repeated as a whole, so the maps within it write nothing.
    fn is_in_writing_map(&self, id: BranchId) -> bool {
        let parent_of = |id: &BranchId| Some(self.branches.get(id)?.parent?.0);
        std::iter::successors(parent_of(&id), parent_of).any(|parent| self.writes_files(parent))
    }

    pub(super) fn writes_files(&self, id: BranchId) -> bool {
        let Some(Pending::Children(children)) = self.branches.get(&id).map(|branch| &branch.pending) else {
            return false;
        };
        children.map.as_ref().is_some_and(has_files)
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

fn has_files(run: &MapRun) -> bool {
    run.map.writer.as_ref().is_some_and(|writer| writer.resource.is_some())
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
