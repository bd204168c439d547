//! Reads and changes the records of deployments, on any node.

use std::time::Duration;

use serde::Serialize;
use tiebeam_admin::Problem;
use tiebeam_api::deployment::{AppliedView, DeploymentSpec, NAME_BYTES_MAX, check_name};
use tiebeam_deployments::{Deployment, Version, keys};
use tiebeam_kv::{Compare, Keys, Kv, Op, Pair, Revision, Txn, TxnReply};

use crate::modules;
use crate::store::decode;

/// The number of deployments of a cluster.
const DEPLOYMENTS_MAX: usize = 1_000;

/// How often a change is tried while others change the same deployment.
const ATTEMPTS_MAX: u32 = 10;

/// The longest pause between two attempts.
const RETRY_PAUSE_MS_MAX: u64 = 100;

/// The deployments in the cluster's keys.
#[derive(Clone, Copy)]
pub(crate) struct Records<'a>(pub(crate) &'a Kv);

impl Records<'_> {
    /// Returns a deployment with its revision.
    pub(crate) async fn find(self, name: &str) -> Result<Option<(Deployment, Revision)>, Problem> {
        let Some(pair) = self.pair(name).await? else { return Ok(None) };
        Ok(Some((decode(&pair).map_err(Problem::internal)?, pair.revision)))
    }

    /// Returns a deployment with the revision that created it.
    pub(crate) async fn get_with_creation(self, name: &str) -> Result<(Deployment, Revision), Problem> {
        let pair = self.pair(name).await?.ok_or_else(|| not_found(name))?;
        Ok((decode(&pair).map_err(Problem::internal)?, pair.created))
    }

    async fn pair(self, name: &str) -> Result<Option<Pair>, Problem> {
        if name.len() > NAME_BYTES_MAX {
            return Ok(None);
        }
        Ok(self.0.get(&keys::deployment(name)).await?)
    }

    pub(crate) async fn get(self, name: &str) -> Result<Deployment, Problem> {
        Ok(self.find(name).await?.ok_or_else(|| not_found(name))?.0)
    }

    /// Returns the stored versions of a deployment, the oldest first.
    pub(crate) async fn versions(self, name: &str) -> Result<Vec<Version>, Problem> {
        let pairs = self.0.list(&keys::versions_of(name)).await?;
        pairs.iter().map(|pair| decode(pair).map_err(Problem::internal)).collect()
    }

    pub(crate) async fn version(self, name: &str, number: u64) -> Result<Version, Problem> {
        let missing =
            || Problem::not_found(format!("{name} has no version {number}; hint: tiebeam deploy status {name}"));
        decode(&self.0.get(&keys::version(name, number)).await?.ok_or_else(missing)?).map_err(Problem::internal)
    }

    /// Creates or updates the deployment that a checked `spec` describes.
    pub(crate) async fn apply(self, spec: &DeploymentSpec, by: &str, at_ms: i64) -> Result<AppliedView, Problem> {
        for attempt in 0..ATTEMPTS_MAX {
            pause_before(attempt).await;
            let before = self.find(&spec.name).await?;
            modules::check_stored(self.0, spec).await?;
            let (after, version) = match before.clone() {
                Some((mut deployment, _)) => {
                    let version = deployment.apply(spec.clone(), by, at_ms).map_err(Problem::conflict)?;
                    (deployment, version)
                }
                None if self.0.list(keys::DEPLOYMENTS).await?.len() >= DEPLOYMENTS_MAX => {
                    return Err(Problem::conflict(format!("the cluster has {DEPLOYMENTS_MAX} deployments, its limit")));
                }
                None => {
                    let deployment = Deployment::new(spec.clone(), by, at_ms);
                    (deployment.clone(), Some(deployment.target))
                }
            };
            let mut ops = Vec::new();
            if let Some(version) = version {
                let stored = self.versions(&spec.name).await?;
                let (kept, outdated): (Vec<_>, Vec<_>) = stored.iter().partition(|old| after.keeps(old.number));
                ops.extend(modules::delete_others(&spec.name, kept.iter().map(|kept| &kept.spec).chain([spec])));
                ops.extend(outdated.iter().map(|old| Op::Delete(Keys::One(keys::version(&spec.name, old.number)))));
                ops.push(Op::put(keys::version(&spec.name, version.number), encode(&version)?));
            }
            if let Some(applied) = self.replace(before, &after, ops).await? {
                return Ok(applied);
            }
        }
        Err(contended(&spec.name))
    }

    /// Returns to `version`, or to the good version before.
    pub(crate) async fn roll_back(self, name: &str, version: Option<u64>) -> Result<AppliedView, Problem> {
        for attempt in 0..ATTEMPTS_MAX {
            pause_before(attempt).await;
            let before = self.find(name).await?.ok_or_else(|| not_found(name))?;
            let mut after = before.0.clone();
            let number = version.map_or_else(|| after.earlier_version(), Ok).map_err(Problem::conflict)?;
            after.roll_back(self.version(name, number).await?).map_err(Problem::conflict)?;
            if let Some(applied) = self.replace(Some(before), &after, Vec::new()).await? {
                return Ok(applied);
            }
        }
        Err(contended(name))
    }

    /// Deletes the modules that were stored for a deployment which was never applied.
    pub(crate) async fn delete_unapplied_modules(self, name: &str) -> Result<(), Problem> {
        if check_name(name).is_ok() {
            let compare = vec![Compare::changed(keys::deployment(name), Revision(0))];
            self.0.txn(&Txn { compare, ..Txn::of(vec![Op::Delete(Keys::Prefix(keys::modules_of(name)))]) }).await?;
        }
        Ok(())
    }

    /// Changes an existing deployment without touching its versions.
    pub(crate) async fn update(
        self,
        name: &str,
        change: impl Fn(&mut Deployment) -> Result<(), Problem> + Send,
    ) -> Result<AppliedView, Problem> {
        for attempt in 0..ATTEMPTS_MAX {
            pause_before(attempt).await;
            let before = self.find(name).await?.ok_or_else(|| not_found(name))?;
            let mut after = before.0.clone();
            change(&mut after)?;
            if let Some(applied) = self.replace(Some(before), &after, Vec::new()).await? {
                return Ok(applied);
            }
        }
        Err(contended(name))
    }

    /// Stores `after` together with `ops`. Returns none if the record is no longer as `before`.
    async fn replace(
        self,
        before: Option<(Deployment, Revision)>,
        after: &Deployment,
        ops: Vec<Op>,
    ) -> Result<Option<AppliedView>, Problem> {
        let mut applied = AppliedView::default();
        applied.version = after.target.number;
        applied.changed = before.as_ref().is_none_or(|(before, _)| before != after);
        if !applied.changed {
            return Ok(Some(applied));
        }
        let revision = before.map_or(Revision(0), |(_, revision)| revision);
        let mut txn = Txn::put_if(keys::deployment(&after.name), revision, encode(after)?);
        txn.then.extend(ops);
        Ok(matches!(self.0.txn(&txn).await?, TxnReply::Done(_)).then_some(applied))
    }
}

pub(crate) fn not_found(name: &str) -> Problem {
    Problem::not_found(format!("there is no deployment {name:?}; hint: tiebeam deploy list"))
}

fn contended(name: &str) -> Problem {
    Problem::unavailable(format!("deployment {name} was changed by others {ATTEMPTS_MAX} times in a row; try again"))
}

fn encode(record: &impl Serialize) -> Result<Vec<u8>, Problem> {
    serde_json::to_vec(record).map_err(Problem::internal)
}

async fn pause_before(attempt: u32) {
    if attempt > 0 {
        tiebeam_world::sleep(Duration::from_millis(tiebeam_world::random() % RETRY_PAUSE_MS_MAX)).await;
    }
}
