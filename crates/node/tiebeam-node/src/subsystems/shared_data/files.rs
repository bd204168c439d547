//! The files in which a core stores its shared data, one for each shard that was ever written.
//!
//! ```text
//! shared-data/NN           the version 1, the list of the shard's pieces, and a CRC-32C of both
//! shared-data/NN.damaged   a file whose checksum was wrong
//! ```

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use tiebeam_shared_data::host::{Loader, ShardFiles, ShardId, Snapshot, all_shards};
use tiebeam_storage::disk::Disk;
use tiebeam_wire::checksum::crc32c;
use tiebeam_wire::codec;
use tiebeam_world::lock;

use crate::data_dir;

const VERSION: u8 = 1;
const DAMAGED_SUFFIX: &str = ".damaged";

pub(super) struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Set once the directory exists durably. A cluster without shared data has none.
    has_dir: OnceLock<()>,
    damaged: Mutex<Vec<PathBuf>>,
}

impl Files {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self { disk, dir, has_dir: OnceLock::new(), damaged: Mutex::default() }
    }

    /// Returns the files that were set aside, at this start or an earlier one.
    pub(super) fn damaged(&self) -> Vec<PathBuf> {
        lock(&self.damaged).clone()
    }

    /// Gives all stored pieces to `loader`. A damaged file is set aside, since other nodes usually have its data.
    pub(super) fn load(&self, loader: Loader) -> io::Result<Loader> {
        let names = match self.disk.list(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(loader),
            names => names?,
        };
        let damaged_earlier = names.iter().filter(|name| name.ends_with(DAMAGED_SUFFIX));
        lock(&self.damaged).extend(damaged_earlier.map(|name| self.dir.join(name)));

        for id in all_shards().filter(|id| names.contains(&file_name(*id))) {
            let bytes = data_dir::read_bytes(&*self.disk, &self.dir.join(file_name(id)))?;
            let Some(content) = without_checksum(&bytes) else {
                self.set_aside(id)?;
                continue;
            };

            // A file with a right checksum that can't be read is from a later release, and must stay.
            let pieces: Vec<Bytes> = codec::decode_any_size(VERSION, content).map_err(io::Error::other)?;
            for piece in pieces {
                loader.merge(id, &piece).map_err(io::Error::other)?;
            }
        }
        Ok(loader)
    }

    fn set_aside(&self, id: ShardId) -> io::Result<()> {
        let name = file_name(id);
        let aside = self.dir.join(format!("{name}{DAMAGED_SUFFIX}"));
        self.disk.rename(&self.dir.join(name), &aside)?;
        tracing::error!(path = %aside.display(), "file of shared data is damaged, and was set aside");
        lock(&self.damaged).push(aside);
        Ok(())
    }

    fn create_dir(&self) -> io::Result<()> {
        self.disk.create_dir(&self.dir)?;
        self.dir.parent().map_or(Ok(()), |parent| self.disk.sync_dir(parent))
    }
}

impl ShardFiles for Files {
    fn write(&self, id: ShardId, shard: &Snapshot) -> io::Result<()> {
        if self.has_dir.get().is_none() {
            self.create_dir()?;
            self.has_dir.get_or_init(|| ());
        }
        let pieces: Vec<Bytes> = shard.pieces().collect();
        data_dir::replace_file_on(&*self.disk, &self.dir, &file_name(id), &encode(&pieces))
    }
}

fn file_name(id: ShardId) -> String {
    format!("{:02}", id.0)
}

fn encode(pieces: &[Bytes]) -> Vec<u8> {
    let mut bytes = codec::encode(VERSION, pieces);
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes
}

fn without_checksum(bytes: &[u8]) -> Option<&[u8]> {
    let (content, checksum) = bytes.split_last_chunk()?;
    (!content.is_empty() && crc32c(content) == u32::from_le_bytes(*checksum)).then_some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_golden_and_any_damage_is_noticed() {
        let file = encode(&[Bytes::from_static(b"ab"), Bytes::from_static(b"c")]);
        assert_eq!(file, *b"\x01\x02\x02ab\x01c\xcb\x09\x2f\xd1");
        assert_eq!(without_checksum(&file), Some(&file[..7]));

        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            assert_eq!((without_checksum(&flipped), without_checksum(&file[..at])), (None, None), "at {at}");
        }
    }
}
