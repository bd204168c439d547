//! Reads and changes the records of deployments, on any node.

use serde::Serialize;
use tiebeam_admin::Problem;
use tiebeam_api::declared::owner_key;
use tiebeam_api::deployment::{AppliedView, ServiceSpec, check_name};
use tiebeam_declared::{Attempts, Author, Entry, Store, StoreError, Write};
use tiebeam_deployments::{ChangeRefused, Deployment, Version, keys};
use tiebeam_files::FileStore;
use tiebeam_kv::{Compare, Keys, Kv, Op, Revision, Txn};
use tiebeam_subsystem::Context;
use tiebeam_wire::{ClusterVersion, NodeId};

use crate::store::{DEPLOYMENTS, decode};
use crate::{files, modules};

/// The deployments in the cluster's keys.
#[derive(Clone, Copy)]
pub(crate) struct Records<'a>(pub(crate) &'a Context);

impl<'a> Records<'a> {
    pub(crate) const fn kv(self) -> &'a Kv {
        &self.0.kv
    }

    fn store(self) -> Store {
        self.0.store(&DEPLOYMENTS)
    }

    /// Returns a deployment with the revision that created it.
    pub(crate) async fn get_with_creation(self, name: &str) -> Result<(Deployment, Revision), Problem> {
        let entry = self.store().read(name).await?;
        Ok((entry.require()?, entry.created()))
    }

    pub(crate) async fn get(self, name: &str) -> Result<Deployment, Problem> {
        Ok(self.store().read(name).await?.require()?)
    }

    /// Returns the stored versions of a deployment, the oldest first.
    pub(crate) async fn versions(self, name: &str) -> Result<Vec<Version>, Problem> {
        let pairs = self.kv().list(&keys::versions_of(name)).await?;
        pairs.iter().map(|pair| decode(pair).map_err(|_| unreadable(name))).collect()
    }

    pub(crate) async fn version(self, name: &str, number: u64) -> Result<Version, Problem> {
        let missing =
            || Problem::not_found(format!("{name} has no version {number}; hint: tiebeam deploy status {name}"));
        decode(&self.kv().get(&keys::version(name, number)).await?.ok_or_else(missing)?).map_err(|_| unreadable(name))
    }

    /// Creates or updates the deployment that a checked `spec` describes.
    pub(crate) async fn apply(self, spec: &ServiceSpec, by: &str) -> Result<AppliedView, Problem> {
        check_version(spec, self.0.cluster.version())?;
        let mut attempts = Attempts::new(&DEPLOYMENTS, &spec.name);
        loop {
            let entry = self.store().read(&spec.name).await?;
            let before: Option<Deployment> = entry.decode()?;
            modules::check_stored(self.kv(), spec).await?;
            files::reserve(self.kv(), spec).await?;

            let at_ms = self.0.cluster.clock().now_ms();
            let (mut after, version) = match before {
                Some(mut deployment) => {
                    let version = deployment.apply(spec.clone(), by, at_ms).map_err(Problem::conflict)?;
                    (deployment, version)
                }
                None => {
                    let deployment = Deployment::new(spec.clone(), by, at_ms);
                    (deployment.clone(), Some(deployment.target))
                }
            };

            let mut extra = self.claim(&mut after).await?;
            if !entry.exists()
                && let Some(pair) = self.kv().get(&keys::remaining_data(&spec.name)).await?
            {
                after.data = decode(&pair).map_err(Problem::internal)?;
                extra.then.push(Op::Delete(Keys::One(pair.key)));
            }
            if let Some(version) = version {
                extra.then.extend(self.version_ops(&after, &version).await?);
            }

            if let Some(applied) = self.replace(&entry, &after, extra, Author::new(by, at_ms)).await? {
                return Ok(applied);
            }
            attempts.back_off().await?;
        }
    }

    /// Updates a deployment to a new version with the same spec.
    pub(crate) async fn restart(self, name: &str, by: &str) -> Result<AppliedView, Problem> {
        let mut attempts = Attempts::new(&DEPLOYMENTS, name);
        loop {
            let entry = self.store().read(name).await?;
            let mut deployment: Deployment = entry.require()?;
            let at_ms = self.0.cluster.clock().now_ms();
            let version = deployment.restart(by, at_ms).map_err(Problem::conflict)?;
            let extra = Txn::of(self.version_ops(&deployment, &version).await?);
            if let Some(applied) = self.replace(&entry, &deployment, extra, Author::new(by, at_ms)).await? {
                return Ok(applied);
            }
            attempts.back_off().await?;
        }
    }

    /// Returns to `version`, or to the good version before.
    pub(crate) async fn roll_back(
        self,
        name: &str,
        version: Option<u64>,
        archives: &FileStore,
        by: &str,
    ) -> Result<AppliedView, Problem> {
        let mut attempts = Attempts::new(&DEPLOYMENTS, name);
        loop {
            let entry = self.store().read(name).await?;
            let mut deployment: Deployment = entry.require()?;
            let number = match version {
                Some(number) => number,
                None => deployment.earlier_version().map_err(Problem::conflict)?,
            };

            let earlier = self.version(name, number).await?;
            if version.is_none() {
                deployment.check_stays_private(&earlier).map_err(Problem::conflict)?;
            }
            // Cancelling an update must always work, and the nodes have the files of the versions that they run.
            if deployment.version(number).is_none() {
                files::check_stored(archives, &earlier.spec).await?;
            }

            deployment.roll_back(earlier).map_err(Problem::conflict)?;
            let extra = self.claim(&mut deployment).await?;
            if let Some(applied) = self.replace(&entry, &deployment, extra, self.store().author(by)).await? {
                return Ok(applied);
            }
            attempts.back_off().await?;
        }
    }

    /// Deletes the modules that were stored for a deployment which was never applied.
    pub(crate) async fn delete_unapplied_modules(self, name: &str) -> Result<(), Problem> {
        if check_name(name).is_ok() {
            let compare = vec![Compare::changed(keys::deployment(name), Revision(0))];
            self.kv().txn(&Txn { compare, ..Txn::of(vec![Op::Delete(Keys::Prefix(keys::modules_of(name)))]) }).await?;
        }
        Ok(())
    }

    pub(crate) async fn scale(self, name: &str, count: u32, by: &str) -> Result<AppliedView, Problem> {
        self.edit(name, by, |deployment| deployment.scale(count)).await
    }

    pub(crate) async fn release(
        self,
        name: &str,
        node: NodeId,
        instance: Option<u32>,
        target: Option<NodeId>,
        by: &str,
    ) -> Result<AppliedView, Problem> {
        self.edit(name, by, |deployment| deployment.release(node, instance, target)).await
    }

    /// Makes a change that concerns no other key.
    async fn edit(
        self,
        name: &str,
        by: &str,
        change: impl Fn(&mut Deployment) -> Result<(), ChangeRefused>,
    ) -> Result<AppliedView, Problem> {
        let mut attempts = Attempts::new(&DEPLOYMENTS, name);
        loop {
            let entry = self.store().read(name).await?;
            let mut deployment: Deployment = entry.require()?;
            change(&mut deployment).map_err(Problem::conflict)?;
            if let Some(applied) = self.replace(&entry, &deployment, Txn::default(), self.store().author(by)).await? {
                return Ok(applied);
            }
            attempts.back_off().await?;
        }
    }

    /// Changes the runs of a deployment, and returns whether they differ. The deployment keeps its last author.
    pub(crate) async fn edit_runs(
        self,
        name: &str,
        change: impl Fn(&mut Deployment) -> Result<(), Problem>,
    ) -> Result<bool, Problem> {
        let mut attempts = Attempts::new(&DEPLOYMENTS, name);
        loop {
            let entry = self.store().read(name).await?;
            let mut deployment: Deployment = entry.require()?;
            let before = deployment.runs.clone();
            change(&mut deployment)?;
            if deployment.runs == before {
                return Ok(false);
            }

            if self.store().commit(Write::put(&entry, encode(&deployment)?)).await?.is_some() {
                return Ok(true);
            }
            attempts.back_off().await?;
        }
    }

    /// Marks a deployment as deleted. The orchestrator removes it when its instances have stopped.
    pub(crate) async fn delete(self, name: &str, by: &str) -> Result<AppliedView, Problem> {
        let mut attempts = Attempts::new(&DEPLOYMENTS, name);
        loop {
            let entry = self.store().read(name).await?;
            let applied = if entry.is_unreadable() {
                self.remove(name, &entry).await?
            } else {
                let mut deployment: Deployment = entry.require()?;
                deployment.is_deleted = true;
                let mut extra = Txn::of(vec![Op::Delete(Keys::One(owner_key("deployments", name)))]);
                let data = deployment.remaining_data();
                if !data.is_empty() && self.0.cluster.version() >= ClusterVersion::V4 {
                    extra.then.push(Op::put(keys::remaining_data(name), encode(&data)?));
                }
                self.replace(&entry, &deployment, extra, self.store().author(by)).await?
            };

            if let Some(applied) = applied {
                return Ok(applied);
            }
            attempts.back_off().await?;
        }
    }

    /// Deletes a deployment, or what an earlier deletion has left, so that a later one of its name starts on any node.
    pub(crate) async fn delete_and_forget_data(self, name: &str, by: &str) -> Result<AppliedView, Problem> {
        check_name(name).map_err(|_| not_found(name))?;
        let key = keys::remaining_data(name);
        let has_record = self.store().read(name).await?.exists();
        if !has_record && self.kv().get(&key).await?.is_none() {
            return Err(not_found(name));
        }
        let applied = if has_record { self.delete(name, by).await? } else { AppliedView::default() };
        self.kv().delete(Keys::One(key)).await?;
        Ok(applied)
    }

    /// Removes a record that can't be marked. The orchestrator stops instances that have no record.
    async fn remove(self, name: &str, entry: &Entry) -> Result<Option<AppliedView>, Problem> {
        let prefixes = [keys::versions_of(name), keys::modules_of(name), keys::states_of(name)];
        let ops: Vec<Op> = prefixes.into_iter().map(Keys::Prefix).map(Op::Delete).collect();
        let revision = self.store().commit(Write::delete(entry).with_ops(ops)).await?;
        let mut applied = AppliedView::default();
        applied.changed = true;
        Ok(revision.map(|_| applied))
    }

    /// Checks the addresses of a new target. Returns what makes the change conflict with any other that claims some.
    async fn claim(self, deployment: &mut Deployment) -> Result<Txn, Problem> {
        if deployment.target.spec.expose.is_none() && deployment.target.spec.tcp.is_none() {
            return Ok(Txn::default());
        }
        // The revision is read first, so a claim that the list lacks has changed it.
        let revision = self.kv().get(keys::CLAIMS).await?.map_or(Revision(0), |pair| pair.revision);
        let stored = self.store().list::<Deployment>().await?.into_records();
        deployment.claim(&stored).map_err(Problem::conflict)?;
        let compare = vec![Compare::changed(keys::CLAIMS, revision)];
        Ok(Txn { compare, ..Txn::of(vec![Op::put(keys::CLAIMS, "")]) })
    }

    /// Returns the operations that store a new version, and delete what `after` no longer keeps.
    async fn version_ops(self, after: &Deployment, version: &Version) -> Result<Vec<Op>, Problem> {
        let name = &after.name;
        let stored = self.versions(name).await?;
        let (kept, outdated): (Vec<_>, Vec<_>) = stored.iter().partition(|old| after.keeps(old.number));
        let mut ops = modules::delete_others(name, kept.into_iter().chain([version]).map(|kept| &kept.spec));
        ops.extend(outdated.iter().map(|old| Op::Delete(Keys::One(keys::version(name, old.number)))));
        ops.push(Op::put(keys::version(name, version.number), encode(version)?));
        Ok(ops)
    }

    /// Stores `after` in one transaction with `extra`. Returns none after a conflict.
    async fn replace(
        self,
        entry: &Entry,
        after: &Deployment,
        extra: Txn,
        author: Author,
    ) -> Result<Option<AppliedView>, Problem> {
        let mut applied = AppliedView::default();
        applied.version = after.target.number;
        applied.changed = entry.decode::<Deployment>()?.as_ref() != Some(after);
        if !applied.changed {
            return Ok(Some(applied));
        }
        let store = self.store();
        let write = Write::put(entry, encode(after)?).by(author).only_if(extra.compare).with_ops(extra.then);
        let revision = store.commit(write).await?;
        Ok(revision.map(|_| applied))
    }
}

