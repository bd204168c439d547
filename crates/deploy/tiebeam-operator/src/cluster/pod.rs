//! The pod and the configuration of each node.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::observed::{CONTAINER, REVISION, TRUST};
use super::state::{Node, Phase, State};
use super::template::{ClusterTemplate, PoolTemplate};
use crate::context::labels;
use crate::json;
use crate::platform::Platform;
use crate::resource::NodeOptions;

pub(super) const QUIC_PORT: u16 = 4400;
pub(super) const HTTP_PORT: u16 = 4000;
pub(super) const KAFKA_PORT: u16 = 9092;

/// The label with the id of a node.
pub(super) const NODE_LABEL: &str = "tiebeam.dev/node";
/// The label of the pods to which Services send clients. It is `false` on a core that leaves.
pub(super) const SERVING_LABEL: &str = "tiebeam.dev/serving";

/// The annotation with the node's configuration. As a part of the pod, it changes and is rolled back with the image.
const CONFIGURATION: &str = "tiebeam.dev/node.toml";
/// The user of the image.
const USER: u32 = 65532;

/// All that the pods of a cluster are made from.
#[derive(Clone, Debug)]
pub(super) struct Pods {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) cluster: ClusterTemplate,
    /// The pools that exist and have a valid template.
    pub(super) pools: BTreeMap<String, PoolTemplate>,
    /// A hash of the authorities.
    pub(super) trust: String,
    pub(super) platform: Platform,
}

impl Pods {
    /// Returns the hash of a node's template; none if the operator no longer changes the node.
    pub(super) fn revision(&self, state: &State, node: &Node) -> Option<String> {
        Some(self.template(state, node)?["metadata"]["annotations"][REVISION].as_str()?.to_owned())
    }

    /// Returns the template of a node's pod; none if the operator no longer changes the node.
    pub(super) fn template(&self, state: &State, node: &Node) -> Option<Value> {
        if node.phase == Phase::Stopping || (!node.is_core() && node.phase >= Phase::Leaving) {
            return None;
        }

        let ClusterTemplate { image, pull_policy, cores, .. } = &self.cluster;
        let (image, pull_policy, options) = match &node.pool {
            None => (image, *pull_policy, cores),
            Some(pool) => {
                let pool = self.pools.get(pool)?;
                (pool.image.as_ref().unwrap_or(image), pool.pull_policy.or(*pull_policy), &pool.edges)
            }
        };

        let mut container = self.container(node, options);
        container["image"] = json!(image);
        container["imagePullPolicy"] = json!(pull_policy);

        let user = (!self.platform.assigns_users).then_some(USER);
        let mut template = json!({
            "metadata": {
                "labels": node_labels(&self.name, node),
                "annotations": {
                    CONFIGURATION: self.configuration(state, node, options),
                    TRUST: self.trust,
                    "prometheus.io/scrape": "true",
                    "prometheus.io/port": HTTP_PORT.to_string(),
                },
            },
            "spec": {
                "containers": [container],
                "volumes": self.volumes(node),
                "nodeSelector": node.location.zone.as_ref().map(|zone| json!({ "topology.kubernetes.io/zone": zone })),
                "topologySpreadConstraints": [{
                    "maxSkew": 1,
                    "topologyKey": "kubernetes.io/hostname",
                    "whenUnsatisfiable": "ScheduleAnyway",
                    "labelSelector": { "matchLabels": group_labels(&self.name, node.pool.as_deref()) },
                }],
                "serviceAccountName": "default",
                "enableServiceLinks": false,
                "automountServiceAccountToken": false,
                "terminationGracePeriodSeconds": 60,
                "securityContext": {
                    "runAsNonRoot": true,
                    "runAsUser": user,
                    "runAsGroup": user,
                    "fsGroup": user,
                    "fsGroupChangePolicy": "OnRootMismatch",
                    "seccompProfile": { "type": "RuntimeDefault" },
                },
            },
        });

        template["metadata"]["labels"][SERVING_LABEL] = json!("true");
        for (name, _) in self.listener_secrets(node) {
            let mount = json!({ "name": name, "mountPath": format!("/etc/tiebeam/{name}"), "readOnly": true });
            json::merge(&mut template["spec"]["containers"][0]["volumeMounts"], &json!([mount]));
        }

        json::merge(&mut template, &json!(options.pod_template));
        // Kubernetes copies the name to this older field, and would copy it back after a rollback.
        template["spec"]["serviceAccount"] = template["spec"]["serviceAccountName"].clone();

        let mut template = json::without_nulls(template);
        template["metadata"]["annotations"][REVISION] = json!(json::hash(&template));
        Some(template)
    }

