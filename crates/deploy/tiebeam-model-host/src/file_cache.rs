//! The files that a node has downloaded: `models/COMMIT/PATH` in its data directory.
//!
//! A file gets its name when it is complete and has its checksum. It is verified again at its first load after each
//! start, and after it has changed. Until then it is `PATH.partial`, where the next attempt continues.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use http::StatusCode;
use http_body_util::BodyExt as _;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use tiebeam_api::model::is_relative_path;
use tiebeam_models::declaration::{Snapshot, SnapshotFile};
use tiebeam_resources::ResourceMonitor;
use tiebeam_world::{blocking_io, error_chain, lock, timeout};

use crate::hub::{Hub, SILENCE_MAX, is_hash};
use crate::hub_retry::{HubError, RequestFailed, Retries};

/// How long a download is repeated without progress. The hub's rate limits last up to five minutes.
const RETRY_TIME: Duration = Duration::from_secs(330);

/// The bytes that are read or written at a time.
const BUFFER_BYTES: usize = 1024 * 1024;

/// The space that a download leaves free, since the node's own data may be on the same disk.
const FREE_BYTES_MIN: u64 = 1024 * 1024 * 1024;

pub(crate) struct FileCache {
    pub(crate) hub: Hub,
    dir: PathBuf,
    resources: ResourceMonitor,
    /// The time of change that each file had when it was verified. Its lock is held while it is fetched.
    verified: Mutex<BTreeMap<PathBuf, Arc<tokio::sync::Mutex<Option<SystemTime>>>>>,
    /// Keeps deletions away from fetches.
    deleting: tokio::sync::RwLock<()>,
}

/// Why a node doesn't have the files of a model.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("its files lie outside its folder")]
    OutsideFolder,
    #[error("{path} of {repository} can't be downloaded: {}", error_chain(.error))]
    Download { path: String, repository: String, error: io::Error },
}

/// A file that is being downloaded.
struct Download<'a> {
    repository: &'a str,
    commit: &'a str,
    file: &'a SnapshotFile,
    partial: PathBuf,
    /// The size of `partial`.
    bytes: u64,
    /// The bytes of all files of the model so far.
    downloaded: &'a AtomicU64,
}

