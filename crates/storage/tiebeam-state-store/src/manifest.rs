//! The list of a store's files, as a snapshot has it.
//!
//! ```text
//! ["\xffTBROWS\x01"][length of the manifest: u32 LE][manifest][the state that isn't in rows]
//! ```

use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

const VERSION: u8 = 1;

/// The files of a store, the newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest(pub Vec<FileInfo>);

/// Names a file and its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileInfo {
    /// A random number. A file keeps it when another replica copies it.
    pub id: u64,
    /// The length of the whole file. A copy is complete when it has that many bytes.
    pub bytes: u64,
    /// The CRC-32C of all its bytes.
    pub checksum: u32,
}

impl Manifest {
    /// The first bytes of a snapshot that has a manifest.
    const MAGIC: [u8; 8] = *b"\xffTBROWS\x01";

    /// Returns a snapshot of these files and of `head`, the rest of the state.
    #[must_use]
    pub fn with_head(&self, head: &[u8]) -> Vec<u8> {
        let manifest = codec::encode(VERSION, self);
        [&Self::MAGIC, &(manifest.len() as u32).to_le_bytes()[..], &manifest, head].concat()
    }

    /// Returns the manifest and the head of `snapshot`, or `None` if it contains the whole state itself.
    ///
    /// # Errors
    /// [`DecodeError`] if the manifest can't be read.
    pub fn split(snapshot: &[u8]) -> Result<Option<(Self, &[u8])>, DecodeError> {
        let Some(rest) = snapshot.strip_prefix(&Self::MAGIC) else { return Ok(None) };
        let (length, rest) = rest.split_first_chunk().ok_or(DecodeError::Empty)?;
        let (manifest, head) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or(DecodeError::Empty)?;
        Ok(Some((codec::decode(VERSION, manifest)?, head)))
    }
}
