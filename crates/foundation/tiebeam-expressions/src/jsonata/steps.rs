//! Paths: steps, filters, groups and order.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use indexmap::IndexMap;

use super::data::{Data, Tuple, append, into_tuples};
use super::error::Error;
use super::evaluator::{Evaluator, FrameId};
use super::node::{Direction, Node, NodeKind, Stage};
use super::text::{self, display};
use crate::value::{FIELD_BYTES, Fields, Value, whole};

impl Evaluator<'_> {
    pub(super) fn path(
        &mut self,
        node: &Node,
        steps: &[Node],
        keep_single: bool,
        input: &Data,
        frame: FrameId,
    ) -> Result<Data, Error> {
        // A path that begins with a variable is absolute: it doesn't visit each item of the context.
        let absolute = matches!(steps.first(), Some(Node { kind: NodeKind::Variable(_), .. }));
        self.count_work(input.clone_bytes())?;
        let mut contexts = if absolute { vec![input.clone()] } else { input.clone().into_contexts() };

        let mut result = Data::Undefined;
        let mut tuples: Option<Vec<Tuple>> = None;
        for (at, step) in steps.iter().enumerate() {
            self.count_steps(contexts.len())?;
            if at == 0 && step.constructs {
                let whole = if input.is_array() { input.clone() } else { input.clone().into_list()? };
                result = self.evaluate(step, &whole, frame)?;
            } else if step.binds || tuples.is_some() {
                tuples = Some(self.tuple_step(step, std::mem::take(&mut contexts), tuples, frame)?);
                continue;
            } else {
                result = self.step(step, std::mem::take(&mut contexts), at + 1 == steps.len(), frame)?;
            }

            if result.is_undefined() || result.as_items().is_some_and(<[Value]>::is_empty) {
                break;
            }
            if at + 1 < steps.len() {
                contexts = std::mem::take(&mut result).into_contexts();
            }
        }

        if let Some(tuples) = tuples {
            if let Some(pairs) = &node.group {
                return self.group(pairs, Data::Tuples(tuples), frame);
            }
            if node.binds {
                return Ok(Data::Tuples(tuples));
            }
            result = self.join(tuples.into_iter().map(|tuple| tuple.value).collect())?;
        }

        if keep_single {
            result = match result {
                Data::Constructed(items) => Data::sequence(vec![Value::Array(items)]),
                other => other,
            };
            if let Data::Sequence(sequence) = &mut result {
                sequence.keep_single = true;
            }
        }

        match &node.group {
            Some(pairs) => self.group(pairs, result, frame),
            None => Ok(result),
        }
    }

    /// Joins the results of a step for all contexts, unless they are too many.
    fn join(&mut self, results: Vec<Data>) -> Result<Data, Error> {
        let bytes: usize =
            results.iter().filter(|result| !matches!(result, Data::Constructed(_))).map(Data::items_bytes).sum();
        self.check_length(bytes / size_of::<Value>())?;
        self.count_work(bytes)?;
        self.check(join_results(results)?)
    }

    /// Returns how often the item at `at` is kept, given the result `found` of the predicate.
    fn accepted(&mut self, found: &Data, at: usize, length: usize) -> Result<usize, Error> {
        if let Some(index) = found.as_number() {
            return Ok(usize::from(position(index, length) == Some(at)));
        }
        if let Some(items) = found.as_items() {
            let numbers = items.iter().take_while(|item| item.as_f64().is_some()).count();
            self.count_work(numbers * size_of::<f64>())?;
            if numbers == items.len() {
                return Ok(items
                    .iter()
                    .filter_map(Value::as_f64)
                    .filter(|index| position(*index, length) == Some(at))
                    .count());
            }
        }
        self.is_true(found).map(usize::from)
    }

    /// Adds `item` to the items of a group.
    fn append(&mut self, group: Data, item: Data) -> Result<Data, Error> {
        // The group owns its items, so they are visited but not copied.
        self.count_work(item.items_bytes() + group.as_items().map_or(0, <[Value]>::len))?;
        let group = append(group, item)?;
        self.check_length(group.as_items().map_or(0, <[Value]>::len))?;
        Ok(group)
    }

    /// Joins the tuples of a group into one, each binding with those of the same name.
    fn reduce(&mut self, tuples: Vec<Tuple>) -> Result<Tuple, Error> {
        let mut tuples = tuples.into_iter();
        let Some(mut joined) = tuples.next() else {
            return Ok(Tuple { value: Data::Undefined, bindings: BTreeMap::new() });
        };
        for tuple in tuples {
            joined.value = self.append(joined.value, tuple.value)?;
            for (name, value) in tuple.bindings {
                let before = joined.bindings.remove(&name).unwrap_or_default();
                joined.bindings.insert(name, self.append(before, value)?);
            }
        }
        Ok(Tuple { value: self.check(joined.value)?, bindings: joined.bindings })
    }

    fn step(&mut self, step: &Node, contexts: Vec<Data>, last: bool, frame: FrameId) -> Result<Data, Error> {
        if let NodeKind::Sort(terms) = &step.kind {
            let items = contexts.into_iter().map(|value| Tuple { value, bindings: BTreeMap::new() }).collect();
            let sorted = self.sort(terms, items, frame)?;
            let result = self.join(sorted.into_iter().map(|tuple| tuple.value).collect())?;
            return self.filter_by_stages(step, result, frame);
        }

        let mut results = Vec::with_capacity(contexts.len());
        for context in contexts {
            let result = self.evaluate(step, &context, frame)?;
            let result = self.filter_by_stages(step, result, frame)?;
            if !result.is_undefined() {
                results.push(result);
            }
        }

        if last && results.len() == 1 && matches!(results[0], Data::Json(Value::Array(_)) | Data::Constructed(_)) {
            return Ok(results.remove(0));
        }

        let found = self.join(results)?;
        self.count_bytes(found.as_items().map_or(0, <[Value]>::len) * size_of::<Value>())?;
        Ok(found)
    }

    fn filter_by_stages(&mut self, step: &Node, mut result: Data, frame: FrameId) -> Result<Data, Error> {
        for stage in &step.stages {
            if let Stage::Filter(filter) = stage {
                result = self.filter(filter, result, frame)?;
            }
        }
        Ok(result)
    }

    fn tuple_step(
        &mut self,
        step: &Node,
        contexts: Vec<Data>,
        tuples: Option<Vec<Tuple>>,
        frame: FrameId,
    ) -> Result<Vec<Tuple>, Error> {
        let bound = tuples.is_some();
        let tuples = tuples
            .unwrap_or_else(|| contexts.into_iter().map(|value| Tuple { value, bindings: BTreeMap::new() }).collect());

        let mut result = Vec::new();
        if let NodeKind::Sort(terms) = &step.kind {
            result = self.sort(terms, tuples, frame)?;
            if !bound && let Some(index) = &step.index {
                number(&mut result, index);
            }
        } else {
            for tuple in tuples {
                let found = self.tuple_scope(frame, &tuple, |this, frame| this.evaluate(step, &tuple.value, frame))?;
                if found.is_undefined() {
                    continue;
                }

                let streamed = matches!(found, Data::Tuples(_));
                for (position, inner) in into_tuples(found).into_iter().enumerate() {
                    self.count_steps(1)?;
                    self.count_bytes((tuple.bindings.len() + 1) * 2 * size_of::<Data>())?;
                    self.count_work(2 * tuple.clone_bytes())?;

                    let mut next = Tuple { value: inner.value, bindings: tuple.bindings.clone() };
                    next.bindings.extend(inner.bindings);
                    if !streamed {
                        if let Some(focus) = &step.focus {
                            let value = std::mem::replace(&mut next.value, tuple.value.clone());
                            next.bindings.insert(Arc::clone(focus), value);
                        }
                        if let Some(index) = &step.index {
                            next.bindings.insert(Arc::clone(index), position.into());
                        }
                        if let Some(ancestor) = step.ancestor {
                            next.bindings.insert(self.label(ancestor), tuple.value.clone());
                        }
                    }
                    result.push(next);
                }
            }
        }

        for stage in &step.stages {
            match stage {
                Stage::Filter(filter) => result = into_tuples(self.filter(filter, Data::Tuples(result), frame)?),
                Stage::Index(name) => {
                    self.count_work(result.len() * (FIELD_BYTES + name.len()))?;
                    number(&mut result, name);
                }
            }
        }
        Ok(result)
    }

    /// Keeps the items for which `predicate` is true, or whose position it names.
    pub(super) fn filter(&mut self, predicate: &Node, input: Data, frame: FrameId) -> Result<Data, Error> {
        if input.is_undefined() {
            return Ok(input);
        }

        if let Data::Tuples(tuples) = input {
            let length = tuples.len();
            let mut kept = Vec::new();
            for (at, tuple) in tuples.into_iter().enumerate() {
                let found =
                    self.tuple_scope(frame, &tuple, |this, frame| this.evaluate(predicate, &tuple.value, frame))?;
                let times = self.accepted(&found, at, length)?;
                self.count_work(times.saturating_mul(tuple.clone_bytes()))?;
                kept.extend(std::iter::repeat_n(tuple, times));
            }
            return Ok(Data::Tuples(kept));
        }

        if let NodeKind::Literal(value) = &predicate.kind
            && let Some(index) = value.as_f64()
        {
            self.count_work(FIELD_BYTES)?;
            let pick = |items: &[Value]| position(index, items.len()).and_then(|at| items.get(at).cloned());
            let picked = match input.as_items() {
                Some(items) => pick(items),
                None => pick(&input.into_values()?),
            };

            return Ok(match picked {
                Some(array @ Value::Array(_)) => array.into(),
                item => Data::sequence(item.into_iter().collect()),
            });
        }

        let items = self.values(input)?;
        let length = items.len();
        let mut kept = Vec::new();
        for (at, item) in items.into_iter().enumerate() {
            let context = Data::Json(item);
            let found = self.evaluate(predicate, &context, frame)?;
            let times = self.accepted(&found, at, length)?;
            self.check_length(kept.len() + times)?;
            if times > 0
                && let Data::Json(item) = context
            {
                kept.extend(std::iter::repeat_n(item, times));
            }
        }

        self.count_bytes(kept.len() * size_of::<Value>())?;
        self.check(Data::sequence(kept))
    }

    /// Makes an object: for each key, the value of all items that have it.
    pub(super) fn group(&mut self, pairs: &[(Node, Node)], input: Data, frame: FrameId) -> Result<Data, Error> {
        let bound = matches!(input, Data::Tuples(_));
        self.count_work(input.items_bytes())?;
        let mut items = match input {
            // An object that is written as a literal is made once, whatever the context.
            Data::Sequence(sequence) if sequence.wraps_input => sequence.items.into_iter().map(Data::Json).collect(),
            Data::Tuples(tuples) => tuples.into_iter().map(|tuple| Data::Tuples(vec![tuple])).collect(),
            other => other.into_contexts(),
        };
        if items.is_empty() {
            items.push(Data::Undefined);
        }

        let mut groups: IndexMap<Arc<str>, (usize, Data)> = IndexMap::new();
        for item in items {
            for (at, (key, _)) in pairs.iter().enumerate() {
                let key = match &item {
                    Data::Tuples(tuples) if bound => {
                        let tuple = &tuples[0];
                        self.tuple_scope(frame, tuple, |this, frame| this.evaluate(key, &tuple.value, frame))?
                    }
                    other => self.evaluate(key, other, frame)?,
                };
                let key: Arc<str> = match &key {
                    Data::Undefined => continue,
                    Data::Json(Value::String(key)) => Arc::clone(key),
                    other => {
                        let message =
                            format!("Key in object structure must evaluate to a string; got: {}", display(other));
                        return Err(Error::new("T1003", message));
                    }
                };

                self.count_work(key.len() + item.clone_bytes())?;
                match groups.get_mut(&key) {
                    None => drop(groups.insert(key, (at, item.clone()))),
                    Some((other, _)) if *other != at => {
                        let message = format!("Multiple key definitions evaluate to same key: {key:?}");
                        return Err(Error::new("D1009", message));
                    }
                    Some((_, data)) => *data = self.append(std::mem::take(data), item.clone())?,
                }
            }
        }

        let mut fields = Fields::with_capacity(groups.len());
        for (key, (at, data)) in groups {
            let value = match data {
                Data::Tuples(tuples) if bound => {
                    let tuple = self.reduce(tuples)?;
                    let value = &pairs[at].1;
                    self.scope(frame, tuple.bindings, |this, frame| this.evaluate(value, &tuple.value, frame))?
                }
                other => {
                    let items = self.check(other)?;
                    self.evaluate(&pairs[at].1, &items, frame)?
                }
            };

            if let Some(value) = self.store(value)?.into_json()? {
                self.count_bytes(key.len())?;
                fields.insert(key, value);
            }
        }
        self.build(fields).map(Data::Json)
    }

    fn sort(&mut self, terms: &[(Direction, Node)], items: Vec<Tuple>, frame: FrameId) -> Result<Vec<Tuple>, Error> {
        let mut keyed = Vec::with_capacity(items.len());
        for item in items {
            let keys = terms
                .iter()
                .map(|(_, term)| self.tuple_scope(frame, &item, |this, frame| this.evaluate(term, &item.value, frame)));
            keyed.push((keys.collect::<Result<Vec<_>, _>>()?, item));
        }

        let sorted = merge_sort(keyed, &mut |(left, _), (right, _)| {
            self.count_steps(1)?;
            for ((direction, _), (left, right)) in terms.iter().zip(left.iter().zip(right)) {
                self.count_work(1 + left.as_text().zip(right.as_text()).map_or(0, |(a, b)| text::order_work(a, b)))?;
                let order = match (left, right) {
                    (Data::Undefined, Data::Undefined) => continue,
                    (Data::Undefined, _) => return Ok(true),
                    (_, Data::Undefined) => return Ok(false),
                    _ => order_of_keys(left, right)?,
                };

                if order.is_ne() {
                    return Ok(order.is_gt() != (*direction == Direction::Descending));
                }
            }
            Ok(false)
        })?;

        Ok(sorted.into_iter().map(|(_, item)| item).collect())
    }
}

