//! Writes a backup.
//!
//! Sources put pieces into a queue. Beside them, several uploads compress the pieces and send them.

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tiebeam_subsystem::backup::{
    BackupError, BackupSource, BackupWriter, PIECE_BYTES_MAX, PIECE_NAME_BYTES_MAX, Piece,
};
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{ClusterClock, lock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::blob::{self, Blob, Hash, PackId};
use crate::checkpoint::Checkpoint;
use crate::lock::{CLEANUP_TIMEOUT, Lock};
use crate::manifest::{Contents, Manifest, Pieces, Summary};
use crate::progress::Progress;
use crate::reader::pieces_below;
use crate::repository::{BACKUPS, PACKS, REQUESTS_MAX, Repository};

/// A frame of this size gets a pack of its own, so that its space is free as soon as no backup needs it.
const LARGE_FRAME_BYTES: usize = 256 * 1024;
/// A pack of small frames is sent when it has this size.
const PACK_BYTES: usize = 4 << 20;
/// The size of all pieces that wait for their upload.
const QUEUE_BYTES_MAX: usize = PIECE_BYTES_MAX;
/// What a waiting piece counts at least.
const QUEUED_PIECE_BYTES_MIN: usize = 1024;
/// A checkpoint is written after this many bytes, and more for each piece of the backup. Checkpoints then add about one
/// percent to what is sent.
const CHECKPOINT_BYTES: u64 = 4 << 20;
const CHECKPOINT_BYTES_PER_PIECE: u64 = 5_000;
/// How often a job begins its backup, if sources report [`BackupError::Outdated`].
const ATTEMPTS: u32 = 5;

/// Which data a backup reads and sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// What the cluster's previous backup lacks.
    Incremental,
    /// All of it, but for what failed attempts since the previous backup have sent.
    Full,
}

/// A backup that is to be made.
pub(crate) struct NewBackup<'a> {
    pub(crate) id: &'a str,
    pub(crate) cluster_id: u64,
    pub(crate) cluster_version: u32,
    pub(crate) mode: Mode,
    pub(crate) clock: ClusterClock,
    /// In the order in which they are restored.
    pub(crate) sources: &'a [Arc<dyn BackupSource>],
}

pub(crate) async fn write(
    repository: &Repository,
    new: &NewBackup<'_>,
    progress: &Progress,
) -> Result<(), BackupError> {
    for _ in 1..ATTEMPTS {
        match attempt(repository, new, progress).boxed().await {
            Err(BackupError::Outdated(reason)) => tracing::info!(backup = new.id, reason, "backup begins again"),
            result => return result,
        }
        progress.reset_done();
    }
    attempt(repository, new, progress).boxed().await
}

