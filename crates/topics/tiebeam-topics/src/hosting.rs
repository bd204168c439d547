//! Gives the replicas of a node their [segments](crate::segments), and keeps these complete.
//!
//! A replica's batches reach its segments in two ways: from its own log, before each of its snapshots, and from another
//! replica, before it installs that one's snapshot or when a segment is damaged.

mod blob_policy;
mod catch_up;
mod copier;
mod mover;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Weak};

use tiebeam_storage::disk::Disk;
use tiebeam_wire::GroupId;
use tiebeam_world::lock;

use self::catch_up::CatchUp;
pub use self::copier::Copier;
use self::mover::Mover;
use crate::consumer::TopicPartition;
use crate::partition::{Local, Partition};
use crate::segments::{Segments, group_of, list_dir, remove_file, with_path};
use crate::settings::SharedSettings;

/// The name of the directory for segments within a node's data directory.
pub const TOPICS_DIR: &str = "topics";

/// A directory with the segments of partitions, each in `TOPIC/PARTITION/`. Cheap to clone. All methods block.
#[derive(Clone, Debug)]
pub struct PartitionStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    copier: Copier,
    open: Arc<Mutex<BTreeMap<GroupId, Weak<Segments>>>>,
    index: Arc<Mutex<DirIndex>>,
    /// Whether a file of the log couldn't be linked into the directory.
    lacks_links: Arc<AtomicBool>,
}

/// The directories that may have files of each group, so that a removal lists no others.
#[derive(Debug, Default)]
struct DirIndex {
    dirs: BTreeSet<(GroupId, PathBuf)>,
    /// Whether it includes the files from before this store was made.
    is_complete: bool,
}

impl PartitionStore {
    /// Keeps segments in `dir`, which is created with the first one. Their batches leave half of the volume's reserve
    /// free.
    pub fn new(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>, copier: Copier) -> Self {
        Self { disk, dir: dir.into(), copier, open: Arc::default(), index: Arc::default(), lacks_links: Arc::default() }
    }

    /// Opens the segments of a replica, and returns its empty state. The replica must be opened with clones of it.
    ///
    /// # Errors
    /// The error of the disk. Damaged segments are no error; they are repaired later.
    pub fn open(&self, name: &TopicPartition, group: GroupId, settings: SharedSettings) -> io::Result<Partition> {
        let segments = Arc::new(Segments::open(Arc::clone(&self.disk), self.dir_of(name), group, settings.clone())?);
        lock(&self.open).insert(group, Arc::downgrade(&segments));
        lock(&self.index).dirs.insert((group, self.dir_of(name)));

        let tail = Arc::default();
        let copier = self.copier.clone();
        let mover = Mover {
            group,
            segments: Arc::clone(&segments),
            tail: Arc::clone(&tail),
            copier,
            catch_up: Arc::new(Mutex::new(CatchUp::new(Arc::clone(&segments)))),
            settings: settings.clone(),
            blobs: Mutex::default(),
            lacks_links: Arc::clone(&self.lacks_links),
        };

        Ok(Partition::with_local(Local {
            settings,
            room: None,
            tail,
            segments: Some(segments),
            term: 0,
            external: Some(Arc::new(mover)),
        }))
    }