impl FileCache {
    pub(crate) fn new(hub: Hub, data_dir: &Path, resources: ResourceMonitor) -> Self {
        let dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()).join("models");
        Self { hub, dir, resources, verified: Mutex::default(), deleting: tokio::sync::RwLock::default() }
    }

    pub(crate) fn folder(&self, snapshot: &Snapshot) -> PathBuf {
        self.dir.join(&snapshot.commit)
    }

    /// Downloads the files that are missing or damaged, and counts their bytes in `downloaded`.
    pub(crate) async fn fetch(
        &self,
        repository: &str,
        snapshot: &Snapshot,
        downloaded: &AtomicU64,
    ) -> Result<(), FetchError> {
        if !is_hash(&snapshot.commit, 40) || !snapshot.files.iter().all(|file| is_relative_path(&file.path)) {
            return Err(FetchError::OutsideFolder);
        }

        let _fetching = self.deleting.read().await;
        for file in &snapshot.files {
            let path = self.folder(snapshot).join(&file.path);
            let entry = Arc::clone(lock(&self.verified).entry(path.clone()).or_default());
            let mut verified = entry.lock().await;

            let expected = file.clone();
            let checked = path.clone();
            let known = *verified;
            let verify = move || {
                let (bytes, changed) = fs::metadata(&checked).and_then(|stat| Ok((stat.len(), stat.modified()?)))?;
                Ok((bytes == expected.bytes && (known == Some(changed) || matches(&checked, &expected)?))
                    .then_some(changed))
            };
            *verified = blocking_io(verify).await.unwrap_or(None);

            if verified.is_none() {
                tracing::debug!(repository, file = %file.path, "file is missing or damaged, downloading it");
                let done = self.download(repository, &snapshot.commit, file, path, downloaded).await;
                let failed =
                    |error| FetchError::Download { path: file.path.clone(), repository: repository.to_owned(), error };
                *verified = Some(done.map_err(failed)?);
            }
        }
        Ok(())
    }

    /// Returns the file's time of change.
    async fn download(
        &self,
        repository: &str,
        commit: &str,
        file: &SnapshotFile,
        path: PathBuf,
        downloaded: &AtomicU64,
    ) -> io::Result<SystemTime> {
        let partial = PathBuf::from(format!("{}.partial", path.display()));
        loop {
            let at = partial.clone();
            let kept = blocking_io(move || open_partial(&at)?.metadata()).await?.len();
            self.check_room(file.bytes.saturating_sub(kept))?;
            downloaded.fetch_add(kept, Ordering::Relaxed);
            let mut download = Download { repository, commit, file, partial: partial.clone(), bytes: kept, downloaded };
            download.complete(&self.hub).await.map_err(io::Error::other)?;

            let Download { partial, bytes, .. } = download;
            let expected = file.clone();
            let path = path.clone();
            if let Some(changed) = blocking_io(move || finish(&partial, &path, &expected)).await? {
                return Ok(changed);
            }

            if kept == 0 {
                return Err(io::Error::other(format!("its {bytes} bytes don't have the checksum {}", file.checksum)));
            }
            // A power loss may have damaged the part that was kept.
            tracing::debug!(repository, file = %file.path, "continued download has a wrong checksum, starting anew");
            downloaded.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    fn check_room(&self, bytes: u64) -> io::Result<()> {
        let size = self.resources.capacity().disk_bytes;
        let free = size.saturating_sub(self.resources.usage().disk_bytes);
        if size > 0 && free < bytes.saturating_add(FREE_BYTES_MIN) {
            return Err(io::Error::other(format!("its {bytes} bytes would leave less than 1 GiB of the disk free")));
        }
        Ok(())
    }

    /// Deletes the folders of all commits but those that `used` returns. Returns whether any may be left.
    pub(crate) async fn retain(&self, used: impl FnOnce() -> Vec<String>) -> bool {
        let Ok(_deleting) = self.deleting.try_write() else { return true };
        let dir = self.dir.clone();
        let used = used();
        lock(&self.verified).retain(|path, _| used.iter().any(|commit| path.starts_with(dir.join(commit))));

        let delete = move || {
            let mut has_files = false;
            for entry in fs::read_dir(dir).into_iter().flatten() {
                let (entry, name) =
                    entry.map(|entry| (entry.path(), entry.file_name().to_string_lossy().into_owned()))?;
                if used.contains(&name) {
                    has_files = true;
                } else if is_hash(&name, 40) {
                    tracing::debug!(commit = %name, "deleting files that no model uses");
                    fs::remove_dir_all(entry)?;
                }
            }
            Ok(has_files)
        };

        let deleted = blocking_io(delete).await;
        deleted.inspect_err(|error| tracing::warn!(%error, "files of removed models can't be deleted")).unwrap_or(false)
    }
}

impl Download<'_> {
    async fn complete(&mut self, hub: &Hub) -> Result<(), RequestFailed> {
        let mut retries = Retries::within(RETRY_TIME);
        let mut furthest = self.bytes;
        while self.bytes < self.file.bytes {
            let Err(error) = self.attempt(hub).await else { break };
            if self.bytes > furthest {
                furthest = self.bytes;
                retries = Retries::within(RETRY_TIME);
            }
            retries.back_off(error).await?;
        }
        Ok(())
    }

    /// Asks for the rest of the file, and writes all that comes, also before a failure.
    async fn attempt(&mut self, hub: &Hub) -> Result<(), HubError> {
        let response = hub.download(self.repository, self.commit, &self.file.path, self.bytes).await?;
        if response.status() != StatusCode::PARTIAL_CONTENT {
            let partial = self.partial.clone();
            blocking_io(move || open_partial(&partial)?.set_len(0)).await?;
            self.downloaded.fetch_sub(self.bytes, Ordering::Relaxed);
            self.bytes = 0;
        }

        let mut body = response.into_body();
        let mut buffer = Vec::new();
        let received = loop {
            if self.bytes + buffer.len() as u64 >= self.file.bytes {
                break Ok(());
            }
            match timeout(SILENCE_MAX, body.frame()).await {
                Ok(Some(Ok(frame))) => buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Ok(Some(Err(error))) => break Err(error_chain(&error)),
                Ok(None) | Err(_) => break Err("the hub has stopped sending".to_owned()),
            }
            if buffer.len() >= BUFFER_BYTES {
                self.append(std::mem::take(&mut buffer)).await?;
            }
        };

        self.append(buffer).await?;
        received.map_err(HubError::transient)
    }

    async fn append(&mut self, data: Vec<u8>) -> io::Result<()> {
        let partial = self.partial.clone();
        let bytes = data.len() as u64;
        blocking_io(move || open_partial(&partial)?.write_all(&data)).await?;
        self.bytes += bytes;
        self.downloaded.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }
}

fn open_partial(path: &Path) -> io::Result<File> {
    fs::create_dir_all(path.with_file_name(""))?;
    File::options().create(true).append(true).open(path)
}

/// Gives a download its name and returns its time of change, or deletes it if it is damaged.
fn finish(partial: &Path, path: &Path, expected: &SnapshotFile) -> io::Result<Option<SystemTime>> {
    if !matches(partial, expected)? {
        fs::remove_file(partial)?;
        return Ok(None);
    }
    // The file needs no sync: after a power loss it is verified again.
    fs::rename(partial, path)?;
    fs::metadata(path)?.modified().map(Some)
}

/// Returns whether the file at `path` has the expected checksum.
fn matches(path: &Path, expected: &SnapshotFile) -> io::Result<bool> {
    let is_large = expected.checksum.len() == 64;
    let mut digest = Context::new(if is_large { &SHA256 } else { &SHA1_FOR_LEGACY_USE_ONLY });
    if !is_large {
        digest.update(format!("blob {}\0", expected.bytes).as_bytes());
    }

    let mut file = File::open(path)?;
    let mut buffer = vec![0; BUFFER_BYTES];
    while let read @ 1.. = file.read(&mut buffer)? {
        digest.update(&buffer[..read]);
    }
    Ok(hex::encode(digest.finish()) == expected.checksum)
}
