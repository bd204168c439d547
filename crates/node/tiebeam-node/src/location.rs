//! Notices that a core's data directory was copied, or is on another machine.
//!
//! The file `location` records where the directory was at the last start. It has only properties that survive a reboot,
//! a remount and a new container: not the path, the device number or the host name. A property counts only if it is
//! known at both starts. A copy of a whole machine that keeps all of them looks like the original.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use tiebeam_log::Starts;

use crate::data_dir::{LOCATION_FILE, replace_file};

/// The contents of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Location {
    inode: u64,
    /// When the directory was created, in nanoseconds since 1970. No program that copies files can set it.
    created_ns: Option<u64>,
    machine_id: Option<String>,
    /// The firmware's id of the machine, which a hypervisor changes for a clone. Only root can read it.
    product_uuid: Option<String>,
    /// The permanent addresses of the network cards, which a hypervisor changes too. A container usually sees none.
    network_cards: BTreeSet<String>,
}

/// Marks the start as that of a copy if `dir` isn't where it was, and records where it is. A directory without a record
/// is taken for the original.
pub(crate) fn check(dir: &Path, starts: &Starts) -> io::Result<()> {
    let current = Location::of(dir, Path::new("/"))?;
    let change = match fs::read(dir.join(LOCATION_FILE)) {
        Ok(bytes) => match serde_json::from_slice::<Location>(&bytes) {
            Ok(recorded) if recorded == current => return Ok(()),
            Ok(recorded) => current.change_since(&recorded),
            Err(_) => Some("the record of its location is damaged"),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };

    // The mark comes first, because the new record makes the next start look like an ordinary one.
    if let Some(change) = change {
        tracing::warn!(
            dir = %dir.display(),
            change,
            "data directory was copied or moved: its replicas vote once the other cores have admitted it"
        );
        starts.mark_as_copy()?;
    }
    replace_file(dir, LOCATION_FILE, &serde_json::to_vec(&current)?)
}

impl Location {
    /// Describes `dir` on the machine whose file system begins at `root`.
    fn of(dir: &Path, root: &Path) -> io::Result<Self> {
        let metadata = fs::metadata(dir)?;
        let created = metadata.created().ok().and_then(|created| created.duration_since(UNIX_EPOCH).ok());
        // Some file systems report 0 for a time that they don't keep.
        let created_ns = created.and_then(|created| u64::try_from(created.as_nanos()).ok()).filter(|ns| *ns > 0);

        Ok(Self {
            inode: metadata.ino(),
            created_ns,
            machine_id: read_value(&root.join("etc/machine-id")).filter(|id| id != "uninitialized"),
            product_uuid: read_value(&root.join("sys/class/dmi/id/product_uuid")),
            network_cards: network_cards(root),
        })
    }

    /// Returns what shows that this is another place than `recorded`, if anything does.
    fn change_since(&self, recorded: &Self) -> Option<&'static str> {
        // Some network file systems number their inodes anew at each mount, and others reuse a deleted one's number.
        let is_other_directory = match (self.created_ns, recorded.created_ns) {
            (Some(now), Some(before)) => now != before,
            _ => self.inode != recorded.inode,
        };
        let has_other_cards = !self.network_cards.is_empty()
            && !recorded.network_cards.is_empty()
            && self.network_cards.is_disjoint(&recorded.network_cards);

        if is_other_directory {
            Some("its files are in another directory")
        } else if differs(self.machine_id.as_ref(), recorded.machine_id.as_ref()) {
            Some("the machine has another machine id")
        } else if differs(self.product_uuid.as_ref(), recorded.product_uuid.as_ref()) {
            Some("the machine has another product UUID")
        } else if has_other_cards {
            Some("the machine has other network cards")
        } else {
            None
        }
    }
}

/// Returns whether both values are known, and differ.
fn differs(now: Option<&String>, before: Option<&String>) -> bool {
    now.zip(before).is_some_and(|(now, before)| now != before)
}

fn network_cards(root: &Path) -> BTreeSet<String> {
    /// `NET_ADDR_PERM` of Linux. Other addresses are random, or were set by a program.
    const PERMANENT: &str = "0";

    let Ok(interfaces) = fs::read_dir(root.join("sys/class/net")) else { return BTreeSet::new() };
    interfaces
        .flatten()
        .map(|interface| interface.path())
        .filter(|interface| interface.join("device").exists())
        .filter(|card| read_value(&card.join("addr_assign_type")).is_some_and(|kind| kind == PERMANENT))
        .filter_map(|card| read_value(&card.join("address")))
        .collect()
}

