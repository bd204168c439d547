//! Prepares the items of a tested map as an execution would, without running its iterations.

use super::request::{TestStateError, invalid};
use crate::definition::{Batcher, Map, Operand, OperandValue, Reader, ReaderConfig, State, StateKind, Template};
use crate::execution::Execution;
use crate::execution::branch::BranchId;
use crate::execution::children::map_context;
use crate::execution::states::AttemptValues;
use crate::failure::{Failure, names};
use crate::items::source::ItemSource;
use crate::items::{self, Item};
use crate::limits::{PAYLOAD_BYTES_MAX, VALUE_BYTES_MAX, WORK_BYTES_MAX};
use crate::value::{Fields, Value};

/// The part of a test's `stateConfiguration` that concerns a map.
pub(super) struct MapTest {
    failures: usize,
    /// The content of the file that the `ItemReader` would read.
    file: Option<Value>,
    /// The number of items, once it is known.
    item_count: Option<usize>,
}

impl MapTest {
    pub(super) fn new(request: &Value, state: &State) -> Result<Self, TestStateError> {
        let setting = |name: &str| request.get("stateConfiguration").and_then(|settings| settings.get(name));
        let failures = setting("mapIterationFailureCount").and_then(Value::as_i64).unwrap_or(0);
        let file = setting("mapItemReaderData").cloned();
        if failures > 0 && !matches!(state.kind, StateKind::Map(_)) {
            return Err(invalid("mapIterationFailureCount needs a Map state"));
        }
        if file.is_some() && !matches!(&state.kind, StateKind::Map(map) if map.reader.is_some()) {
            return Err(invalid("mapItemReaderData needs a Map state with an ItemReader"));
        }
        Ok(Self { failures: usize::try_from(failures).unwrap_or(0), file, item_count: None })
    }

    pub(super) fn check_failures(&self) -> Result<(), TestStateError> {
        match self.item_count {
            Some(count) if self.failures > count => {
                Err(invalid(format!("mapIterationFailureCount is {}, but the map has {count} items", self.failures)))
            }
            _ => Ok(()),
        }
    }
}

impl Execution {
    /// Adds the items and the limits of a map to `inspected`. Returns whether it has more failures than it tolerates.
    pub(super) fn inspect_map(
        &mut self,
        id: BranchId,
        state: &State,
        map: &Map,
        input: &Value,
        test: &mut MapTest,
        inspected: &mut Fields,
    ) -> Result<bool, Failure> {
        let items = match (&map.reader, test.file.take()) {
            (Some(reader), Some(file)) => Some(self.read_mocked_file(id, reader, file, input)?),
            (Some(_), None) => None,
            (None, _) => Some(self.items(id, state, map, input)?),
        };
        if let Some(items) = items {
            test.item_count = Some(items.len());
            self.inspect_items(id, map, input, items, inspected)?;
        }

        inspected.insert("maxConcurrency".into(), 0_i64.into());
        for (name, operand) in [
            ("maxConcurrency", &map.max_concurrency),
            ("toleratedFailureCount", &map.tolerated_failure_count),
            ("toleratedFailurePercentage", &map.tolerated_failure_percentage),
        ] {
            let Some(operand) = operand else { continue };
            let value = self.evaluate(id, AttemptValues::default(), |scope| scope.operand(operand, input))?;
            inspected.insert(name.into(), value);
        }

        // As in AWS, a tested map without a threshold tolerates all failures.
        let has_threshold = map.tolerated_failure_count.is_some() || map.tolerated_failure_percentage.is_some();
        let tolerance = self.tolerance(id, map, input)?.filter(|_| has_threshold);
        let total = test.item_count.unwrap_or(test.failures);
        Ok(tolerance.is_some_and(|tolerance| tolerance.is_exceeded(test.failures, total)))
    }

    fn read_mocked_file(
        &mut self,
        id: BranchId,
        reader: &Reader,
        file: Value,
        input: &Value,
    ) -> Result<Vec<Item>, Failure> {
        let items_max = self.limit(id, reader.config.max_items.as_ref(), input)?;

        // AWS documents the text of the file, but takes the rows of a CSV file as a JSON array.
        let is_csv = reader.config.input_type.as_deref() == Some("CSV");
        let file = match file.as_str().filter(|_| is_csv).map(Value::parse) {
            Some(Ok(rows @ Value::Array(_))) => rows,
            _ => file,
        };

        // No listed file could be read, so the data stands for their content.
        let config = ReaderConfig { loads_listed_files: false, ..reader.config.clone() };
        let items = ItemSource::new(Value::Null, items_max).read(file, &config, &mut 0);
        items.map_err(|error| Failure::reported(Some(names::ITEM_READER_FAILED.into()), Some(error.to_string().into())))
    }

    fn inspect_items(
        &mut self,
        id: BranchId,
        map: &Map,
        input: &Value,
        mut items: Vec<Item>,
        inspected: &mut Fields,
    ) -> Result<(), Failure> {
        let all = to_array(&items)?;
        if map.reader.as_ref().is_some_and(|reader| reader.config.items_pointer.is_some()) {
            inspected.insert("afterItemsPointer".into(), all);
        } else if matches!(&map.items, Some(Operand { value: OperandValue::Source(_), .. })) {
            inspected.insert("afterItemsPath".into(), all);
        }
        if let Some(selector) = &map.item_selector {
            self.select_tested_items(id, selector, input, &mut items)?;
            inspected.insert("afterItemSelector".into(), to_array(&items)?);
        }
        if let Some(batcher) = &map.batcher {
            let batches = self.batch_tested_items(id, batcher, input, items)?;
            inspected.insert("afterItemBatcher".into(), to_array(&batches)?);
        }
        Ok(())
    }

    fn select_tested_items(
        &mut self,
        id: BranchId,
        selector: &Template,
        input: &Value,
        items: &mut [Item],
    ) -> Result<(), Failure> {
        let mut work_left = WORK_BYTES_MAX;
        for (index, (key, item)) in items.iter_mut().enumerate() {
            let (selected, work) = self.select(id, selector, input, map_context(index, key.clone(), item.clone()))?;
            work_left = work_left.checked_sub(work).ok_or_else(too_large)?;
            *item = selected;
        }
        Ok(())
    }

    fn batch_tested_items(
        &mut self,
        id: BranchId,
        batcher: &Batcher,
        input: &Value,
        items: Vec<Item>,
    ) -> Result<Vec<Item>, Failure> {
        let items_max = self.limit(id, batcher.max_items.as_ref(), input)?;
        let bytes_max = self.limit(id, batcher.max_bytes.as_ref(), input)?.min(PAYLOAD_BYTES_MAX);
        let shared = self.evaluate(id, AttemptValues::default(), |scope| {
            batcher.input.as_ref().map(|template| scope.template(template, input, "BatchInput")).transpose()
        })?;
        Ok(items::batches(items, items_max, bytes_max, shared.as_ref(), self.revision))
    }
}

/// Items may share a large part, which the answer would repeat for each.
fn to_array(items: &[Item]) -> Result<Value, Failure> {
    let array = Value::from(items.iter().map(|(_, item)| item.clone()).collect::<Vec<_>>());
    if array.expanded_bytes() > VALUE_BYTES_MAX { Err(too_large()) } else { Ok(array) }
}

fn too_large() -> Failure {
    Failure::too_large("input", "Map")
}
