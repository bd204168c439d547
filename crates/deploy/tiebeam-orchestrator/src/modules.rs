//! Stores the modules of deployments, each under its hash.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};
use tiebeam_admin::Problem;
use tiebeam_api::deployment::ServiceSpec;
use tiebeam_deployments::keys;
use tiebeam_kv::{Keys, Kv, KvError, Op, Txn};

/// Stores a module in one transaction, unless it is there. Returns its hash.
pub(crate) async fn store(kv: &Kv, name: &str, module: &[u8]) -> Result<String, KvError> {
    let sha256 = hex::encode(Sha256::digest(module));
    let key = keys::module(name, &sha256);
    if kv.get(&key).await?.is_none() {
        kv.txn(&Txn::of(keys::parts(&key, b"", module).map(|(key, part)| Op::put(key, part.to_vec())).collect()))
            .await?;
    }
    Ok(sha256)
}

/// Checks that the module of `spec` is stored. Only a change of the deployment's record deletes modules.
pub(crate) async fn check_stored(kv: &Kv, spec: &ServiceSpec) -> Result<(), Problem> {
    match &spec.module {
        Some(module) if kv.get(&keys::module(&spec.name, &module.sha256)).await?.is_none() => {
            let name = &spec.name;
            let sha256 = &module.sha256;
            Err(Problem::conflict(format!("{name} has no module {sha256}; hint: store it, and then apply the spec")))
        }
        _ => Ok(()),
    }
}

/// Returns the operations that delete all modules of a deployment which none of `specs` names.
pub(crate) fn delete_others<'a>(name: &str, specs: impl Iterator<Item = &'a ServiceSpec>) -> Vec<Op> {
    let kept: BTreeSet<_> = specs.filter_map(|spec| Some(keys::module(name, &spec.module.as_ref()?.sha256))).collect();
    // The digits of hashes and parts sort before this.
    let end = |prefix: &String| format!("{prefix}~");
    let all = keys::modules_of(name);
    let starts = [all.clone()].into_iter().chain(kept.iter().map(end));
    starts.zip(kept.iter().cloned().chain([end(&all)])).map(|(from, to)| Op::Delete(Keys::Range(from, to))).collect()
}

#[cfg(test)]
mod tests {
    use tiebeam_api::deployment::{DeploymentSpec, ModuleSpec};
    use tiebeam_kv::KvState;

    use super::*;

    #[test]
    fn only_the_unnamed_modules_of_one_deployment_are_deleted() {
        let mut state = KvState::default();
        for (name, sha256) in [("a", "0"), ("a", "3"), ("a", "7"), ("a", "b"), ("a", "f"), ("a-b", "0"), ("a0", "0")] {
            let key = keys::module(name, sha256);
            state.commit(&Txn::of(keys::parts(&key, b"", b"x").map(|(key, _)| Op::put(key, "")).collect()));
        }
        let module = |sha256: &str| Some(ModuleSpec { sha256: sha256.to_owned(), ..ModuleSpec::default() });
        let specs = [module("b"), None, module("3")]
            .map(|module| ServiceSpec::from(DeploymentSpec { module, ..Default::default() }));
        state.commit(&Txn::of(delete_others("a", specs.iter())));
        let left: Vec<_> = state.list(keys::MODULES).map(|pair| pair.key[keys::MODULES.len()..].to_owned()).collect();
        assert_eq!(left, ["a-b/0/", "a-b/0/00", "a/3/", "a/3/00", "a/b/", "a/b/00", "a0/0/", "a0/0/00"]);
    }
}
