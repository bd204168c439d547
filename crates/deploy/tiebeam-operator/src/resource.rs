//! The custom resources. Their doc comments become the descriptions that `kubectl explain` prints.

#![expect(clippy::duplicated_attributes, reason = "columns of one type look like a repeated attribute")]

mod cluster;
mod declared;
mod nodes;
mod pool;
mod status;

use kube::CustomResourceExt as _;
use serde_json::{Value, json};

pub(crate) use self::cluster::{NodeSummary, TiebeamCluster, Tls, Upgrade};
pub(crate) use self::declared::{
    AclRule, BackupDetails, TiebeamBackup, TiebeamTopic, TiebeamUser, TiebeamWorkflow, TopicSpec, UserDetails,
    WorkflowDetails,
};
pub(crate) use self::nodes::{NodeOptions, PullPolicy, Settings, Storage, WhenDeleted};
pub(crate) use self::pool::{PoolDetails, TiebeamPool};
pub(crate) use self::status::{NoDetails, Pending, Status};

/// Returns the definitions of all custom resources, as a list that `kubectl` and Helm read.
pub(crate) fn definitions() -> Value {
    let items = [
        TiebeamCluster::crd(),
        TiebeamPool::crd(),
        TiebeamTopic::crd(),
        TiebeamWorkflow::crd(),
        TiebeamUser::crd(),
        TiebeamBackup::crd(),
    ];
    let mut list = json!({ "apiVersion": "v1", "kind": "List", "items": items });

    // The name becomes part of certificates and Services. Rules see it only if the schema's root has them.
    list["items"][0]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-validations"] = json!([{
        "rule": "self.metadata.name.matches('^[a-z]([a-z0-9-]{0,14}[a-z0-9])?$')",
        "message": "name of a cluster must be 1 to 16 lower-case letters, digits or hyphens, and begin with a letter",
    }]);
    list["items"][1]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-validations"] = json!([{
        "rule": "self.metadata.name.matches('^[a-z0-9-]{1,32}$')",
        "message": "name of a pool must be 1 to 32 lower-case letters, digits or hyphens",
    }]);
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_has_the_current_definitions() {
        let path = concat!(env!("CARGO_WORKSPACE_DIR"), "cluster/kubernetes/chart/crds/tiebeam.json");
        let stored: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        assert!(stored == definitions(), "{path} is outdated; hint: make kubernetes-manifests");
    }

    /// One object that the API server accepts and the operator can't read would stop the watch of all others.
    #[test]
    fn every_number_of_a_spec_has_a_maximum() {
        fn check(schema: &Value, path: &str) {
            assert!(schema["type"] != "integer" || schema["maximum"].is_number(), "{path} has no maximum");
            for (name, property) in schema["properties"].as_object().into_iter().flatten() {
                check(property, &format!("{path}.{name}"));
            }
            schema.get("items").into_iter().for_each(|items| check(items, path));
        }
        for definition in definitions()["items"].as_array().unwrap() {
            let spec = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
            assert!(spec["properties"].is_object());
            check(spec, definition["metadata"]["name"].as_str().unwrap());
        }
    }
}
