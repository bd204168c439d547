//! Stores each archive in a topic of its own, with several records for each part.
//!
//! ```text
//! tiebeam/deployments/files/HASH/        the topic, the key of the encryption and the manifest, in JSON
//! tiebeam/deployments/files/HASH/INDEX   the offsets of the records of a part that is stored, in JSON
//! ```
//!
//! The first key is written before the topic is created, and deleted before it. So a topic that no key names is unused.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_kv::{Compare, Keys, Kv, KvError, Op, Pair, Revision, Test, Txn, TxnReply};
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::{NewTopic, Retention, TopicError};
use tiebeam_topics::internal::{InternalTopic, Owner};
use tiebeam_topics::settings::SettingChanges;
use tiebeam_topics::{Cursor, Offset, ReadError, ReadOptions, Topics};

use crate::cipher::{Cipher, TAG_BYTES};
use crate::manifest::{Manifest, PART_BYTES_MAX};
use crate::window::RequestWindow;

const PREFIX: &str = "tiebeam/deployments/files/";

/// A record that isn't committed within seconds is proposed again, which slows the cores down further. With this size,
/// that doesn't happen on the slowest link that replicas support. It is about 256 KiB.
const RECORD_BYTES: usize = (PART_BYTES_MAX + TAG_BYTES).div_ceil(8);

/// Has room for one full record only. A read fetches whole batches, so it would transfer a batch once for each record.
const BATCH_BYTES: usize = RECORD_BYTES + 1024;

/// The most records that a store reads at a time, and the most that it writes.
const RECORDS_IN_FLIGHT_MAX: usize = 16;

/// A record that takes longer shrinks the window, long before the timeouts of topics.
const RECORD_TARGET_TIME: Duration = Duration::from_secs(1);

/// The archives of a cluster, on any node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct FileStore {
    kv: Kv,
    topics: Topics,
    reads: Arc<RequestWindow>,
    writes: Arc<RequestWindow>,
}

/// An archive whose upload has at least begun.
#[derive(Debug)]
pub struct StoredArchive {
    head: Head,
    /// The key that holds `head`.
    pair: Pair,
    offsets: BTreeMap<usize, Vec<Offset>>,
    changed: Revision,
}

#[derive(Debug, Serialize, Deserialize)]
struct Head {
    topic: String,
    key: Cipher,
    parts: Manifest,
}

/// Why an archive can't be stored or read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FilesError {
    /// The archive with this hash, or a part of it, isn't stored.
    #[error("the cluster lacks the files {0:?}; hint: upload them with tiebeam deploy apply and files.path")]
    Missing(String),
    /// The bytes that were offered for this index don't match the manifest.
    #[error("part {0} doesn't have the hash that was announced, or is larger than 2 MiB")]
    WrongPart(usize),
    /// The keys or the topic failed. Trying again can help.
    #[error("the files of deployments can't be read or written")]
    Unavailable(#[source] Box<dyn Error + Send + Sync>),
}

impl From<KvError> for FilesError {
    fn from(error: KvError) -> Self {
        unavailable(error)
    }
}

impl FileStore {
    /// Makes the store of a node. It may be written from cluster version 4 on.
    #[must_use]
    pub fn new(kv: &Kv, topics: &Topics) -> Self {
        let window = || Arc::new(RequestWindow::new(RECORDS_IN_FLIGHT_MAX, RECORD_TARGET_TIME));
        Self { kv: kv.clone(), topics: topics.acting_for(Owner::Deployments), reads: window(), writes: window() }
    }

    /// Begins or continues an upload, and returns the indexes of the parts that are still missing.
    pub async fn prepare(&self, manifest: &Manifest) -> Result<Vec<usize>, FilesError> {
        let sha256 = manifest.sha256();
        let head = Head {
            topic: format!("{}{:016x}", InternalTopic::FILES_PREFIX, tiebeam_world::random()),
            key: Cipher::generate().ok_or_else(|| unavailable("the system provides no random numbers"))?,
            parts: manifest.clone(),
        };
        let head = serde_json::to_vec(&head).map_err(unavailable)?;
        commit(&self.kv, &Txn::put_if(key(&sha256)?, Revision(0), head)).await?;

        let mut archive = touch(&self.kv, &sha256).await?;
        if self.topics.find_latest(&archive.head.topic).await.is_err() {
            let name = archive.head.topic.clone();
            let topic = NewTopic { name, partitions: 1, replicas: None, retention: Retention::default() };
            let settings = SettingChanges::new().set("max.message.bytes", BATCH_BYTES);
            self.topics.admin().create_internal(topic, settings).await.map_err(unavailable)?;
        }

        if self.has_lost_parts(&archive).await? {
            let key = &archive.pair.key;
            self.kv.delete(Keys::Range(format!("{key}0"), format!("{key}~"))).await?;
            archive.offsets.clear();
        }
        Ok(archive.missing())
    }

