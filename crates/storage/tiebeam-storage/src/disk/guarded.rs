//! Notices that files in use were deleted or replaced.
//!
//! Linux goes on writing and syncing a file that has lost its name. Without a check, a node would acknowledge writes
//! that no start can find.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use tiebeam_world::lock;

use super::{Disk, DiskFile, DiskLock, RealDisk, Space};
use crate::format::parse_segment_name;
use crate::wal::LOGS_MAX;
use crate::wal::directory::log_dir;

/// The machine's file system, which [finds lost files](Disk::find_lost_file): lock files, and after
/// [`GuardedDisk::guard_log`] the log's segments and folders.
///
/// While a file is lost, no name is created or removed. The paths may lead into another node's data by then.
#[derive(Debug, Default)]
pub struct GuardedDisk {
    state: Mutex<State>,
}

#[derive(Clone, Debug, Default)]
struct State {
    /// The paths that must still lead to these files. An open file keeps its inode number on any file system.
    pinned: BTreeMap<PathBuf, Arc<File>>,
    /// The folders of the logs, once they are guarded.
    log_dirs: BTreeSet<PathBuf>,
    /// The segments of the log. Sealed ones never change, so it is enough that they exist.
    segments: BTreeSet<PathBuf>,
    /// The result of the last check.
    lost: Option<PathBuf>,
}

impl State {
    fn is_in_log(&self, path: &Path) -> bool {
        path.parent().is_some_and(|dir| self.log_dirs.contains(dir))
    }
}

impl GuardedDisk {
    /// Guards the log and the folder of snapshots in the data directory `dir`. Call it after both were opened on this
    /// disk, and before the first write.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    pub fn guard_log(&self, dir: &Path) -> io::Result<()> {
        self.pin(&dir.join("snapshots"))?;

        let further = (1..LOGS_MAX).map(|number| log_dir(dir, number)).filter(|log_dir| log_dir.exists());
        for log_dir in further.chain([log_dir(dir, 0)]) {
            self.pin(&log_dir)?;
            lock(&self.state).log_dirs.insert(log_dir.clone());
            for name in RealDisk.list(&log_dir)? {
                self.add_if_segment(&log_dir.join(name));
            }
        }
        Ok(())
    }

    fn pin(&self, path: &Path) -> io::Result<()> {
        let file = Arc::new(File::open(path)?);
        lock(&self.state).pinned.insert(path.to_owned(), file);
        Ok(())
    }

    /// Makes `path` the current segment, if it is one of the guarded log.
    fn add_if_segment(&self, path: &Path) {
        let has_segment_name = path.file_name().and_then(|name| parse_segment_name(name.to_str()?)).is_some();
        {
            let state = &mut *lock(&self.state);
            if !has_segment_name || !state.is_in_log(path) {
                return;
            }
            if let Some(sealed) = state.segments.iter().rfind(|segment| segment.parent() == path.parent()) {
                state.pinned.remove(sealed);
            }
            state.segments.insert(path.to_owned());
        }
        if let Err(error) = self.pin(path) {
            tracing::debug!(
                path = %path.display(),
                %error,
                "segment can't be opened again, so only its name is guarded"
            );
        }
    }

    fn check_intact(&self) -> io::Result<()> {
        match &lock(&self.state).lost {
            Some(path) => Err(lost_error(path)),
            None => Ok(()),
        }
    }
}

impl Disk for GuardedDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.check_intact()?;

        // Files may have been lost since the last check. One level at a time, their directory is never made anew.
        let mut missing: Vec<&Path> =
            path.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
        while let Some(dir) = missing.pop() {
            if lock(&self.state).pinned.keys().any(|pinned| pinned.starts_with(dir)) {
                return Err(lost_error(dir));
            }
            match fs::create_dir(dir) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
        }
        if !fs::metadata(path)?.is_dir() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }

        // The name of a directory is stored in its parent.
        match path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            Some(parent) => RealDisk.sync_dir(parent),
            None => Ok(()),
        }
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.check_intact()?;
        let file = RealDisk.create(path)?;
        self.add_if_segment(path);
        Ok(file)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.open(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_intact()?;
        RealDisk.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_intact()?;
        RealDisk.link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let is_of_log = {
            let mut state = lock(&self.state);
            state.pinned.remove(path);
            state.segments.remove(path);
            state.is_in_log(path)
        };
        match self.check_intact() {
            Ok(()) => RealDisk.remove(path),
            // An error would stop the log. Its next start removes the files that it no longer needs.
            Err(_) if is_of_log => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.check_intact()?;
        RealDisk.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        RealDisk.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let held = RealDisk.lock(path)?;
        self.pin(path)?;
        Ok(held)
    }

    fn find_lost_file(&self) -> Option<PathBuf> {
        // A volume may hang, so the lock isn't held meanwhile.
        let State { pinned, segments, .. } = lock(&self.state).clone();
        let replaced = pinned.iter().filter(|(path, file)| !leads_to(path, file)).map(|(path, _)| path);
        let missing = segments.iter().filter(|path| fs::metadata(path).is_err_and(|error| is_gone(&error)));
        let suspects: Vec<&PathBuf> = replaced.chain(missing).collect();

        // The log may have removed a segment itself since the copy.
        let mut state = lock(&self.state);
        let is_guarded = |path: &&PathBuf| state.pinned.contains_key(*path) || state.segments.contains(*path);
        let lost = suspects.into_iter().find(is_guarded).cloned();
        state.lost.clone_from(&lost);
        lost
    }
}

/// Returns the error of a full disk, so that callers try again and don't stop for good: the file may come back.
fn lost_error(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, format!("{} was deleted or replaced", path.display()))
}

/// Returns whether `path` is still a name of `file`. Another error than a missing name proves nothing.
fn leads_to(path: &Path, file: &File) -> bool {
    match (fs::metadata(path), file.metadata()) {
        (Ok(named), Ok(open)) => named.dev() == open.dev() && named.ino() == open.ino(),
        (Err(error), _) => !is_gone(&error),
        (Ok(_), Err(error)) => error.kind() != io::ErrorKind::StaleNetworkFileHandle,
    }
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
