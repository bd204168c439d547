//! The one record of all bindings, read entry by entry, so that an unreadable entry doesn't block the others.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tiebeam_api::binding::{Binding, Bindings};

/// The bindings, connections and substitutions of a cluster.
#[derive(Default)]
pub(crate) struct Record {
    pub(crate) readable: Bindings,
    pub(crate) unreadable: Vec<UnreadableEntry>,
}

/// An entry that is damaged, or that a newer program has written.
pub(crate) struct UnreadableEntry {
    section: String,
    pub(crate) name: String,
    value: Value,
}

impl Record {
    /// Returns none if the entries can't be told apart.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let sections: BTreeMap<String, BTreeMap<String, Value>> = serde_json::from_slice(bytes).ok()?;
        let mut record = Self::default();
        for (section, entries) in sections {
            for (name, value) in entries {
                match serde_json::from_value(json!({ &section: { &name: value } })) {
                    Ok(entry) => record.readable.merge(entry),
                    Err(_) => record.unreadable.push(UnreadableEntry { section: section.clone(), name, value }),
                }
            }
        }
        Some(record)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unreadable.is_empty() && self.readable == Bindings::default()
    }

    pub(crate) fn encode(&self) -> serde_json::Result<Vec<u8>> {
        if self.unreadable.is_empty() {
            return serde_json::to_vec(&self.readable);
        }
        let mut all = serde_json::to_value(&self.readable)?;
        for entry in &self.unreadable {
            all[&entry.section][&entry.name] = entry.value.clone();
        }
        serde_json::to_vec(&all)
    }

    /// Returns the name of an unreadable entry that `added` would overwrite or use.
    pub(crate) fn obstacle(&self, added: &Bindings) -> Option<&str> {
        let sections = json!(added);
        let found = self.unreadable.iter().find(|entry| {
            let is_overwritten = !sections[&entry.section][&entry.name].is_null();
            is_overwritten || added.bindings.values().any(|binding| entry.is_connection_of(binding))
        });
        found.map(|entry| entry.name.as_str())
    }

    /// Returns the name of an unreadable binding that uses `connection`.
    pub(crate) fn unreadable_user(&self, connection: &str) -> Option<&str> {
        let found = self.unreadable.iter().find(|entry| entry.value["connection"] == connection);
        found.map(|entry| entry.name.as_str())
    }

    /// Returns the readable entries without the bindings whose connection is unreadable.
    pub(crate) fn usable(&self) -> Bindings {
        let mut all = self.readable.clone();
        all.bindings.retain(|_, binding| !self.unreadable.iter().any(|entry| entry.is_connection_of(binding)));
        all
    }

    /// Returns the usable entries, and the others as `former` has them.
    pub(crate) fn completed_from(&self, former: &Bindings) -> Bindings {
        let is_unreadable = |section: &str, name: &str| {
            self.unreadable.iter().any(|entry| entry.section == section && entry.name == name)
        };

        let mut all = former.clone();
        all.bindings.retain(|name, _| is_unreadable("bindings", name) || self.readable.bindings.contains_key(name));
        all.connections.retain(|name, _| is_unreadable("connections", name));
        all.substitutions.retain(|name, _| is_unreadable("substitutions", name));
        all.merge(self.usable());

        // A former binding must not send its requests without its credentials.
        for name in all.bindings.values().filter_map(|binding| binding.connection.as_ref()) {
            if let Some(connection) = former.connections.get(name) {
                all.connections.entry(name.clone()).or_insert_with(|| connection.clone());
            }
        }
        all
    }
}

impl UnreadableEntry {
    fn is_connection_of(&self, binding: &Binding) -> bool {
        self.section == "connections" && binding.connection.as_ref() == Some(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_follow_readable_entries_and_keep_the_former_state_of_the_others() {
        let plain = json!({ "to": { "topic": "a" } });
        let connected = json!({ "to": { "service": "a" }, "connection": "c" });
        let former = serde_json::from_value(json!({ "bindings": { "newer": plain, "removed": plain } })).unwrap();
        let bindings = json!({ "added": plain, "connected": connected, "newer": 1 });
        let stored = json!({ "bindings": bindings, "connections": { "c": 1 }, "substitutions": {}, "x": { "y": 1 } });
        let record = Record::decode(stored.to_string().as_bytes()).unwrap();
        assert!(record.completed_from(&former).bindings.keys().eq(["added", "newer"]));
        assert_eq!(serde_json::from_slice::<Value>(&record.encode().unwrap()).unwrap(), stored);
    }
}
