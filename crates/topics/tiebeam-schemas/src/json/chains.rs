//! Refuses schemas whose references and combinations would overflow the stack when a value is checked.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::documents::Documents;
use crate::error::InvalidSchema;

/// The most subschemas in a row that apply to one value, and the most references that aren't JSON pointers. More are
/// refused.
const CHAIN_MAX: usize = 32;

/// The keywords whose subschemas apply to the same value. The last two have them in an object.
const IN_PLACE: [&str; 9] =
    ["allOf", "anyOf", "oneOf", "not", "if", "then", "else", "dependencies", "dependentSchemas"];

struct Chains<'a> {
    references: &'a Documents,
    /// The longest chain that begins at each subschema.
    lengths: BTreeMap<*const Value, usize>,
    unfollowed: BTreeSet<&'a str>,
}

pub(super) fn check(root: &Value, references: &Documents) -> Result<(), InvalidSchema> {
    let mut chains = Chains { references, lengths: BTreeMap::new(), unfollowed: BTreeSet::new() };
    for document in references.0.iter().map(|(_, document)| document).chain([root]) {
        let mut pending = vec![document];
        while let Some(value) = pending.pop() {
            if chains.length(value, document, 0) > CHAIN_MAX {
                let reason = format!("more than {CHAIN_MAX} of its $ref, allOf and the like follow each other");
                return Err(InvalidSchema::new(reason));
            }
            pending.extend(children(value));
        }
    }
    if chains.unfollowed.len() > CHAIN_MAX {
        return Err(InvalidSchema::new(format!(
            "more than {CHAIN_MAX} of its $ref aren't JSON pointers or references"
        )));
    }
    Ok(())
}

pub(super) fn children(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|members| members.values()))
}

impl<'a> Chains<'a> {
    /// Returns the length of the longest chain of subschemas from `value` that apply to the same value. The search
    /// stops beyond [`CHAIN_MAX`].
    fn length(&mut self, value: &'a Value, document: &'a Value, depth: usize) -> usize {
        if depth > CHAIN_MAX {
            return depth;
        }
        if let Some(known) = self.lengths.get(&std::ptr::from_ref(value)) {
            return *known;
        }

        // The validator leaves a cycle when it meets a subschema again.
        self.lengths.insert(value, 0);
        let mut next = Vec::new();
        for (keyword, inner) in IN_PLACE.into_iter().filter_map(|keyword| Some((keyword, value.get(keyword)?))) {
            if inner.is_array() || keyword.starts_with("dependen") {
                next.extend(children(inner).map(|inner| (inner, document)));
            } else {
                next.push((inner, document));
            }
        }

        for reference in ["$ref", "$dynamicRef"].into_iter().filter_map(|keyword| value.get(keyword)?.as_str()) {
            match self.references.follow(reference, document) {
                Some(target) => next.push(target),
                None => _ = self.unfollowed.insert(reference),
            }
        }

        let longest = next.into_iter().map(|(inner, document)| 1 + self.length(inner, document, depth + 1)).max();
        self.lengths.insert(value, longest.unwrap_or(0));
        longest.unwrap_or(0)
    }
}
