//! The keys of the registry. All values are JSON.
//!
//! | Key below `tiebeam/schemas/` | Value |
//! |---|---|
//! | `ids/ID` | a [`StoredSchema`] |
//! | `hashes/HASH` | the id of the schema with this hash |
//! | `duplicates/HASH` | a list of further ids under which that schema was imported |
//! | `referenced/VERSION/SUBJECT` | `true` if a schema refers to this version |
//! | `last-id` | the highest id |
//! | `subjects/SUBJECT` | a list of [`Version`], the oldest first |
//! | `compatibility/SUBJECT` | the name of a level; without a subject, the default |
//! | `mode/SUBJECT` | the name of a mode; without a subject, the default |
//! | `usage/USER` | the bytes that a user has registered by ACLs alone |

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tiebeam_api::SCHEMAS_PREFIX;
use tiebeam_kv::{Kv, Op, Pair, Revision};

use crate::error::Error;

/// The longest name of a subject, in bytes. A longer one is refused.
const SUBJECT_BYTES_MAX: usize = 500;

/// A schema as it was first registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredSchema {
    pub(crate) format: String,
    pub(crate) text: String,
    pub(crate) references: Vec<Reference>,
}

/// A schema that another one imports by `name`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: u32,
    pub(crate) id: u32,
}

/// A version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) version: u32,
    pub(crate) id: u32,
    pub(crate) deleted: bool,
}

/// Names a key.
#[derive(Clone, Copy)]
pub(crate) enum Key<'a> {
    Id(u32),
    Hash(&'a str),
    Duplicates(&'a str),
    Referenced(&'a str, u32),
    LastId,
    Subject(&'a str),
    Compatibility(&'a str),
    Mode(&'a str),
    Usage(&'a str),
}

impl StoredSchema {
    /// Returns what equal schemas have in common, whatever their layout and their comments.
    pub(crate) fn hash(&self, canonical: &str) -> String {
        let mut references: Vec<_> = self.references.iter().map(|to| (&to.name, to.id)).collect();
        references.sort();
        hex::encode(Sha256::digest(encode(&(&self.format, canonical, references))))
    }
}

impl Key<'_> {
    pub(crate) fn path(self) -> String {
        match self {
            Self::Id(id) => format!("{SCHEMAS_PREFIX}ids/{id}"),
            Self::Hash(hash) => format!("{SCHEMAS_PREFIX}hashes/{hash}"),
            Self::Duplicates(hash) => format!("{SCHEMAS_PREFIX}duplicates/{hash}"),
            Self::Referenced(subject, version) => format!("{SCHEMAS_PREFIX}referenced/{version}/{subject}"),
            Self::LastId => format!("{SCHEMAS_PREFIX}last-id"),
            Self::Subject(subject) => format!("{SCHEMAS_PREFIX}subjects/{subject}"),
            Self::Compatibility(subject) => format!("{SCHEMAS_PREFIX}compatibility/{subject}"),
            Self::Mode(subject) => format!("{SCHEMAS_PREFIX}mode/{subject}"),
            Self::Usage(user) => format!("{SCHEMAS_PREFIX}usage/{user}"),
        }
    }

    /// Returns the value with its revision, which is 0 if there is none.
    pub(crate) async fn get<T: DeserializeOwned>(self, kv: &Kv) -> Result<(Option<T>, Revision), Error> {
        if let Self::Subject(subject) | Self::Compatibility(subject) | Self::Mode(subject) = self {
            check_subject(subject)?;
        }
        match kv.get(&self.path()).await? {
            Some(pair) => Ok((Some(decode(&pair)?), pair.revision)),
            None => Ok((None, Revision(0))),
        }
    }

    pub(crate) fn put(self, value: &impl Serialize) -> Op {
        Op::put(self.path(), encode(value))
    }
}

pub(crate) fn check_subject(subject: &str) -> Result<(), Error> {
    if subject.starts_with(":.") {
        return Err(Error::InvalidSubject("contexts are not supported".to_owned()));
    }
    if subject.len() > SUBJECT_BYTES_MAX || subject.contains(char::is_control) {
        let reason = format!("a subject has at most {SUBJECT_BYTES_MAX} bytes, and no control characters");
        return Err(Error::InvalidSubject(reason));
    }
    Ok(())
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the values have no maps")
}

pub(crate) fn decode<T: DeserializeOwned>(pair: &Pair) -> Result<T, Error> {
    serde_json::from_slice(&pair.value).map_err(|error| Error::Unavailable(format!("key {}: {error}", pair.key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must read these keys and bytes, from the key store and from backups.
    #[test]
    fn encoding_matches_golden_bytes() {
        let references = vec![Reference { name: "a".into(), subject: "b".into(), version: 2, id: 3 }];
        let schema = StoredSchema { format: "JSON".into(), text: "{ }".into(), references };
        let golden = r#"{"format":"JSON","text":"{ }","references":[{"name":"a","subject":"b","version":2,"id":3}]}"#;
        assert_eq!(Key::Id(7).put(&schema), Op::put("tiebeam/schemas/ids/7", golden));
        assert_eq!(serde_json::from_str::<StoredSchema>(golden).unwrap(), schema);
        assert_eq!(schema.hash("{}"), hex::encode(Sha256::digest(r#"["JSON","{}",[["a",3]]]"#)));
        let versions = Key::Subject("t-value").put(&[Version { version: 1, id: 7, deleted: false }]);
        assert_eq!(versions, Op::put("tiebeam/schemas/subjects/t-value", r#"[{"version":1,"id":7,"deleted":false}]"#));
        assert_eq!(Key::Duplicates("ab").put(&[8, 9]), Op::put("tiebeam/schemas/duplicates/ab", "[8,9]"));
        assert_eq!(Key::Usage("shop").put(&9), Op::put("tiebeam/schemas/usage/shop", "9"));
        let others = [Key::Hash("ab"), Key::Referenced("b", 2), Key::LastId, Key::Compatibility("")].map(Key::path);
        let names = ["hashes/ab", "referenced/2/b", "last-id", "compatibility/"];
        assert_eq!(others, names.map(|name| format!("tiebeam/schemas/{name}")));
    }
}
