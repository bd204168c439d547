//! The node's data directory: which node owns it, and how often that node has started.

use std::collections::BTreeSet;
use std::fs::{self, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use tiebeam_net::PartitionCount;
use tiebeam_storage::disk::{Disk, RealDisk};
use tiebeam_storage::{BALLAST_FILE, Ballast};
use tiebeam_wire::{ClusterVersion, GroupId, Incarnation, NodeId, checksum};
use tiebeam_world::lock;

/// The contents of `node.toml` in the directory, which is updated at each start.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Owner {
    id: u64,
    cluster: String,
    incarnation: u64,
    /// Absent until the cluster's version is raised. Programs that are older than cluster versions refuse a file with
    /// this field, and so can't skip commands in this directory's log.
    cluster_version: Option<ClusterVersion>,
    /// The checksum of the fields above. Without it, a flipped bit in the incarnation could make other nodes take
    /// this one for an earlier start of it. Files of earlier versions have none, and no single flipped bit can remove
    /// it from a newer file.
    sum: Option<u32>,
    /// Present once the node has had several logs. Older programs refuse a file with this field; they would take the
    /// replicas in the further logs for new ones.
    has_several_logs: Option<bool>,
    /// Absent if it is 16, the only number that older programs know.
    workflow_partitions: Option<u32>,
}

/// The one field of `node.toml` that all later programs keep.
#[derive(Deserialize)]
struct VersionOnly {
    cluster_version: ClusterVersion,
}

impl Owner {
    fn checksum(&self) -> u32 {
        let version = self.cluster_version.map(|version| format!(" {version}")).unwrap_or_default();
        checksum::crc32c(format!("{} {} {}{version}", self.id, self.incarnation, self.cluster).as_bytes())
    }

    fn write(&self, dir: &Path) -> std::io::Result<()> {
        let text = toml::to_string(&Self { sum: Some(self.checksum()), ..self.clone() });
        replace_file(dir, OWNER_FILE, text.expect("plain fields are valid TOML").as_bytes())
    }

    /// Reads `node.toml` in `dir`; none if it doesn't exist.
    fn read(dir: &Path) -> Result<Option<Self>, DataDirError> {
        let path = dir.join(OWNER_FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(DataDirError::Unwritable { dir: dir.to_owned(), source }),
        };

        let damaged = |reason: &str| DataDirError::Damaged { path: path.clone(), reason: reason.to_owned() };
        let text = std::str::from_utf8(&bytes).map_err(|_| damaged("it isn't text"))?;
        let owner: Self = toml::from_str(text).map_err(|error| match toml::from_str::<VersionOnly>(text) {
            // A newer program may write other fields.
            Ok(VersionOnly { cluster_version: version }) if version > ClusterVersion::NEWEST => {
                DataDirError::TooNew { dir: dir.to_owned(), version }
            }
            _ => damaged(error.message()),
        })?;

        if owner.sum.is_some_and(|sum| sum != owner.checksum()) {
            return Err(damaged("its checksum is wrong"));
        }
        match owner.cluster_version {
            Some(version) if version > ClusterVersion::NEWEST => {
                Err(DataDirError::TooNew { dir: dir.to_owned(), version })
            }
            _ => Ok(Some(owner)),
        }
    }
}

