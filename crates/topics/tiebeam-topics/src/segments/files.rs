//! The names of a partition's files: `BASE-GROUP-GENERATION.log`, and the same with `.index`.
//!
//! The group tells the files of a deleted topic from those of a new one with the same name. The generation tells which
//! of two segments with the same offsets has replaced the other one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tiebeam_storage::disk::{Disk, ReservingDisk, Space};
use tiebeam_wire::GroupId;

use crate::Offset;

/// The extension of a segment.
pub(super) const LOG: &str = "log";
/// The extension of its index.
pub(super) const INDEX: &str = "index";
/// The extension of a segment that is being written to replace others.
pub(super) const DRAFT: &str = "tmp";

/// Identifies a segment within its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentId {
    /// Higher for a segment that was created later.
    pub(super) generation: u64,
    /// The offset of the segment's first record.
    pub(super) base: Offset,
}

/// The files of one replica.
#[derive(Clone, Debug)]
pub(super) struct Files {
    pub(super) disk: Arc<dyn Disk>,
    /// `ROOT/TOPIC/PARTITION`
    pub(super) dir: PathBuf,
    pub(super) group: GroupId,
}

impl Files {
    pub(super) fn path(&self, id: SegmentId, extension: &str) -> PathBuf {
        self.dir.join(format!("{:020}-{}-{}.{extension}", id.base.get(), self.group.0, id.generation))
    }

    /// Returns the disk on which batches are written. Indexes may use the reserve, since a start can't do without them.
    pub(super) fn reserving(&self) -> ReservingDisk {
        ReservingDisk(Arc::clone(&self.disk))
    }

    /// Returns the space of the volume, if it reports any.
    pub(super) fn space(&self) -> Option<Space> {
        let mut spaces = self.dir.ancestors().map(|dir| self.disk.space(dir));
        spaces.find(|space| !space.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound))?.ok()
    }

    /// Returns all files with their extensions, the oldest generation first.
    pub(super) fn list(&self) -> io::Result<Vec<(SegmentId, &'static str)>> {
        let names = list(&*self.disk, &self.dir)?;
        let own = names.iter().filter_map(|name| parse(name)).filter(|(group, ..)| *group == self.group);
        let mut files: Vec<_> = own.map(|(_, id, extension)| (id, extension)).collect();
        files.sort_unstable();
        Ok(files)
    }

    /// Creates the directory. Each level is created by itself, which makes its name durable.
    pub(super) fn create_dir(&self) -> io::Result<()> {
        let levels: Vec<&Path> = self.dir.ancestors().take(3).collect();
        levels.into_iter().rev().try_for_each(|dir| self.disk.create_dir(dir))
    }

    /// Removes a file, unless it is gone.
    pub(super) fn remove(&self, id: SegmentId, extension: &str) -> io::Result<()> {
        remove(&*self.disk, &self.path(id, extension))
    }

    /// Removes a segment with its index.
    pub(super) fn remove_segment(&self, id: SegmentId) -> io::Result<()> {
        self.remove(id, LOG).and_then(|()| self.remove(id, INDEX))
    }
}

/// Returns the names in `dir`; none if it doesn't exist or is a file.
pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(Vec::new()),
        listed => listed,
    }
}

/// Removes the file `path`, unless it is gone.
pub(crate) fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(with_path(path, &error)),
        _ => Ok(()),
    }
}

/// Returns `error` with the file or directory to which it refers.
pub(crate) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Returns the group to which the file `name` belongs; `None` if it is no file of a partition.
pub(crate) fn group_of(name: &str) -> Option<GroupId> {
    parse(name).map(|(group, ..)| group)
}

fn parse(name: &str) -> Option<(GroupId, SegmentId, &'static str)> {
    let (numbers, extension) = name.split_once('.')?;
    let extension = [LOG, INDEX, DRAFT].into_iter().find(|known| *known == extension)?;
    let numbers: Vec<u64> = numbers.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let [base, group, generation] = numbers[..] else { return None };
    Some((GroupId(group), SegmentId { generation, base: Offset::new(base)? }, extension))
}