async fn attempt(repository: &Repository, new: &NewBackup<'_>, progress: &Progress) -> Result<(), BackupError> {
    let version = ClusterVersion(new.cluster_version);
    if repository.keys.current_id().is_some() {
        let required = version.require(ClusterVersion::V4, "an encrypted backup");
        required.map_err(|error| BackupError::Refused(error.to_string()))?;
    }

    let held = Lock::shared(&*repository.store, progress).await?;
    let work = async {
        let started_ms = new.clock.now_ms();
        let own = repository.list_of(new.cluster_id).await?;
        if let Some((id, _)) = own.first() {
            repository.check_encryption(id).await?;
        }

        let sequence = own.first().map_or(1, |(_, newest)| newest.sequence.saturating_add(1));
        let previous = match own.first().filter(|_| new.mode != Mode::Full) {
            Some((id, _)) => repository.reusable(BACKUPS, id).await?.unwrap_or_default().contents,
            None => Contents::default(),
        };
        let checkpoint = if version >= ClusterVersion::V4 {
            Some(Checkpoint::read(repository, new.cluster_id, sequence).await?)
        } else {
            None
        };

        tracing::debug!(
            backup = new.id,
            sequence,
            mode = ?new.mode,
            reusable_packs = previous.packs.len(),
            "upload begins"
        );
        let upload = Upload::new(repository, progress, previous, checkpoint.as_ref());
        let (contents, counts) = upload.run(new.sources).boxed().await?;
        progress.report("writing the manifest");
        if let Some(pack) = repository.incomplete_packs(&contents).await?.first() {
            let reason = format!("{PACKS}/{pack} is missing or incomplete after its upload; hint: run it again");
            return Err(BackupError::Damaged(reason));
        }

        let summary = Summary {
            cluster_id: new.cluster_id,
            cluster_version: new.cluster_version,
            sequence,
            started_ms,
            finished_ms: new.clock.now_ms(),
            bytes: contents.blobs().map(|blob| u64::from(blob.bytes)).sum(),
            sent_bytes: progress.view().sent_bytes,
            counts,
        };
        let keys = repository.keys.clone();
        let manifest = blob::compute(move || Manifest { summary, contents }.seal(&keys)).await??;

        held.check()?;
        repository.store.put(BACKUPS, new.id, manifest.into()).await?;
        if let Some(checkpoint) = &checkpoint {
            match tiebeam_world::timeout(CLEANUP_TIMEOUT, checkpoint.remove()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!(backup = new.id, %error, "checkpoint stays until it expires"),
                Err(_) => tracing::debug!(backup = new.id, "checkpoint stays until it expires: its removal timed out"),
            }
        }
        held.check()
    };

    let result = held.hold(work).await;
    if result.is_err() && held.check().is_err() {
        // If the manifest was written after the lock was lost, retention may have removed its packs before.
        match repository.store.delete(BACKUPS, new.id).await {
            Ok(()) => tracing::debug!(backup = new.id, "lock was lost, so any manifest of this backup was removed"),
            Err(error) => tracing::debug!(backup = new.id, %error, "lock was lost, and the manifest can't be removed"),
        }
    }
    result
}

struct Upload<'a> {
    repository: &'a Repository,
    progress: &'a Progress,
    previous: Contents,
    /// None before cluster version 4.
    checkpoint: Option<&'a Checkpoint<'a>>,
    /// Held while a checkpoint is written, so that an older one can't replace a newer one.
    recording: tokio::sync::Mutex<()>,
    /// The content that needn't be sent if it is put again.
    reusable: HashMap<Hash, Blob>,
    room: Arc<Semaphore>,
    /// The random part of the names of new packs.
    writer: u64,
    state: Mutex<UploadState>,
}

#[derive(Default)]
struct UploadState {
    /// All content of the backup; none while it is queued.
    blobs: HashMap<Hash, Option<Blob>>,
    /// The size of each new pack.
    packs: BTreeMap<PackId, u64>,
    /// The pack that collects small frames.
    open: Option<(PackId, Vec<u8>)>,
    packs_begun: u32,
    /// The size of all new packs, and of those in the last checkpoint.
    sent_bytes: u64,
    recorded_bytes: u64,
    counts: BTreeMap<String, u64>,
}

struct Queued {
    hash: Hash,
    data: Bytes,
    room: OwnedSemaphorePermit,
}

impl<'a> Upload<'a> {
    fn new(
        repository: &'a Repository,
        progress: &'a Progress,
        previous: Contents,
        checkpoint: Option<&'a Checkpoint<'a>>,
    ) -> Self {
        let mut reusable = HashMap::new();
        for (pack, blobs) in previous.by_pack() {
            // The rest of a pack that is mostly unused is sent again, so that retention can remove the pack.
            if blobs.values().map(|blob| u64::from(blob.frame_bytes)).sum::<u64>() * 2 >= previous.packs[&pack] {
                reusable.extend(blobs.into_values().map(|blob| (blob.hash, blob)));
            }
        }
        if let Some(checkpoint) = checkpoint {
            reusable.extend(checkpoint.earlier.blobs().map(|blob| (blob.hash, *blob)));
        }
        let recording = tokio::sync::Mutex::default();
        let room = Arc::new(Semaphore::new(QUEUE_BYTES_MAX));
        let writer = tiebeam_world::random();
        Self { repository, progress, previous, checkpoint, recording, reusable, room, writer, state: Mutex::default() }
    }