/// Joins the results of a step for all contexts. A function can only be the sole result.
fn join_results(mut results: Vec<Data>) -> Result<Data, Error> {
    if results.len() == 1 && matches!(results[0], Data::Function(_)) {
        return Ok(results.remove(0));
    }
    let mut items = Vec::with_capacity(results.len());
    for result in results {
        match result {
            Data::Constructed(array) => items.push(Value::Array(array)),
            other => items.extend(other.into_values()?),
        }
    }
    Ok(Data::sequence(items))
}

fn number(tuples: &mut [Tuple], name: &Arc<str>) {
    for (at, tuple) in tuples.iter_mut().enumerate() {
        tuple.bindings.insert(Arc::clone(name), at.into());
    }
}

/// Returns the position of `index` among `length` items; negative ones count from the end.
fn position(index: f64, length: usize) -> Option<usize> {
    let index = whole(index.floor())?;
    let length = i64::try_from(length).ok()?;
    usize::try_from(if index < 0 { length + index } else { index }).ok()
}

/// Sorts stably with a comparison that can fail. It is defined by users and may not be a valid order, for which the
/// standard library's sort may panic.
pub(super) fn merge_sort<T>(
    mut items: Vec<T>,
    after: &mut impl FnMut(&T, &T) -> Result<bool, Error>,
) -> Result<Vec<T>, Error> {
    if items.len() < 2 {
        return Ok(items);
    }
    let right = items.split_off(items.len() / 2);
    let left = merge_sort(items, after)?;
    let right = merge_sort(right, after)?;
    let mut merged = Vec::with_capacity(left.len() + right.len());
    let mut left = left.into_iter().peekable();
    let mut right = right.into_iter().peekable();
    while let (Some(a), Some(b)) = (left.peek(), right.peek()) {
        merged.extend(if after(a, b)? { right.next() } else { left.next() });
    }
    merged.extend(left);
    merged.extend(right);
    Ok(merged)
}

/// Compares two defined keys of an order-by clause, which must both be numbers or both be texts.
fn order_of_keys(left: &Data, right: &Data) -> Result<Ordering, Error> {
    match (left.as_number(), right.as_number(), left.as_text(), right.as_text()) {
        (Some(left), Some(right), ..) => Ok(left.total_cmp(&right)),
        (.., Some(left), Some(right)) => Ok(text::order(left, right)),
        (Some(_), _, _, Some(_)) | (_, Some(_), Some(_), _) => {
            let left = display(left);
            let right = display(right);
            let message = format!("Type mismatch when comparing values {left} and {right} in order-by clause");
            Err(Error::new("T2007", message))
        }
        _ => {
            let message = "The expressions within an order-by clause must evaluate to numeric or string values";
            Err(Error::new("T2008", message))
        }
    }
}