/// Refuses a spec that some core of a cluster at `version` may be unable to read.
pub(crate) fn check_version(spec: &ServiceSpec, version: ClusterVersion) -> Result<(), Problem> {
    let name = &spec.name;
    let newest = spec.added_tables().find(|table| ServiceSpec::LATER_TABLES.contains(table));
    if let Some(table) = newest.filter(|_| version < ClusterVersion::V5) {
        let reason = format!("the table [{table}] of {name} needs cluster version 5; hint: tiebeam upgrade finalize");
        return Err(Problem::conflict(reason));
    }
    if let Some(table) = spec.added_tables().next().filter(|_| version < ClusterVersion::V4) {
        let reason = format!("the table [{table}] of {name} needs cluster version 4; hint: tiebeam upgrade finalize");
        return Err(Problem::conflict(reason));
    }

    let keys = [("process.code", spec.process.code), ("process.signal", spec.process.signal.is_some())];
    if let Some((key, _)) = keys.iter().find(|(_, is_set)| *is_set && version < ClusterVersion::V5) {
        return Err(Problem::conflict(format!(
            "{key} of {name} needs cluster version 5; hint: tiebeam upgrade finalize"
        )));
    }
    Ok(())
}

pub(crate) fn not_found(name: &str) -> Problem {
    Problem::not_found(format!("there is no deployment {name:?}; hint: tiebeam deploy list"))
}