    /// Renames the files of `group` to `NAME.old`. Call it before a replica without a log is opened: its group may have
    /// been founded again, with other records at the same offsets.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn set_aside(&self, name: &TopicPartition, group: GroupId) -> io::Result<()> {
        let dir = self.dir_of(name);
        let mut names = list_dir(&*self.disk, &dir)?;
        names.retain(|name| group_of(name) == Some(group));
        if names.is_empty() {
            return Ok(());
        }
        tracing::warn!(dir = %dir.display(), "segments have no log, and are renamed to NAME.old; hint: remove them");
        for name in &names {
            self.disk.rename(&dir.join(name), &dir.join(format!("{name}.old")))?;
        }
        self.disk.sync_dir(&dir)
    }

    /// Removes all files of the groups that are deleted, and the directories that are empty then. Their replicas may
    /// still run, but write no more files. Only the first call lists the directories of other groups.
    ///
    /// # Errors
    /// The first error of the disk, with its path, after all other files were removed.
    pub fn remove(&self, is_deleted: impl Fn(GroupId) -> bool) -> io::Result<()> {
        let mut result = self.complete_index();
        // Before the replicas are closed, so that one that opens meanwhile is either closed or stays in the index.
        let deleted: Vec<_> = lock(&self.index).dirs.extract_if(.., |(group, _)| is_deleted(*group)).collect();
        self.close(&is_deleted);
        for (group, dir) in deleted {
            if let Err(error) = self.remove_files(group, &dir) {
                lock(&self.index).dirs.insert((group, dir));
                result = result.and(Err(error));
            }
        }
        result
    }

    /// Adds the directories on the disk to the index, unless that has succeeded before. Returns the first error.
    fn complete_index(&self) -> io::Result<()> {
        if lock(&self.index).is_complete {
            return Ok(());
        }
        let add = |(dir, names): (PathBuf, Vec<String>)| {
            lock(&self.index).dirs.extend(names.iter().filter_map(|name| Some((group_of(name)?, dir.clone()))));
        };
        partition_dirs(&*self.disk, &self.dir).into_iter().map(|found| found.map(add)).fold(Ok(()), Result::and)?;
        lock(&self.index).is_complete = true;
        Ok(())
    }

    fn remove_files(&self, group: GroupId, dir: &Path) -> io::Result<()> {
        let mut names = list_dir(&*self.disk, dir).map_err(|error| with_path(dir, &error))?;
        names.retain(|name| group_of(name) == Some(group));
        let result = names.iter().map(|name| remove_file(&*self.disk, &dir.join(name))).fold(Ok(()), Result::and);
        if !names.is_empty() {
            // They stay if they have other files.
            dir.ancestors().take(2).for_each(|dir| drop(self.disk.remove_dir(dir)));
        }
        result
    }

    /// Lets the replicas of the `chosen` groups write no more files. Waits for writes that are under way.
    pub fn close(&self, chosen: impl Fn(GroupId) -> bool) {
        let closed: Vec<_> = lock(&self.open).extract_if(.., |group, _| chosen(*group)).collect();
        closed.iter().filter_map(|(_, segments)| segments.upgrade()).for_each(|segments| segments.close());
    }

    fn dir_of(&self, name: &TopicPartition) -> PathBuf {
        // These two are valid names of topics, and no other name has a percent sign.
        let topic =
            if matches!(&*name.topic, "." | "..") { name.topic.replace('.', "%2E") } else { name.topic.to_string() };
        self.dir.join(topic).join(name.partition.to_string())
    }
}

/// Opens the segments of all replicas in the directory `dir` of a stopped node, to verify them. Blocks.
///
/// # Errors
/// The error of the disk.
pub fn open_all(disk: &Arc<dyn Disk>, dir: &Path) -> io::Result<Vec<Segments>> {
    let mut all = Vec::new();
    for found in partition_dirs(&**disk, dir) {
        let (dir, names) = found?;
        for group in names.iter().filter_map(|name| group_of(name)).collect::<BTreeSet<_>>() {
            all.push(Segments::open(Arc::clone(disk), dir.clone(), group, SharedSettings::default())?);
        }
    }
    Ok(all)
}

/// Returns the directories of all partitions in `root`, each with the names of its files, and an error for each
/// directory that can't be listed.
fn partition_dirs(disk: &dyn Disk, root: &Path) -> Vec<io::Result<(PathBuf, Vec<String>)>> {
    let list = |dir: PathBuf| list_dir(disk, &dir).map_err(|error| with_path(&dir, &error)).map(|names| (dir, names));
    let list_below = |found: io::Result<(PathBuf, Vec<String>)>| match found {
        // Only root may read that directory of a volume.
        Ok((dir, names)) => {
            names.iter().filter(|name| *name != "lost+found").map(|name| list(dir.join(name))).collect()
        }
        Err(error) => vec![Err(error)],
    };
    list_below(list(root.to_owned())).into_iter().flat_map(list_below).collect()
}
