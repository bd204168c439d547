//! Small files with one checksummed record, which are replaced as a whole.

use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_storage::disk::Disk;
use tiebeam_wire::checksum::crc32c;
use tiebeam_wire::codec;

/// The version of the records on the disk.
const VERSION: u8 = 1;

/// Why a file doesn't hold a record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Damage {
    #[error("it is too short")]
    TooShort,
    #[error("its checksum is wrong")]
    Checksum,
    #[error(transparent)]
    Undecodable(codec::DecodeError),
}

/// Writes a record as `[version][record][crc32c: u32 le]`.
pub(crate) fn encode(record: &impl Serialize) -> Vec<u8> {
    let mut bytes = codec::encode(VERSION, record);
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes
}

pub(crate) fn decode<R: DeserializeOwned>(bytes: &[u8]) -> Result<R, Damage> {
    let (record, checksum) = bytes.split_last_chunk::<4>().ok_or(Damage::TooShort)?;
    if crc32c(record) != u32::from_le_bytes(*checksum) {
        return Err(Damage::Checksum);
    }
    codec::decode_any_size(VERSION, record).map_err(Damage::Undecodable)
}

pub(crate) fn read(path: &Path, disk: &dyn Disk) -> io::Result<Vec<u8>> {
    let file = disk.open(path)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// Writes a new file and renames it over the old one, so that a crash leaves one of the two intact.
pub(crate) fn replace(dir: &Path, name: &str, bytes: &[u8], disk: &dyn Disk) -> io::Result<()> {
    let new = dir.join(format!("{name}.new"));
    let file = disk.create(&new)?;
    file.write_at(bytes, 0)?;
    file.sync_data()?;
    disk.rename(&new, &dir.join(name))?;
    disk.sync_dir(dir)
}