/// Why a data directory is refused. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// The directory can't be created or written.
    #[error("data directory {dir} can't be written")]
    Unwritable {
        /// The value of `node.dir`. The failure may concern a file within it.
        dir: PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// Another process uses the directory.
    #[error("data directory {dir} is in use by another process")]
    InUse {
        /// The directory whose file `node.lock` the other process has locked.
        dir: PathBuf,
    },
    /// The directory belongs to another node.
    #[error(
        "data directory {dir} belongs to node {found_id} of cluster {found_cluster:?}, \
         not to node {id} of cluster {cluster:?}"
    )]
    Foreign {
        /// The value of `node.dir`, whose `node.toml` names the other node.
        dir: PathBuf,
        /// The id of the node that owns the directory.
        found_id: u64,
        /// The cluster of that node.
        found_cluster: String,
        /// The id of this node.
        id: u64,
        /// The cluster of this node.
        cluster: String,
    },
    /// The directory has files but no `node.toml`, so its owner is unknown.
    #[error(
        "data directory {dir} holds files but no node.toml, so they may belong to another program: \
         give the node an empty directory, or its previous one"
    )]
    Unclaimed {
        /// The value of `node.dir`, in which the unknown files are.
        dir: PathBuf,
    },
    /// The directory was used at a cluster version that this program doesn't support.
    #[error(
        "data directory {dir} has cluster version {version}, but this program supports only {}: run a newer program",
        ClusterVersion::NEWEST
    )]
    TooNew {
        /// The directory that a newer program has used.
        dir: PathBuf,
        /// The cluster version that its `node.toml` records.
        version: ClusterVersion,
    },
    /// The directory has the data of a core with subsystems that this program lacks.
    #[error(
        "data directory {dir} has the data of a core with the feature `{feature}`, which this program lacks: build it \
         with that feature of `tiebeam`"
    )]
    MissingFeature {
        /// The directory that a program with more features has used.
        dir: PathBuf,
        /// The feature of the crate `tiebeam` that the data needs.
        feature: &'static str,
    },
    /// The cluster has only the feature `cluster`, and has removed a core that would have to create partitions.
    #[error(
        "cluster of the data directory {dir} can't get the feature `durable` or `node`, because a core that founded it \
         was removed; hint: start the program with the feature `cluster` again, and copy the keys to a new cluster"
    )]
    FounderRemoved {
        /// The directory whose file `feature` records the removal.
        dir: PathBuf,
    },
    /// The directory has the data of a cluster with another number of partitions of workflows.
    #[error(
        "cluster.workflow_partitions is {configured}, but the cluster of the data directory {dir} was founded with \
         {stored}, which can't change"
    )]
    PartitionCount {
        /// The data directory.
        dir: PathBuf,
        /// The number that the cluster has.
        stored: u32,
        /// The number in the configuration.
        configured: u32,
    },
    /// `storage.logs` is above 1, and the directory's cluster doesn't have version 5 yet.
    #[error(
        "data directory {dir} can have several logs only from cluster version 5 on; hint: leave storage.logs at 1 \
         until all cores are upgraded"
    )]
    UpgradeUnfinished {
        /// The data directory.
        dir: PathBuf,
    },
    /// The file `node.toml` is damaged.
    #[error("{path} is damaged: {reason}")]
    Damaged {
        /// The damaged file: `node.toml`, or one of the lists of nodes beside it.
        path: PathBuf,
        /// What is damaged.
        reason: String,
    },
}

/// Exclusive ownership of a data directory until it is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    /// Numbers the node's starts. It grows with each, and is at least the number of seconds since 1970.
    pub(crate) incarnation: Incarnation,
    /// Whether no node has used the directory before.
    pub(crate) is_new: bool,
    owner: Owner,
    pub(crate) dir: PathBuf,
    _lock: fs::File,
}

/// Returns the number of partitions of workflows that the node in `dir` has recorded, unless that is 16 or unreadable.
pub(crate) fn recorded_partition_count(dir: &Path) -> Option<u32> {
    Owner::read(dir).ok()??.workflow_partitions
}

impl Claim {
    /// Records the number of partitions of workflows, or refuses it if the stored `groups` were made for another one.
    pub(crate) fn keep_partition_count(&mut self, count: u32, groups: &[GroupId]) -> Result<(), DataDirError> {
        let default = PartitionCount::DEFAULT.get();
        let stored = self.owner.workflow_partitions.unwrap_or(default);
        if stored == count {
            return Ok(());
        }
        if !groups.is_empty() {
            return Err(DataDirError::PartitionCount { dir: self.dir.clone(), stored, configured: count });
        }

        self.owner.workflow_partitions = Some(count).filter(|count| *count != default);
        self.owner.write(&self.dir).map_err(|source| DataDirError::Unwritable { dir: self.dir.clone(), source })
    }

