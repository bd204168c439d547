//! Stops code that takes steps for the entries of a `HashMap` or a `HashSet` in their own order.
//!
//! That order differs in each replay, so a step would get the recorded result of another entry. The attribute
//! `workflow` finds the steps that use the entry of a loop, and this file decides by the type of the collection.
//!
//! An instance that has recorded such a step already goes on, because corrected code wouldn't fit its journal either.
//! It gets [`HASH_ORDER_ATTRIBUTE`], by which the cluster reports it.

use std::any::type_name;
use std::collections::{HashMap, HashSet};

use super::{Purpose, Wf};
use crate::search::{Attributes, HASH_ORDER_ATTRIBUTE};

impl Wf {
    /// Begins a loop over `entries`, and sets `length` to their number before any filter, as far as that is known.
    #[doc(hidden)]
    pub fn measure_loop<I: IntoIterator>(&self, entries: I, length: &mut usize) -> I::IntoIter {
        let entries = entries.into_iter();
        let (at_least, at_most) = entries.size_hint();
        *length = at_most.unwrap_or(at_least);
        entries
    }

    /// Notes that the code is about to take `step` for all its entries at once. See [`Wf::check_loop_order`].
    #[doc(hidden)]
    pub fn check_join_order<I: IntoIterator>(&self, step: &str, types: &[&str], steps: I) -> I::IntoIter {
        let mut length = 0;
        let steps = self.measure_loop(steps, &mut length);
        self.check_loop_order(step, types, length, &mut 0);
        steps
    }

    /// Notes that a loop has reached `step` with one more of its `entries`, of which up to `expected` seem to.
    ///
    /// `types` names the type of the collection, followed by those of the copies through which the loop reads it.
    #[doc(hidden)]
    pub fn check_loop_order(&self, step: &str, types: &[&str], expected: usize, entries: &mut usize) {
        *entries += 1;
        // A loop that picks a single entry has no order, so it is stopped only if a second one follows after all.
        let deciding_entry = if expected > 1 { 1 } else { 2 };
        if *entries != deciding_entry || !is_in_random_order(types) || self.run.node.allows_hash_order {
            return;
        }

        let is_recorded = self.run.is_next_recorded(step);
        let mut state = self.run.state();
        if state.is_in_hash_order {
            return;
        }
        if !is_recorded || state.purpose == Purpose::Test {
            return state.halt(format!(
                "step {step} runs for each entry of a HashMap or HashSet, whose order differs in each replay; hint: \
                 use a BTreeMap or BTreeSet, or sort the entries first"
            ));
        }

        state.is_in_hash_order = true;
        drop(state);
        self.report_hash_order(step);
    }

    /// Sets the attribute beside the code, since a further step wouldn't fit the journal.
    fn report_hash_order(&self, step: &str) {
        let Some(workflows) = self.run.workflows().cloned() else { return };
        let instance = self.id().to_owned();
        tracing::warn!(instance, step, "workflow has taken steps in hash order, and may repeat or skip entries");

        tiebeam_world::spawn("workflow.hash-order", async move {
            let attributes = Attributes::from([(HASH_ORDER_ATTRIBUTE.to_owned(), true.to_string())]);
            if let Err(error) = workflows.set_attributes(&instance, attributes).await {
                tracing::debug!(instance, %error, "steps in hash order not reported; the next run tries again");
            }
        });
    }
}

/// Only a vector keeps the order of the entries that it was collected from.
fn is_in_random_order(types: &[&str]) -> bool {
    let [collection, copies @ ..] = types else { return false };
    let vector = outline(type_name::<Vec<()>>());
    has_random_order(collection) && copies.iter().all(|copy| outline(copy) == vector)
}

/// Another hasher than the default may have a fixed order. It shows as a further argument in the name of the type.
fn has_random_order(collection: &str) -> bool {
    let owned = collection.trim_start_matches("&mut ").trim_start_matches('&');
    [type_name::<HashMap<(), ()>>(), type_name::<HashSet<()>>()].map(outline).contains(&outline(owned))
}

/// Returns the path of a generic type, and the number of its arguments.
fn outline(name: &str) -> Option<(&str, usize)> {
    let (path, arguments) = name.split_once('<')?;
    let mut depth = 0;
    let mut count = 1;
    for character in arguments.replace("->", "").chars() {
        match character {
            '<' | '(' => depth += 1,
            '>' | ')' => depth -= 1,
            ',' if depth == 0 => count += 1,
            _ => {}
        }
    }
    Some((path, count))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::hash::{BuildHasherDefault, DefaultHasher};

    use super::*;

    #[test]
    fn only_collections_with_the_default_hasher_have_a_random_order() {
        type Fixed = BuildHasherDefault<DefaultHasher>;
        assert!(has_random_order(type_name::<HashMap<(u8, u8), Result<u8, u8>>>()));
        assert!(has_random_order(type_name::<&mut HashSet<String>>()));
        assert!(!has_random_order(type_name::<HashMap<u8, fn() -> u8, Fixed>>()));
        assert!(!has_random_order(type_name::<HashSet<u8, Fixed>>()));
        assert!(!has_random_order(type_name::<BTreeMap<u8, HashSet<u8>>>()));
        assert!(!has_random_order(type_name::<&[u8]>()));
    }
}
