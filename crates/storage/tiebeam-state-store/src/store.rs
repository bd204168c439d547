use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::buffer::Buffer;
use crate::files::Files;
use crate::filter;
use crate::manifest::Manifest;
use crate::run::Run;
use crate::run_writer::RunWriter;
use crate::scan::{Layer, Merged, Scan};

const GARBAGE_PER_BUFFERED_BYTE: u64 = 4;

/// Rows in order of their keys. One that is never flushed is a map in memory.
#[derive(Clone, Debug, Default)]
pub struct Store {
    buffer: Buffer,
    /// Both lists begin with the newest.
    sealed: Vec<Arc<Buffer>>,
    pub(crate) runs: Vec<Arc<Run>>,
    failure: Arc<OnceLock<String>>,
}

/// A file, and the sealed buffers or the runs that it replaces.
#[derive(Clone, Debug)]
pub struct Rewrite {
    pub(crate) buffers: Vec<Arc<Buffer>>,
    pub(crate) runs: Vec<Arc<Run>>,
    /// None if no row is left.
    pub(crate) run: Option<Arc<Run>>,
}

impl Store {
    /// Opens the files of `manifest`, and reads their indexes. Blocks.
    ///
    /// # Errors
    /// The error of the disk, or [`io::ErrorKind::InvalidData`] if a file is corrupt. Both name the file.
    pub fn open(files: &Files, manifest: &Manifest) -> io::Result<Self> {
        let runs = manifest.0.iter().map(|info| Run::open(files.open(info.id)?, *info).map(Arc::new));
        Ok(Self { runs: runs.collect::<io::Result<_>>()?, ..Self::default() })
    }

    /// Returns the value of `key`.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        if let Some(value) = self.buffers().find_map(|buffer| buffer.get(key)) {
            return value;
        }
        let hash = filter::hash(key);
        match self.runs.iter().find_map(|run| run.get(key, hash).transpose())? {
            Ok(value) => value,
            Err(error) => {
                self.fail(error.to_string());
                None
            }
        }
    }

    /// Returns the rows whose keys begin with `prefix`.
    #[must_use]
    pub fn scan(&self, prefix: &[u8]) -> Scan<'_> {
        self.scan_from(prefix, prefix)
    }

    /// Returns the rows whose keys begin with `prefix`, from the key `first` on.
    #[must_use]
    pub fn scan_from(&self, prefix: &[u8], first: &[u8]) -> Scan<'_> {
        let first = first.max(prefix);
        let buffers = self.buffers().map(|buffer| Box::new(buffer.from(first).map(Ok)) as Layer<'_>);
        let runs = self.runs.iter().map(|run| Box::new(run.from(first)) as Layer<'_>);
        Scan { rows: Merged::new(buffers.chain(runs)), prefix: prefix.to_vec(), failure: &self.failure }
    }

    /// Sets the value of `key`.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.buffer.insert(key.as_ref(), Some(value.as_ref()));
    }

    /// Removes `key`.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        if self.sealed.is_empty() && self.runs.is_empty() {
            self.buffer.remove(key.as_ref());
        } else {
            self.buffer.insert(key.as_ref(), None);
        }
    }

    /// Records that rows of about this size were deleted. Files are merged to free their space once half of all rows
    /// are garbage.
    pub fn count_garbage(&mut self, bytes: u64) {
        if !self.sealed.is_empty() || !self.runs.is_empty() {
            self.buffer.garbage_bytes += bytes;
        }
    }

    /// Removes all rows.
    pub fn clear(&mut self) {
        *self = Self { failure: Arc::clone(&self.failure), ..Self::default() };
    }

    /// Records that a row can't be used. Only the first reason is kept.
    pub fn fail(&self, reason: String) {
        drop(self.failure.set(reason));
    }

    /// Returns why a read of this store or of a clone has failed. Nothing that was read since is reliable.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// Returns the memory of the rows that were written since the last [`Store::seal`]. Garbage counts a little,
    /// because only a flush leads to the merge that frees it.
    #[must_use]
    pub const fn buffered_bytes(&self) -> usize {
        self.buffer.bytes() + (self.buffer.garbage_bytes / GARBAGE_PER_BUFFERED_BYTE) as usize
    }

    /// Returns a clone without copying the buffer, whose rows now wait for [`Store::flush`].
    #[must_use]
    pub fn seal(&mut self) -> Self {
        if self.buffer.bytes() > 0 {
            self.sealed.insert(0, Arc::new(std::mem::take(&mut self.buffer)));
        }
        self.clone()
    }

    /// Writes the sealed buffers to a durable file, for [`Store::adopt`]. Blocks.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn flush(&self, files: &Files) -> io::Result<Rewrite> {
        let mut rewrite = Rewrite { buffers: self.sealed.clone(), runs: Vec::new(), run: None };
        if !self.sealed.is_empty() {
            let mut rows =
                Merged::new(self.sealed.iter().map(|buffer| Box::new(buffer.from(&[]).map(Ok)) as Layer<'_>));
            let mut writer = RunWriter::new(files)?;
            while let Some(row) = rows.next_row()? {
                writer.add(&row)?;
            }
            rewrite.run = writer.finish(self.sealed.iter().map(|buffer| buffer.garbage_bytes).sum())?.map(Arc::new);
        }
        Ok(rewrite)
    }

    /// Uses the file of a flush or a merge. Nothing changes if this store no longer has all that the file replaces.
    pub fn adopt(&mut self, Rewrite { buffers, runs, run }: &Rewrite) {
        if let Some(at) = position(&self.sealed, buffers).filter(|at| at + buffers.len() == self.sealed.len()) {
            self.sealed.truncate(at);
            self.runs.splice(..0, run.clone());
        } else if let Some(at) = position(&self.runs, runs) {
            self.runs.splice(at..at + runs.len(), run.clone());
        }
    }

    /// Returns the files of the store. They have all rows that were sealed, flushed and adopted.
    #[must_use]
    pub fn manifest(&self) -> Manifest {
        Manifest(self.runs.iter().map(|run| run.info).collect())
    }

    fn buffers(&self) -> impl Iterator<Item = &Buffer> {
        std::iter::once(&self.buffer).chain(self.sealed.iter().map(|buffer| &**buffer))
    }
}

/// Returns where `all` has the layers of `part`; `None` if it doesn't, or if `part` is empty.
fn position<T>(all: &[Arc<T>], part: &[Arc<T>]) -> Option<usize> {
    let at = all.iter().position(|layer| part.first().is_some_and(|first| Arc::ptr_eq(layer, first)))?;
    all.get(at..at + part.len())?.iter().zip(part).all(|(a, b)| Arc::ptr_eq(a, b)).then_some(at)
}
