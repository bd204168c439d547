//! Registers, finds and deletes the versions of subjects.

use std::sync::Arc;

use serde::Deserialize;
use tiebeam_api::declared::owner_key;
use tiebeam_cluster::Cluster;
use tiebeam_kv::{Compare, Op, Revision, Txn, TxnReply};
use tiebeam_schemas::{Compatibility, Format};
use tiebeam_wire::ClusterVersion;

use crate::cache::{Parsed, REFERENCES_MAX, SchemaCache, blocking};
use crate::error::Error;
use crate::ids::{next_id, wait_for};
use crate::mode::Mode;
use crate::stored::{self, Key, Reference, StoredSchema, Version};
use crate::unsupported::Unsupported;
use crate::usage::charge;

/// The most versions of a subject, with the deleted ones.
const VERSIONS_MAX: usize = 10_000;

/// How often a change is tried while other changes get in between.
pub(crate) const ATTEMPTS: usize = 200;

/// The subjects of the cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    pub(crate) cluster: Cluster,
    pub(crate) cache: SchemaCache,
}

/// A schema in a request.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewSchema {
    schema: String,
    schema_type: Option<String>,
    pub(crate) references: Option<Vec<NewReference>>,
    pub(crate) id: Option<i32>,
    pub(crate) version: Option<i32>,
    pub(crate) deleted: Option<bool>,
    /// Tools that copy a version send it as they got it. The subject in the path counts.
    #[serde(rename = "subject")]
    _subject: Option<String>,
    #[serde(flatten)]
    others: Unsupported,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewReference {
    name: String,
    pub(crate) subject: String,
    pub(crate) version: i64,
}

/// A schema that is parsed, and may not be registered yet.
pub(crate) struct Draft {
    parsed: Arc<Parsed>,
    pub(crate) hash: String,
    /// The user against whose limit a new version counts.
    pub(crate) charged_to: Option<String>,
}

impl Draft {
    /// Returns the operations that store the schema as `id`, and protect what it refers to.
    pub(crate) fn store(&self, id: u32) -> Vec<Op> {
        let stored = &self.parsed.stored;
        let mut operations = vec![Key::Id(id).put(stored)];
        operations.extend(stored.references.iter().map(|to| Key::Referenced(&to.subject, to.version).put(&true)));
        operations
    }
}

impl Registry {
    pub(crate) async fn draft(&self, new: NewSchema) -> Result<Draft, Error> {
        new.others.check_empty()?;
        let mut references = Vec::new();
        // One more than the limit is enough for the parser to refuse them.
        for NewReference { name, subject, version } in new.references.into_iter().flatten().take(REFERENCES_MAX + 1) {
            // A schema must still be found after a version that it refers to was marked as deleted.
            let Version { version, id, .. } = match self.version(&subject, &version.to_string(), version > 0).await {
                Err(error @ Error::Unavailable(_)) => return Err(error),
                found => found.map_err(|error| Error::InvalidSchema(format!("reference {name:?}: {error}")))?,
            };
            references.push(Reference { name, subject, version, id });
        }
        let format = new.schema_type.unwrap_or_else(|| "AVRO".to_owned());
        let text = new.schema;
        let text = text.trim_start_matches('\u{feff}').to_owned();
        let parsed = self.cache.parse(StoredSchema { format, text, references }).await?;
        Ok(Draft { hash: parsed.stored.hash(parsed.schema.canonical()), parsed: Arc::new(parsed), charged_to: None })
    }

    /// Returns all subjects with their versions, in the order of their names.
    pub(crate) async fn subjects(&self) -> Result<Vec<(String, Vec<Version>)>, Error> {
        let prefix = Key::Subject("").path();
        let pairs = self.cache.kv.list(&prefix).await?;
        pairs.iter().map(|pair| Ok((pair.key[prefix.len()..].to_owned(), stored::decode(pair)?))).collect()
    }

