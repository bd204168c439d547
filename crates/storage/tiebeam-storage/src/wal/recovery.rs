//! Reads all segments, verifies every record, and distinguishes a torn tail from corruption.
//!
//! A batch is written only after the previous batch was synced. A valid record of a *later* batch therefore proves that
//! the damaged data was once durable. That is corruption, and opening fails. Without such proof, damage at the end of
//! the last segment is a batch that was being written when the power failed. No caller got an acknowledgement that it
//! succeeded, so all of it is removed.

mod replay;
mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use tiebeam_wire::GroupId;

use super::OpenError;
use super::blob::{blob_file_name, parse_blob_file_name};
use super::group::GroupState;
use super::segment::{Segment, SegmentStart, start_segment};
use crate::disk::{Disk, DiskFile};
use crate::format::{parse_segment_name, segment_name};
use replay::Replay;
use scan::{Scan, Scanner};

/// The result of opening a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The number of segments read.
    pub segments: u64,
    /// The number of records in them, including those of checkpoints.
    pub records: u64,
    /// The torn tail that was removed from the last segment, if there was one.
    pub torn: Option<TornTail>,
}

impl Recovered {
    /// Returns the number of bytes removed.
    #[must_use]
    pub fn torn_bytes(&self) -> u64 {
        self.torn.as_ref().map_or(0, |torn| torn.bytes)
    }
}

/// The removed remains of a batch that was never acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The segment.
    pub path: PathBuf,
    /// The offset at which the batch started and at which the segment ends now. 0 if the segment itself was incomplete
    /// and was removed.
    pub offset: u64,
    /// The number of bytes removed, including allocated space that was not used.
    pub bytes: u64,
}

/// The recovered state from which the writer continues.
#[derive(Debug)]
pub(crate) struct RecoveredLog {
    pub(crate) groups: BTreeMap<GroupId, GroupState>,
    pub(crate) current: Segment,
    pub(crate) next_batch: u64,
    /// The numbers of all existing segments.
    pub(crate) segments: BTreeSet<u64>,
    pub(crate) recovered: Recovered,
}

/// Recovers the log in `dir`, or creates one.
pub(crate) fn recover(dir: &Path, disk: &dyn Disk) -> Result<RecoveredLog, OpenError> {
    let mut recovery =
        Recovery { dir, disk, replay: Replay::default(), recovered: Recovered::default(), last: None, last_batch: 0 };
    let segments = recovery.list(parse_segment_name)?;
    let blob_files = recovery.list(parse_blob_file_name)?;
    tracing::debug!(dir = %dir.display(), segments = segments.len(), blob_files = blob_files.len(), "reading the log");

    for (position, seq) in segments.iter().enumerate() {
        let is_last = position + 1 == segments.len();
        recovery.scan(*seq, is_last)?;
    }

    recovery.check_segments(&segments)?;
    let groups = recovery.groups()?;
    let mut unneeded = recovery.check_blob_files(&blob_files, &groups)?;
    unneeded.extend(segments.iter().filter(|seq| recovery.is_dropped(**seq)).map(|seq| recovery.path(*seq)));

    recovery.clean()?;
    let log = recovery.finish(groups)?;

    // Only now are the records durable that have made these files unneeded.
    for path in unneeded {
        tracing::debug!(path = %path.display(), "removing a file that the recovered log doesn't need");
        disk.remove(&path).map_err(|source| OpenError::Io { operation: "remove", path, source })?;
    }

    log_groups(&log);
    Ok(log)
}

fn log_groups(log: &RecoveredLog) {
    for (group, state) in &log.groups {
        tracing::debug!(%group, purged = state.purged, last = state.last, "entries of a group recovered");
    }
    tracing::debug!(
        groups = log.groups.len(),
        records = log.recovered.records,
        torn_bytes = log.recovered.torn_bytes(),
        segment = log.current.seq,
        offset = log.current.len,
        "log recovered"
    );
}

struct Recovery<'a> {
    dir: &'a Path,
    disk: &'a dyn Disk,
    replay: Replay,
    recovered: Recovered,
    /// The segment that was read last.
    last: Option<Segment>,
    /// The offset of its last batch.
    last_batch: u64,
}

