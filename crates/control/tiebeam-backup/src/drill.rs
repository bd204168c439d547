//! Keeps a cluster that was restored for a drill paused, until an administrator resumes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiebeam_api::problems::{Area, ProblemType};
use tiebeam_kv::{Kv, KvError};
use tiebeam_subsystem::backup::{BackupError, BackupSource, Restore, RestoreScope};
use tiebeam_subsystem::drill::KEY;
use tiebeam_subsystem::{Check, Checked};

/// Why a backup is refused. It would write to the repository of the original, and remove data there.
pub(crate) const NO_BACKUPS: &str =
    "cluster was restored for a drill, and makes no backups; hint: `tiebeam backup resume` ends the drill";

pub(crate) const WHAT_IS_PAUSED: &str =
    "routes, bridges, schedules, deployments, workflows, durable actors, jobs of models and backups are paused";

/// The cluster was restored for a drill, so routes, schedules, deployments, workflows and backups are paused. `tiebeam
/// backup resume` ends the pause.
const PAUSED: ProblemType = ProblemType::warning("paused_for_drill", "backup", Area::Backups);

/// The value of the drill's key, as JSON. Needs cluster version 4.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Drill {
    pub(crate) backup: String,
    pub(crate) restore: u64,
    /// The sources that finish their restore when the drill ends; none until all data is restored.
    pub(crate) postponed: Option<BTreeSet<String>>,
}

impl Drill {
    pub(crate) async fn read(kv: &Kv) -> Result<Option<Self>, BackupError> {
        let Some(pair) = kv.get(KEY).await.map_err(|error| unavailable(&error))? else { return Ok(None) };
        let decoded = serde_json::from_slice(&pair.value);
        decoded.map(Some).map_err(|error| BackupError::failed(format_args!("key {KEY} can't be decoded"), &error))
    }

    pub(crate) async fn write(&self, kv: &Kv) -> Result<(), BackupError> {
        let value = serde_json::to_string(self).expect("a drill has no map");
        kv.put(KEY, value).await.map(drop).map_err(|error| unavailable(&error))
    }
}

/// Ends the drill. Its key goes last, so that an interrupted call can be repeated.
pub(crate) async fn resume(kv: &Kv, sources: &[Arc<dyn BackupSource>]) -> Result<(), BackupError> {
    let Some(Drill { backup, restore, postponed }) = Drill::read(kv).await? else {
        return Err(BackupError::Refused("cluster isn't paused for a drill".to_owned()));
    };
    let Some(postponed) = postponed else {
        let reason = format!("restore of backup {backup} hasn't finished; hint: wait for it, or run it again");
        return Err(BackupError::Refused(reason));
    };
    let restore = Restore::new(restore, RestoreScope::Everything);
    for source in sources {
        if postponed.contains(source.name()) {
            source.finish_restore(&restore).await?;
        }
    }
    kv.delete(KEY).await.map_err(|error| unavailable(&error))?;
    tracing::info!(backup, "drill has ended");
    Ok(())
}

/// Makes the check that lists a drill as a problem.
pub(crate) fn check(kv: Kv) -> Check {
    Check::of_cluster("drill", &[PAUSED], move |_| problems(kv.clone()))
}

async fn problems(kv: Kv) -> Checked {
    let Some(Drill { backup, .. }) = Drill::read(&kv).await? else { return Ok(Vec::new()) };
    let what = format!("backup {backup} was restored for a drill: {WHAT_IS_PAUSED}, except for bridges resumed since");
    Ok(vec![PAUSED.of(backup, what, "if this cluster is to do the work of the original: tiebeam backup resume")])
}

fn unavailable(error: &KvError) -> BackupError {
    BackupError::failed("state of the drill isn't available", error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_golden() {
        let golden = r#"{"backup":"b","restore":3,"postponed":["workflows"]}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Drill>(golden).unwrap()).unwrap(), golden);
    }
}
