//! The interface to the file system. All disk access of this crate goes through [`Disk`], so that a test can cut the
//! power, flip a bit or fill the disk at any point. [`RealDisk`] is the real file system, and [`crate::fault::MemDisk`]
//! the one for tests.

mod dry_run;
mod guarded;
mod memory;
mod real;
mod reserving;
mod space;
mod watched;

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use dry_run::DryRunDisk;
/// The former name of [`DryRunDisk`]. A type alias could not be called as a constructor.
#[doc(hidden)]
pub use dry_run::DryRunDisk as LookOnly;
pub use guarded::GuardedDisk;
pub use memory::MemoryDisk;
pub use real::RealDisk;
pub use reserving::ReservingDisk;
use rustix::io::Errno;
pub use space::Space;
pub use watched::{PendingCall, WatchedDisk};

/// A file system: creates, opens, renames and removes files. All calls block, and may come from several threads.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Creates the directory `path` and its parents, if they don't exist.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Creates the empty file `path`, or truncates an existing one. Its name is durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Returns the error of the operating system.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens the file `path` for reading and writing.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::NotFound`] if the file doesn't exist, or another error of the operating system.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames the file `from` to `to`, replacing any file of that name. Durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Returns the error of the operating system.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Gives the file `from` the second name `to`, which must be new. Durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Returns the error of the operating system, for example if `to` is on another volume. The default returns
    /// [`io::ErrorKind::Unsupported`].
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _ = (from, to);
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Removes the file `path`. It can still be read through open handles. Durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Returns the error of the operating system.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes the directory `path` if it is empty. The default does nothing, for disks whose directories exist
    /// implicitly.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::DirectoryNotEmpty`], or another error of the operating system.
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let _ = path;
        Ok(())
    }

    /// Returns the names of the files and directories in directory `path`, in ascending order.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;

    /// Makes the names in directory `path` durable.
    ///
    /// # Errors
    /// Returns the error of the operating system. It is then unknown which names are durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Returns the size and the free space of the volume that has `path`.
    ///
    /// # Errors
    /// Returns the error of the operating system. The default returns [`io::ErrorKind::Unsupported`].
    fn space(&self, path: &Path) -> io::Result<Space> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Locks the file `path` against all other processes until the lock is dropped. Creates the file if it doesn't
    /// exist.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::WouldBlock`] if another process holds the lock, or another error of the operating
    /// system.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>>;

    /// Returns the oldest call that hasn't returned yet. Doesn't block. Only a [`WatchedDisk`] knows of any.
    fn pending_call(&self) -> Option<PendingCall> {
        None
    }

    /// Writes and syncs a byte in each locked directory, so that a volume that hangs has a
    /// [pending call](Disk::pending_call) even if nothing else uses it. The default does nothing.
    fn probe(&self) {}

    /// Returns a file in use that was deleted or replaced, if there is one. Only a [`GuardedDisk`] finds any.
    fn find_lost_file(&self) -> Option<PathBuf> {
        None
    }
}

/// An open file with positioned reads and writes.
pub trait DiskFile: Debug + Send + Sync + 'static {
    /// Writes all of `bytes` at `offset`, and extends the file if necessary. Durable only after
    /// [`DiskFile::sync_data`].
    ///
    /// # Errors
    /// Returns the error of the operating system. Any part of `bytes` may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// As [`DiskFile::write_at`], for bytes in several `parts`. Default: copies them into one.
    ///
    /// # Errors
    /// Fails as [`DiskFile::write_at`] does.
    fn write_parts_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()> {
        match parts {
            [whole] => self.write_at(whole, offset),
            _ => self.write_at(&parts.concat(), offset),
        }
    }

    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::UnexpectedEof`] if the file is too short, or another error of the operating system.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Makes all earlier writes and truncations of this file durable.
    ///
    /// # Errors
    /// Returns the error of the operating system. It is then unknown what is durable, and a retry proves nothing: Linux
    /// marks the pages clean at the first failure, so the second call succeeds without having written them.
    fn sync_data(&self) -> io::Result<()>;

    /// Returns the length in bytes.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    fn len(&self) -> io::Result<u64>;

    /// Shortens the file to `len` bytes, or extends it with zeros. Durable only after [`DiskFile::sync_data`].
    ///
    /// # Errors
    /// Returns the error of the operating system.
    fn truncate(&self, len: u64) -> io::Result<()>;

    /// Allocates disk space up to `len` bytes and fills it with zeros. Later writes there need no allocation and don't
    /// change the file's length, so syncing them is cheaper. Durable only after [`DiskFile::sync_data`].
    ///
    /// # Errors
    /// Returns the error of the operating system. Part of the space may have been allocated. Not every file system
    /// supports this.
    fn reserve(&self, len: u64) -> io::Result<()>;

    /// Returns whether the file is empty.
    ///
    /// # Errors
    /// Fails as [`DiskFile::len`] does.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// A held lock. It is released when it is dropped or when the process ends.
pub trait DiskLock: Debug + Send + Sync + 'static {}

/// Returns whether the operating system only lacked a resource: disk space, quota, file handles or memory. The same
/// call may succeed later.
#[must_use]
pub fn is_shortage(error: &io::Error) -> bool {
    let is_out_of_files = || {
        let errno = error.raw_os_error();
        [Errno::MFILE, Errno::NFILE].iter().any(|of_files| errno == Some(of_files.raw_os_error()))
    };
    is_full(error) || error.kind() == io::ErrorKind::OutOfMemory || is_out_of_files()
}

/// Returns whether the disk or the quota is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