    /// Stores a part of a [prepared](Self::prepare) archive on a majority of its replicas, unless it is there.
    pub async fn write(&self, sha256: &str, index: usize, part: Bytes) -> Result<(), FilesError> {
        let StoredArchive { head: Head { topic, key, parts }, pair, offsets, .. } = self.get(sha256).await?;
        let encrypted =
            tiebeam_world::blocking(move || parts.has_part(index, &part).then(|| key.encrypt(index, &part)));
        let encrypted = encrypted.await.map_err(unavailable)?.ok_or(FilesError::WrongPart(index))?;
        if offsets.contains_key(&index) {
            return Ok(());
        }

        let writes = split(encrypted.into()).into_iter().map(|record| self.write_record(&topic, record)).collect();
        let written = self.writes.run_all(writes).await?;

        let put = Op::put(format!("{}{index}", pair.key), serde_json::to_vec(&written).map_err(unavailable)?);
        if commit(&self.kv, &unless_deleted(&pair, put)).await? { Ok(()) } else { Err(missing(sha256)) }
    }

    /// Makes sure that an archive is complete, and counts as a [change](StoredArchive::changed) of it.
    pub async fn reserve(kv: &Kv, sha256: &str) -> Result<(), FilesError> {
        if touch(kv, sha256).await?.missing().is_empty() { Ok(()) } else { Err(missing(sha256)) }
    }

    /// Checks that an archive is complete, and that its topic still has the records.
    pub async fn check_complete(&self, sha256: &str) -> Result<(), FilesError> {
        let archive = self.get(sha256).await?;
        if !archive.missing().is_empty() || self.has_lost_parts(&archive).await? {
            return Err(missing(sha256));
        }
        Ok(())
    }

    /// Returns the prefix of the keys that describe the archive with this hash; none if it is no hash.
    #[must_use]
    pub fn keys_of(sha256: &str) -> Option<String> {
        key(sha256).ok()
    }

    /// Looks an archive up.
    pub async fn get(&self, sha256: &str) -> Result<StoredArchive, FilesError> {
        look_up(&self.kv, sha256).await
    }

    /// Reads a part, and checks it against the manifest.
    pub async fn read(&self, archive: &StoredArchive, index: usize) -> Result<Bytes, FilesError> {
        let lost = || missing(&archive.manifest().sha256());
        let offsets = archive.offsets.get(&index).ok_or_else(lost)?;
        let reads = offsets.iter().map(|offset| self.read_record(archive, *offset)).collect();
        let encrypted = self.reads.run_all(reads).await?.concat();

        let key = archive.head.key.clone();
        let manifest = archive.manifest().clone();
        let decrypt = move || key.decrypt(index, encrypted).filter(|part| manifest.has_part(index, part));
        tiebeam_world::blocking(decrypt).await.map_err(unavailable)?.map(Bytes::from).ok_or_else(lost)
    }

    /// Returns all archives.
    pub async fn list(&self) -> Result<Vec<StoredArchive>, FilesError> {
        decode(self.kv.list(PREFIX).await?)
    }

    /// Deletes the keys of an archive, unless it was prepared or reserved since it was looked up.
    pub async fn delete(&self, archive: &StoredArchive) -> Result<(), FilesError> {
        let Pair { key, revision, .. } = &archive.pair;
        let compare = vec![Compare::changed(key, *revision)];
        commit(&self.kv, &Txn { compare, ..Txn::of(vec![Op::Delete(Keys::Prefix(key.clone()))]) }).await.map(drop)
    }

    /// Deletes the topics of the archives that were deleted.
    pub async fn delete_unused_topics(&self) -> Result<(), FilesError> {
        let mut topics = self.topics.admin().list().await.map_err(unavailable)?;
        topics.retain(|topic| InternalTopic::of(&topic.name) == Some(InternalTopic::Files));
        // Read after the topics, so that it has the key of each new one.
        let archives = self.list().await?;
        topics.retain(|topic| archives.iter().all(|archive| archive.head.topic != topic.name));
        for topic in topics {
            self.topics.delete(&topic.name).await.map_err(unavailable)?;
        }
        Ok(())
    }

    async fn write_record(&self, topic: &str, record: Record) -> Result<Offset, FilesError> {
        let position = self.topics.publish(topic, record).await.map_err(unavailable)?;
        Ok(position.offset)
    }

    async fn read_record(&self, archive: &StoredArchive, offset: Offset) -> Result<Bytes, FilesError> {
        let lost = || missing(&archive.manifest().sha256());
        let options = ReadOptions { records_max: 1, bytes_max: RECORD_BYTES, ..ReadOptions::default() };
        let cursor = Cursor(BTreeMap::from([(0, offset)]));
        let mut page = match self.topics.read(&archive.head.topic, &cursor, &options).await {
            Err(ReadError::Topic(TopicError::NotFound(_))) => return Err(lost()),
            page => page.map_err(unavailable)?,
        };
        page.records.pop().and_then(|(_, record)| record.value).ok_or_else(lost)
    }