    fn container(&self, node: &Node, options: &NodeOptions) -> Value {
        let probe = |path: &str, period: u32, failures: u32| {
            let get = json!({ "path": path, "port": "http" });
            json!({ "httpGet": get, "periodSeconds": period, "timeoutSeconds": 5, "failureThreshold": failures })
        };

        let mut ports = vec![
            json!({ "name": "http", "containerPort": HTTP_PORT }),
            json!({ "name": "quic", "containerPort": QUIC_PORT, "protocol": "UDP" }),
        ];
        ports.extend(self.has_kafka(node).then(|| json!({ "name": "kafka", "containerPort": KAFKA_PORT })));

        let cookie = json!({ "secretKeyRef": { "name": node.object_name(&self.name), "key": "cookie" } });
        let requests = || json!({ "requests": { "cpu": "250m", "memory": "256Mi" } });
        json!({
            "name": CONTAINER,
            "args": ["node", "run", "--config", "/etc/tiebeam/config/node.toml"],
            "env": [{ "name": "TIEBEAM_CLUSTER_COOKIE", "valueFrom": cookie }],
            "ports": ports,
            "resources": options.resources.as_ref().map_or_else(requests, |resources| json!(resources)),
            // A node with a large log listens only when it has read it.
            "startupProbe": probe("/api/live", 2, 900),
            "readinessProbe": probe("/api/health", 2, 3),
            "livenessProbe": probe("/api/live", 10, 3),
            // Services stop sending new connections before the node stops accepting them.
            "lifecycle": { "preStop": { "sleep": { "seconds": 2 } } },
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "capabilities": { "drop": ["ALL"] },
            },
            "volumeMounts": [
                { "name": "data", "mountPath": "/var/lib/tiebeam" },
                { "name": "config", "mountPath": "/etc/tiebeam/config", "readOnly": true },
                { "name": "tls", "mountPath": "/etc/tiebeam/tls", "readOnly": true },
            ],
        })
    }

    fn volumes(&self, node: &Node) -> Vec<Value> {
        let own = node.object_name(&self.name);
        let secret = |name: &str, secret: &str| {
            let source = json!({ "secretName": secret, "defaultMode": 0o440 });
            json!({ "name": name, "secret": source })
        };
        let data = if node.location.has_volume {
            json!({ "name": "data", "persistentVolumeClaim": { "claimName": own } })
        } else {
            json!({ "name": "data", "emptyDir": {} })
        };
        let annotation = format!("metadata.annotations['{CONFIGURATION}']");
        let file = json!({ "path": "node.toml", "fieldRef": { "fieldPath": annotation } });
        let mut volumes =
            vec![data, json!({ "name": "config", "downwardAPI": { "items": [file] } }), secret("tls", &own)];
        volumes.extend(self.listener_secrets(node).map(|(name, given)| secret(name, given)));
        volumes
    }

    const fn has_kafka(&self, node: &Node) -> bool {
        node.is_core() && self.cluster.has_kafka
    }

    /// Returns the section of the configuration and the Secret of each listener with a given certificate.
    fn listener_secrets(&self, node: &Node) -> impl Iterator<Item = (&'static str, &str)> {
        let kafka = self.cluster.kafka_secret.as_deref().filter(|_| self.has_kafka(node));
        [("https", self.cluster.https_secret.as_deref()), ("kafka", kafka)]
            .into_iter()
            .filter_map(|(name, secret)| Some((name, secret?)))
    }

    /// Returns `node.toml`. It has only keys that the previous release knows, unless the spec asks for more.
    fn configuration(&self, state: &State, node: &Node, options: &NodeOptions) -> String {
        let Self { namespace, name, .. } = self;
        let service = format!("{name}-nodes.{namespace}.svc");
        let address = |id: u64| (id.to_string(), format!("{name}-core-{id}-0.{service}:{QUIC_PORT}"));
        let cores: BTreeMap<String, String> = founders(state, node).into_iter().map(address).collect();

        let mut managed = json!({
            "node": {
                "id": node.id,
                "name": node.name(),
                "role": node.role(),
                "zone": node.location.zone,
                "dir": "/var/lib/tiebeam/data",
            },
            "listen": {
                "http": self.platform.any_address(HTTP_PORT),
                "quic": self.platform.is_ipv6.then(|| self.platform.any_address(QUIC_PORT)),
            },
            "tls": {
                "ca": "/etc/tiebeam/tls/ca.crt",
                "cert": "/etc/tiebeam/tls/tls.crt",
                "key": "/etc/tiebeam/tls/tls.key",
            },
            // The seed finds the cluster when its founders were replaced.
            "cluster": { "name": name, "cores": cores, "seeds": [format!("{service}:{QUIC_PORT}")] },
        });

        if self.has_kafka(node) {
            let advertise = format!("{}.{service}:{KAFKA_PORT}", node.pod_name(name));
            managed["kafka"] = json!({ "listen": self.platform.any_address(KAFKA_PORT), "advertise": advertise });
        }
        for (section, _) in self.listener_secrets(node) {
            managed[section]["cert"] = json!(format!("/etc/tiebeam/{section}/tls.crt"));
            managed[section]["key"] = json!(format!("/etc/tiebeam/{section}/tls.key"));
            managed[section]["enabled"] = json!((section == "https").then_some(true));
        }

        let mut all = json!(self.cluster.settings);
        json::merge(&mut all, &json!(options.settings));
        json::merge(&mut all, &json::without_nulls(managed));
        all.sort_all_objects();
        toml::to_string(&all).expect("the settings were checked")
    }
}

/// Returns `cluster.cores` of a node.
fn founders(state: &State, node: &Node) -> Vec<u64> {
    // With an empty volume, the only founder would found a second cluster, unless it knows of the other cores.
    let grown: Vec<u64> =
        state.group(None).filter(|core| core.phase == Phase::Member).map(|core| core.id).take(3).collect();
    if state.founders == 1 && node.id == 1 && grown.len() == 3 && grown[0] == 1 {
        grown
    } else {
        (1..=state.founders).collect()
    }
}

/// Returns the labels of the pods of a pool, or of the cores.
pub(super) fn group_labels(cluster: &str, pool: Option<&str>) -> Value {
    let role = if pool.is_some() { "edge" } else { "core" };
    json::without_nulls(json!({ "tiebeam.dev/cluster": cluster, "tiebeam.dev/role": role, "tiebeam.dev/pool": pool }))
}

/// Returns the labels of the objects of one node.
pub(super) fn node_labels(cluster: &str, node: &Node) -> Value {
    let mut all = labels(cluster);
    json::merge(&mut all, &group_labels(cluster, node.pool.as_deref()));
    all[NODE_LABEL] = json!(node.id.to_string());
    all
}
