//! Limits the memory of programs with control groups (cgroups(7)) of either version, below the node's own group.

use std::fs;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// The name of a program's group is this and the mark of its processes.
const PREFIX: &str = "tiebeam-";

/// In version 2, a group that limits its subgroups can't have processes. So the node runs in this subgroup.
const NODE_GROUP: &str = "tiebeam-node";

/// The group in which the node was started.
#[derive(Debug)]
pub(crate) struct ParentGroup {
    dir: PathBuf,
    version: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// The group of one run of a program. Drop it after its processes have ended, which removes it.
#[derive(Debug)]
pub(crate) struct MemoryGroup {
    pub(crate) dir: PathBuf,
}

impl ParentGroup {
    pub(crate) fn own() -> io::Result<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Self::parse(&groups, Path::new("/sys/fs/cgroup")).ok_or_else(|| io::Error::other("the machine has no cgroups"))
    }

    /// Makes a group whose processes may use `bytes` together.
    pub(crate) fn limit(&self, mark: u64, bytes: u64) -> io::Result<MemoryGroup> {
        self.create(mark, bytes)
            .map_err(|error| io::Error::other(format!("the node can't make a cgroup in {:?}: {error}", self.dir)))
    }

    /// Removes the empty groups with these marks.
    pub(crate) fn remove_groups(&self, marks: &RangeInclusive<u64>) {
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let mark = entry.file_name().to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse::<u64>().ok());
            if mark.is_some_and(|mark| marks.contains(&mark)) {
                drop(MemoryGroup { dir: entry.path() });
            }
        }
    }

    /// Each line of `groups` is `ID:CONTROLLERS:PATH`. Version 2 names no controller.
    fn parse(groups: &str, mount: &Path) -> Option<Self> {
        let dir_of = |controller: &str| {
            let mut all = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            let (_, path) = all.find(|(names, _)| names.split(',').any(|name| name == controller))?;
            Some(mount.join(controller).join(path.trim_start_matches('/')))
        };

        if let Some(dir) = dir_of("memory") {
            return Some(Self { dir, version: Version::One });
        }

        let mut dir = dir_of("")?;
        if dir.ends_with(NODE_GROUP) {
            dir.pop();
        }
        Some(Self { dir, version: Version::Two })
    }

    fn create(&self, mark: u64, bytes: u64) -> io::Result<MemoryGroup> {
        let (memory_file, swap_file, swap_limit) = match self.version {
            Version::One => ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", bytes),
            Version::Two => {
                self.enable_controller()?;
                ("memory.max", "memory.swap.max", 0)
            }
        };

        let dir = self.dir.join(format!("{PREFIX}{mark}"));
        fs::create_dir(&dir)?;
        let group = MemoryGroup { dir };

        fs::write(group.dir.join(memory_file), bytes.to_string())?;
        // The file is missing if the kernel doesn't count swap.
        let _ = fs::write(group.dir.join(swap_file), swap_limit.to_string());
        // Ends the whole program instead of one of its processes. Version 1 lacks the file.
        let _ = fs::write(group.dir.join("memory.oom.group"), "1");
        Ok(group)
    }

    fn enable_controller(&self) -> io::Result<()> {
        let controllers = fs::read_to_string(self.dir.join("cgroup.controllers"))?;
        if !controllers.split_whitespace().any(|name| name == "memory") {
            return Err(io::Error::other("the controller for memory isn't delegated to it"));
        }

        let enable = || fs::write(self.dir.join("cgroup.subtree_control"), "+memory");
        match enable() {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => self.move_node().and_then(|()| enable()),
            result => result,
        }
    }

    /// Moves the node and its children to [`NODE_GROUP`], unless they share their group, as with a terminal.
    fn move_node(&self) -> io::Result<()> {
        let members = fs::read_to_string(self.dir.join("cgroup.procs"))?;
        if !members.lines().all(|id| id.parse().is_ok_and(belongs_to_node)) {
            return Err(io::Error::other("it shares that group with other processes"));
        }

        let dir = self.dir.join(NODE_GROUP);
        fs::create_dir_all(&dir)?;
        for id in members.lines() {
            // Fails if the process has ended. After any other failure the controller can't be enabled.
            let _ = fs::write(dir.join("cgroup.procs"), id);
        }
        Ok(())
    }
}

