//! Derives the files of a hosted node from the configuration of its host.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use serde_json::json;
use tiebeam_agent::{NodeFiles, NodeTemplate};
use tiebeam_cluster::Cluster;
use tiebeam_net::hosted::{self, HOST_ID_MAX, SLOTS_MAX};
use tiebeam_wire::Role;
use tokio::sync::watch;

use crate::certificates;
use crate::config::{Config, HOSTED_VARIABLE};

const CONFIG_FILE: &str = "config.toml";
const AUTHORITIES_FILE: &str = "ca.pem";
/// Holds certificates and key, so that both are replaced at once.
const IDENTITY_FILE: &str = "identity.pem";

/// The most addresses of cores that a hosted node starts with.
const SEEDS_MAX: usize = 9;

pub(crate) fn template(running: watch::Receiver<Config>, cluster: Cluster) -> NodeTemplate {
    Arc::new(move |slot: u64, dir: &Path, data: &Path| {
        let host = running.borrow().clone();
        files(&host, seeds(&host, &cluster), slot, dir, data)
    })
}

/// The host's own seeds may be files that the program can't read, and the founders may have been replaced.
fn seeds(host: &Config, cluster: &Cluster) -> Vec<String> {
    let mut members = cluster.members();
    let has_cores = !host.cluster.cores.is_empty() || members.iter().any(|member| member.role == Role::Core);
    members.retain(|member| if has_cores { member.role == Role::Core } else { member.node == host.id() });
    members.sort_by_key(|member| !member.live);
    members.iter().take(SEEDS_MAX).map(|member| member.address.to_string()).collect()
}

fn files(host: &Config, seeds: Vec<String>, slot: u64, dir: &Path, data: &Path) -> io::Result<NodeFiles> {
    let Some(identity) = hosted::identity(&host.identity(), slot) else {
        let limits = format!("a node hosts at most {SLOTS_MAX} others, and only if its id is at most {HOST_ID_MAX}");
        return Err(io::Error::other(limits));
    };

    let credentials = certificates::credentials(host).map_err(io::Error::other)?;
    let issued = credentials.issue_hosted(identity.clone()).map_err(io::Error::other)?;
    let authorities = credentials.authorities_pem();

    let path = |name: &str| dir.join(name).display().to_string();
    let cluster = host.cluster.for_other_node(seeds);
    let config = json!({
        "node": {
            "id": identity.node.0,
            "name": identity.name,
            "role": "edge",
            "zone": host.node.zone,
            "dir": data.display().to_string(),
        },
        "listen": {
            "quic": SocketAddr::new(host.listen.quic.ip(), 0),
            "buffer_bytes": host.listen.buffer_bytes,
            "http": "127.0.0.1:0",
        },
        "tls": { "ca": path(AUTHORITIES_FILE), "cert": path(IDENTITY_FILE), "key": path(IDENTITY_FILE) },
        "https": { "trust_local": host.https.trust_local },
        "cluster": cluster,
        "tasks": { "hosts": host.tasks.hosts },
    });
    let config = toml::to_string(&config).map_err(io::Error::other)?;

    let certificate = (credentials.serial().to_string(), credentials.validity().until_ms);
    Ok(NodeFiles {
        node: identity.node,
        environment: vec![(HOSTED_VARIABLE, path(CONFIG_FILE))],
        fingerprint: json!([host.cluster, host.https.trust_local, certificate, authorities]).to_string(),
        files: vec![
            (AUTHORITIES_FILE, authorities),
            (IDENTITY_FILE, issued.certificate + &issued.key),
            (CONFIG_FILE, config),
        ],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::{self, Ports};

    #[test]
    fn files_describe_an_edge_with_the_limits_of_its_host_and_change_with_its_cookie() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let nodes = local::lay_out(dir, 1, 0, Ports::Free, |_| "[tasks]\nhosts = ['a.example']\n".to_owned()).unwrap();
        let mut host = Config::load(&nodes[0].config, []).unwrap();
        host.https.trust_local = false;
        let of = |host: &Config| files(host, Vec::new(), 2, dir, &dir.join("data")).unwrap();
        let first = of(&host);
        for (name, text) in &first.files {
            std::fs::write(dir.join(name), text).unwrap();
        }
        let config = Config::load(&dir.join(CONFIG_FILE), []).unwrap();
        assert_eq!(config.identity().dns_name(), "app-1-2.900000000102.edge.local.tiebeam");
        assert_eq!((&config.tasks, &config.cluster), (&host.tasks, &host.cluster));
        assert!(!config.runs_instances() && !config.https.trust_local);
        certificates::credentials(&config).unwrap().check_authority().unwrap();

        assert_eq!(of(&host).fingerprint, first.fingerprint);
        host.cluster.cookie.push('2');
        assert_ne!(of(&host).fingerprint, first.fingerprint);
    }
}