impl Recovery<'_> {
    fn list(&self, parse: fn(&str) -> Option<u64>) -> Result<Vec<u64>, OpenError> {
        let names = self.disk.list(self.dir).map_err(|source| self.io("list", self.dir.to_owned(), source))?;
        Ok(names.iter().filter_map(|name| parse(name)).collect())
    }

    /// Replays the segment `seq`, and notes a torn tail. The segment becomes `self.last`, unless it was never used.
    fn scan(&mut self, seq: u64, is_last: bool) -> Result<(), OpenError> {
        let path = self.path(seq);
        let file = self.disk.open(&path).map_err(|source| self.io("open", path.clone(), source))?;
        let before = self.last.take().filter(|segment| segment.seq + 1 == seq);
        let scan = Scanner::new(&path, seq, &*file)?.scan(&mut self.replay, before.as_ref(), is_last)?;

        self.recovered.segments += 1;
        match scan {
            Scan::Whole { len, checkpoint_end, records, reserved, last_batch } => {
                tracing::debug!(segment = seq, records, bytes = len, "segment is intact");
                self.last_batch = last_batch;
                self.recovered.records += records;
                self.last = Some(Segment { seq, file, len, checkpoint_end, reserved });
            }
            Scan::Torn { len, checkpoint_end, records, bytes } => {
                tracing::debug!(segment = seq, records, offset = len, "last batch is incomplete, and none follows it");
                self.recovered.records += records;
                self.recovered.torn = Some(TornTail { path, offset: len, bytes });
                // All data before the torn batch was synced before that batch was written.
                self.last_batch = len;
                self.last = Some(Segment { seq, file, len, checkpoint_end, reserved: len });
            }
            Scan::Incomplete { bytes } => {
                tracing::debug!(segment = seq, bytes, "last segment has no complete checkpoint, so it was never used");
                self.recovered.segments -= 1;
                self.recovered.torn = Some(TornTail { path, offset: 0, bytes });
                self.last = before;
            }
        }
        Ok(())
    }

    /// Checks that all segments that the log mentions exist.
    fn check_segments(&self, files: &[u64]) -> Result<(), OpenError> {
        match self.replay.segments.iter().find(|seq| files.binary_search(seq).is_err()) {
            Some(missing) => Err(OpenError::MissingSegment { path: self.path(*missing) }),
            None => Ok(()),
        }
    }

    /// Checks that the files of all needed blobs exist, and returns the others. A blob is verified when it is read.
    fn check_blob_files(
        &self,
        files: &[u64],
        groups: &BTreeMap<GroupId, GroupState>,
    ) -> Result<Vec<PathBuf>, OpenError> {
        let needed: BTreeSet<u64> =
            groups.values().flat_map(|group| group.blobs.values()).map(|blob| blob.file).collect();
        let path = |file: &u64| self.dir.join(blob_file_name(*file));
        match needed.iter().find(|file| files.binary_search(file).is_err()) {
            Some(missing) => Err(OpenError::MissingSegment { path: path(missing) }),
            None => Ok(files.iter().filter(|file| !needed.contains(file)).map(path).collect()),
        }
    }

    /// Removes the torn tail. This happens after all checks, so a log that is refused stays unchanged. `finish` makes
    /// it durable before anything new is written.
    fn clean(&self) -> Result<(), OpenError> {
        if let Some(TornTail { path, offset, bytes }) = &self.recovered.torn {
            match &self.last {
                Some(last) if *offset > 0 => {
                    last.file.truncate(*offset).map_err(|source| self.io("truncate", path.clone(), source))?;
                }
                _ => self.disk.remove(path).map_err(|source| self.io("remove", path.clone(), source))?,
            }
            tracing::warn!(path = %path.display(), offset, bytes, "removed a torn tail");
        }
        Ok(())
    }

    /// Returns whether the removal of a segment was recorded. Its file is left if the node stopped just after that.
    fn is_dropped(&self, seq: u64) -> bool {
        !self.replay.segments.contains(&seq) && self.last.as_ref().is_some_and(|last| seq < last.seq)
    }

    fn groups(&self) -> Result<BTreeMap<GroupId, GroupState>, OpenError> {
        self.replay.groups().map_err(|reason| {
            let end = self.last.as_ref().map(|last| (self.path(last.seq), last.len));
            let (path, offset) = end.unwrap_or_else(|| (self.dir.to_owned(), 0));
            OpenError::Corrupt { path, offset, reason }
        })
    }

    /// Makes the last segment durable, or starts the first if there is none, and returns the log that was recovered.
    fn finish(self, groups: BTreeMap<GroupId, GroupState>) -> Result<RecoveredLog, OpenError> {
        let dir = self.dir;
        let disk = self.disk;
        let mut next_batch = self.replay.next_batch();
        let io = |operation, source| OpenError::Io { operation, path: dir.to_owned(), source };

        let current = match self.last {
            Some(segment) => {
                // A killed process may leave bytes and file names that only the page cache has. They must be durable
                // before anything relies on them.
                rewrite(&*segment.file, self.last_batch, segment.len).map_err(|source| io("write", source))?;
                segment.file.sync_data().map_err(|source| io("sync", source))?;
                disk.sync_dir(dir).map_err(|source| io("sync", source))?;
                segment
            }
            None => {
                tracing::debug!(dir = %dir.display(), "there is no segment, so the log begins empty");
                let start = SegmentStart { seq: 1, batch: next_batch, previous_bytes: 0 };
                let segment = start_segment(disk, dir, start, &[], &BTreeMap::new())
                    .map_err(|(step, source)| io(step.name(), source))?;
                next_batch += 1;
                segment
            }
        };

        let mut segments = self.replay.segments.clone();
        segments.insert(current.seq);
        Ok(RecoveredLog { groups, current, next_batch, segments, recovered: self.recovered })
    }

    fn path(&self, seq: u64) -> PathBuf {
        self.dir.join(segment_name(seq))
    }

    fn io(&self, operation: &'static str, path: PathBuf, source: io::Error) -> OpenError {
        OpenError::Io { operation, path, source }
    }
}

/// Writes the bytes of a file from `from` to `to` again. After a failed sync, the operating system may consider
/// unwritten pages clean: they can be read until the power fails, and the next sync succeeds without writing them.
/// Everything before the last batch was synced before that batch was written.
fn rewrite(file: &dyn DiskFile, from: u64, to: u64) -> io::Result<()> {
    let mut bytes = vec![0; usize::try_from(to.saturating_sub(from)).map_err(io::Error::other)?];
    file.read_at(&mut bytes, from)?;
    file.write_at(&bytes, from)
}
