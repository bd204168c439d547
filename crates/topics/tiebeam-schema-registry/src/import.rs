//! Adds versions under the ids and numbers that they have in another registry.

use tiebeam_kv::{Compare, Txn};

use crate::error::Error;
use crate::ids::{IMPORTED_ID_MAX, last_id_after_import};
use crate::mode::Mode;
use crate::registry::{ATTEMPTS, Draft, NewSchema, Registry, check_room};
use crate::stored::{Key, Version};

/// What another registry says about a version.
#[derive(Clone, Copy)]
pub(crate) struct Imported {
    id: u32,
    version: Option<u32>,
    deleted: bool,
}

impl Imported {
    /// Returns none if the request leaves the id to the registry. Clients say so with 0 or -1.
    pub(crate) fn of(new: &NewSchema) -> Result<Option<Self>, Error> {
        let given = |number: Option<i32>| number.filter(|number| *number > 0).map(i32::unsigned_abs);
        let version = given(new.version);
        let deleted = new.deleted == Some(true);
        match given(new.id) {
            Some(id) if id > IMPORTED_ID_MAX => {
                Err(Error::InvalidRequest(format!("the id is {id}, the limit is {IMPORTED_ID_MAX}")))
            }
            Some(id) => Ok(Some(Self { id, version, deleted })),
            None if version.is_some() || deleted => {
                Err(Error::InvalidRequest("\"version\" and \"deleted\" need an \"id\" from 1".to_owned()))
            }
            None => Ok(None),
        }
    }

    /// Puts the version in its place among `versions`.
    fn insert(self, subject: &str, versions: &mut Vec<Version>) -> Result<Version, Error> {
        let same = versions.iter().rfind(|known| known.id == self.id).map(|known| known.version);
        let next = versions.last().map_or(1, |last| last.version + 1);
        let number = self.version.or(same).unwrap_or(next);
        let added = Version { version: number, id: self.id, deleted: self.deleted };
        match versions.binary_search_by_key(&number, |known| known.version) {
            Ok(index) if versions[index].id == self.id => versions[index] = added,
            Ok(index) => {
                let id = versions[index].id;
                return Err(Error::NotPermitted(format!("version {number} of {subject:?} already has the id {id}")));
            }
            Err(index) => {
                check_room(subject, versions)?;
                versions.insert(index, added);
            }
        }
        Ok(added)
    }
}

/// Adds a version without a check of its compatibility. Neither an id nor a version ever gets another schema.
pub(crate) async fn import(
    registry: &Registry,
    subject: &str,
    draft: &Draft,
    imported: Imported,
) -> Result<Version, Error> {
    registry.require_mode(subject, Mode::Import).await?;

    let kv = &registry.cache.kv;
    let id = imported.id;
    for _ in 0..ATTEMPTS {
        let (mut versions, revision) = registry.read(subject).await?;
        // A schema that is added after this read changes the revision of the last id.
        let (last_id, last_revision) = Key::LastId.get::<u32>(kv).await?;
        let is_taken = kv.get(&Key::Id(id).path()).await?.is_some();
        let mut ids = registry.ids(draft).await?;
        if is_taken && !ids.contains(&id) {
            return Err(Error::NotPermitted(format!("the id {id} already belongs to another schema")));
        }

        let added = imported.insert(subject, &mut versions)?;
        let mut txn = Txn::of(vec![Key::Subject(subject).put(&versions)]);
        txn.compare.push(Compare::changed(Key::Subject(subject).path(), revision));
        if !is_taken {
            let last_id = last_id_after_import(id, last_id.unwrap_or(0), last_revision, kv.epoch().await?);
            ids.push(id);
            txn.compare.push(Compare::changed(Key::LastId.path(), last_revision));
            txn.then.extend(draft.store(id));
            txn.then.push(Key::LastId.put(&last_id));
            txn.then.push(Key::Hash(&draft.hash).put(&ids[0]));
            if ids.len() > 1 {
                txn.then.push(Key::Duplicates(&draft.hash).put(&ids.split_off(1)));
            }
        }

        if registry.commit(&txn).await? {
            tracing::debug!(subject, version = added.version, id, "schema is imported");
            return Ok(added);
        }
        tracing::debug!(subject, "another change came before the import of a schema, trying again");
    }
    Err(Error::contended())
}
