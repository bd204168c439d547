//! What a cluster remembers of its backups, in two keys.
//!
//! The key `running` has a lease, and exists while a job runs. Only its owner changes the key `state`.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_api::{BackupJobKind, BackupJobStatus, BackupJobView};
use tiebeam_kv::{Compare, Keys, Kv, KvError, Lease, Op, Revision, Test, Txn, TxnReply};
use tiebeam_subsystem::backup::BackupError;
use tiebeam_world::lock;

const PREFIX: &str = "tiebeam/backup/";
const STATE: &str = "tiebeam/backup/state";
const RUNNING: &str = "tiebeam/backup/running";

/// How soon the job of a node that has died counts as interrupted.
const LEASE_TTL: Duration = Duration::from_secs(15);
/// How many jobs are remembered. The oldest is forgotten.
const JOBS_MAX: usize = 50;
/// The longest time until the schedule tries again after a failure.
const RETRY_MS_MAX: u64 = 60_000;
/// How long the schedule waits after the end of a backup, unless the backup itself was shorter.
const GAP_MS: u64 = 10_000;

/// The value of the key `state`, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    /// A random number, chosen by the first job. A restored cluster has its own, and a copied one gets one.
    pub(crate) cluster_id: u64,
    /// The highest sequence among the backups with that id when the cluster looked last.
    pub(crate) sequence: u64,
    /// The only backup that the cluster has begun since then.
    pub(crate) attempt: String,
    /// When the newest backup began, whatever its outcome; 0 if there was none.
    pub(crate) attempt_ms: i64,
    /// When the newest successful backup began; 0 if there was none.
    pub(crate) success_ms: i64,
    /// The latest jobs, newest first.
    pub(crate) jobs: Vec<BackupJobView>,
    pub(crate) restores: Vec<UnfinishedRestore>,
    /// The key of the backup from which the cluster was restored. Encrypted backups need cluster version 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restored_key: Option<crate::keys::KeyId>,
}

/// A restore that has begun to write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UnfinishedRestore {
    pub(crate) id: u64,
    pub(crate) backup: String,
    /// The topic's name in the backup, and its new name; none if everything is restored.
    pub(crate) topic: Option<(String, String)>,
    /// The sources that are complete. Their data may be in use already, so they run again only if some is deleted.
    pub(crate) restored: BTreeSet<String>,
}

/// Both keys at one revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// Its jobs are up to date: they have the progress of the running one, and others don't count as running.
    pub(crate) state: State,
    changed: Revision,
    pub(crate) running: Option<BackupJobView>,
    /// Whether the cluster was restored for a drill, and so makes no backups.
    pub(crate) is_drill: bool,
}

impl Snapshot {
    pub(crate) async fn read(kv: &Kv) -> Result<Self, BackupError> {
        let page = kv.range(&Keys::Prefix(PREFIX.to_owned()), "", 100).await.map_err(unavailable)?;
        let mut snapshot = Self::default();
        for pair in page.pairs {
            let invalid = |error| BackupError::failed(format_args!("key {} can't be decoded", pair.key), &error);
            if pair.key == STATE {
                snapshot.state = serde_json::from_slice(&pair.value).map_err(invalid)?;
                snapshot.changed = pair.revision;
            } else if pair.key == tiebeam_subsystem::drill::KEY {
                snapshot.is_drill = true;
            } else if pair.key == RUNNING {
                snapshot.running = Some(serde_json::from_slice(&pair.value).map_err(invalid)?);
            }
        }

        for job in snapshot.state.jobs.iter_mut().filter(|job| job.status == BackupJobStatus::Running) {
            match snapshot.running.as_ref().filter(|running| running.id == job.id) {
                Some(running) => job.clone_from(running),
                None => {
                    job.status = BackupJobStatus::Interrupted;
                    job.error = format!("node {} stopped or lost the majority; hint: run it again", job.node);
                }
            }
        }
        Ok(snapshot)
    }

    /// Returns whether the newest backup has failed or was interrupted.
    pub(crate) fn has_failed(&self) -> bool {
        let is_running = self.running.as_ref().is_some_and(|job| job.kind == BackupJobKind::Backup);
        self.state.attempt_ms != self.state.success_ms && !is_running
    }

    /// Returns whether the schedule starts a backup now.
    pub(crate) fn is_due(&self, now_ms: i64, interval_ms: u64) -> bool {
        let pause_ms = if self.has_failed() { interval_ms.min(RETRY_MS_MAX) } else { interval_ms };
        // A time in the future, from a clock that was wrong, must not stop the schedule.
        let has_waited = now_ms.abs_diff(self.state.attempt_ms) >= pause_ms;
        !self.is_drill && self.running.is_none() && has_waited && !self.has_just_ended(now_ms)
    }

    /// Returns whether the deletions that have waited for the last backup still need their turn.
    fn has_just_ended(&self, now_ms: i64) -> bool {
        let last = self.state.jobs.iter().find(|job| job.kind == BackupJobKind::Backup);
        last.is_some_and(|job| now_ms.abs_diff(job.finished_ms) < job.finished_ms.abs_diff(job.started_ms).min(GAP_MS))
    }
}

/// The right to run the cluster's one job. It ends soon after it is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    kv: Kv,
    lease: Lease,
    created: Revision,
    state: Mutex<State>,
}