    /// A recovery from a lost majority may keep the keys, but not the records.
    async fn has_lost_parts(&self, archive: &StoredArchive) -> Result<bool, FilesError> {
        let Some((index, _)) = archive.offsets.iter().max_by_key(|(_, offsets)| offsets.iter().max().copied()) else {
            return Ok(false);
        };
        match self.read(archive, *index).await {
            Ok(_) => Ok(false),
            Err(FilesError::Missing(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

impl StoredArchive {
    /// Returns the hashes of all its parts, stored or not.
    #[must_use]
    pub const fn manifest(&self) -> &Manifest {
        &self.head.parts
    }

    /// Returns the revision at which it was last prepared, written or reserved.
    #[must_use]
    pub const fn changed(&self) -> Revision {
        self.changed
    }

    fn missing(&self) -> Vec<usize> {
        (0..self.manifest().parts().len()).filter(|index| !self.offsets.contains_key(index)).collect()
    }
}

fn split(encrypted: Bytes) -> Vec<Record> {
    encrypted.chunks(RECORD_BYTES).map(|value| Record::new(encrypted.slice_ref(value))).collect()
}

fn key(sha256: &str) -> Result<String, FilesError> {
    if Manifest::is_hash(sha256) { Ok(format!("{PREFIX}{sha256}/")) } else { Err(missing(sha256)) }
}

async fn look_up(kv: &Kv, sha256: &str) -> Result<StoredArchive, FilesError> {
    decode(kv.list(&key(sha256)?).await?)?.pop().ok_or_else(|| missing(sha256))
}

/// Writes the head again, so that a deletion which has already read it fails.
async fn touch(kv: &Kv, sha256: &str) -> Result<StoredArchive, FilesError> {
    let archive = look_up(kv, sha256).await?;
    let put = Op::put(&archive.pair.key, archive.pair.value.clone());
    if commit(kv, &unless_deleted(&archive.pair, put)).await? { Ok(archive) } else { Err(missing(sha256)) }
}

fn unless_deleted(head: &Pair, op: Op) -> Txn {
    Txn { compare: vec![Compare { key: head.key.clone(), test: Test::Created(head.created) }], ..Txn::of(vec![op]) }
}

/// Returns whether the comparisons held.
async fn commit(kv: &Kv, txn: &Txn) -> Result<bool, FilesError> {
    Ok(matches!(kv.txn(txn).await?, TxnReply::Done(_)))
}

/// Decodes keys in their order, in which each head precedes its parts.
fn decode(pairs: Vec<Pair>) -> Result<Vec<StoredArchive>, FilesError> {
    let mut archives: Vec<StoredArchive> = Vec::new();
    for pair in pairs {
        let damaged = || unavailable(format!("key {} can't be decoded", pair.key));
        if let Some(archive) = archives.last_mut()
            && let Some(index) = pair.key.strip_prefix(&archive.pair.key)
        {
            let offsets: Vec<Offset> = serde_json::from_slice(&pair.value).map_err(|_| damaged())?;
            archive.offsets.insert(index.parse().map_err(|_| damaged())?, offsets);
            archive.changed = archive.changed.max(pair.revision);
            continue;
        }
        let head = serde_json::from_slice(&pair.value).map_err(|_| damaged())?;
        archives.push(StoredArchive { head, changed: pair.revision, pair, offsets: BTreeMap::new() });
    }
    Ok(archives)
}

fn missing(sha256: &str) -> FilesError {
    FilesError::Missing(sha256.to_owned())
}

pub(crate) fn unavailable(error: impl Into<Box<dyn Error + Send + Sync>>) -> FilesError {
    FilesError::Unavailable(error.into())
}

#[cfg(test)]
mod tests {
    use tiebeam_topics::batch::{BatchBuilder, PushError};

    use super::*;

    #[test]
    fn each_record_of_a_full_part_fills_a_batch() {
        let encrypted = Cipher::generate().unwrap().encrypt(0, &vec![0; PART_BYTES_MAX]);
        let records = split(encrypted.into());
        assert_eq!(records.len(), 8);
        for record in records {
            let mut batch = BatchBuilder::large(BATCH_BYTES, 100);
            assert_eq!(batch.push(&record), Ok(()));
            assert_eq!(batch.push(&record), Err(PushError::Full));
        }
    }

    #[test]
    fn keys_are_golden() {
        let hash = "a".repeat(64);
        let secret = ["7"; 32].join(",");
        let head = format!(r#"{{"topic":"tiebeam:files:01","key":[{secret}],"parts":["{hash}","{hash}"]}}"#);
        let pair = |suffix: &str, value: &str, revision| Pair {
            key: format!("tiebeam/deployments/files/{hash}/{suffix}"),
            value: value.to_owned().into(),
            revision: Revision(revision),
            created: Revision(revision),
            lease: None,
        };
        let archive = decode(vec![pair("", &head, 3), pair("1", "[12,14]", 5)]).unwrap().remove(0);
        assert_eq!(key(&hash).unwrap(), archive.pair.key);
        assert_eq!(serde_json::to_string(&archive.head).unwrap(), head);
        assert_eq!((archive.missing(), archive.changed()), (vec![0], Revision(5)));
        assert_eq!(serde_json::to_string(&archive.offsets[&1]).unwrap(), "[12,14]");
    }
}
