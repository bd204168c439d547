use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::{fmt, io};

use tiebeam_world::{lock, read_lock, write_lock};

use super::{Disk, DiskFile, DiskLock, Space};

/// A file grows by chunks of this size, so that it is never copied as a whole and takes little more than its length.
const CHUNK_BYTES: usize = 64 * 1024;

/// A file system of limited size in the memory of this process. Nothing on it is durable.
///
/// Directories exist implicitly. A removed file takes space until its last handle is dropped.
#[derive(Debug)]
pub struct MemoryDisk {
    files: Mutex<BTreeMap<PathBuf, Arc<MemoryFile>>>,
    total_bytes: u64,
    free_bytes: Arc<AtomicU64>,
}

impl MemoryDisk {
    /// Returns an empty disk. A write beyond `bytes_max` in all files fails with [`io::ErrorKind::StorageFull`].
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        Self { files: Mutex::default(), total_bytes: bytes_max, free_bytes: Arc::new(AtomicU64::new(bytes_max)) }
    }
}

impl Disk for MemoryDisk {
    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = Arc::new(MemoryFile { chunks: RwLock::default(), free_bytes: Arc::clone(&self.free_bytes) });
        lock(&self.files).insert(path.to_owned(), Arc::clone(&file));
        Ok(file)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = lock(&self.files).get(path).cloned().ok_or(io::ErrorKind::NotFound)?;
        Ok(file)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = lock(&self.files);
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let removed = lock(&self.files).remove(path);
        removed.map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let files = lock(&self.files);
        let below = files.range(path.to_owned()..).map_while(|(file, _)| file.strip_prefix(path).ok());
        let names: BTreeSet<_> = below.filter_map(|below| below.iter().next()).collect();
        Ok(names.into_iter().map(|name| name.to_string_lossy().into_owned()).collect())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn space(&self, _: &Path) -> io::Result<Space> {
        Ok(Space { total_bytes: self.total_bytes, free_bytes: self.free_bytes.load(Ordering::Relaxed) })
    }

    fn lock(&self, _: &Path) -> io::Result<Box<dyn DiskLock>> {
        Ok(Box::new(Unshared))
    }
}

/// The lock on a disk that no other process can reach.
#[derive(Debug)]
struct Unshared;

impl DiskLock for Unshared {}

struct MemoryFile {
    /// All but the last have [`CHUNK_BYTES`].
    chunks: RwLock<Vec<Vec<u8>>>,
    /// The free space of the disk.
    free_bytes: Arc<AtomicU64>,
}

impl MemoryFile {
    fn resize(&self, chunks: &mut Vec<Vec<u8>>, len: u64) -> io::Result<()> {
        let before = length(chunks);
        let bytes = usize::try_from(len).map_err(io::Error::other)?;
        let take = |free: u64| (free + before).checked_sub(len);
        self.free_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, take).or(Err(io::ErrorKind::StorageFull))?;
        chunks.resize_with(bytes.div_ceil(CHUNK_BYTES), Vec::new);
        for (number, chunk) in chunks.iter_mut().enumerate().skip(before.min(len) as usize / CHUNK_BYTES) {
            let size = CHUNK_BYTES.min(bytes - number * CHUNK_BYTES);
            chunk.reserve_exact(size.next_power_of_two().saturating_sub(chunk.len()));
            chunk.resize(size, 0);
        }
        Ok(())
    }

    fn extend(&self, chunks: &mut Vec<Vec<u8>>, len: u64) -> io::Result<()> {
        if len > length(chunks) { self.resize(chunks, len) } else { Ok(()) }
    }
}

impl DiskFile for MemoryFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut chunks = write_lock(&self.chunks);
        self.extend(&mut chunks, offset.saturating_add(bytes.len() as u64))?;
        for (number, in_chunk, in_bytes) in pieces(offset as usize, bytes.len()) {
            chunks[number][in_chunk].copy_from_slice(&bytes[in_bytes]);
        }
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let chunks = read_lock(&self.chunks);
        if offset.saturating_add(buffer.len() as u64) > length(&chunks) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for (number, in_chunk, in_buffer) in pieces(offset as usize, buffer.len()) {
            buffer[in_buffer].copy_from_slice(&chunks[number][in_chunk]);
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(length(&read_lock(&self.chunks)))
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.resize(&mut write_lock(&self.chunks), len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.extend(&mut write_lock(&self.chunks), len)
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        self.free_bytes.fetch_add(length(&read_lock(&self.chunks)), Ordering::Relaxed);
    }
}

impl fmt::Debug for MemoryFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryFile").finish_non_exhaustive()
    }
}

fn length(chunks: &[Vec<u8>]) -> u64 {
    chunks.split_last().map_or(0, |(last, whole)| (whole.len() * CHUNK_BYTES + last.len()) as u64)
}

/// Splits `len` bytes at `offset` by chunks: the number of each chunk, the range in it, and the range in the bytes.
fn pieces(offset: usize, len: usize) -> impl Iterator<Item = (usize, Range<usize>, Range<usize>)> {
    (offset / CHUNK_BYTES..(offset + len).div_ceil(CHUNK_BYTES)).map(move |number| {
        let base = number * CHUNK_BYTES;
        let from = offset.max(base);
        let to = (offset + len).min(base + CHUNK_BYTES);
        (number, from - base..to - base, from - offset..to - offset)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BYTES_MAX: usize = 4 * CHUNK_BYTES;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        /// Each step writes some bytes at a position, or without bytes truncates there.
        #[test]
        fn file_equals_a_vector_of_limited_size(
            steps in prop::collection::vec((0..BYTES_MAX, prop::option::of(0..2 * CHUNK_BYTES)), 1..8),
        ) {
            let (disk, path) = (MemoryDisk::new(BYTES_MAX as u64), Path::new("/a"));
            let (file, mut model) = (disk.create(path).unwrap(), Vec::new());
            for (step, (at, len)) in steps.into_iter().enumerate() {
                let bytes: Vec<u8> = (0..len.unwrap_or(0)).map(|n| (n % 251 + step) as u8).collect();
                let end = at + bytes.len();
                if len.is_none() {
                    file.truncate(at as u64).unwrap();
                    model.resize(at, 0);
                } else if end <= BYTES_MAX {
                    file.write_at(&bytes, at as u64).unwrap();
                    model.resize(model.len().max(end), 0);
                    model[at..end].copy_from_slice(&bytes);
                } else {
                    prop_assert_eq!(file.write_at(&bytes, at as u64).unwrap_err().kind(), io::ErrorKind::StorageFull);
                }
                let mut read = vec![1; model.len() - model.len() / 3];
                file.read_at(&mut read, model.len() as u64 / 3).unwrap();
                prop_assert!(read == model[model.len() / 3..]);
                prop_assert!(file.read_at(&mut [0], model.len() as u64).is_err());
                prop_assert_eq!(disk.space(path).unwrap().free_bytes, (BYTES_MAX - model.len()) as u64);
            }
            drop((file, disk.remove(path)));
            prop_assert_eq!(disk.space(path).unwrap().free_bytes, BYTES_MAX as u64);
        }
    }

    #[test]
    fn directory_lists_its_own_files_and_directories() {
        let disk = MemoryDisk::new(0);
        for path in ["/a", "/t/x/0/1.log", "/t/x/1/1.log", "/t/x.y", "/t.new", "/u/z"] {
            disk.create(path.as_ref()).unwrap();
        }
        assert_eq!(disk.list("/t".as_ref()).unwrap(), ["x", "x.y"]);
    }
}
