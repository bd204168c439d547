//! Deploys versions of definitions, and keeps each one as a row.
//!
//! The memory has room only for the versions in use and the newest ones. A finished instance needs its version for its
//! history and for a retry, however old it is.

use std::borrow::Cow;

use super::checks::check_definition;
use super::keys::Key;
use super::{Partition, rows};
use crate::command::{Definition, Reply};

impl Partition {
    pub(super) fn deploy(&mut self, name: &str, source: String, at_ms: i64) -> Reply {
        if let Err(refusal) = check_definition(name, &source) {
            return Reply::Refused(refusal);
        }
        let reply = self.definitions.deploy(name.to_owned(), source, at_ms, self.instances.in_use());
        if let Reply::Deployed { version, is_new: true } = reply {
            self.store_version(name, version);
        }
        reply
    }

    pub(super) fn copy_definition(&mut self, definition: Definition) -> Reply {
        if let Err(refusal) = check_definition(&definition.name, &definition.source) {
            return Reply::Refused(refusal);
        }
        let name = definition.name.clone();
        let version = definition.version;
        let is_new = self.definition(&name, Some(version)).is_none();
        // An old version would otherwise be the first to make room for itself.
        let mut in_use = Cow::Borrowed(self.instances.in_use());
        if self.is_stored() {
            in_use.to_mut().add(&name, version);
        }
        let reply = self.definitions.add_copy(definition, &in_use);
        if is_new {
            self.store_version(&name, version);
        }
        reply
    }

    /// Returns a version of a definition, or the newest one.
    pub(super) fn definition(&self, name: &str, version: Option<u32>) -> Option<Definition> {
        self.definitions.find(name, version).or_else(|| rows::get(&self.instances.store, &Key::version(name, version?)))
    }

    /// Makes rows of all versions in memory.
    pub(super) fn store_versions(&mut self) {
        let all: Vec<(String, u32)> =
            self.definitions.versions().map(|(name, version)| (name.to_owned(), version)).collect();
        for (name, version) in &all {
            self.store_version(name, *version);
        }
    }

    fn store_version(&mut self, name: &str, version: u32) {
        if let Some(definition) = self.definitions.find(name, Some(version)).filter(|_| self.is_stored()) {
            rows::put(&mut self.instances.store, Key::version(name, version), &definition);
        }
    }
}