    /// Returns the versions of a subject, at least one.
    pub(crate) async fn versions(&self, subject: &str, with_deleted: bool) -> Result<Vec<Version>, Error> {
        let (mut versions, _) = self.read(subject).await?;
        versions.retain(|version| with_deleted || !version.deleted);
        if versions.is_empty() { Err(Error::NoSubject(subject.to_owned())) } else { Ok(versions) }
    }

    /// Returns the version that `number` names: a number, or `latest` or -1.
    pub(crate) async fn version(&self, subject: &str, number: &str, with_deleted: bool) -> Result<Version, Error> {
        let number = match number {
            "latest" | "-1" => None,
            _ => Some(number.parse().ok().filter(|number| *number > 0).ok_or(Error::InvalidVersion)?),
        };
        let versions = self.versions(subject, with_deleted).await?;
        let found = versions.into_iter().rfind(|version| number.is_none_or(|number: u32| version.version == number));
        found.ok_or_else(|| Error::NoVersion(subject.to_owned()))
    }

    /// Returns the version of `subject` that equals `draft`.
    pub(crate) async fn find(&self, subject: &str, draft: &Draft, with_deleted: bool) -> Result<Version, Error> {
        let versions = self.versions(subject, with_deleted).await?;
        let ids = self.ids(draft).await?;
        versions.into_iter().rfind(|version| ids.contains(&version.id)).ok_or(Error::NoSchema)
    }

    /// Returns the ids of the schemas that equal `draft`. Other registries give one to each spelling of a schema.
    pub(crate) async fn ids(&self, draft: &Draft) -> Result<Vec<u32>, Error> {
        let (Some(first), _) = Key::Hash(&draft.hash).get::<u32>(&self.cache.kv).await? else { return Ok(Vec::new()) };
        let (duplicates, _) = Key::Duplicates(&draft.hash).get::<Vec<u32>>(&self.cache.kv).await?;
        Ok([vec![first], duplicates.unwrap_or_default()].concat())
    }

    /// Adds a version, unless the subject has an equal one.
    pub(crate) async fn register(&self, subject: &str, draft: &Draft) -> Result<Version, Error> {
        self.register_unless_among(subject, draft, usize::MAX).await
    }

    /// Also adds a version if an earlier one has the schema, so that a change can be reverted. The id stays the same.
    pub(crate) async fn make_latest(&self, subject: &str, draft: &Draft) -> Result<Version, Error> {
        self.register_unless_among(subject, draft, 1).await
    }

    /// Adds a version, unless one of the `newest` versions has the schema.
    async fn register_unless_among(&self, subject: &str, draft: &Draft, newest: usize) -> Result<Version, Error> {
        if draft.parsed.schema.format() == Format::Avro {
            self.require_version(ClusterVersion::V4, "Avro")?;
        }
        // Earlier releases couldn't read the stored schema.
        if draft.parsed.schema.needs_java_rules() {
            self.require_version(ClusterVersion::V5, "an Avro schema that only Java accepts")?;
        }

        let kv = &self.cache.kv;
        for _ in 0..ATTEMPTS {
            let (mut versions, revision) = self.read(subject).await?;
            // A schema that is added after this read changes the last id.
            let (last_id, last_revision) = Key::LastId.get::<u32>(kv).await?;
            let ids = self.ids(draft).await?;
            let known = ids.first().copied();

            if let Some(same) = versions
                .iter()
                .rev()
                .filter(|version| !version.deleted)
                .take(newest)
                .find(|version| ids.contains(&version.id))
            {
                return Ok(*same);
            }

            self.require_mode(subject, Mode::ReadWrite).await?;
            check_room(subject, &versions)?;
            let conflicts = self.conflicts(subject, draft, &versions).await?;
            if !conflicts.is_empty() {
                tracing::debug!(
                    subject,
                    conflicts = conflicts.len(),
                    "schema refused: it is incompatible with earlier versions"
                );
                return Err(Error::Incompatible(conflicts));
            }

            let id = match known {
                Some(id) => id,
                None => next_id(last_id.unwrap_or(0), last_revision, kv.epoch().await?),
            };
            let added = Version { version: versions.last().map_or(1, |last| last.version + 1), id, deleted: false };
            versions.push(added);

            let mut txn = Txn::of(vec![Key::Subject(subject).put(&versions)]);
            txn.compare.push(Compare::changed(Key::Subject(subject).path(), revision));
            let schema = if known.is_none() { draft.store(id) } else { Vec::new() };
            if let Some(user) = &draft.charged_to {
                self.require_version(ClusterVersion::V4, "the registration of schemas without a role")?;
                charge(kv, user, &schema, &mut txn).await?;
            }

            if known.is_none() {
                let now_ms = u64::try_from(self.cluster.clock().now_ms()).unwrap_or(0);
                if let Some(wait) = wait_for(id, now_ms) {
                    tiebeam_world::sleep(wait).await;
                }
                txn.compare.push(Compare::changed(Key::LastId.path(), last_revision));
                txn.then.extend(schema);
                txn.then.extend([Key::Hash(&draft.hash).put(&id), Key::LastId.put(&id)]);
            }

            if self.commit(&txn).await? {
                tracing::debug!(subject, version = added.version, id, "schema is registered");
                return Ok(added);
            }
            tracing::debug!(subject, "another change came before the registration of a schema, trying again");
        }
        Err(Error::contended())
    }

