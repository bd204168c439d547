//! Writes blobs to their files and syncs them, on threads beside the writer of the segments.
//!
//! These threads run no callbacks and never sync the directory; the writer does both. If two threads synced the
//! directory, one could get the error for a name that the other has created.

use std::collections::btree_map::{self, BTreeMap};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use tiebeam_wire::GroupId;
use tiebeam_world::lock;

use super::blob_files::{BlobFiles, BlobPlace};
use crate::disk::{Disk, DiskFile};
use crate::wal::WriteError;
use crate::wal::blob::{BLOB_OWNER_BYTES, BlobLocation};
use crate::wal::held_writes::{BlobJob, UnwrittenBlob};
use crate::wal::open_log::OpenLog;
use crate::wal::writer_id::WriterId;

/// Makes the blobs of one group at a time durable.
#[derive(Clone)]
pub(super) struct BlobWriter {
    pub(super) id: WriterId,
    pub(super) shared: Arc<OpenLog>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) files: Arc<Mutex<BlobFiles>>,
}

/// The threads that write blobs. Dropping this closes the queue, and waits until they have ended.
pub(super) struct BlobThreads {
    shared: Arc<OpenLog>,
    /// Each thread waits for the one that it has started.
    first: Option<JoinHandle<()>>,
}

impl BlobThreads {
    /// Starts the first thread. Each starts the next when it gets a job, so a log without blobs has only one.
    pub(super) fn start(first: BlobWriter) -> io::Result<Self> {
        let shared = Arc::clone(&first.shared);
        Ok(Self { shared, first: Some(first.spawn()?) })
    }
}

impl Drop for BlobThreads {
    fn drop(&mut self) {
        self.shared.queue.close();
        join(self.first.take());
    }
}

impl BlobWriter {
    /// Makes the blobs of `job` durable, and then passes their writes on to the writer of the segments.
    pub(super) fn write(&self, job: &BlobJob) -> Result<(), WriteError> {
        let mut locations = Vec::new();
        let mut files = BTreeMap::new();
        for blob in &job.blobs {
            let place = self.place(job.group, blob);
            let file = match files.entry(place.file) {
                btree_map::Entry::Occupied(open) => open.into_mut(),
                btree_map::Entry::Vacant(vacant) => vacant.insert(self.open_file(place)?),
            };
            locations.push(BlobLocation::new(place.file, place.offset, &blob.bytes));
            self.write_blob(&**file, place, &blob.bytes)?;
        }

        for (number, file) in files.into_iter().filter(|_| !tiebeam_world::mutation("blob-without-sync")) {
            file.sync_data().map_err(|e| WriteError::new("sync", &self.shared.files.blob_path(number), e))?;
            self.shared.note_progress(self.id);
        }

        self.shared.queue.finish_blob_job(self.id, job.group, locations);
        Ok(())
    }

    fn spawn(self) -> io::Result<JoinHandle<()>> {
        std::thread::Builder::new().name("wal-blobs".to_owned()).spawn(move || self.run())
    }

    fn run(&self) {
        tiebeam_world::shorten_time_slices();

        let mut next_thread = None;
        while let Some(job) = self.shared.queue.wait_for_blob_job(self.id) {
            if next_thread.is_none() {
                next_thread = self.spawn_next();
            }

            let written = catch_unwind(AssertUnwindSafe(|| self.write(&job)));
            if let Err(error) = written.unwrap_or(Err(WriteError::Panicked)) {
                tracing::debug!(group = %job.group, %error, "blobs can't be written, so the log stops");
                self.shared.queue.stop(error);
            }
        }

        join(next_thread);
    }

    /// Starts one more thread, unless this is the last one.
    fn spawn_next(&self) -> Option<JoinHandle<()>> {
        let next = Self { id: self.id.next()?, ..self.clone() };
        let spawned = next.spawn();
        if let Err(error) = &spawned {
            tracing::debug!(%error, "no further thread for blobs can be started; the next job tries again");
        }
        spawned.ok()
    }

    fn place(&self, group: GroupId, blob: &UnwrittenBlob) -> BlobPlace {
        let mut files = lock(&self.files);
        if blob.begins_file {
            files.end_file(group);
        }
        files.place(group, blob.bytes.len() as u64)
    }

    fn open_file(&self, place: BlobPlace) -> Result<Arc<dyn DiskFile>, WriteError> {
        let path = self.shared.files.blob_path(place.file);
        self.shared.retry_on_shortage(self.id, || match place.offset {
            0 => self.disk.create(&path).map_err(|e| WriteError::new("create", &path, e)),
            _ => self.disk.open(&path).map_err(|e| WriteError::new("open", &path, e)),
        })
    }

    fn write_blob(&self, file: &dyn DiskFile, place: BlobPlace, blob: &[u8]) -> Result<(), WriteError> {
        self.shared.retry_on_shortage(self.id, || {
            file.write_at(&[0xff; BLOB_OWNER_BYTES], place.offset)
                .and_then(|()| file.write_at(&blob[BLOB_OWNER_BYTES..], place.offset + BLOB_OWNER_BYTES as u64))
                .map_err(|e| WriteError::new("write", &self.shared.files.blob_path(place.file), e))
        })?;
        self.shared.writer_metrics.bytes.fetch_add(blob.len() as u64, Ordering::Relaxed);
        Ok(())
    }
}

fn join(thread: Option<JoinHandle<()>>) {
    if let Some(thread) = thread {
        // The thread catches the panics of its jobs.
        let _ = thread.join();
    }
}