    /// Sends the pieces of all sources. Returns where they are, and what the sources have counted.
    async fn run(self, sources: &[Arc<dyn BackupSource>]) -> Result<(Contents, BTreeMap<String, u64>), BackupError> {
        let (queue, queued) = mpsc::unbounded();
        let uploads = queued.map(Ok).try_for_each_concurrent(REQUESTS_MAX, |queued| self.store(queued)).boxed();
        let outcome = futures::future::try_join(self.export(sources, queue).boxed(), uploads).boxed().await;
        // The last pack is left out: it has the pieces that change with each attempt.
        if tiebeam_world::timeout(CLEANUP_TIMEOUT, self.record_after(0)).await.is_err() {
            tracing::debug!(timeout = ?CLEANUP_TIMEOUT, "last checkpoint wasn't written in time");
        }
        let (exported, ()) = outcome?;

        let last = lock(&self.state).open.take();
        if let Some((pack, bytes)) = last {
            self.send(pack, bytes).await?;
        }

        let mut state = std::mem::take(&mut *lock(&self.state));
        state.packs.extend(self.previous.packs);
        if let Some(checkpoint) = self.checkpoint {
            state.packs.extend(&checkpoint.earlier.packs);
        }

        let mut contents = Contents::default();
        for (source, hashes) in exported {
            let pieces = contents.sources.entry(source.to_owned()).or_default();
            for (name, hash) in hashes {
                let blob = state.blobs[&hash].expect("the queue is empty");
                contents.packs.insert(blob.pack, state.packs[&blob.pack]);
                pieces.insert(name, blob);
            }
        }
        Ok((contents, state.counts))
    }

    /// Returns the hashes of the pieces of each source. The uploads end when this drops `queue`.
    async fn export(
        &self,
        sources: &[Arc<dyn BackupSource>],
        queue: mpsc::UnboundedSender<Queued>,
    ) -> Result<Vec<(&'static str, BTreeMap<String, Hash>)>, BackupError> {
        let none = Pieces::new();
        let mut writers = Vec::new();
        for source in sources.iter().rev() {
            self.progress.report(source.name());
            let previous = self.previous.sources.get(source.name()).unwrap_or(&none);
            let writer = SourceWriter {
                upload: self,
                queue: &queue,
                previous,
                hashes: Mutex::default(),
                prepared: Mutex::default(),
            };
            source.prepare_export(&writer).await?;
            writers.push((source, writer));
        }

        let mut exported = Vec::new();
        for (source, writer) in writers {
            self.progress.report(source.name());
            source.export(&writer).await?;
            let hashes = std::mem::take(&mut *lock(&writer.hashes));
            if !hashes.is_empty() || source.is_listed_when_empty() {
                exported.push((source.name(), hashes));
            }
        }
        Ok(exported)
    }

    /// Compresses a piece and adds it to a pack, which is sent if it is full.
    async fn store(&self, Queued { hash, data, room: _room }: Queued) -> Result<(), BackupError> {
        let bytes = data.len() as u32;
        let keys = self.repository.keys.clone();
        let frame = blob::compute(move || keys.encrypt(blob::compress(&data)?)).await??;
        let frame_bytes = frame.len() as u32;
        let frame_checksum = crc32c::crc32c(&frame);
        let full = {
            let mut state = lock(&self.state);
            let (pack, offset, full) = state.add_frame(self.writer, frame);
            state.blobs.insert(hash, Some(Blob { hash, bytes, pack, offset, frame_bytes, frame_checksum }));
            full.map(|bytes| (pack, bytes))
        };
        let Some((pack, bytes)) = full else { return Ok(()) };
        self.send(pack, bytes).await?;
        let pieces = lock(&self.state).blobs.len() as u64;
        self.record_after(CHECKPOINT_BYTES + pieces * CHECKPOINT_BYTES_PER_PIECE).await;
        Ok(())
    }

    /// Writes a checkpoint if more than `bytes` were sent since the last one.
    async fn record_after(&self, bytes: u64) {
        let Some(checkpoint) = self.checkpoint else { return };
        let Ok(_recording) = self.recording.try_lock() else { return };
        let (contents, sent_bytes) = {
            let state = lock(&self.state);
            if state.sent_bytes - state.recorded_bytes <= bytes {
                return;
            }
            let blobs: BTreeMap<Hash, Blob> = state.blobs.values().flatten().map(|blob| (blob.hash, *blob)).collect();
            (checkpoint.contents(&blobs, &state.packs), state.sent_bytes)
        };
        match checkpoint.write(contents).await {
            Ok(()) => lock(&self.state).recorded_bytes = sent_bytes,
            Err(error) => tracing::info!(%error, "another attempt at this backup would send some data again"),
        }
    }

