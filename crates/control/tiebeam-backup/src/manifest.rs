//! The manifest of a backup.
//!
//! ```text
//! "TBBACKUP" | version: u8 | length of the summary: u32 LE | summary | SHA-256 of all before
//!            | contents, as one zstd frame | SHA-256 of all before
//! ```
//!
//! Summary and contents are encoded with [`tiebeam_wire::codec`]. A list of backups reads only the first line.
//!
//! An encrypted manifest has version 2, and an [`Envelope`] in the place of the contents.

use std::collections::BTreeMap;
use std::io::Read as _;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_subsystem::backup::{BackupError, PIECE_BYTES_MAX};
use tiebeam_wire::codec;

use crate::blob::{self, Blob, Hash, PackId};
use crate::keys::{KeyId, Keys};

const MAGIC: &[u8; 8] = b"TBBACKUP";
const VERSION: u8 = 1;
const ENCRYPTED_VERSION: u8 = 2;
/// The summary and its hash end within this many bytes.
pub(crate) const HEAD_BYTES_MAX: usize = 16 * 1024;
/// The largest contents before compression: about five million pieces. A backup with more fails.
const CONTENTS_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The pieces of one source, by name.
pub(crate) type Pieces = BTreeMap<String, Blob>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) summary: Summary,
    pub(crate) contents: Contents,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Tells apart clusters that share a repository, even if they have the same name.
    pub(crate) cluster_id: u64,
    pub(crate) cluster_version: u32,
    /// Orders the backups of one cluster, whatever its clocks do.
    pub(crate) sequence: u64,
    pub(crate) started_ms: i64,
    pub(crate) finished_ms: i64,
    /// The size of all pieces, before compression.
    pub(crate) bytes: u64,
    /// The size of the packs that this backup has added.
    pub(crate) sent_bytes: u64,
    /// What the sources have counted, by unit.
    pub(crate) counts: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contents {
    /// The size of each pack that holds a piece.
    pub(crate) packs: BTreeMap<PackId, u64>,
    pub(crate) sources: BTreeMap<String, Pieces>,
}

/// The part of an encrypted manifest that follows its summary.
#[derive(Serialize, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) key: KeyId,
    /// Readable without the key, so that every cluster's retention leaves these packs.
    pub(crate) packs: BTreeMap<PackId, u64>,
    /// The whole manifest of version 1, as a file of age.
    encrypted: Bytes,
}

impl Envelope {
    /// Returns the key of a manifest of which only the beginning was read; none if it isn't encrypted, or is damaged.
    pub(crate) fn key_in_head(id: &str, head: &[u8]) -> Option<KeyId> {
        let (_, start) = Summary::decode(id, head).ok()?;
        if head[MAGIC.len()] != ENCRYPTED_VERSION {
            return None;
        }
        // The key is the first field, and follows the byte of the version.
        codec::decode(VERSION, head.get(start..=start + size_of::<KeyId>())?).ok()
    }

    /// Returns the envelope in the manifest of the backup `id`; none if that isn't encrypted.
    pub(crate) fn decode(id: &str, bytes: &[u8]) -> Result<Option<Self>, BackupError> {
        let (_, head_bytes) = Summary::decode(id, bytes)?;
        if bytes[MAGIC.len()] != ENCRYPTED_VERSION {
            return Ok(None);
        }
        let encoded = without_hash(bytes).and_then(|bytes| bytes.get(head_bytes..)).ok_or_else(|| damaged(id))?;
        codec::decode_any_size(VERSION, encoded).map(Some).map_err(|_| damaged(id))
    }
}

impl Contents {
    /// Returns the blob of each piece. Pieces with equal content repeat it.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Blob> {
        self.sources.values().flat_map(BTreeMap::values)
    }

    /// Returns the blobs in each pack, by offset.
    pub(crate) fn by_pack(&self) -> BTreeMap<PackId, BTreeMap<u32, Blob>> {
        let mut packs: BTreeMap<PackId, BTreeMap<u32, Blob>> = BTreeMap::new();
        for blob in self.blobs() {
            packs.entry(blob.pack).or_default().insert(blob.offset, *blob);
        }
        packs
    }
}

