//! The settings that a confined edge refuses, and how little other nodes believe of what it says.

use tiebeam_api::NodeStatus;
use tiebeam_api::problems::ClusterProblem;
use tiebeam_cluster::Member;

use crate::config::Config;
use crate::error::StartError;

/// The kinds of objects in which the checks of a confined edge find problems, beside the edge itself.
const OWN_OBJECTS: [&str; 5] = ["certificate", "check", "deployment", "link", "port"];

/// Refuses a configuration with a setting that would need the rights of a trusted node.
pub(crate) fn check_config(config: &Config) -> Result<(), StartError> {
    let settings = [
        ("[apps]", !config.apps.is_empty()),
        ("access.tokens", !config.access.tokens.is_empty()),
        (
            "access.requests_per_minute",
            config.access.requests_per_minute != Config::default().access.requests_per_minute,
        ),
        ("chaos.allowed", config.chaos.allowed),
        #[cfg(feature = "node")]
        ("kafka.listen", !config.kafka.listen.is_empty()),
        #[cfg(feature = "node")]
        ("[models]", config.models != Config::default().models),
        #[cfg(feature = "node")]
        ("services.allow_nodes", config.services.allow_nodes),
    ];

    match settings.into_iter().find(|(_, is_set)| *is_set) {
        Some((setting, _)) => Err(StartError::NeedsTrust(setting)),
        None => Ok(()),
    }
}

/// Keeps of the status that a confined edge has sent only what describes the edge itself.
pub(crate) fn own_status(edge: &Member, claimed: NodeStatus) -> NodeStatus {
    NodeStatus {
        id: edge.node.0,
        name: edge.name.clone(),
        role: edge.role.to_string(),
        incarnation: edge.incarnation.0,
        uptime_ms: claimed.uptime_ms,
        processes: claimed.processes,
        memory_bytes: claimed.memory_bytes,
        disk_bytes: claimed.disk_bytes,
        disk_free_bytes: claimed.disk_free_bytes,
        alarms: claimed.alarms,
        groups: Vec::new(),
        partitions: Vec::new(),
        workflows: Vec::new(),
        chaos: None,
        refuses_records: false,
        damaged_replicas: 0,
        upgrade_lacks_bytes: 0,
        backup_failures: Vec::new(),
        is_backup_overdue: false,
        degraded_deployments: Vec::new(),
        catching_up: Vec::new(),
    }
}

/// Returns whether a confined edge may report `problem`. It can't accuse another node, or know of the cluster's data.
pub(crate) fn may_report(edge: &Member, problem: &ClusterProblem) -> bool {
    let object = &problem.object;
    if object.kind == "node" { object.name == edge.name } else { OWN_OBJECTS.contains(&object.kind.as_str()) }
}
