//! Keeps the node's assignments in its data directory, so that it can start them while the cores are away.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tiebeam_api::deployment::ServiceSpec;
use tiebeam_deployments::Assignment;

/// The name of the file in the data directory that holds the node's assignments.
pub const ASSIGNMENTS_FILE: &str = "assignments.json";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AssignmentFile {
    /// Whether a container was ever assigned. Only then can the engine have orphans of this node.
    pub(crate) has_used_docker: bool,
    pub(crate) assigned: Vec<Assigned>,
}

/// An assignment with the spec of its version. A spec has only the paths of secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Assigned {
    pub(crate) assignment: Assignment,
    pub(crate) spec: ServiceSpec,
    /// The revision that stored the version. Unlike the version's number, it is never used again.
    #[serde(default)]
    pub(crate) revision: u64,
}

impl Assigned {
    /// Tells its version from all others. A restore stores several versions with one revision.
    pub(crate) const fn version_id(&self) -> (u64, u64) {
        (self.revision, self.assignment.version)
    }
}

impl AssignmentFile {
    pub(crate) fn read(dir: &Path) -> io::Result<Self> {
        match fs::read(dir.join(ASSIGNMENTS_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            bytes => Ok(serde_json::from_slice(&bytes?)?),
        }
    }

    /// Replaces the file atomically. Only its owner may read it, since arguments and variables may be private.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        // An earlier release would start a prefetch beside its predecessor. A command never starts after a restart.
        let mut started = self.clone();
        started.assigned.retain(|assigned| !assigned.assignment.is_waiting && assigned.assignment.run().is_none());

        let new = dir.join(format!("{ASSIGNMENTS_FILE}.new"));
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(&serde_json::to_vec(&started)?)?;
        file.sync_all()?;

        fs::rename(&new, dir.join(ASSIGNMENTS_FILE))?;
        File::open(dir)?.sync_all()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;
    use tiebeam_deployments::{AssignmentId, Cause, Resources, Terms};
    use tiebeam_wire::NodeId;

    use super::*;

    pub(crate) fn assignment(instance: u32) -> Assignment {
        Assignment {
            id: AssignmentId { fence: 17, sequence: 4 },
            node: NodeId(7),
            deployment: "resize".to_owned(),
            instance,
            version: 2,
            resources: Resources::default(),
            is_exclusive: false,
            cause: Cause::Missing,
            is_waiting: false,
            module: None,
            terms: Terms::default(),
        }
    }

    #[test]
    fn file_is_golden() {
        let golden = concat!(
            r#"{"has_used_docker":true,"assigned":[{"assignment":{"id":{"fence":17,"sequence":4},"node":7,"#,
            r#""deployment":"resize","instance":1,"version":2,"resources":{"cpu_millis":0,"memory_bytes":0},"#,
            r#""is_exclusive":false,"cause":"missing","is_waiting":false},"spec":{"name":"resize","exclusive":false,"#,
            r#""actor":{"offer":"cart"},"placement":{},"resources":{},"health":{"interval":"2s"},"#,
            r#""update":{"healthy_after":"2s","timeout":"1m","stop_timeout":"10s"}},"revision":9}]}"#,
        );
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(AssignmentFile::read(dir.path()).unwrap(), AssignmentFile::default());
        let spec = ServiceSpec::from_json(&json!({ "name": "resize", "actor": { "offer": "cart" } })).unwrap();
        let file = AssignmentFile {
            has_used_docker: true,
            assigned: vec![Assigned { assignment: assignment(1), spec, revision: 9 }],
        };
        file.write(dir.path()).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join(ASSIGNMENTS_FILE)).unwrap(), golden);
        assert_eq!(AssignmentFile::read(dir.path()).unwrap(), file);
    }

    #[test]
    fn waiting_assignment_is_not_saved() {
        let dir = tempfile::tempdir().unwrap();
        let assignment = Assignment { is_waiting: true, ..assignment(1) };
        let assigned = vec![Assigned { assignment, spec: ServiceSpec::default(), revision: 9 }];
        AssignmentFile { has_used_docker: false, assigned }.write(dir.path()).unwrap();
        assert_eq!(AssignmentFile::read(dir.path()).unwrap(), AssignmentFile::default());
    }
}