/// Reads a file with one value. Returns `None` if the file is missing, unreadable or empty.
fn read_value(path: &Path) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    Some(text.trim().to_owned()).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tiebeam_log::COPIED_FILE;
    use tiebeam_storage::disk::RealDisk;
    use tiebeam_wire::Incarnation;

    use super::*;

    const GOLDEN: &str = r#"{"inode":2,"created_ns":7,"machine_id":"m","product_uuid":"p","network_cards":["a","b"]}"#;

    fn change_after(change: impl FnOnce(&mut Location)) -> Option<&'static str> {
        let recorded: Location = serde_json::from_str(GOLDEN).unwrap();
        let mut current = recorded.clone();
        change(&mut current);
        current.change_since(&recorded)
    }

    fn starts_as_copy(dir: &Path) -> bool {
        let starts = Starts::load(dir, Arc::new(RealDisk), Incarnation(1)).unwrap();
        check(dir, &starts).unwrap();
        dir.join(COPIED_FILE).exists()
    }

    #[test]
    fn record_is_golden() {
        let location: Location = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!(serde_json::to_string(&location).unwrap(), GOLDEN);
    }

    #[test]
    fn each_property_reveals_another_place() {
        assert!(change_after(|now| now.created_ns = Some(8)).is_some());
        assert!(change_after(|now| now.machine_id = Some("n".to_owned())).is_some());
        assert!(change_after(|now| now.product_uuid = Some("q".to_owned())).is_some());
        assert!(change_after(|now| now.network_cards = BTreeSet::from(["c".to_owned()])).is_some());

        let without_creation_time = |now: &mut Location| {
            now.created_ns = None;
            now.inode = 3;
        };
        assert!(change_after(without_creation_time).is_some());
    }

    #[test]
    fn remount_replaced_card_and_hidden_property_are_no_move() {
        assert_eq!(change_after(|now| now.inode = 3), None);
        assert_eq!(change_after(|now| now.network_cards = BTreeSet::from(["b".to_owned(), "c".to_owned()])), None);
        assert_eq!(change_after(|now| now.network_cards.clear()), None);
        assert_eq!(change_after(|now| now.product_uuid = None), None);
        assert_eq!(change_after(|now| now.created_ns = None), None);
    }

    #[test]
    fn only_permanent_addresses_of_real_cards_count() {
        let root = tempfile::tempdir().unwrap();
        for (name, kind) in [("eth0", "0\n"), ("eth1", "1\n"), ("lo", "0\n")] {
            let interface = root.path().join("sys/class/net").join(name);
            fs::create_dir_all(interface.join(if name == "lo" { "queues" } else { "device" })).unwrap();
            fs::write(interface.join("addr_assign_type"), kind).unwrap();
            fs::write(interface.join("address"), format!("address of {name}\n")).unwrap();
        }
        assert_eq!(network_cards(root.path()), BTreeSet::from(["address of eth0".to_owned()]));
    }

    #[test]
    fn copy_is_marked_but_a_restarted_or_renamed_directory_is_not() {
        let volume = tempfile::tempdir().unwrap();
        let [original, renamed, copy] = ["original", "renamed", "copy"].map(|name| volume.path().join(name));
        fs::create_dir(&original).unwrap();
        assert!(!starts_as_copy(&original));
        assert!(!starts_as_copy(&original));

        fs::rename(&original, &renamed).unwrap();
        assert!(!starts_as_copy(&renamed));

        // The clock of file systems advances in steps of milliseconds.
        let created = |dir: &Path| fs::metadata(dir).unwrap().created().ok();
        fs::create_dir(&copy).unwrap();
        while created(&copy).is_some() && created(&copy) == created(&renamed) {
            fs::remove_dir(&copy).unwrap();
            fs::create_dir(&copy).unwrap();
        }
        fs::copy(renamed.join(LOCATION_FILE), copy.join(LOCATION_FILE)).unwrap();
        assert!(starts_as_copy(&copy));

        fs::remove_file(copy.join(COPIED_FILE)).unwrap();
        assert!(!starts_as_copy(&copy), "an admitted copy is the original from then on");
    }
}
