//! Deployments in backups: one piece for each, with its versions, one for each of its modules, and its [`archives`].
//! A deleted deployment has a piece if it has left data on a node.
//! Assignments and drains name this cluster's nodes, so they are left out, and so are the
//! states that instances hand over, and the runs of commands.

mod archives;

use std::collections::BTreeSet;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_declared::StoreError;
use tiebeam_deployments::{Deployment, Runs, Version, keys};
use tiebeam_files::FileStore;
use tiebeam_kv::{Compare, Keys, KvError, Op, Revision, Txn};
use tiebeam_subsystem::Context;
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, Restore};
use tiebeam_topics::Topics;
use tiebeam_wire::ClusterVersion;

use crate::modules;
use crate::records::check_version;
use crate::store::{DEPLOYMENTS, DamagedRecord, decode, decode_deployment};

/// The prefix of the pieces that hold the values below [`keys::REMAINING_DATA`]. No deployment's name begins with `_`.
const REMAINING_DATA: &str = "_data/";

/// Exports the deployments of a cluster to backups, and restores them.
pub(crate) struct DeploymentBackup {
    context: Context,
    files: FileStore,
}

/// The content of a piece, in JSON.
#[derive(Serialize, Deserialize)]
struct Saved {
    deployment: Deployment,
    versions: Vec<Version>,
}

impl DeploymentBackup {
    pub(crate) fn new(context: &Context, topics: &Topics) -> Self {
        Self { context: context.clone(), files: FileStore::new(&context.kv, topics) }
    }

    async fn export_all(&self, to: &dyn BackupWriter) -> Result<(), BackupError> {
        let pairs = self.context.kv.snapshot(&Keys::Prefix(keys::PREFIX.to_owned())).await.map_err(failed)?.pairs;
        let below = |prefix: String| pairs.iter().filter(move |pair| pair.key.starts_with(&prefix));
        for record in below(keys::DEPLOYMENTS.to_owned()) {
            let name = record.key[keys::DEPLOYMENTS.len()..].to_owned();
            let mut deployment = decode_deployment(record).map_err(|_| unreadable(&name))?;
            if deployment.is_deleted {
                continue;
            }

            let versions: Result<Vec<Version>, DamagedRecord> = below(keys::versions_of(&name)).map(decode).collect();
            let versions = versions.map_err(|_| unreadable(&name))?;
            deployment.failures.clear();
            // Without its assignment, an unfinished run would start a second time.
            deployment.runs = Runs::default();

            for sha256 in hashes(&versions) {
                let module = below(keys::module(&name, sha256)).map(|part| &*part.value).collect::<Vec<_>>().concat();
                to.put(format!("{name}/{sha256}"), module.into()).await?;
            }

            for sha256 in archive_hashes(&versions) {
                to.report(format!("files of the deployment {name}"));
                let is_current = deployment.target.spec.files.as_ref().is_some_and(|files| files.sha256 == sha256);
                match archives::export(&self.files, sha256, to).await {
                    Err(BackupError::Damaged(reason)) if is_current => {
                        return Err(BackupError::Damaged(format!("deployment {name}: {reason}")));
                    }
                    // A recovery has lost them, and nobody may have that build any more.
                    Err(BackupError::Damaged(reason)) => {
                        tracing::warn!(deployment = name, reason, "backup lacks the files of an earlier version");
                        to.count("earlier versions with lost files", 1);
                    }
                    result => result?,
                }
            }

            to.count("deployments", 1);
            to.put(name, encode(&Saved { deployment, versions })?.into()).await?;
        }

        for locations in below(keys::REMAINING_DATA.to_owned()) {
            let name = &locations.key[keys::REMAINING_DATA.len()..];
            to.put(format!("{REMAINING_DATA}{name}"), locations.value.clone()).await?;
        }
        Ok(())
    }