impl Manifest {
    /// Returns the stored form, which is encrypted if there is a current key.
    pub(crate) fn seal(&self, keys: &Keys) -> Result<Vec<u8>, BackupError> {
        let plain = self.encode()?;
        let Some(key) = keys.current_id() else { return Ok(plain) };
        let envelope = Envelope { key, packs: self.contents.packs.clone(), encrypted: keys.encrypt(plain)?.into() };
        let mut bytes = self.summary.encode(ENCRYPTED_VERSION);
        bytes.extend(codec::encode(VERSION, &envelope));
        bytes.extend(blob::hash(&bytes));
        Ok(bytes)
    }

    /// Reads the stored form of the manifest of the backup `id`.
    pub(crate) fn open(id: &str, bytes: &[u8], keys: &Keys) -> Result<Self, BackupError> {
        let Some(envelope) = Envelope::decode(id, bytes)? else { return Self::decode(id, bytes) };
        keys.require(envelope.key, id)?;
        Self::decode(id, &keys.decrypt(&envelope.encrypted).ok_or_else(|| damaged(id))?)
    }

    /// Returns the packs that a stored manifest lists. It needs no key.
    pub(crate) fn packs(id: &str, bytes: &[u8]) -> Result<BTreeMap<PackId, u64>, BackupError> {
        match Envelope::decode(id, bytes)? {
            Some(envelope) => Ok(envelope.packs),
            None => Ok(Self::decode(id, bytes)?.contents.packs),
        }
    }

    fn encode(&self) -> Result<Vec<u8>, BackupError> {
        let contents = codec::encode(VERSION, &self.contents);
        let mut bytes = self.summary.encode(VERSION);
        if bytes.len() > HEAD_BYTES_MAX || contents.len() > CONTENTS_BYTES_MAX {
            let reason = format!("backup has too many pieces: their list exceeds {CONTENTS_BYTES_MAX} bytes");
            return Err(BackupError::Refused(reason));
        }
        bytes.extend(blob::compress(&contents)?);
        bytes.extend(blob::hash(&bytes));
        Ok(bytes)
    }

    fn decode(id: &str, bytes: &[u8]) -> Result<Self, BackupError> {
        let (summary, head_bytes) = Summary::decode(id, bytes)?;
        let contents = without_hash(bytes).and_then(|bytes| decode_contents(bytes.get(head_bytes..)?));
        Ok(Self { summary, contents: contents.ok_or_else(|| damaged(id))? })
    }
}

impl Summary {
    fn encode(&self, version: u8) -> Vec<u8> {
        let summary = codec::encode(VERSION, self);
        let mut bytes = [MAGIC.as_slice(), &[version], &(summary.len() as u32).to_le_bytes(), &summary].concat();
        bytes.extend(blob::hash(&bytes));
        bytes
    }

    /// Decodes the beginning of the manifest of the backup `id`. Also returns where the contents begin.
    pub(crate) fn decode(id: &str, bytes: &[u8]) -> Result<(Self, usize), BackupError> {
        let head = || {
            let (&[version, a, b, c, d], _) = bytes.strip_prefix(MAGIC)?.split_first_chunk::<5>()?;
            let start = MAGIC.len() + 5;
            let end = start + u32::from_le_bytes([a, b, c, d]) as usize + size_of::<Hash>();
            Some((version, &without_hash(bytes.get(..end)?)?[start..], end))
        };
        match head().ok_or_else(|| damaged(id))? {
            (VERSION | ENCRYPTED_VERSION, summary, end) => {
                Ok((codec::decode(VERSION, summary).map_err(|_| damaged(id))?, end))
            }
            (version, ..) => Err(BackupError::Refused(format!(
                "backup {id} has format {version}, but this program reads formats up to {ENCRYPTED_VERSION}; hint: \
                 use a newer release"
            ))),
        }
    }
}

/// Checks the hash at the end, and returns what is before it.
fn without_hash(bytes: &[u8]) -> Option<&[u8]> {
    let (before, hash) = bytes.split_last_chunk::<32>()?;
    (blob::hash(before) == *hash).then_some(before)
}

