//! Keeps a core's first epoch in a file, as a decimal number with a checksum. The core names it in each handshake, and
//! so needs it before its replica of `meta` is open.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tiebeam_wire::{GroupId, checksum};

use crate::data_dir::{self, FIRST_EPOCH_FILE};

/// Returns the first epoch of a node that starts with the logs of `groups`. Without any, the file is a leftover of
/// erased data, and is removed.
pub(crate) fn load(dir: &Path, groups: &[GroupId]) -> io::Result<Option<u64>> {
    let first = read(dir);
    if first.is_some() && groups.is_empty() {
        tracing::debug!(?first, "data of the recorded first epoch is gone, removing the record");
        fs::remove_file(dir.join(FIRST_EPOCH_FILE))?;
        return Ok(None);
    }
    Ok(first)
}

/// Stores `first` durably, unless the file has it.
pub(crate) async fn store(dir: PathBuf, first: u64) -> io::Result<()> {
    let write = move || {
        if read(&dir) == Some(first) {
            return Ok(());
        }
        data_dir::replace_file(&dir, FIRST_EPOCH_FILE, encode(first).as_bytes())
    };
    tiebeam_world::blocking_io(write).await
}

/// An unreadable file counts as none. It is only a copy, which the core writes again.
fn read(dir: &Path) -> Option<u64> {
    decode(&fs::read_to_string(dir.join(FIRST_EPOCH_FILE)).ok()?)
}

/// Without the checksum, a flipped bit would name another cluster.
pub(crate) fn encode(first: u64) -> String {
    format!("{first} {:08x}\n", checksum::crc32c(&first.to_le_bytes()))
}

/// Returns none if the text is damaged.
pub(crate) fn decode(text: &str) -> Option<u64> {
    let (number, _) = text.split_once(' ')?;
    let first = number.parse().ok()?;
    (encode(first) == text).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn file_with_a_flipped_bit_counts_as_none_and_is_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let intact = encode(258).into_bytes();
        for bit in 0..intact.len() * 8 {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            fs::write(dir.path().join(FIRST_EPOCH_FILE), bytes).unwrap();
            assert_eq!(read(dir.path()), None, "bit {bit}");
        }
        store(dir.path().to_owned(), 258).await.unwrap();
        assert_eq!(read(dir.path()), Some(258));
    }

    #[tokio::test]
    async fn first_epoch_is_kept_as_long_as_the_logs() {
        let dir = tempfile::tempdir().unwrap();
        store(dir.path().to_owned(), 258).await.unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("first-epoch")).unwrap(), "258 7653640c\n");
        assert_eq!(load(dir.path(), &[GroupId::META]).unwrap(), Some(258));
        assert_eq!(load(dir.path(), &[]).unwrap(), None);
        assert_eq!(load(dir.path(), &[GroupId::META]).unwrap(), None);
    }
}
