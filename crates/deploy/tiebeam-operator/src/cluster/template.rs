//! The parts of a spec whose change restarts nodes, and that can be rolled back.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::resource::{NodeOptions, PullPolicy, Settings, TiebeamCluster, TiebeamPool};

/// The keys of the configuration that the operator sets, and whole sections.
const MANAGED_KEYS: [(&str, &[&str]); 7] = [
    ("node", &["id", "name", "role", "dir", "zone"]),
    ("listen", &["quic", "http", "advertise"]),
    ("cluster", &["name", "cookie", "cores", "seeds"]),
    ("kafka", &["listen", "advertise", "cert", "key"]),
    ("tls", &[]),
    ("https", &["enabled", "cert", "key"]),
    ("join", &[]),
];

/// What a `TiebeamCluster` says about the pods of its cores and pools.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ClusterTemplate {
    pub(super) image: String,
    pub(super) pull_policy: Option<PullPolicy>,
    pub(super) settings: Settings,
    pub(super) cores: NodeOptions,
    pub(super) https_secret: Option<String>,
    pub(super) has_kafka: bool,
    pub(super) kafka_secret: Option<String>,
}

/// What a `TiebeamPool` says about its pods.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct PoolTemplate {
    pub(super) image: Option<String>,
    pub(super) pull_policy: Option<PullPolicy>,
    pub(super) edges: NodeOptions,
}

impl ClusterTemplate {
    pub(super) fn of(TiebeamCluster { spec, .. }: &TiebeamCluster) -> Self {
        Self {
            image: spec.image.clone(),
            pull_policy: spec.image_pull_policy,
            settings: spec.settings.clone(),
            cores: spec.cores.options.clone(),
            https_secret: spec.listeners.http.certificate_secret.clone(),
            has_kafka: spec.listeners.kafka.is_some(),
            kafka_secret: spec.listeners.kafka.as_ref().and_then(|kafka| kafka.certificate_secret.clone()),
        }
    }

    /// Returns why no node can run with it.
    pub(super) fn problem(&self) -> Option<String> {
        check_settings(&self.settings)
            .or_else(|| check_settings_of_edges(&self.settings))
            .or_else(|| check_options(&self.cores))
    }
}

impl PoolTemplate {
    pub(super) fn of(TiebeamPool { spec, .. }: &TiebeamPool) -> Self {
        Self { image: spec.image.clone(), pull_policy: spec.image_pull_policy, edges: spec.options.clone() }
    }

    /// Returns why no node can run with it.
    pub(super) fn problem(&self) -> Option<String> {
        check_options(&self.edges).or_else(|| check_settings_of_edges(&self.edges.settings))
    }
}

fn check_options(options: &NodeOptions) -> Option<String> {
    let template = json!(options.pod_template);
    let unknown = options.pod_template.keys().find(|key| !matches!(&***key, "metadata" | "spec"));
    let objects = ["/metadata", "/metadata/labels", "/metadata/annotations", "/spec"];
    let misshapen = objects.iter().find(|path| template.pointer(path).is_some_and(|value| !value.is_object()));
    let is_ours = |key: &&String| key.starts_with("tiebeam.dev/") || key.starts_with("app.kubernetes.io/managed-by");
    let label = template["metadata"]["labels"].as_object().and_then(|labels| labels.keys().find(is_ours));
    let mut containers = template["spec"]["containers"].as_array().into_iter().flatten();
    let has_image = containers.any(|container| container["name"] == "node" && !container["image"].is_null());
    unknown
        .map(|key| format!("podTemplate has the field {key}, expected metadata or spec"))
        .or_else(|| misshapen.map(|path| format!("podTemplate{} isn't an object", path.replace('/', "."))))
        .or_else(|| label.map(|label| format!("podTemplate has the label {label}, which the operator sets")))
        .or_else(|| {
            has_image.then(|| "podTemplate has an image for the container node; hint: use spec.image".to_owned())
        })
        .or_else(|| check_settings(&options.settings))
        .or_else(|| check_settings_of_some_nodes(&options.settings))
}

/// Nodes with different numbers of partitions refuse each other.
fn check_settings_of_some_nodes(settings: &Settings) -> Option<String> {
    settings.get("cluster")?.get("workflow_partitions")?;
    let hint = "move it to spec.settings of the TiebeamCluster";
    Some(format!("settings have cluster.workflow_partitions, which all nodes must share; hint: {hint}"))
}

/// An edge refuses to start with several logs.
fn check_settings_of_edges(settings: &Settings) -> Option<String> {
    settings.get("storage")?.get("logs")?;
    Some("settings have storage.logs, which is for cores alone; hint: move it to spec.cores.settings".to_owned())
}

fn check_settings(settings: &Settings) -> Option<String> {
    let mut keys = settings.iter().flat_map(|(section, keys)| keys.keys().map(move |key| (&**section, &**key)));
    let is_managed = |(section, key): &(&str, &str)| {
        MANAGED_KEYS.iter().any(|(name, keys)| name == section && (keys.is_empty() || keys.contains(key)))
    };
    match keys.find(is_managed) {
        Some((section, key)) => Some(format!("settings have {section}.{key}, which the operator sets")),
        None => toml::to_string(settings).err().map(|error| format!("settings can't be written as TOML: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_would_break_the_operators_own_are_refused() {
        let problem = |options| check_options(&serde_json::from_value(options).unwrap()).unwrap_or_default();
        assert_eq!(problem(json!({ "settings": { "node": { "labels": { "gpu": "yes" } } } })), "");
        assert_eq!(problem(json!({ "settings": { "https": { "trust_local": false } } })), "");
        assert!(problem(json!({ "settings": { "node": { "id": 7 } } })).contains("node.id"));
        assert!(problem(json!({ "settings": { "tls": { "ca": "x" } } })).contains("tls.ca"));
        assert!(problem(json!({ "settings": { "apps": { "a": [null] } } })).contains("TOML"));
        assert!(problem(json!({ "podTemplate": { "tolerations": [] } })).contains("tolerations"));
        assert!(
            problem(json!({ "podTemplate": { "metadata": { "annotations": [] } } })).contains("metadata.annotations")
        );
        assert!(
            problem(json!({ "podTemplate": { "metadata": { "labels": { "tiebeam.dev/node": "" } } } }))
                .contains("label")
        );
    }

    #[test]
    fn settings_are_refused_where_they_would_reach_the_wrong_nodes() {
        let of_cluster = |settings, cores| {
            let template =
                json!({ "image": "v1", "settings": settings, "cores": { "settings": cores }, "has_kafka": false });
            serde_json::from_value::<ClusterTemplate>(template).unwrap().problem().unwrap_or_default()
        };
        let of_pool = |settings| {
            let template = json!({ "edges": { "settings": settings } });
            serde_json::from_value::<PoolTemplate>(template).unwrap().problem().unwrap_or_default()
        };
        let partitions = || json!({ "cluster": { "workflow_partitions": 64 } });
        let logs = || json!({ "storage": { "logs": 4 } });

        assert_eq!(of_cluster(partitions(), logs()), "");
        assert!(of_cluster(json!({}), partitions()).contains("all nodes must share"));
        assert!(of_pool(partitions()).contains("all nodes must share"));
        assert!(of_cluster(logs(), json!({})).contains("for cores alone"));
        assert!(of_pool(logs()).contains("for cores alone"));
    }
}
