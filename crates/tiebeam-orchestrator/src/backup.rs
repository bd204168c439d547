//! Deployments in backups: one piece for each, with its versions, and one for each of its modules. Assignments and
//! drains name this cluster's nodes, so they are left out, and so are the states that instances hand over.

use std::collections::BTreeSet;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_deployments::{Deployment, Version, keys};
use tiebeam_kv::{Keys, KvError, Op, Revision, Txn};
use tiebeam_subsystem::Context;
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, Restore};
use tiebeam_wire::ClusterVersion;

use crate::modules;
use crate::store::{DamagedRecord, decode};

/// Exports the deployments of a cluster to backups, and restores them.
pub(crate) struct DeploymentBackup(pub(crate) Context);

/// The content of a piece, in JSON.
#[derive(Serialize, Deserialize)]
struct Saved {
    deployment: Deployment,
    versions: Vec<Version>,
}

impl DeploymentBackup {
    async fn export_all(&self, to: &dyn BackupWriter) -> Result<(), BackupError> {
        let pairs = self.0.kv.snapshot(&Keys::Prefix(keys::PREFIX.to_owned())).await.map_err(failed)?.pairs;
        let below = |prefix: String| pairs.iter().filter(move |pair| pair.key.starts_with(&prefix));
        let damaged = |error: DamagedRecord| BackupError::Damaged(error.to_string());
        for record in below(keys::DEPLOYMENTS.to_owned()) {
            let mut deployment: Deployment = decode(record).map_err(damaged)?;
            if deployment.is_deleted {
                continue;
            }
            deployment.failures.clear();
            let name = deployment.name.clone();
            let versions: Result<Vec<Version>, _> = below(keys::versions_of(&name)).map(decode).collect();
            let versions = versions.map_err(damaged)?;
            for sha256 in hashes(&versions) {
                let module = below(keys::module(&name, sha256)).map(|part| &*part.value).collect::<Vec<_>>().concat();
                to.put(format!("{name}/{sha256}"), module.into()).await?;
            }
            to.count("deployments", 1);
            to.put(name, encode(&Saved { deployment, versions })?.into()).await?;
        }
        Ok(())
    }

    async fn check_empty(&self, from: &dyn BackupReader) -> Result<(), BackupError> {
        if !from.list("").is_empty() && self.0.cluster.version() < ClusterVersion::V3 {
            let reason = "the backup has deployments, which need cluster version 3; hint: tiebeam upgrade finalize";
            return Err(BackupError::Refused(reason.to_owned()));
        }
        let page = self.0.kv.range(&Keys::Prefix(keys::DEPLOYMENTS.to_owned()), "", 1).await.map_err(failed)?;
        let Some(record) = page.pairs.first() else { return Ok(()) };
        let name = &record.key[keys::DEPLOYMENTS.len()..];
        Err(BackupError::Refused(format!("cluster isn't empty: it has deployments, such as {name:?}")))
    }

    async fn restore_all(&self, from: &dyn BackupReader) -> Result<(), BackupError> {
        for piece in from.list("").into_iter().filter(|piece| !piece.name.contains('/')) {
            let damaged = |error| BackupError::Damaged(format!("deployment {} can't be decoded: {error}", piece.name));
            let saved: Saved = serde_json::from_slice(&from.get(&piece.name).await?).map_err(damaged)?;
            let name = &saved.deployment.name;
            for sha256 in hashes(&saved.versions) {
                modules::store(&self.0.kv, name, &from.get(&format!("{name}/{sha256}")).await?)
                    .await
                    .map_err(failed)?;
            }
            // The comparison fails if an interrupted restore has written it.
            let mut txn = Txn::put_if(keys::deployment(name), Revision(0), encode(&saved.deployment)?);
            for version in &saved.versions {
                txn.then.push(Op::put(keys::version(name, version.number), encode(version)?));
            }
            self.0.kv.txn(&txn).await.map_err(failed)?;
        }
        Ok(())
    }
}

impl BackupSource for DeploymentBackup {
    fn name(&self) -> &'static str {
        "deployments"
    }

    fn export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        self.export_all(to).boxed()
    }

    fn check_restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        _: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        self.check_empty(from).boxed()
    }

    fn restore<'a>(&'a self, from: &'a dyn BackupReader, _: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        self.restore_all(from).boxed()
    }
}

fn hashes(versions: &[Version]) -> BTreeSet<&str> {
    versions.iter().filter_map(|version| Some(&*version.spec.module.as_ref()?.sha256)).collect()
}

fn failed(error: KvError) -> BackupError {
    BackupError::failed("deployments can't be read or written", &error)
}

fn encode(record: &impl Serialize) -> Result<Vec<u8>, BackupError> {
    serde_json::to_vec(record).map_err(|error| BackupError::failed("a deployment can't be encoded", &error))
}

#[cfg(test)]
mod tests {
    use tiebeam_api::deployment::DeploymentSpec;

    use super::*;

    /// Later versions must restore these backups. The records have golden bytes of their own.
    #[test]
    fn pieces_are_golden() {
        let deployment = Deployment::new(DeploymentSpec::default(), "ann", 1);
        let [record, version] = [encode(&deployment), encode(&deployment.target)].map(|json| json.unwrap());
        let saved = Saved { versions: vec![deployment.target.clone()], deployment };
        let golden = [b"{\"deployment\":", &*record, b",\"versions\":[", &*version, b"]}"].concat();
        assert_eq!(encode(&saved).unwrap(), golden);
    }
}