    /// Returns why `draft` can't follow `versions` at the level of `subject`.
    pub(crate) async fn conflicts(
        &self,
        subject: &str,
        draft: &Draft,
        versions: &[Version],
    ) -> Result<Vec<String>, Error> {
        let level = match self.compatibility(subject).await? {
            Some(level) => level,
            None => self.compatibility("").await?.unwrap_or_default(),
        };
        for Version { version, id, .. } in
            versions.iter().rev().filter(|version| !version.deleted).take(level.versions_compared())
        {
            let new = Arc::clone(&draft.parsed);
            let earlier = self.cache.get(*id).await?;
            let reasons = blocking(move || new.schema.conflicts_with(&earlier.schema, level)).await?;
            if !reasons.is_empty() {
                return Ok(reasons.into_iter().map(|reason| format!("version {version}, {level}: {reason}")).collect());
            }
        }
        Ok(Vec::new())
    }

    /// Marks one version or all as deleted, or removes those that are marked. Returns their numbers.
    pub(crate) async fn delete(&self, subject: &str, only: Option<u32>, is_permanent: bool) -> Result<Vec<u32>, Error> {
        self.check_writable(subject).await?;
        let (mut versions, revision) = self.read(subject).await?;
        let is_meant =
            |version: &Version| only.is_none_or(|only| only == version.version) && (is_permanent || !version.deleted);
        let meant: Vec<_> = versions.iter().copied().filter(is_meant).collect();
        if meant.is_empty() {
            return Err(Error::NoSubject(subject.to_owned()));
        }

        if is_permanent {
            for version in &meant {
                if !version.deleted {
                    return Err(Error::NotDeleted);
                }
                // Clients find a reference by its subject and its version.
                if Key::Referenced(subject, version.version).get::<bool>(&self.cache.kv).await?.0.is_some() {
                    return Err(Error::Referenced(version.version));
                }
            }
            versions.retain(|version| !is_meant(version));
        } else {
            for version in versions.iter_mut().filter(|version| is_meant(version)) {
                version.deleted = true;
            }
        }

        let key = Key::Subject(subject);
        let mut then: Vec<Op> = if versions.is_empty() {
            [key, Key::Compatibility(subject), Key::Mode(subject)].map(|key| Op::Delete(key.path().into())).into()
        } else {
            vec![key.put(&versions)]
        };
        if versions.iter().all(|version| version.deleted) {
            // No application may prune a later subject of this name.
            then.push(Op::Delete(owner_key("schemas", subject).into()));
        }

        if self.commit(&Txn { compare: vec![Compare::changed(key.path(), revision)], ..Txn::of(then) }).await? {
            tracing::debug!(subject, versions = meant.len(), is_permanent, "versions of a subject are deleted");
            Ok(meant.iter().map(|version| version.version).collect())
        } else {
            Err(Error::Unavailable("the subject was changed at the same time; hint: try again".to_owned()))
        }
    }

