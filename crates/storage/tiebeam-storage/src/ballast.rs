//! A file that only takes space, so that a node has some to give itself when another program fills the volume.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{Disk, Space};

/// The name of the file in the data directory.
pub const BALLAST_FILE: &str = "ballast";

/// The size of the file, unless that is more than a twentieth of the volume.
const BALLAST_BYTES: u64 = 16 * 1024 * 1024;

/// The ballast of a data directory. All methods block. The caller must have locked the directory.
///
/// It is released in steps, because the program that filled the volume may take the released space, too.
#[derive(Clone, Debug)]
pub struct Ballast {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
}

impl Ballast {
    /// Returns the ballast in `dir`, which need not exist yet.
    #[must_use]
    pub fn new(dir: &Path, disk: Arc<dyn Disk>) -> Self {
        Self { dir: dir.to_owned(), disk }
    }

    /// Releases three quarters of the ballast if the volume is full, and restores it when there is room beyond the
    /// reserve. A running node calls this repeatedly.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    pub fn adjust(&self) -> io::Result<()> {
        let space = self.disk.space(&self.dir)?;
        let len = self.len()?;
        let size = size(space);
        if is_full(space) && len > size / 4 {
            self.shorten(size / 4)?;
        } else if len < size && space.spare_bytes() >= size {
            self.disk.create(&self.path())?.reserve(size)?;
        }
        Ok(())
    }

    /// Releases half of what is left if the volume is full. A node calls this before the first write of its start.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    pub fn release_for_start(&self) -> io::Result<()> {
        let len = self.len()?;
        if len > 0 && is_full(self.disk.space(&self.dir)?) { self.shorten(len / 2) } else { Ok(()) }
    }

    fn shorten(&self, len: u64) -> io::Result<()> {
        self.disk.open(&self.path())?.truncate(len)?;
        tracing::warn!(dir = %self.dir.display(), bytes_left = len, "volume is full: ballast released");
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        match self.disk.open(&self.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            file => file?.len(),
        }
    }

    fn path(&self) -> PathBuf {
        self.dir.join(BALLAST_FILE)
    }
}

fn size(space: Space) -> u64 {
    BALLAST_BYTES.min(space.total_bytes / 20)
}

/// File systems refuse writes shortly before their last block is taken.
fn is_full(space: Space) -> bool {
    space.free_bytes < size(space) / 16
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn ballast_is_released_in_steps_and_restored_when_there_is_room() {
        let disk = Arc::new(MemoryDisk::new(20 << 20));
        let dir = Path::new("/node");
        let ballast = Ballast::new(dir, disk.clone());
        let other = disk.create("/other".as_ref()).unwrap();
        let fill = || other.truncate(other.len().unwrap() + disk.space(dir).unwrap().free_bytes).unwrap();
        let kib_after = |step: fn(&Ballast) -> io::Result<()>| step(&ballast).and(ballast.len()).unwrap() >> 10;
        assert_eq!([kib_after(Ballast::adjust), kib_after(Ballast::release_for_start)], [1024, 1024]);
        fill();
        assert_eq!([kib_after(Ballast::adjust), kib_after(Ballast::adjust)], [256, 256]);
        for left in [128, 64] {
            fill();
            assert_eq!([kib_after(Ballast::release_for_start), kib_after(Ballast::adjust)], [left, left]);
        }
        other.truncate(0).unwrap();
        assert_eq!(kib_after(Ballast::adjust), 1024);
    }
}