    /// Makes older programs refuse the directory. Call it before further logs are created.
    pub(crate) fn allow_several_logs(&mut self, has_replicas: impl FnOnce() -> bool) -> Result<(), DataDirError> {
        if self.owner.has_several_logs.is_some() {
            return Ok(());
        }
        // Until the cluster's version is raised, the previous program must be able to take over.
        if self.owner.cluster_version.map_or_else(has_replicas, |version| version < ClusterVersion::V5) {
            return Err(DataDirError::UpgradeUnfinished { dir: self.dir.clone() });
        }

        self.owner.has_several_logs = Some(true);
        self.owner.write(&self.dir).map_err(|source| DataDirError::Unwritable { dir: self.dir.clone(), source })
    }

    /// Returns the place where the cluster's version is stored.
    pub(crate) fn version_file(&self) -> VersionFile {
        VersionFile { dir: self.dir.clone(), owner: Mutex::new(self.owner.clone()) }
    }
}

/// The cluster's version in `node.toml`.
#[derive(Debug)]
pub(crate) struct VersionFile {
    dir: PathBuf,
    owner: Mutex<Owner>,
}

impl VersionFile {
    pub(crate) fn stored(&self) -> ClusterVersion {
        lock(&self.owner).cluster_version.unwrap_or(ClusterVersion::V2)
    }

    /// Stores `version` durably, unless the file has it or a higher one.
    pub(crate) fn store(&self, version: ClusterVersion) -> std::io::Result<()> {
        let mut owner = lock(&self.owner);
        if owner.cluster_version.is_none_or(|recorded| recorded < version) {
            let raised = Owner { cluster_version: Some(version), ..owner.clone() };
            raised.write(&self.dir)?;
            *owner = raised;
        }
        Ok(())
    }
}

/// Claims `dir` for the node and increments its incarnation.
///
/// # Errors
/// Returns [`DataDirError`]. The directory of another node is left unchanged.
pub(crate) fn claim(dir: &Path, id: NodeId, cluster: &str) -> Result<Claim, DataDirError> {
    let unwritable = |source| DataDirError::Unwritable { dir: dir.to_owned(), source };
    fs::create_dir_all(dir).map_err(unwritable)?;
    let mut owner = owner(dir, id, cluster)?;

    let lock = fs::File::create(dir.join(LOCK_FILE)).map_err(unwritable)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(DataDirError::InUse { dir: dir.to_owned() }),
        Err(TryLockError::Error(source)) => return Err(unwritable(source)),
    }

    Ballast::new(dir, Arc::new(RealDisk)).release_for_start().map_err(unwritable)?;
    let is_new = !dir.join(OWNER_FILE).exists();
    owner.incarnation = (owner.incarnation + 1).max(wall_clock_s());
    owner.write(dir).map_err(unwritable)?;
    Ok(Claim { incarnation: Incarnation(owner.incarnation), is_new, owner, dir: dir.to_owned(), _lock: lock })
}

/// Returns the seconds since 1970, the smallest incarnation of a new start. It exceeds all earlier incarnations even if
/// the directory was lost, or restored from a backup; other nodes refuse a lower one. While the clock is behind,
/// incarnations grow by one.
fn wall_clock_s() -> u64 {
    u64::try_from(tiebeam_world::wall_clock_ms() / 1_000).unwrap_or(0)
}

/// Reads the owner of the directory, or returns a new one if the directory is unused. Changes nothing.
fn owner(dir: &Path, id: NodeId, cluster: &str) -> Result<Owner, DataDirError> {
    let unwritable = |source| DataDirError::Unwritable { dir: dir.to_owned(), source };
    let Some(owner) = Owner::read(dir)? else {
        let mut entries = fs::read_dir(dir).map_err(unwritable)?;
        if entries.any(|entry| entry.is_ok_and(|entry| !may_be_without_owner(&entry.file_name()))) {
            return Err(DataDirError::Unclaimed { dir: dir.to_owned() });
        }

        return Ok(Owner {
            id: id.0,
            cluster: cluster.to_owned(),
            incarnation: wall_clock_s(),
            cluster_version: None,
            sum: None,
            has_several_logs: None,
            workflow_partitions: None,
        });
    };

    if owner.id != id.0 || owner.cluster != cluster {
        return Err(DataDirError::Foreign {
            dir: dir.to_owned(),
            found_id: owner.id,
            found_cluster: owner.cluster,
            id: id.0,
            cluster: cluster.to_owned(),
        });
    }
    Ok(owner)
}