    /// Returns the level that is set for `subject`, or for all subjects if it is empty.
    pub(crate) async fn compatibility(&self, subject: &str) -> Result<Option<Compatibility>, Error> {
        let (name, _) = Key::Compatibility(subject).get::<String>(&self.cache.kv).await?;
        name.map(|name| name.parse().map_err(Error::InvalidCompatibility)).transpose()
    }

    pub(crate) async fn set_compatibility(&self, subject: &str, level: Option<Compatibility>) -> Result<(), Error> {
        self.check_writable(subject).await?;
        let key = Key::Compatibility(subject);
        let change = level.map_or_else(|| Op::Delete(key.path().into()), |level| key.put(&level.to_string()));
        self.commit(&Txn::of(vec![change])).await.map(drop)
    }

    /// Returns the mode that is set for `subject`, or for all subjects if it is empty.
    pub(crate) async fn own_mode(&self, subject: &str) -> Result<Option<Mode>, Error> {
        Ok(Key::Mode(subject).get::<Mode>(&self.cache.kv).await?.0)
    }

    /// Returns the mode that applies to `subject`.
    pub(crate) async fn mode(&self, subject: &str) -> Result<Mode, Error> {
        match self.own_mode(subject).await? {
            Some(mode) => Ok(mode),
            None => Ok(self.own_mode("").await?.unwrap_or_default()),
        }
    }

    pub(crate) async fn set_mode(&self, subject: &str, mode: Option<Mode>) -> Result<(), Error> {
        stored::check_subject(subject)?;
        self.require_version(ClusterVersion::V4, "the mode of a schema registry")?;
        let key = Key::Mode(subject);
        let change = mode.map_or_else(|| Op::Delete(key.path().into()), |mode| key.put(&mode));
        self.commit(&Txn::of(vec![change])).await.map(drop)
    }

    pub(crate) async fn require_mode(&self, subject: &str, needed: Mode) -> Result<(), Error> {
        let mode = self.mode(subject).await?;
        if mode == needed { Ok(()) } else { Err(mode.refusal(subject, needed)) }
    }

    async fn check_writable(&self, subject: &str) -> Result<(), Error> {
        let mode = self.mode(subject).await?;
        if mode == Mode::ReadOnly { Err(mode.refusal(subject, Mode::ReadWrite)) } else { Ok(()) }
    }

    fn require_version(&self, needed: ClusterVersion, feature: &'static str) -> Result<(), Error> {
        self.cluster.version().require(needed, feature).map_err(|error| Error::NotPermitted(error.to_string()))
    }

    pub(crate) async fn read(&self, subject: &str) -> Result<(Vec<Version>, Revision), Error> {
        let (versions, revision) = Key::Subject(subject).get(&self.cache.kv).await?;
        Ok((versions.unwrap_or_default(), revision))
    }

    /// Returns whether the comparisons held.
    pub(crate) async fn commit(&self, txn: &Txn) -> Result<bool, Error> {
        self.require_version(ClusterVersion::V3, "schemas")?;
        Ok(matches!(self.cache.kv.txn(txn).await?, TxnReply::Done(_)))
    }
}

/// Checks that a subject with `versions` can take one more.
pub(crate) fn check_room(subject: &str, versions: &[Version]) -> Result<(), Error> {
    if versions.len() >= VERSIONS_MAX {
        return Err(Error::NotPermitted(format!("subject {subject:?} has {VERSIONS_MAX} versions, the limit")));
    }
    Ok(())
}