    async fn send(&self, pack: PackId, bytes: Vec<u8>) -> Result<(), BackupError> {
        let size = bytes.len() as u64;
        self.repository.store.put(PACKS, &pack.to_string(), bytes.into()).await?;
        let mut state = lock(&self.state);
        state.packs.insert(pack, size);
        state.sent_bytes += size;
        self.progress.add_sent(size);
        Ok(())
    }
}

impl UploadState {
    /// Returns the pack and the offset of `frame`, and the bytes of that pack if it is complete.
    fn add_frame(&mut self, writer: u64, frame: Vec<u8>) -> (PackId, u32, Option<Vec<u8>>) {
        let mut new_pack = || {
            self.packs_begun += 1;
            PackId { writer, number: self.packs_begun }
        };
        if frame.len() >= LARGE_FRAME_BYTES {
            return (new_pack(), 0, Some(frame));
        }
        let (pack, bytes) = self.open.get_or_insert_with(|| (new_pack(), Vec::new()));
        let pack = *pack;
        let offset = bytes.len() as u32;
        bytes.extend(frame);
        (pack, offset, self.open.take_if(|(_, bytes)| bytes.len() >= PACK_BYTES).map(|(_, bytes)| bytes))
    }
}

struct SourceWriter<'a> {
    upload: &'a Upload<'a>,
    queue: &'a mpsc::UnboundedSender<Queued>,
    previous: &'a Pieces,
    hashes: Mutex<BTreeMap<String, Hash>>,
    prepared: Mutex<Option<Box<dyn Any + Send>>>,
}

impl BackupWriter for SourceWriter<'_> {
    fn previous(&self, prefix: &str) -> Vec<Piece> {
        pieces_below(self.previous, prefix)
    }

    fn keep(&self, name: &str) -> bool {
        let Some(blob) = self.previous.get(name) else { return false };
        lock(&self.upload.state).blobs.entry(blob.hash).or_insert(Some(*blob));
        lock(&self.hashes).insert(name.to_owned(), blob.hash);
        self.upload.progress.add_done(blob.bytes.into());
        true
    }

    fn put(&self, name: String, data: Bytes) -> BoxFuture<'_, Result<(), BackupError>> {
        Box::pin(async move {
            let upload = self.upload;
            let size = data.len();
            if size > PIECE_BYTES_MAX || name.len() > PIECE_NAME_BYTES_MAX {
                return Err(BackupError::Refused(format!(
                    "piece {name:?} of {size} bytes exceeds the limit of {PIECE_BYTES_MAX} bytes, or its name that of \
                     {PIECE_NAME_BYTES_MAX}"
                )));
            }

            let room = Arc::clone(&upload.room).acquire_many_owned(size.max(QUEUED_PIECE_BYTES_MIN) as u32);
            let room = room.await.expect("the semaphore is never closed");
            let (hash, data) = blob::compute(move || (blob::hash(&data), data)).await?;
            lock(&upload.state).blobs.entry(hash).or_insert_with(|| {
                let stored = upload.reusable.get(&hash).copied();
                if stored.is_none() {
                    // The receiver is gone only after an upload has failed, which fails the backup.
                    let _ = self.queue.unbounded_send(Queued { hash, data, room });
                }
                stored
            });

            lock(&self.hashes).insert(name, hash);
            upload.progress.add_done(size as u64);
            Ok(())
        })
    }

    fn set_prepared(&self, prepared: Box<dyn Any + Send>) {
        *lock(&self.prepared) = Some(prepared);
    }

    fn take_prepared(&self) -> Option<Box<dyn Any + Send>> {
        lock(&self.prepared).take()
    }

    fn count(&self, unit: &'static str, count: u64) {
        *lock(&self.upload.state).counts.entry(unit.to_owned()).or_default() += count;
    }

    fn report(&self, activity: String) {
        self.upload.progress.report(activity);
    }

    fn warn(&self, warning: String) {
        self.upload.progress.warn(warning);
    }
}
