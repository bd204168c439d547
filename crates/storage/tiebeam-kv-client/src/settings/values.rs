//! The values of the settings that apply to one node, as pure logic.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use serde_json::Value;

use crate::txn::Revision;

/// The nodes to which a setting applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    AllNodes,
    ThisNode,
}

/// A setting as it was written at a revision.
#[derive(Debug)]
pub(super) struct Update {
    pub(super) scope: Scope,
    pub(super) path: String,
    /// None if the setting was removed.
    pub(super) value: Option<Value>,
    pub(super) revision: Revision,
}

/// Takes updates in any order. A node's own writes arrive twice: at once, and later with the store's changes.
#[derive(Debug, Default)]
pub(super) struct Values {
    by_path: BTreeMap<String, Entry>,
    /// The revision of the last complete copy. It covers all updates up to there.
    copied_at: Revision,
    newest: Revision,
}

#[derive(Debug, Default)]
struct Entry {
    all_nodes: Version,
    this_node: Version,
}

#[derive(Debug, Default)]
struct Version {
    value: Option<Arc<Value>>,
    revision: Revision,
}

impl Values {
    /// Returns the value that applies to this node.
    pub(super) fn get(&self, path: &str) -> Option<&Arc<Value>> {
        self.by_path.get(path)?.value()
    }

    /// Returns the values at and below `path`, or all of them if it is empty.
    pub(super) fn list(&self, path: &str) -> BTreeMap<String, Arc<Value>> {
        let from = self.by_path.range::<str, _>((Bound::Included(path), Bound::Unbounded));
        let below = from.take_while(|(other, _)| other.starts_with(path)).filter(|(other, _)| is_below(other, path));
        below.filter_map(|(path, entry)| Some((path.clone(), Arc::clone(entry.value()?)))).collect()
    }

    /// Returns the highest revision that was applied.
    pub(super) const fn newest(&self) -> Revision {
        self.newest
    }

    /// Applies `update` unless a later one is known.
    pub(super) fn apply(&mut self, update: Update) {
        if update.revision > self.copied_at {
            self.insert(update);
        }
    }

    /// Adopts a complete copy of the store at `revision`. `known` is the newest revision from before it was read.
    pub(super) fn replace(&mut self, copy: Vec<Update>, revision: Revision, known: Revision) {
        // The read was linearizable, so it is only behind if the store has lost revisions.
        if revision < known {
            *self = Self::default();
        }
        // Later versions are this node's own writes, made while the copy was read.
        self.by_path.retain(|_, entry| {
            for version in [&mut entry.all_nodes, &mut entry.this_node] {
                if version.revision <= revision {
                    *version = Version::default();
                }
            }
            entry.all_nodes.revision.max(entry.this_node.revision) > revision
        });
        copy.into_iter().for_each(|update| self.insert(update));
        self.copied_at = revision;
        self.newest = self.newest.max(revision);
    }

    fn insert(&mut self, Update { scope, path, value, revision }: Update) {
        let entry = self.by_path.entry(path).or_default();
        let version = match scope {
            Scope::AllNodes => &mut entry.all_nodes,
            Scope::ThisNode => &mut entry.this_node,
        };
        if revision >= version.revision {
            // The store can't tell null from a removal.
            *version = Version { value: value.filter(|value| !value.is_null()).map(Arc::new), revision };
            self.newest = self.newest.max(revision);
        }
    }
}

impl Entry {
    fn value(&self) -> Option<&Arc<Value>> {
        self.this_node.value.as_ref().or(self.all_nodes.value.as_ref())
    }
}

/// Returns whether `path` is `parent` or below it. All paths are below the empty one.
pub(super) fn is_below(path: &str, parent: &str) -> bool {
    let parent = parent.trim_end_matches('/');
    path.strip_prefix(parent).is_some_and(|rest| parent.is_empty() || rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn update(path: &str, value: Value, revision: u64) -> Update {
        Update { scope: Scope::AllNodes, path: path.to_owned(), value: Some(value), revision: Revision(revision) }
    }

    fn all(values: &Values) -> Value {
        values.list("").into_iter().map(|(path, value)| (path, Value::clone(&value))).collect()
    }

    #[test]
    fn own_write_is_not_undone_by_older_changes_or_an_older_copy() {
        let mut values = Values::default();
        values.apply(update("gone", json!(1), 2));
        values.apply(update("rate", json!(9), 9));
        values.apply(update("rate", json!(7), 7));
        values.replace(vec![update("rate", json!(7), 7), update("port", json!(80), 3)], Revision(8), Revision(2));
        assert_eq!(all(&values), json!({ "port": 80, "rate": 9 }));
        values.apply(update("gone", json!(2), 5));
        assert_eq!(values.get("gone"), None, "the copy covers that revision");
    }

    #[test]
    fn copy_of_a_store_that_lost_revisions_replaces_everything() {
        let mut values = Values::default();
        values.replace(vec![update("rate", json!(9), 90), update("port", json!(1), 91)], Revision(99), Revision(0));
        values.replace(vec![update("rate", json!(1), 2)], Revision(3), values.newest());
        values.apply(update("rate", json!(2), 4));
        assert_eq!(all(&values), json!({ "rate": 2 }));
    }

    #[test]
    fn value_of_the_node_applies_until_it_is_removed() {
        let mut values = Values::default();
        values.apply(Update { scope: Scope::ThisNode, ..update("rate", json!(5), 1) });
        values.apply(update("rate", json!(10), 2));
        assert_eq!(all(&values), json!({ "rate": 5 }));
        values.apply(Update { scope: Scope::ThisNode, ..update("rate", Value::Null, 3) });
        assert_eq!(all(&values), json!({ "rate": 10 }));
    }

    #[test]
    fn list_has_whole_parts_of_paths() {
        let mut values = Values::default();
        ["a", "a-b", "a/b", "ab", "b"].into_iter().for_each(|path| values.apply(update(path, json!(1), 1)));
        assert!(values.list("a").keys().eq(["a", "a/b"]));
        assert!(values.list("a/").keys().eq(["a/b"]));
    }
}
