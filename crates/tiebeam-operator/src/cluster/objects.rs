//! Makes the Services, disruption budgets, Secrets, volume claims and StatefulSets of a cluster.
//!
//! Each node has a StatefulSet of its own. So Kubernetes starts its pod again while no operator runs, its id needn't be
//! an ordinal that returns after scaling, and it keeps its template until the operator gives it another.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::{Value, json};

use super::credentials::{Credentials, ISSUED_FOR};
use super::pod::{HTTP_PORT, KAFKA_PORT, Pods, QUIC_PORT, group_labels, node_labels};
use super::run::Run;
use super::state::{Node, Phase};
use crate::context::CLUSTER_LABEL;
use crate::error::Result;

impl Run<'_> {
    pub(super) async fn apply_services(&self, pods: &Pods) -> Result<()> {
        let (name, cores) = (&self.name, group_labels(&self.name, None));
        let nodes = json!({
            "clusterIP": "None",
            // Nodes must find each other in order to become ready.
            "publishNotReadyAddresses": true,
            "selector": { CLUSTER_LABEL: name },
            "ports": [{ "name": "quic", "port": QUIC_PORT, "protocol": "UDP" }],
        });
        let kind = self.cluster.spec.listeners.http.service_type;
        let http = json!({ "type": kind, "selector": cores, "ports": [{ "name": "http", "port": HTTP_PORT, "targetPort": "http" }] });
        let kafka =
            json!({ "selector": cores, "ports": [{ "name": "kafka", "port": KAFKA_PORT, "targetPort": "kafka" }] });
        let services = [
            (format!("{name}-nodes"), Some(nodes)),
            (name.clone(), (!self.is_restoring()).then_some(http)),
            (format!("{name}-kafka"), (!self.is_restoring() && pods.cluster.has_kafka).then_some(kafka)),
        ];
        for (name, spec) in services {
            let live = self.observed.services.get(&name);
            match spec {
                Some(spec) => {
                    drop(self.context.apply(live, json!({ "metadata": self.metadata(&name), "spec": spec })).await?)
                }
                None => self.context.delete(live).await?,
            }
        }
        Ok(())
    }

    pub(super) async fn apply_budgets(&self) -> Result<()> {
        let budget = |pool: Option<&str>, unavailable: Value, unhealthy: &str| {
            let name = pool.map_or_else(|| format!("{}-cores", self.name), |pool| format!("{}-pool-{pool}", self.name));
            let selector = json!({ "matchLabels": group_labels(&self.name, pool) });
            (
                name,
                json!({ "selector": selector, "maxUnavailable": unavailable, "unhealthyPodEvictionPolicy": unhealthy }),
            )
        };
        let mut budgets = vec![budget(None, json!(1), "IfHealthyBudget")];
        budgets.extend(self.pools.keys().map(|pool| budget(Some(pool), json!("25%"), "AlwaysAllow")));
        for (name, spec) in &budgets {
            let manifest = json!({ "metadata": self.metadata(name), "spec": spec });
            self.context.apply(self.observed.budgets.get(name), manifest).await?;
        }
        for (_, left) in
            self.observed.budgets.iter().filter(|(name, _)| budgets.iter().all(|(wanted, _)| wanted != *name))
        {
            self.context.delete(Some(left)).await?;
        }
        Ok(())
    }

    /// Issues the certificates that are missing or due. Nodes read them again without a restart.
    pub(super) async fn apply_certificates(&self, credentials: &Credentials) -> Result<()> {
        for node in self.state.nodes.iter().filter(|node| node.phase != Phase::Stopping) {
            let name = node.object_name(&self.name);
            let live = self.observed.secrets.get(&name);
            let (data, issued_for, is_renewed) = credentials.of_node(&self.name, node, &self.cluster.spec.tls, live)?;
            let mut metadata = self.metadata(&name);
            metadata["annotations"] = json!({ ISSUED_FOR: issued_for });
            self.context.apply(live, json!({ "metadata": metadata, "data": data })).await?;
            if is_renewed {
                self.report("CertificateRenewed", format!("renewed the certificate of {}", node.name())).await;
            }
        }
        Ok(())
    }

    /// Creates or enlarges the volume of a node.
    pub(super) async fn apply_claim(&self, node: &Node) -> Result<()> {
        let storage = match &node.pool {
            None => Some(&self.cluster.spec.cores.storage),
            Some(pool) => self.pools.get(pool).and_then(|pool| pool.spec.storage.as_ref()),
        };
        let name = node.object_name(&self.name);
        let live = self.observed.claims.get(&name);
        let is_wanted = node.location.has_volume && node.phase != Phase::Stopping;
        if !is_wanted || live.is_some_and(|claim| claim.metadata.deletion_timestamp.is_some()) {
            return Ok(());
        }
        // A volume that is to be replaced keeps its size.
        let present = live.and_then(|claim| claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage"));
        let stays = |class: &Option<String>| {
            *class == node.location.storage_class
                && node.phase <= Phase::Member
                && !self.cluster.spec.replace_nodes.contains(&node.id)
        };
        let wanted =
            storage.filter(|storage| present.is_none() || stays(&storage.class_name)).map(|storage| &storage.size);
        let Some(size) = wanted.or_else(|| present.map(|size| &size.0)) else { return Ok(()) };
        let mut metadata = self.durable_metadata(&name);
        metadata["labels"] = node_labels(&self.name, node);
        let resources = json!({ "requests": { "storage": size } });
        let spec = json!({ "accessModes": ["ReadWriteOnce"], "storageClassName": node.location.storage_class, "resources": resources });
        self.context.apply(live, json!({ "metadata": metadata, "spec": spec })).await?;
        if live.is_none() && node.phase != Phase::Joining {
            self.report("VolumeReplaced", format!("{} has lost its volume, and gets an empty one", node.name())).await;
        }
        Ok(())
    }

    /// Gives a node's StatefulSet the present template, which its next pod gets. Returns whether Kubernetes knows of it.
    pub(super) async fn apply_set(&self, pods: &Pods, node: &Node) -> Result<bool> {
        let name = node.object_name(&self.name);
        let Some(template) = pods.template(&self.state, node) else { return Ok(false) };
        let mut metadata = self.metadata(&name);
        metadata["labels"] = node_labels(&self.name, node);
        let spec = json!({
            "replicas": 1,
            "serviceName": format!("{}-nodes", self.name),
            "podManagementPolicy": "Parallel",
            "updateStrategy": { "type": "OnDelete" },
            "revisionHistoryLimit": 1,
            "selector": { "matchLabels": { CLUSTER_LABEL: self.name, "tiebeam.dev/node": node.id.to_string() } },
            "template": template,
        });
        let live = self.observed.sets.get(&name);
        let written = self.context.apply(live, json!({ "metadata": metadata, "spec": spec })).await?;
        let is_observed = |set: &StatefulSet| {
            set.status.as_ref().and_then(|status| status.observed_generation) == set.metadata.generation
        };
        Ok(written.as_ref().or(live).is_some_and(is_observed))
    }
}