    async fn check_empty(&self, from: &dyn BackupReader) -> Result<(), BackupError> {
        if !from.list("").is_empty() && self.context.cluster.version() < ClusterVersion::V3 {
            let reason = "the backup has deployments, which need cluster version 3; hint: tiebeam upgrade finalize";
            return Err(BackupError::Refused(reason.to_owned()));
        }
        if !from.list(REMAINING_DATA).is_empty() {
            let required = self.context.cluster.version().require(ClusterVersion::V4, "data locations in backups");
            required.map_err(|error| BackupError::Refused(error.to_string()))?;
        }

        for name in names(from) {
            for version in read(from, &name).await?.versions {
                let checked = check_version(&version.spec, self.context.cluster.version());
                checked.map_err(|problem| BackupError::Refused(problem.to_string()))?;
            }
        }

        let page = self.context.kv.range(&Keys::Prefix(keys::DEPLOYMENTS.to_owned()), "", 1).await.map_err(failed)?;
        let Some(record) = page.pairs.first() else { return Ok(()) };
        let name = &record.key[keys::DEPLOYMENTS.len()..];
        Err(BackupError::Refused(format!("cluster isn't empty: it has deployments, such as {name:?}")))
    }

    async fn restore_all(&self, from: &dyn BackupReader) -> Result<(), BackupError> {
        for name in names(from) {
            let saved = read(from, &name).await?;
            let name = &saved.deployment.name;
            for sha256 in hashes(&saved.versions) {
                modules::store(&self.context.kv, name, &from.get(&format!("{name}/{sha256}")).await?)
                    .await
                    .map_err(failed)?;
            }

            let mut restored = Vec::new();
            for sha256 in archive_hashes(&saved.versions) {
                if !archives::is_saved(sha256, from) {
                    continue;
                }
                from.report(format!("files of the deployment {name}"));
                archives::restore(&self.files, sha256, from).await?;
                restored.push(sha256);
                // No version names them yet, so a slow restore would lose the first ones.
                for sha256 in &restored {
                    FileStore::reserve(&self.context.kv, sha256).await.map_err(archives::failed)?;
                }
            }

            // The comparison fails if an interrupted restore has written it.
            let mut txn = Txn::put_if(keys::deployment(name), Revision(0), encode(&saved.deployment)?);
            for version in &saved.versions {
                txn.then.push(Op::put(keys::version(name, version.number), encode(version)?));
            }
            txn.then.push(Op::Delete(Keys::One(keys::remaining_data(name))));
            self.context.kv.txn(&txn).await.map_err(failed)?;
        }

        for piece in from.list(REMAINING_DATA) {
            let name = &piece.name[REMAINING_DATA.len()..];
            let mut txn = Txn::put_if(keys::remaining_data(name), Revision(0), from.get(&piece.name).await?);
            // A deployment that was applied since has its own locations.
            txn.compare.push(Compare::changed(keys::deployment(name), Revision(0)));
            self.context.kv.txn(&txn).await.map_err(failed)?;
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

/// Returns the names of the deployments in a backup.
fn names(from: &dyn BackupReader) -> Vec<String> {
    from.list("").into_iter().map(|piece| piece.name).filter(|name| !name.contains('/')).collect()
}

async fn read(from: &dyn BackupReader, name: &str) -> Result<Saved, BackupError> {
    let damaged = |error| BackupError::Damaged(format!("deployment {name} can't be decoded: {error}"));
    serde_json::from_slice(&from.get(name).await?).map_err(damaged)
}

fn hashes(versions: &[Version]) -> BTreeSet<&str> {
    versions.iter().filter_map(|version| Some(&*version.spec.module.as_ref()?.sha256)).collect()
}

fn archive_hashes(versions: &[Version]) -> BTreeSet<&str> {
    versions.iter().filter_map(|version| Some(&*version.spec.files.as_ref()?.sha256)).collect()
}

/// The record may only be newer than this program, so a backup without it would lose a deployment unnoticed.
fn unreadable(name: &str) -> BackupError {
    BackupError::Refused(StoreError::unreadable(&DEPLOYMENTS, name).to_string())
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
        let deployment = Deployment::new(DeploymentSpec::default().into(), "ann", 1);
        let [record, version] = [encode(&deployment), encode(&deployment.target)].map(|json| json.unwrap());
        let saved = Saved { versions: vec![deployment.target.clone()], deployment };
        let golden = [b"{\"deployment\":", &*record, b",\"versions\":[", &*version, b"]}"].concat();
        assert_eq!(encode(&saved).unwrap(), golden);
        assert_eq!(REMAINING_DATA, "_data/");
    }
}
