//! The logs in a data directory, and the file that counts them.
//!
//! The first log is `wal`. Further ones are `wal/log-1`, `wal/log-2` and so on. `wal/logs` has their number, so that a
//! lost folder is damage and not a log without groups.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use super::metrics::WriterMetrics;
use super::open_files::OpenFiles;
use super::open_log::OpenLog;
use super::queue::{Queue, WakeWriter};
use super::writer::Writer;
use super::{Config, Corruption, LOCK_FILE, LOGS_MAX, OpenError, Recovered, recovery};
use crate::disk::{Disk, DiskLock};
use crate::format::{parse_segment_name, segment_name};

/// The directory of the first log's segments and blob files, within the data directory.
pub(crate) const SEGMENTS_DIR: &str = "wal";

const COUNT_FILE: &str = "logs";
const COUNT_DRAFT_FILE: &str = "logs.tmp";

/// A locked data directory.
pub(super) struct Directory {
    config: Config,
    disk: Arc<dyn Disk>,
    lock: Arc<Mutex<Option<Box<dyn DiskLock>>>>,
    metrics: Arc<WriterMetrics>,
    cached_bytes: [Arc<AtomicU64>; LOGS_MAX],
}

impl Directory {
    /// Checks `config`, and creates and locks its directory.
    pub(super) fn lock(config: Config, disk: Arc<dyn Disk>) -> Result<Self, OpenError> {
        config.check()?;
        disk.create_dir(&config.dir).map_err(failed("create directory", &config.dir))?;

        let path = config.dir.join(LOCK_FILE);
        let lock = disk.lock(&path).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => OpenError::Locked { dir: config.dir.clone() },
            _ => OpenError::Io { operation: "lock", path, source },
        })?;

        let first = log_dir(&config.dir, 0);
        disk.create_dir(&first).map_err(failed("create directory", &first))?;

        let lock = Arc::new(Mutex::new(Some(lock)));
        Ok(Self { config, disk, lock, metrics: Arc::default(), cached_bytes: Default::default() })
    }

    /// Returns the number of logs that may have groups, and checks that none of the further ones is lost.
    pub(super) fn existing_logs(&self) -> Result<usize, OpenError> {
        let first = log_dir(&self.config.dir, 0);
        let names = self.disk.list(&first).map_err(failed("list", &first))?;
        let recorded = if names.iter().any(|name| name == COUNT_FILE) { self.read_count()? } else { 1 };

        let is_present = |number: &usize| names.contains(&log_name(*number));
        if recorded > 1 {
            (0..recorded).try_for_each(|number| self.check_has_segments(number, number == 0 || is_present(&number)))?;
        }

        // A folder beyond the count is left from an interrupted start, or the count was lost.
        Ok((1..LOGS_MAX).rfind(is_present).map_or(1, |last| last + 1).max(recorded))
    }

    fn check_has_segments(&self, number: usize, has_dir: bool) -> Result<(), OpenError> {
        let dir = log_dir(&self.config.dir, number);
        let names = if has_dir { self.disk.list(&dir).map_err(failed("list", &dir))? } else { Vec::new() };
        if names.iter().any(|name| parse_segment_name(name).is_some()) {
            Ok(())
        } else {
            Err(OpenError::MissingSegment { path: dir.join(segment_name(1)) })
        }
    }

    fn read_count(&self) -> Result<usize, OpenError> {
        let path = log_dir(&self.config.dir, 0).join(COUNT_FILE);
        let mut bytes = [0; 2];
        let read = self.disk.open(&path).and_then(|file| file.read_at(&mut bytes, 0));

        match read.map(|()| decode_count(bytes)) {
            Ok(Some(count)) => Ok(count),
            Err(source) if source.kind() != io::ErrorKind::UnexpectedEof => Err(failed("read", &path)(source)),
            _ => Err(OpenError::Corrupt { path, offset: 0, reason: Corruption::LogCount }),
        }
    }

    /// Records that there are `count` logs. Call it after they are loaded, and before anything is written to them.
    pub(super) fn record_count(&self, count: usize) -> Result<(), OpenError> {
        if count == 1 || self.read_count().is_ok_and(|recorded| recorded == count) {
            return Ok(());
        }

        let dir = log_dir(&self.config.dir, 0);
        let draft = dir.join(COUNT_DRAFT_FILE);
        let write = || {
            if self.disk.list(&dir)?.iter().any(|name| name == COUNT_DRAFT_FILE) {
                self.disk.remove(&draft)?;
            }
            let file = self.disk.create(&draft)?;
            file.write_at(&encode_count(count), 0)?;
            file.sync_data()?;

            self.disk.rename(&draft, &dir.join(COUNT_FILE))?;
            self.disk.sync_dir(&dir)
        };
        tracing::debug!(count, "recording the number of logs");
        write().map_err(failed("write", &draft))
    }

    /// Recovers or creates the log `number` of `count`. The caller decides where the returned writer runs.
    pub(super) fn load(
        &self,
        number: usize,
        count: usize,
        wake: Option<WakeWriter>,
    ) -> Result<(Arc<OpenLog>, Writer, Recovered), OpenError> {
        let dir = log_dir(&self.config.dir, number);
        if number > 0 {
            self.disk.create_dir(&dir).map_err(failed("create directory", &dir))?;
        }
        let log = recovery::recover(&dir, &*self.disk)?;

        let config = self.config.clone();
        let shared = Arc::new(OpenLog {
            queue: Queue::new(&config, wake),
            files: OpenFiles::new(dir.clone(), Arc::clone(&self.disk)),
            groups: Mutex::new(BTreeMap::new()),
            cached_bytes: Arc::clone(&self.cached_bytes[number]),
            cached_by_all: self.cached_bytes[..count].to_vec(),
            current_segment: AtomicU64::new(log.current.seq),
            writer_metrics: Arc::clone(&self.metrics),
            busy_nanos: AtomicU64::new(0),
            blocked: Mutex::default(),
            has_shortage: AtomicBool::new(false),
            stalled_ticks: Default::default(),
            directory_lock: Arc::clone(&self.lock),
            config,
        });

        let recovered = log.recovered.clone();
        let writer = Writer::new(Arc::clone(&shared), Arc::clone(&self.disk), dir, log);
        Ok((shared, writer, recovered))
    }
}

/// Returns the folder of the log `number` in the data directory `dir`.
pub(crate) fn log_dir(dir: &Path, number: usize) -> PathBuf {
    let first = dir.join(SEGMENTS_DIR);
    if number == 0 { first } else { first.join(log_name(number)) }
}

fn log_name(number: usize) -> String {
    format!("log-{number}")
}

/// The count, and its complement as a check.
const fn encode_count(count: usize) -> [u8; 2] {
    [count as u8, !(count as u8)]
}

fn decode_count([count, complement]: [u8; 2]) -> Option<usize> {
    Some(usize::from(count)).filter(|logs| complement == !count && (1..=LOGS_MAX).contains(logs))
}

fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> OpenError {
    move |source| OpenError::Io { operation, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_the_count() {
        assert_eq!(encode_count(4), [0x04, 0xfb]);
        assert_eq!([[0x04, 0xfb], [0x05, 0xfb], [0x00, 0xff]].map(decode_count), [Some(4), None, None]);
    }
}