impl MemoryGroup {
    /// Returns whether the kernel has killed one of its processes for lack of memory.
    pub(crate) fn has_run_out(&self) -> bool {
        ["memory.events", "memory.oom_control"].into_iter().any(|file| {
            let events = fs::read_to_string(self.dir.join(file)).unwrap_or_default();
            events.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count != "0")
        })
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.dir) {
            tracing::debug!(dir = ?self.dir, %error, "can't remove a cgroup: the node's next start tries again");
        }
    }
}

fn belongs_to_node(id: u32) -> bool {
    let parent = |id: &u32| {
        let status = fs::read_to_string(format!("/proc/{id}/status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse::<u32>().ok()
    };
    std::iter::successors(Some(id), parent).any(|id| id == std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a parent in a plain directory, which must be `path`.
    fn parent(groups: &str, path: &str) -> (tempfile::TempDir, ParentGroup) {
        let mount = tempfile::tempdir().unwrap();
        let parent = ParentGroup::parse(groups, mount.path()).unwrap();
        assert_eq!(parent.dir, mount.path().join(path));
        fs::create_dir_all(&parent.dir).unwrap();
        (mount, parent)
    }

    fn read(parent: &ParentGroup, file: &str) -> String {
        fs::read_to_string(parent.dir.join(file)).unwrap()
    }

    #[test]
    fn version_1_is_used_where_it_has_the_controller() {
        let (_mount, parent) = parent("4:memory:/edge\n0::/\n", "memory/edge");
        let group = parent.limit(7, 4096).unwrap();
        assert_eq!(read(&parent, "tiebeam-7/memory.limit_in_bytes"), "4096");
        for kills in [0, 1] {
            fs::write(group.dir.join("memory.oom_control"), format!("oom_kill_disable 0\noom_kill {kills}\n")).unwrap();
            assert_eq!(group.has_run_out(), kills > 0);
        }
    }

    #[test]
    fn version_2_needs_the_controller_and_puts_programs_beside_the_node() {
        let (_mount, parent) = parent("0::/tiebeam.service/tiebeam-node\n", "tiebeam.service");
        fs::write(parent.dir.join("cgroup.controllers"), "cpu pids\n").unwrap();
        assert!(parent.limit(7, 4096).unwrap_err().to_string().ends_with("isn't delegated to it"));
        fs::write(parent.dir.join("cgroup.controllers"), "cpu memory pids\n").unwrap();
        let _group = parent.limit(7, 4096).unwrap();
        assert_eq!(read(&parent, "cgroup.subtree_control"), "+memory");
        assert_eq!(read(&parent, "tiebeam-7/memory.max"), "4096");
    }

    /// By default, systemd signals the programs together with their node, and stops the node if one runs out of memory.
    #[test]
    fn systemd_unit_leaves_the_programs_to_their_node() {
        let unit = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "cluster/systemd/tiebeam.service"));
        for setting in ["KillMode=mixed", "OOMPolicy=continue", "Delegate=memory"] {
            assert!(unit.lines().any(|line| line == setting), "{setting}");
        }
    }

    #[test]
    fn processes_and_groups_of_others_are_left_alone() {
        let (_mount, parent) = parent("0::/edge\n", "edge");
        let own = std::process::id().to_string();
        fs::write(parent.dir.join("cgroup.procs"), format!("{own}\n{}\n", std::os::unix::process::parent_id()))
            .unwrap();
        assert!(parent.move_node().is_err());
        fs::write(parent.dir.join("cgroup.procs"), &own).unwrap();
        parent.move_node().unwrap();
        assert_eq!(read(&parent, "tiebeam-node/cgroup.procs"), own);

        let groups = ["tiebeam-7", "tiebeam-17"].map(|name| parent.dir.join(name));
        groups.iter().try_for_each(fs::create_dir).unwrap();
        parent.remove_groups(&(0..=9));
        assert_eq!(groups.map(|dir| dir.exists()), [false, true]);
    }
}
