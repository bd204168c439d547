//! Makes the Services, disruption budgets, Secrets and StatefulSets of a cluster.
//!
//! Each node has a StatefulSet of its own. So Kubernetes starts its pod again while no operator runs, its id needn't be
//! an ordinal that returns after scaling, and it keeps its template until the operator gives it another.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::json;

use super::credentials::{Credentials, ISSUED_FOR};
use super::pod::{HTTP_PORT, KAFKA_PORT, NODE_LABEL, Pods, QUIC_PORT, SERVING_LABEL, group_labels, node_labels};
use super::rollout::Progress;
use super::run::Run;
use super::state::{Node, Phase};
use crate::context::CLUSTER_LABEL;
use crate::error::Result;

impl Run<'_> {
    /// Makes all of them. Only an error with the certificates ends the run: a pod must not start before its Secret is
    /// up to date.
    pub(super) async fn apply_objects(
        &mut self,
        credentials: &Credentials,
        pods: &Pods,
        nodes: &[Progress],
    ) -> Result<()> {
        self.apply_certificates(credentials).await?;
        self.note(None, self.apply_services(pods).await.map(|()| None));
        self.note(None, self.apply_budgets().await.map(|()| None));
        // An outdated node gets its template when its turn comes, so that an eviction doesn't upgrade it.
        for Progress { node, is_outdated, .. } in nodes {
            if !is_outdated || !self.observed.sets.contains_key(&node.object_name(&self.name)) {
                self.note(node.pool.as_deref(), self.apply_set(pods, node).await.map(|_| None));
            }
        }
        Ok(())
    }

    async fn apply_services(&self, pods: &Pods) -> Result<()> {
        let name = &self.name;
        let mut cores = group_labels(&self.name, None);
        cores[SERVING_LABEL] = json!("true");
        let nodes = json!({
            "clusterIP": "None",
            // Nodes must find each other in order to become ready.
            "publishNotReadyAddresses": true,
            "selector": { CLUSTER_LABEL: name },
            "ports": [{ "name": "quic", "port": QUIC_PORT, "protocol": "UDP" }],
        });
        let kind = self.cluster.spec.listeners.http.service_type;
        let http_port = json!({ "name": "http", "port": HTTP_PORT, "targetPort": "http" });
        let http = json!({ "type": kind, "selector": cores, "ports": [http_port] });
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

    async fn apply_budgets(&self) -> Result<()> {
        // Kubernetes takes `maxUnavailable` from the StatefulSets whose pods exist, so a missing pod would allow
        // another to go. A core that isn't added yet counts from when it is ready, which is before it gets data.
        let counts = |core: &&Node| match core.phase {
            Phase::Joining => core.id <= self.state.founders || self.is_ready(core),
            phase => phase != Phase::Stopping,
        };
        let ids: Vec<String> = self.state.group(None).filter(counts).map(|core| core.id.to_string()).collect();
        let among = json!([{ "key": NODE_LABEL, "operator": "In", "values": ids }]);
        let selector = json!({ "matchLabels": group_labels(&self.name, None), "matchExpressions": among });
        let mut budgets = vec![(
            format!("{}-cores", self.name),
            json!({ "selector": selector, "minAvailable": ids.len().saturating_sub(1) }),
        )];

        for name in self.pools.keys() {
            let members = self.state.group(Some(name)).filter(|edge| edge.phase == Phase::Member).count();
            let selector = json!({ "matchLabels": group_labels(&self.name, Some(name)) });
            let spec = json!({
                "selector": selector,
                "minAvailable": members * 3 / 4,
                "unhealthyPodEvictionPolicy": "AlwaysAllow",
            });
            budgets.push((format!("{}-pool-{name}", self.name), spec));
        }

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
    async fn apply_certificates(&self, credentials: &Credentials) -> Result<()> {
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

    /// Gives a node's StatefulSet the present template, which its next pod gets. Returns whether Kubernetes knows of
    /// it.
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
            "selector": { "matchLabels": { CLUSTER_LABEL: self.name, NODE_LABEL: node.id.to_string() } },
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