fn decode_contents(frame: &[u8]) -> Option<Contents> {
    let mut encoded = Vec::new();
    zstd::Decoder::new(frame).ok()?.take(CONTENTS_BYTES_MAX as u64).read_to_end(&mut encoded).ok()?;
    let contents: Contents = codec::decode_any_size(VERSION, &encoded).ok()?;
    let fits = |blob: &Blob| {
        let is_in_pack = contents.packs.get(&blob.pack).is_some_and(|bytes| blob.range().end <= *bytes);
        is_in_pack && blob.bytes as usize <= PIECE_BYTES_MAX
    };
    let is_valid = contents.blobs().all(fits);
    is_valid.then_some(contents)
}

fn damaged(id: &str) -> BackupError {
    BackupError::Damaged(format!(
        "manifest of backup {id} is damaged or incomplete; hint: use another backup, and remove backups/{id} from the \
         repository"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACK: &str = "28b52ffd200529000068656c6c6f";
    const MANIFEST: &str = "\
        54424241434b5550011300000001090302fbd007fba00f050e01046b65797301ec7ddb66836a1fe9ccdf8fde9f923f18c7bd\
        acc020bd28e28cc84afbcf90de0228b52ffd2038c10100010107010e01046b6579730101612cf24dba5fb0a30e26e83b2ac5\
        b9e29e1b161e5c1fa7425e73043362938b9824050701000efc6220c74ff25d91013e7f020cd02eccfa819bba7af0ae75637d\
        e4fa4b8d91e73f26a3271f";

    fn manifest() -> Manifest {
        let pack = PackId { writer: 7, number: 1 };
        let frame = hex::decode(PACK).unwrap();
        let hash = blob::hash(b"hello");
        let frame_checksum = crc32c::crc32c(&frame);
        let blob = Blob { hash, bytes: 5, pack, offset: 0, frame_bytes: 14, frame_checksum };
        let summary = Summary {
            cluster_id: 9,
            cluster_version: 3,
            sequence: 2,
            started_ms: 1_000,
            finished_ms: 2_000,
            bytes: 5,
            sent_bytes: 14,
            counts: [("keys".to_owned(), 1)].into(),
        };
        let sources = [("keys".to_owned(), [("a".to_owned(), blob)].into())].into();
        Manifest { summary, contents: Contents { packs: [(pack, 14)].into(), sources } }
    }

    /// What is written isn't compared with them, because another release of zstd may compress differently.
    #[test]
    fn golden_bytes_are_read() {
        assert_eq!(Manifest::decode("a", &manifest().encode().unwrap()), Ok(manifest()));
        assert_eq!(Manifest::decode("a", &hex::decode(MANIFEST).unwrap()), Ok(manifest()));
        let blob = manifest().contents.sources["keys"]["a"];
        assert_eq!(blob.unpack(&hex::decode(PACK).unwrap(), &Keys::default()).unwrap(), "hello");
        assert_eq!(blob.pack.to_string(), "0000000000000007-00000001");
    }

    #[test]
    fn each_flipped_bit_and_each_truncation_is_noticed() {
        let flips = |bytes: Vec<u8>| {
            (0..bytes.len() * 8).map(move |bit| {
                let mut flipped = bytes.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                flipped
            })
        };
        let bytes = manifest().encode().unwrap();
        for bad in flips(bytes.clone()).chain((0..bytes.len()).map(|end| bytes[..end].to_vec())) {
            assert_eq!(Manifest::decode("a", &bad), Err(damaged("a")));
        }
        let blob = manifest().contents.sources["keys"]["a"];
        assert!(flips(hex::decode(PACK).unwrap()).all(|bad| blob.unpack(&bad, &Keys::default()).is_none()));
    }

    #[test]
    fn newer_format_is_refused_and_a_piece_outside_its_pack_is_damage() {
        let mut newer = b"TBBACKUP\x03\0\0\0\0".to_vec();
        newer.extend(blob::hash(&newer));
        assert!(matches!(Manifest::decode("a", &newer), Err(BackupError::Refused(_))));
        let mut wrong = manifest();
        wrong.contents.packs.values_mut().for_each(|bytes| *bytes -= 1);
        assert_eq!(Manifest::decode("a", &wrong.encode().unwrap()), Err(damaged("a")));
    }
}