/// Returns whether an unused directory may have this entry: it comes from an interrupted first start or from
/// [`set_aside`], or it belongs to the volume.
fn may_be_without_owner(name: &std::ffi::OsStr) -> bool {
    let name = name.to_string_lossy();
    let file = name.strip_suffix(NEW_SUFFIX).unwrap_or(&name);
    [OWNER_FILE, LOCK_FILE, CORES_FILE, LOST_FILE, BALLAST_FILE, tiebeam_log::STARTS_FILE, tiebeam_storage::LOCK_FILE]
        .contains(&file)
        || [FOUNDERS_FILE, FIRST_EPOCH_FILE, LOST_EPOCH_FILE, ASSIGNMENTS_FILE, CLAIMS_FILE].contains(&file)
        || [RUNNING_FILE, STOPPED_FILE, PERMIT_FILE, TIER_FILE, SERVICES_DIR, TOKEN_SEED_FILE].contains(&file)
        || [LOCATION_FILE, tiebeam_log::COPIED_FILE, tiebeam_log::ADMITTED_FILE, CERTIFICATES_FILE].contains(&file)
        || name.starts_with(tiebeam_storage::DAMAGED_DIR_PREFIX)
        || [REPAIRING_FILE, REPAIRED_FILE, VERIFY_FILE, ALONE_FILE].contains(&file)
        || VOLUME_ENTRIES.contains(&&*name)
        || VOLUME_ENTRY_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The entries that file systems, storage appliances and desktops create in the root of an unused volume.
const VOLUME_ENTRIES: &[&str] = &[
    // ext2 to ext4, and their quotas.
    "lost+found",
    "aquota.user",
    "aquota.group",
    // Snapshots of NetApp, Amazon FSx, CephFS, ZFS and snapper.
    ".snapshot",
    ".snapshots",
    ".snap",
    ".zfs",
    // Synology.
    "@eaDir",
    // macOS.
    ".DS_Store",
    ".Trashes",
    ".fseventsd",
    ".Spotlight-V100",
    ".TemporaryItems",
    // Windows.
    "System Volume Information",
    "$RECYCLE.BIN",
    // Kubernetes.
    "..data",
];

/// Prefixes of such entries whose names continue with a number: the trash of desktops, files removed while an NFS
/// client had them open, and the `..2026_01_31_..` of Kubernetes.
const VOLUME_ENTRY_PREFIXES: &[&str] = &[".Trash-", ".nfs", "..20"];

/// Verifies `node.toml` in the data directory of a stopped node, if it exists.
///
/// # Errors
/// Returns [`DataDirError::Damaged`] with the file's path, or [`DataDirError::TooNew`].
pub fn verify(dir: &Path) -> Result<(), DataDirError> {
    Owner::read(dir).map(drop)
}

/// Moves a stopped node's data aside, as [`tiebeam_storage::set_aside`] does, together with a damaged `node.toml`. The
/// next incarnation then follows from the clock, as in a new directory.
///
/// # Errors
/// Fails as [`tiebeam_storage::set_aside`] does, and if a newer program has written the data, which is then no damage.
pub fn set_aside(dir: &Path) -> std::io::Result<Option<PathBuf>> {
    let mut others =
        vec![TOPICS_DIR, SHARED_DATA_DIR, FIRST_EPOCH_FILE, REMOVED_FILE, tiebeam_log::SECOND_FOUNDING_FILE];
    match verify(dir) {
        Ok(()) => {}
        Err(newer @ DataDirError::TooNew { .. }) => return Err(std::io::Error::other(newer)),
        Err(_) => others.push(OWNER_FILE),
    }
    tiebeam_storage::set_aside(dir, &others, &RealDisk)
}

/// Replaces a file by writing a new one and renaming it, so that a crash leaves either the old or the new contents. The
/// file is durable when this returns. Otherwise a node could reuse an incarnation, and others would take it for an
/// earlier start.
pub(crate) fn replace_file(dir: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    replace_file_on(&RealDisk, dir, name, bytes)
}

/// As [`replace_file`], on a disk that may be simulated.
pub(crate) fn replace_file_on(disk: &dyn Disk, dir: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let new = dir.join(format!("{name}{NEW_SUFFIX}"));
    let file = disk.create(&new)?;
    file.write_at(bytes, 0)?;
    file.sync_data()?;
    disk.rename(&new, &dir.join(name))?;
    disk.sync_dir(dir)
}

/// Reads a whole file.
pub(crate) fn read_bytes(disk: &dyn Disk, path: &Path) -> std::io::Result<Vec<u8>> {
    let file = disk.open(path)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(std::io::Error::other)?];
    file.read_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// Reads a file of text.
pub(crate) fn read_text(disk: &dyn Disk, path: &Path) -> std::io::Result<String> {
    String::from_utf8(read_bytes(disk, path)?).map_err(std::io::Error::other)
}

/// Reads the file `name` with the id of a node on each line. A file that doesn't exist has none.
pub(crate) fn read_ids(dir: &Path, name: &str) -> Result<BTreeSet<NodeId>, DataDirError> {
    read_ids_on(&RealDisk, dir, name)
}

/// As [`read_ids`], on a disk that may be simulated.
pub(crate) fn read_ids_on(disk: &dyn Disk, dir: &Path, name: &str) -> Result<BTreeSet<NodeId>, DataDirError> {
    let path = dir.join(name);
    let text = match read_text(disk, &path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        text => text.map_err(|error| error.to_string()),
    };
    let id = |line: &str| {
        line.parse()
            .map(NodeId)
            .map_err(|_| format!("{line:?} isn't the id of a node, so copy the file from another node"))
    };
    text.and_then(|text| text.lines().map(id).collect()).map_err(|reason| DataDirError::Damaged { path, reason })
}

const OWNER_FILE: &str = "node.toml";
/// The file with the last known addresses of core nodes; see `known_cores`.
pub(crate) const CORES_FILE: &str = "cores";
/// The file with the ids of the cores that have founded the cluster; see `discovery`.
pub(crate) const FOUNDERS_FILE: &str = "founders";
/// The file that lets a core found its cluster once; see `founding_files`.
pub(crate) const PERMIT_FILE: &str = "founding-permit";
/// The file with the ids of the cores that a recovery has given up; see `lost_cores`.
pub(crate) const LOST_FILE: &str = "lost-cores";
/// The file with the first epoch of the cluster that the node has last been in, and that has lost those cores.
pub(crate) const LOST_EPOCH_FILE: &str = "lost-cores-epoch";
/// The file with the first epoch of the cluster whose data a core has; see `first_epoch_file`.
pub(crate) const FIRST_EPOCH_FILE: &str = "first-epoch";
/// The file that records where a core's directory is; see `location`.
pub(crate) const LOCATION_FILE: &str = "location";
/// The two names of the empty file that tells whether the last stop was clean.
pub(crate) const RUNNING_FILE: &str = "running";
pub(crate) const STOPPED_FILE: &str = "stopped";
/// The file with the id of a node that was removed, and with those that it knows to be removed too.
pub(crate) const REMOVED_FILE: &str = "removed";
/// The two names of the empty file that tells of an automatic repair; see `repair`.
pub(crate) const REPAIRING_FILE: &str = "repairing";
pub(crate) const REPAIRED_FILE: &str = "repaired";
/// The file with the last incarnation that has served without knowing another core; see `early_copy`.
pub(crate) const ALONE_FILE: &str = "started-alone";
/// The empty file that makes the next start verify all state files; see `log_files`.
pub(crate) const VERIFY_FILE: &str = "verify";
/// The file with the feature of a core that isn't whole; see `tier_file`.
pub(crate) const TIER_FILE: &str = "feature";
/// The entries of the agent and of topics. A program without those subsystems may find them too.
const ASSIGNMENTS_FILE: &str = "assignments.json";
const TOKEN_SEED_FILE: &str = "instance-tokens.key";
const SERVICES_DIR: &str = "services";
const CLAIMS_FILE: &str = "service-claims";
const CERTIFICATES_FILE: &str = "service-certificates";
const TOPICS_DIR: &str = "topics";
pub(crate) const SHARED_DATA_DIR: &str = "shared-data";
/// The suffix of a file that is being written.
const NEW_SUFFIX: &str = ".new";
const LOCK_FILE: &str = "node.lock";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_the_names_that_their_subsystems_use() {
        assert_eq!(ASSIGNMENTS_FILE, tiebeam_agent::ASSIGNMENTS_FILE);
        assert_eq!(TOKEN_SEED_FILE, tiebeam_agent::TOKEN_SEED_FILE);
        assert_eq!(CLAIMS_FILE, tiebeam_gateway::listener::CLAIMS_FILE);
        assert_eq!(CERTIFICATES_FILE, tiebeam_gateway::listener::CERTIFICATES_FILE);
        assert_eq!(TOPICS_DIR, tiebeam_topics::hosting::TOPICS_DIR);
    }

    #[test]
    fn cluster_version_is_stored_only_once_raised_and_a_newer_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let open = || claim(dir.path(), NodeId(1), "c").map(|claim| claim.version_file());
        let text = || fs::read_to_string(dir.path().join(OWNER_FILE)).unwrap();
        assert_eq!(open().unwrap().stored(), ClusterVersion::V2);
        assert!(!text().contains("cluster_version"), "the previous release must still read it");

        open().unwrap().store(ClusterVersion::V3).unwrap();
        assert_eq!(open().unwrap().stored(), ClusterVersion::V3);
        assert!(text().contains("\ncluster_version = 3\n"));

        open().unwrap().store(ClusterVersion(ClusterVersion::NEWEST.0 + 1)).unwrap();
        assert!(matches!(open(), Err(DataDirError::TooNew { .. })));
    }

    #[test]
    fn directory_of_a_newer_program_is_neither_called_damaged_nor_set_aside() {
        for added in ["", "new_field = 1\n"] {
            let dir = tempfile::tempdir().unwrap();
            let newer = ClusterVersion(ClusterVersion::NEWEST.0 + 1);
            claim(dir.path(), NodeId(1), "c").unwrap().version_file().store(newer).unwrap();
            let path = dir.path().join(OWNER_FILE);
            fs::write(&path, fs::read_to_string(&path).unwrap() + added).unwrap();
            assert!(matches!(claim(dir.path(), NodeId(1), "c"), Err(DataDirError::TooNew { .. })));
            assert!(matches!(verify(dir.path()), Err(DataDirError::TooNew { .. })));
            assert!(set_aside(dir.path()).unwrap_err().to_string().ends_with("run a newer program"));
        }
    }

    /// Fails if a node that has founded a second cluster still refused its work after its data was set aside.
    #[test]
    fn mark_of_a_second_founding_is_set_aside_with_the_data() {
        let dir = tempfile::tempdir().unwrap();
        let mark = tiebeam_log::SECOND_FOUNDING_FILE;
        fs::write(dir.path().join(mark), "").unwrap();
        let aside = set_aside(dir.path()).unwrap().unwrap();
        assert!(aside.join(mark).exists() && !dir.path().join(mark).exists());
    }

    #[test]
    fn each_start_increments_the_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let starts: Vec<u64> = (0..3).map(|_| claim(dir.path(), NodeId(1), "c").unwrap().incarnation.0).collect();
        assert_eq!(starts, [starts[0], starts[0] + 1, starts[0] + 2]);
    }

    /// Fails if an incarnation is repeated after the directory was restored from a backup, or after the clock was set
    /// back by a day.
    #[test]
    fn incarnation_grows_even_if_the_directory_or_the_clock_went_back() {
        let day = 24 * 3_600;
        let now = wall_clock_s();
        let owned = |incarnation: u64| {
            let dir = tempfile::tempdir().unwrap();
            let text = format!("id = 1\ncluster = \"c\"\nincarnation = {incarnation}\n");
            fs::write(dir.path().join(OWNER_FILE), text).unwrap();
            claim(dir.path(), NodeId(1), "c").unwrap().incarnation.0
        };
        assert!(owned(now - day) >= now);
        assert_eq!(owned(now + day), now + day + 1);
    }

    #[test]
    fn directory_of_another_node_is_refused_and_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        drop(claim(dir.path(), NodeId(1), "c").unwrap());
        let before = fs::read(dir.path().join("node.toml")).unwrap();
        for (id, cluster) in [(2, "c"), (1, "d")] {
            let error = claim(dir.path(), NodeId(id), cluster).unwrap_err();
            assert!(matches!(error, DataDirError::Foreign { found_id: 1, .. }), "{error}");
        }
        assert_eq!(fs::read(dir.path().join("node.toml")).unwrap(), before);
    }

    #[test]
    fn directory_with_foreign_files_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("thesis.txt"), "").unwrap();
        assert!(matches!(claim(dir.path(), NodeId(1), "c"), Err(DataDirError::Unclaimed { .. })));
    }

    /// Fails if a node refuses a newly created volume.
    #[test]
    fn fresh_volume_with_file_system_entries_is_accepted() {
        for name in [
            "lost+found",
            ".snapshot",
            ".Trash-0",
            ".nfs000000000000002a00000001",
            "..data",
            "..2026_01_31_23_59_59.123456789",
            ".DS_Store",
            "System Volume Information",
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join(name)).unwrap();
            assert!(claim(dir.path(), NodeId(1), "c").is_ok(), "{name}");
        }
    }

    /// Fails if the usual entries of a volume make a node accept a directory with other files.
    #[test]
    fn directory_with_foreign_files_is_refused_on_any_volume() {
        for name in ["lost+found.txt", "data", ".ssh", "Trash-0", "wal", ".hidden"] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("lost+found")).unwrap();
            fs::write(dir.path().join(name), "").unwrap();
            assert!(matches!(claim(dir.path(), NodeId(1), "c"), Err(DataDirError::Unclaimed { .. })), "{name}");
        }
    }

    #[test]
    fn directory_of_an_earlier_version_is_taken_over() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(OWNER_FILE), "id = 1\ncluster = \"c\"\nincarnation = 7\n").unwrap();
        assert!(claim(dir.path(), NodeId(1), "c").unwrap().incarnation > Incarnation(7));
        assert!(fs::read_to_string(dir.path().join(OWNER_FILE)).unwrap().contains("sum = "));
    }

    /// Tests every bit. Fails without the checksum, since a single bit can change one digit into another.
    #[test]
    fn flipped_bit_is_reported_and_repair_sets_the_file_aside() {
        let dir = tempfile::tempdir().unwrap();
        let count = claim(dir.path(), NodeId(1), "c").unwrap().incarnation;
        let path = dir.path().join(OWNER_FILE);
        let intact = fs::read(&path).unwrap();
        for bit in 0..intact.len() * 8 {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, &bytes).unwrap();
            let error = claim(dir.path(), NodeId(1), "c").unwrap_err();
            assert!(
                matches!(&error, DataDirError::Damaged { path: named, .. } if *named == path),
                "bit {bit}: {error}"
            );
        }
        fs::write(dir.path().join(CORES_FILE), "").unwrap();
        let aside = set_aside(dir.path()).unwrap().unwrap();
        assert!(aside.join(OWNER_FILE).exists() && !path.exists());
        assert!(claim(dir.path(), NodeId(1), "c").unwrap().incarnation >= count);
    }

    /// Fails if a second start changes the incarnation, since other nodes would then refuse the running node.
    #[test]
    fn directory_in_use_is_refused_and_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let running = claim(dir.path(), NodeId(1), "c").unwrap();
        let first = running.incarnation;
        let error = claim(dir.path(), NodeId(1), "c").unwrap_err();
        assert!(matches!(error, DataDirError::InUse { .. }), "{error}");
        drop(running);
        assert_eq!(claim(dir.path(), NodeId(1), "c").unwrap().incarnation, Incarnation(first.0 + 1));
    }

    #[test]
    fn several_logs_wait_for_the_upgrade_and_then_keep_older_programs_out() {
        let dir = tempfile::tempdir().unwrap();
        let start = || claim(dir.path(), NodeId(1), "shop").unwrap();
        let is_marked = || fs::read_to_string(dir.path().join(OWNER_FILE)).unwrap().contains("has_several_logs");

        start().version_file().store(ClusterVersion::V4).unwrap();
        assert!(matches!(start().allow_several_logs(|| true), Err(DataDirError::UpgradeUnfinished { .. })));
        assert!(!is_marked());

        start().version_file().store(ClusterVersion::V5).unwrap();
        start().allow_several_logs(|| true).unwrap();
        drop(start());
        assert!(is_marked());
    }
}