impl Claim {
    /// Records that `job` runs. Returns none if another job has begun since `seen` was read.
    pub(crate) async fn take(kv: &Kv, seen: Snapshot, job: &BackupJobView) -> Result<Option<Self>, BackupError> {
        let Snapshot { mut state, changed, .. } = seen;
        if state.cluster_id == 0 {
            state.cluster_id = tiebeam_world::random().max(1);
        }
        if job.kind == BackupJobKind::Backup {
            state.attempt_ms = job.started_ms;
        }
        state.jobs.insert(0, job.clone());
        state.jobs.truncate(JOBS_MAX);

        let lease = kv.lease(LEASE_TTL).await.map_err(unavailable)?;
        let compare = vec![Compare::changed(STATE, changed), Compare::changed(RUNNING, Revision(0))];
        let txn = Txn { compare, ..Txn::of(vec![Op::put(STATE, json(&state)), put_running(job, &lease)]) };
        match kv.txn(&txn).await.map_err(unavailable)? {
            TxnReply::Done(created) => Ok(Some(Self { kv: kv.clone(), lease, created, state: Mutex::new(state) })),
            _ => Ok(None),
        }
    }

    pub(crate) fn state(&self) -> State {
        lock(&self.state).clone()
    }

    /// Changes the state durably.
    pub(crate) async fn update(&self, change: impl FnOnce(&mut State)) -> Result<(), BackupError> {
        let mut state = self.state();
        change(&mut state);
        let put = Op::put(STATE, json(&state));
        // Kept even if the outcome is unknown, so that the last write of the job doesn't undo it.
        *lock(&self.state) = state;
        self.write(vec![put]).await
    }

    /// Shows the progress of the job to all nodes.
    pub(crate) async fn publish(&self, job: &BackupJobView) -> Result<(), BackupError> {
        self.write(vec![put_running(job, &self.lease)]).await
    }

    /// Waits until another job may have begun.
    pub(crate) async fn lost(&self) -> BackupError {
        self.lease.ended().await;
        claim_lost()
    }

    /// Records how the job has ended, and lets the next one begin.
    pub(crate) async fn finish(self, job: BackupJobView) -> Result<(), BackupError> {
        let mut state = self.state();
        if (job.kind, job.status) == (BackupJobKind::Backup, BackupJobStatus::Succeeded) {
            state.success_ms = job.started_ms;
        }
        state.jobs[0] = job;
        self.write(vec![Op::put(STATE, json(&state)), Op::Delete(Keys::One(RUNNING.to_owned()))]).await
    }

    async fn write(&self, ops: Vec<Op>) -> Result<(), BackupError> {
        let compare = vec![Compare { key: RUNNING.to_owned(), test: Test::Created(self.created) }];
        match self.kv.txn(&Txn { compare, ..Txn::of(ops) }).await.map_err(unavailable)? {
            TxnReply::Done(_) => Ok(()),
            _ => Err(claim_lost()),
        }
    }
}

fn put_running(job: &BackupJobView, lease: &Lease) -> Op {
    Op::Put { key: RUNNING.to_owned(), value: json(job).into(), lease: Some(lease.id()) }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("these types have only text as keys")
}

fn unavailable(error: KvError) -> BackupError {
    BackupError::failed("state of backups isn't available", &error)
}

fn claim_lost() -> BackupError {
    BackupError::Failed("node has lost the majority while the job ran; hint: run it again".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_is_due_after_its_interval_or_soon_after_a_failure() {
        const HOUR: i64 = 3_600_000;
        let is_due = |attempt_ms, success_ms, now_ms| {
            let state = State { attempt_ms, success_ms, ..State::default() };
            Snapshot { state, ..Snapshot::default() }.is_due(now_ms, HOUR as u64)
        };
        assert!(is_due(0, 0, 9 * HOUR));
        assert!(!is_due(9 * HOUR, 9 * HOUR, 10 * HOUR - 1) && is_due(9 * HOUR, 9 * HOUR, 10 * HOUR));
        assert!(!is_due(9 * HOUR, HOUR, 9 * HOUR + 59_999) && is_due(9 * HOUR, HOUR, 9 * HOUR + 60_000));
        assert!(is_due(200 * HOUR, 200 * HOUR, 9 * HOUR));
        assert!(!Snapshot { running: Some(BackupJobView::default()), ..Snapshot::default() }.is_due(9 * HOUR, 1_000));
    }

    #[test]
    fn backups_that_outlast_their_interval_leave_a_gap_for_deletions() {
        let mut job = BackupJobView::default();
        job.kind = BackupJobKind::Backup;
        job.finished_ms = 90_000;
        let seen = Snapshot { state: State { jobs: vec![job], ..State::default() }, ..Snapshot::default() };
        assert_eq!([99_999, 100_000].map(|now_ms| seen.is_due(now_ms, 60_000)), [false, true]);
    }

    #[test]
    fn golden_state_is_read_and_its_keys_are_reserved() {
        let golden = concat!(
            r#"{"cluster_id":7,"sequence":4,"attempt":"a","attempt_ms":2,"success_ms":1,"jobs":[],"#,
            r#""restores":[{"id":3,"backup":"b","topic":["x","y"],"restored":["topics"]}]}"#
        );
        assert_eq!(json(&serde_json::from_str::<State>(golden).unwrap()), golden.as_bytes());
        let with_key = golden.replace("}]}", r#"}],"restored_key":[1,2,3,4,5,6,7,8]}"#);
        assert_eq!(json(&serde_json::from_str::<State>(&with_key).unwrap()), with_key.as_bytes());
        assert!(tiebeam_api::RESERVED_PREFIXES.contains(&PREFIX));
    }
}
