//! Limits a request to the schemas that its sender may use.
//!
//! Rights to a topic include its subjects, and the reading of the versions that those refer to.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;

use crate::cache::REFERENCES_MAX;
use crate::error::Error;
use crate::import::{Imported, import};
use crate::registry::{Draft, NewSchema, Registry};
use crate::rights::SubjectRights;
use crate::stored::{Reference, Version};

/// The registry as the sender of one request sees it.
pub(crate) struct Scope {
    /// Checks no rights.
    pub(crate) registry: Registry,
    rights: SubjectRights,
    references: OnceLock<Vec<Reference>>,
}

impl FromRequestParts<Registry> for Scope {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, registry: &Registry) -> Result<Self, Error> {
        let rights = SubjectRights::of(&parts.extensions)?;
        Ok(Self { registry: registry.clone(), rights, references: OnceLock::new() })
    }
}

impl Scope {
    /// Returns the registry if the sender may read all about `subject`. The empty one stands for the defaults.
    pub(crate) fn reading(&self, subject: &str) -> Result<&Registry, Error> {
        if !subject.is_empty() {
            self.rights.check_read(subject)?;
        }
        Ok(&self.registry)
    }

    /// Returns the subjects of the sender's topics.
    pub(crate) async fn subjects(&self) -> Result<Vec<(String, Vec<Version>)>, Error> {
        let mut subjects = self.registry.subjects().await?;
        subjects.retain(|(subject, _)| self.rights.check_read(subject).is_ok());
        Ok(subjects)
    }

    /// Checks that the sender may read the schema `id`. Deleted versions count, since records may name them.
    pub(crate) async fn check_id(&self, id: u32) -> Result<(), Error> {
        let Err(refusal) = self.rights.check_read_any(id) else { return Ok(()) };
        if self.own_ids().await?.contains(&id) {
            return Ok(());
        }
        let references = self.references().await?;
        if references.iter().any(|to| to.id == id) { Ok(()) } else { Err(refusal.into()) }
    }

    pub(crate) async fn version(&self, subject: &str, number: &str, with_deleted: bool) -> Result<Version, Error> {
        let found = self.registry.version(subject, number, with_deleted).await;
        self.if_readable(subject, found).await
    }

    pub(crate) async fn find(&self, subject: &str, new: NewSchema, with_deleted: bool) -> Result<Version, Error> {
        let draft = self.draft(new).await?;
        let found = self.registry.find(subject, &draft, with_deleted).await;
        self.if_readable(subject, found).await
    }

    /// Parses a schema. It may only refer to what the sender reads, or else a reference would grant that right.
    pub(crate) async fn draft(&self, mut new: NewSchema) -> Result<Draft, Error> {
        for to in new.references.get_or_insert_default().iter_mut().take(REFERENCES_MAX + 1) {
            if self.rights.check_read(&to.subject).is_err() {
                let readable = self.version(&to.subject, &to.version.to_string(), to.version > 0).await?;
                to.version = readable.version.into();
            }
        }
        self.registry.draft(new).await
    }

    pub(crate) async fn register(&self, subject: &str, new: NewSchema) -> Result<Version, Error> {
        if let Some(imported) = Imported::of(&new)? {
            self.rights.check_import()?;
            let draft = self.draft(new).await?;
            return import(&self.registry, subject, &draft, imported).await;
        }
        if let Err(refusal) = self.rights.check_write(subject) {
            // Serializers also register the files that their schema imports, which changes nothing if those are there.
            return match self.find(subject, new, false).await {
                found @ (Ok(_) | Err(Error::Unavailable(_))) => found,
                Err(_) => Err(refusal.into()),
            };
        }
        let mut draft = self.draft(new).await?;
        draft.charged_to = self.rights.limited_user().map(str::to_owned);
        self.registry.register(subject, &draft).await
    }

    /// Gives the same refusal whether or not a version of somebody else's subject exists.
    async fn if_readable(&self, subject: &str, found: Result<Version, Error>) -> Result<Version, Error> {
        let Err(refusal) = self.rights.check_read(subject) else { return found };
        let references = self.references().await?;
        match found {
            Ok(found) if references.iter().any(|to| to.subject == subject && to.id == found.id) => Ok(found),
            Err(error @ Error::Unavailable(_)) => Err(error),
            _ => Err(refusal.into()),
        }
    }

    async fn own_ids(&self) -> Result<BTreeSet<u32>, Error> {
        let subjects = self.subjects().await?;
        Ok(subjects.into_iter().flat_map(|(_, versions)| versions).map(|version| version.id).collect())
    }

    /// Returns what the sender's subjects refer to, also indirectly.
    async fn references(&self) -> Result<&[Reference], Error> {
        if let Some(references) = self.references.get() {
            return Ok(references.as_slice());
        }
        let mut seen = self.own_ids().await?;
        let mut wanted = seen.clone();
        let mut references = Vec::new();
        while let Some(id) = wanted.pop_first() {
            let parsed = self.registry.cache.get(id).await?;
            for to in &parsed.stored.references {
                if seen.insert(to.id) {
                    wanted.insert(to.id);
                }
                references.push(to.clone());
            }
        }
        Ok(self.references.get_or_init(|| references).as_slice())
    }
}
