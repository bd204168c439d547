//! The empty files that say whether a core without data may found its cluster.
//!
//! | File | Meaning |
//! |---|---|
//! | `node.no-founding`, beside the certificate `node.pem` | the *mark*: the core never founds by itself |
//! | `repaired` in the data directory | the same: the core has set its damaged data aside |
//! | `founding-permit` in the data directory | the *permit*: the core may found once |
//! | `node.founding-permit`, beside the certificate | a permit that the core moves to its data directory |
//!
//! The mark must outlast the data directory, and earlier releases must still read the configuration. So it is neither
//! in that directory nor a key.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::data_dir::{PERMIT_FILE, REPAIRED_FILE};

const MARK_EXTENSION: &str = "no-founding";

/// Lets the core with the data directory `data_dir` found a new cluster once. Creates that directory if it is missing.
///
/// Call this before the first start, for each core in `cluster.cores`. The founding uses up the permit, and creates a
/// file beside the core's certificate that keeps it from ever founding by itself. No key of the configuration is
/// needed. A core that reaches a member of an earlier cluster doesn't found, with or without a permit.
///
/// # Errors
/// Returns the error of the operating system.
pub fn permit_founding(data_dir: &Path) -> io::Result<()> {
    fs::create_dir_all(data_dir)?;
    create(&data_dir.join(PERMIT_FILE))
}

/// Returns the path of the permit that goes with the certificate at `certificate`.
pub(crate) fn permit_beside(certificate: &Path) -> PathBuf {
    certificate.with_extension(PERMIT_FILE)
}

/// The files of one core. All methods block.
#[derive(Clone, Debug)]
pub(crate) struct FoundingFiles {
    pub(crate) data_dir: PathBuf,
    pub(crate) certificate: PathBuf,
}

impl FoundingFiles {
    pub(crate) fn mark(&self) -> PathBuf {
        self.certificate.with_extension(MARK_EXTENSION)
    }

    /// Returns whether the mark exists. One that can't be read counts, which is the safe side.
    pub(crate) fn is_marked(&self) -> bool {
        self.mark().try_exists().unwrap_or(true)
    }

    /// Returns the file that keeps the core from founding by itself, if there is one.
    pub(crate) fn forbidding_file(&self) -> Option<PathBuf> {
        if self.is_marked() {
            return Some(self.mark());
        }
        let repaired = self.data_dir.join(REPAIRED_FILE);
        repaired.try_exists().unwrap_or(true).then_some(repaired)
    }

    pub(crate) fn set_mark(&self) -> io::Result<()> {
        if self.mark().exists() { Ok(()) } else { create(&self.mark()) }
    }

    /// Moves a permit from beside the certificate to the data directory. It is removed first, because one that can't be
    /// removed would hold for every start.
    pub(crate) fn collect_permit(&self) -> io::Result<()> {
        let delivered = permit_beside(&self.certificate);
        if !delivered.exists() {
            return Ok(());
        }

        remove(&delivered)?;
        permit_founding(&self.data_dir)
    }

    pub(crate) fn has_permit(&self) -> bool {
        self.data_dir.join(PERMIT_FILE).exists()
    }

    pub(crate) fn remove_permit(&self) -> io::Result<()> {
        remove(&self.data_dir.join(PERMIT_FILE))
    }
}

fn create(path: &Path) -> io::Result<()> {
    File::create(path)?.sync_all()?;
    sync_parent(path)
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or_else(|| Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(dir: &Path) -> FoundingFiles {
        FoundingFiles { data_dir: dir.join("data"), certificate: dir.join("node.pem") }
    }

    #[test]
    fn permit_beside_the_certificate_does_not_outlast_the_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let files = files(dir.path());
        fs::write(dir.path().join("node.founding-permit"), "").unwrap();

        files.collect_permit().unwrap();
        assert!(files.has_permit());

        fs::remove_dir_all(&files.data_dir).unwrap();
        files.collect_permit().unwrap();
        assert!(!files.has_permit());
    }

    #[test]
    fn automatic_repair_forbids_the_founding_without_a_mark() {
        let dir = tempfile::tempdir().unwrap();
        let files = files(dir.path());
        fs::create_dir(&files.data_dir).unwrap();
        assert_eq!(files.forbidding_file(), None);

        let repaired = files.data_dir.join(REPAIRED_FILE);
        fs::write(&repaired, "").unwrap();
        assert_eq!(files.forbidding_file(), Some(repaired));
    }

    #[test]
    fn permit_that_cannot_be_removed_does_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let files = files(dir.path());
        // Unlike a read-only directory, this also stops root.
        fs::create_dir(dir.path().join("node.founding-permit")).unwrap();

        assert!(files.collect_permit().is_err());
        assert!(!files.has_permit());
    }
}
