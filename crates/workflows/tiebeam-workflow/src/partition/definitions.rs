//! Deployed definitions: those of this partition's names, and copies that instances of this partition run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::command::{Definition, Refusal, Reply};
use crate::limits::{DEFINITIONS_BYTES_MAX, VERSIONS_MAX};
use crate::query::CODE_VERSION;

/// Versions of definitions by name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Definitions {
    names: BTreeMap<String, Versions>,
    bytes: usize,
}

/// The versions of one definition, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Versions {
    /// Whether the name belongs to this partition; otherwise these are copies.
    is_owner: bool,
    sources: BTreeMap<u32, Source>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Source {
    /// The source. It is empty if the definition was removed with this version, which is kept so that no later version
    /// gets the same number.
    text: String,
    deployed_ms: i64,
}

/// Counts the unfinished instances that run each version of a definition. Code has no version.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct InUse(BTreeMap<String, BTreeMap<u32, u32>>);

impl InUse {
    pub(super) fn add(&mut self, name: &str, version: u32) {
        if version == CODE_VERSION {
            return;
        }
        if !self.0.contains_key(name) {
            self.0.insert(name.to_owned(), BTreeMap::new());
        }
        if let Some(versions) = self.0.get_mut(name) {
            *versions.entry(version).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, name: &str, version: u32) {
        let Some(versions) = self.0.get_mut(name) else { return };
        if let Some(count) = versions.get_mut(&version) {
            *count -= 1;
            if *count == 0 {
                versions.remove(&version);
            }
        }
        if versions.is_empty() {
            self.0.remove(name);
        }
    }

    fn contains(&self, name: &str, version: u32) -> bool {
        self.0.get(name).is_some_and(|versions| versions.contains_key(&version))
    }
}

impl Definitions {
    /// Adds the next version of a name that belongs to this partition, unless the newest one has the same source.
    pub(super) fn deploy(&mut self, name: String, text: String, at_ms: i64, in_use: &InUse) -> Reply {
        let newest = self.newest(&name);
        if let Some((version, source)) = newest
            && source.text == text
        {
            return Reply::Deployed { version, is_new: false };
        }
        let version = newest.map_or(1, |(version, _)| version + 1);
        match self.insert(name, version, Source { text, deployed_ms: at_ms }, true, in_use) {
            Ok(()) => Reply::Deployed { version, is_new: true },
            Err(refusal) => Reply::Refused(refusal),
        }
    }

    /// Removes a name that belongs to this partition. Earlier versions stay for the instances that run them, and for
    /// the histories of others until there is no room.
    pub(super) fn undeploy(&mut self, name: &str, at_ms: i64, in_use: &InUse) -> Reply {
        let Some((version, _)) = self.newest(name).filter(|(_, source)| !source.text.is_empty()) else {
            return Reply::NotDeployed;
        };
        let removed = Source { text: String::new(), deployed_ms: at_ms };
        match self.insert(name.to_owned(), version + 1, removed, true, in_use) {
            Ok(()) => Reply::DefinitionRemoved,
            Err(refusal) => Reply::Refused(refusal),
        }
    }

    /// Adds a copy of a version that belongs to another partition.
    pub(super) fn add_copy(&mut self, definition: Definition, in_use: &InUse) -> Reply {
        let Definition { name, version, source, deployed_ms } = definition;
        if self.has(&name, version) {
            return Reply::Copied;
        }
        match self.insert(name, version, Source { text: source, deployed_ms }, false, in_use) {
            Ok(()) => Reply::Copied,
            Err(refusal) => Reply::Refused(refusal),
        }
    }

    fn insert(
        &mut self,
        name: String,
        version: u32,
        source: Source,
        is_owner: bool,
        in_use: &InUse,
    ) -> Result<(), Refusal> {
        let bytes = source.text.len();
        self.make_room(bytes, in_use)?;
        let versions = self.names.entry(name.clone()).or_default();
        versions.is_owner |= is_owner;
        versions.sources.insert(version, source);
        self.bytes += bytes;
        while self.names.get(&name).is_some_and(|versions| versions.sources.len() > VERSIONS_MAX)
            && let Some(oldest) = self.removable(&name, in_use)
        {
            self.remove(&name, oldest);
        }
        Ok(())
    }