fn unreadable(name: &str) -> Problem {
    StoreError::unreadable(&DEPLOYMENTS, name).into()
}

fn encode(record: &impl Serialize) -> Result<Vec<u8>, Problem> {
    serde_json::to_vec(record).map_err(Problem::internal)
}

#[cfg(test)]
mod tests {
    use tiebeam_api::deployment::{CommandSpec, DataSpec};

    use super::*;

    #[test]
    fn only_added_tables_need_cluster_version_4() {
        let mut spec = ServiceSpec::default();
        assert!(check_version(&spec, ClusterVersion::V3).is_ok());
        spec.data = Some(DataSpec::default());
        assert!(check_version(&spec, ClusterVersion::V3).unwrap_err().to_string().contains("[data]"));
        assert!(check_version(&spec, ClusterVersion::V4).is_ok());
    }

    #[test]
    fn rights_need_cluster_version_5() {
        let mut spec = ServiceSpec::default();
        spec.rights = Some(Vec::new());
        assert!(check_version(&spec, ClusterVersion::V4).unwrap_err().to_string().contains("rights"));
        assert!(check_version(&spec, ClusterVersion::V5).is_ok());
    }

    #[test]
    fn pre_deploy_needs_cluster_version_5() {
        let mut spec = ServiceSpec::default();
        spec.pre_deploy = Some(CommandSpec::new(["a"]));
        assert!(check_version(&spec, ClusterVersion::V4).unwrap_err().to_string().contains("[pre_deploy]"));
        assert!(check_version(&spec, ClusterVersion::V5).is_ok());
    }

    #[test]
    fn program_with_code_needs_cluster_version_5() {
        let mut spec = ServiceSpec::default();
        spec.process.code = true;
        assert!(check_version(&spec, ClusterVersion::V4).unwrap_err().to_string().contains("process.code"));
        assert!(check_version(&spec, ClusterVersion::V5).is_ok());
    }
}