    /// Removes unneeded versions until `bytes` more fit. Removes none if that is impossible.
    fn make_room(&mut self, bytes: usize, in_use: &InUse) -> Result<(), Refusal> {
        let fits = |definitions: &Self| definitions.bytes + bytes <= DEFINITIONS_BYTES_MAX;
        if fits(self) {
            return Ok(());
        }
        let mut smaller = self.clone();
        for name in self.names.keys() {
            while !fits(&smaller)
                && let Some(oldest) = smaller.removable(name, in_use)
            {
                smaller.remove(name, oldest);
            }
        }
        if !fits(&smaller) {
            return Err(Refusal::DefinitionsFull { limit: DEFINITIONS_BYTES_MAX as u64 });
        }
        *self = smaller;
        Ok(())
    }

    /// Returns the oldest version of `name` that no instance runs. The newest version is never removed, unless it is a
    /// copy.
    fn removable(&self, name: &str, in_use: &InUse) -> Option<u32> {
        let versions = self.names.get(name)?;
        let newest = versions.sources.last_key_value().map(|(version, _)| *version);
        let mut removable = versions.sources.keys().copied().filter(|version| !in_use.contains(name, *version));
        removable.find(|version| !versions.is_owner || Some(*version) != newest)
    }

    fn remove(&mut self, name: &str, version: u32) {
        let Some(versions) = self.names.get_mut(name) else { return };
        self.bytes -= versions.sources.remove(&version).map_or(0, |source| source.text.len());
        if versions.sources.is_empty() {
            self.names.remove(name);
        }
    }

    fn newest(&self, name: &str) -> Option<(u32, &Source)> {
        let (version, source) = self.names.get(name)?.sources.last_key_value()?;
        Some((*version, source))
    }

    pub(super) fn has(&self, name: &str, version: u32) -> bool {
        self.source(name, version).is_some()
    }

    /// The text of a version.
    pub(super) fn source(&self, name: &str, version: u32) -> Option<&str> {
        let source = self.names.get(name)?.sources.get(&version)?;
        Some(&*source.text).filter(|text| !text.is_empty())
    }

    /// Returns a version of a definition, or the newest one if no version is given. Returns `None` if the definition
    /// was removed; its earlier versions can still be found by their number.
    pub(super) fn find(&self, name: &str, version: Option<u32>) -> Option<Definition> {
        let (version, source) = match version {
            Some(version) => (version, self.names.get(name)?.sources.get(&version)?),
            None => self.newest(name)?,
        };
        let Source { text, deployed_ms } = source.clone();
        if text.is_empty() {
            return None;
        }
        Some(Definition { name: name.to_owned(), version, source: text, deployed_ms })
    }

    /// Returns the definitions of this partition whose names follow `after`, with their newest version and when it was
    /// deployed.
    pub(super) fn owned<'a>(&'a self, after: Option<&'a str>) -> impl Iterator<Item = (&'a str, u32, i64)> {
        let owned = self
            .names
            .iter()
            .filter(move |(name, versions)| versions.is_owner && after.is_none_or(|after| name.as_str() > after));
        owned.filter_map(|(name, versions)| {
            let (version, source) = versions.sources.last_key_value().filter(|(_, source)| !source.text.is_empty())?;
            Some((&**name, *version, source.deployed_ms))
        })
    }

    /// Returns the name and the number of each version.
    pub(super) fn versions(&self) -> impl Iterator<Item = (&str, u32)> {
        self.names.iter().flat_map(|(name, versions)| versions.sources.keys().map(|version| (&**name, *version)))
    }

    /// Returns all definitions with their versions, for snapshots.
    pub(super) const fn names(&self) -> &BTreeMap<String, Versions> {
        &self.names
    }

    /// Restores a definition from a snapshot.
    pub(super) fn restore(&mut self, name: String, versions: Versions) {
        self.bytes += versions.sources.values().map(|source| source.text.len()).sum::<usize>();
        self.names.insert(name, versions);
    }
}
