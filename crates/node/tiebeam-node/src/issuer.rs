//! Issues certificates on core nodes that have the authority's key: to new nodes that join by token, and to nodes whose
//! certificates are about to expire.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{PeerIdentity, RequestHandler, Service};
use tiebeam_net::ca::{Authority, AuthorityError, valid_for, write_certificate};
use tiebeam_net::join::{JoinServer, JoinServerConfig, Tokens};
use tiebeam_net::{Credentials, Identity, Trust};
use tiebeam_subsystem::Context;
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::lock;
use tokio::sync::watch;

use crate::certificates;
use crate::config::Config;
use crate::error::StartError;
use crate::join_tokens::{JoinTokens, TokenAdmissions};

/// The shortest interval between two certificates for the same node. A node needs one every few days. More requests
/// would only fill the log.
const ISSUE_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// The largest certificate request, in bytes.
const REQUEST_BYTES_MAX: usize = 2048;

/// Renews certificates, and returns the server for joining nodes, if the configuration names an authority.
pub(crate) fn open(
    config: &Config,
    running: &watch::Sender<Config>,
    context: &Context,
) -> Result<Option<JoinServer>, StartError> {
    let join = &config.join;
    if join.authority.as_os_str().is_empty() {
        return Ok(None);
    }
    let load = || {
        Authority::load(&join.authority)
            .map_err(|source| StartError::Authority { path: join.authority.clone(), source })
    };
    let lifetime = lifetime(config);
    let cluster = &context.cluster;

    let admissions = TokenAdmissions::new(JoinTokens::new(context), load()?, running.subscribe());
    let running = running.subscribe();
    let settings = Box::new(move || settings(&running.borrow()));
    let server_config =
        JoinServerConfig { authority: load()?, tokens: Tokens::of(&join.authority), lifetime, settings };
    let server = cluster.open_join_server(join.listen, server_config).map_err(StartError::Desk)?;
    let server = server.with_admissions(Arc::new(admissions));

    let issuer = Arc::new(Issuer { authority: load()?, lifetime, issued: Mutex::default() });
    cluster.serve(Service::CERTIFICATE, Arc::clone(&issuer).handler(Trust::Full));
    cluster.serve_confined(Service::CERTIFICATE, issuer.handler(Trust::Confined));
    tracing::info!(address = %join.listen, "accepts new nodes that have a token");
    Ok(Some(server))
}

/// Replaces the expired certificate of a core that has the authority's key. Otherwise a cluster that was switched off
/// for a week could never start again, since renewing needs a connection.
pub(crate) fn renew_if_expired(config: &Config, credentials: Credentials) -> Result<Credentials, StartError> {
    let path = &config.join.authority;
    let has_expired = credentials.validity().left(tiebeam_world::wall_clock_ms()).is_zero();
    if !has_expired || path.as_os_str().is_empty() || !certificates::is_renewable(credentials.validity()) {
        return Ok(credentials);
    }

    let renew = || {
        let authority = Authority::load(path)?;
        let certificate = authority.sign_with(
            config.identity(),
            tiebeam_net::trust_of(&credentials),
            &credentials.request()?,
            valid_for(lifetime(config)),
        )?;
        write_certificate(&config.tls.cert, &certificate)
    };
    renew().map_err(|source| StartError::Authority { path: path.clone(), source })?;
    tracing::info!("certificate had expired, and was renewed with the key of the authority");
    certificates::credentials(config)
}

fn lifetime(config: &Config) -> Duration {
    Duration::from_secs(u64::from(config.join.certificate_hours) * 3600)
}

/// Returns the section `[cluster]` with the cookie, for the configuration of a new node.
fn settings(config: &Config) -> String {
    let section = config.cluster.for_other_node(config.cluster.seeds.clone());
    toml::to_string(&BTreeMap::from([("cluster", section)])).expect("it was read from TOML")
}

/// Why a node gets no new certificate.
#[derive(Debug, thiserror::Error)]
enum IssueError {
    #[error("request has {bytes} bytes, more than {REQUEST_BYTES_MAX}")]
    TooLarge { bytes: usize },
    #[error("{node} gets its certificates from {host}")]
    Hosted { node: NodeId, host: NodeId },
    #[error("{node} got a certificate within the last minute")]
    TooSoon { node: NodeId },
    #[error(transparent)]
    Sign(#[from] AuthorityError),
}

struct Issuer {
    authority: Authority,
    lifetime: Duration,
    /// When each node last received a certificate. Its size is bounded by the number of members.
    issued: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Issuer {
    /// Returns the handler for the requests of peers with `trust`.
    fn handler(self: Arc<Self>, trust: Trust) -> RequestHandler {
        Arc::new(move |peer: PeerIdentity, request: Bytes| {
            let issuer = Arc::clone(&self);
            async move { issuer.issue(&peer, trust, &request).map(Bytes::from).map_err(|error| error.to_string()) }
                .boxed()
        })
    }

    /// Signs a certificate for the identity in the peer's own certificate, and for no other.
    fn issue(&self, peer: &PeerIdentity, trust: Trust, request: &[u8]) -> Result<String, IssueError> {
        if request.len() > REQUEST_BYTES_MAX {
            return Err(IssueError::TooLarge { bytes: request.len() });
        }
        // A certificate of the authority would outlast the revocation of the host's.
        if let Some(host) = tiebeam_net::hosted::host_of(peer.node, &peer.name) {
            return Err(IssueError::Hosted { node: peer.node, host });
        }

        let now = tiebeam_world::now();
        let mut issued = lock(&self.issued);
        if issued.get(&peer.node).is_some_and(|last| now.since(*last) < ISSUE_INTERVAL_MIN) {
            return Err(IssueError::TooSoon { node: peer.node });
        }

        let cluster = self.authority.cluster().to_owned();
        let identity = Identity { node: peer.node, name: peer.name.clone(), role: peer.role, cluster };
        let certificate = self.authority.sign_with(identity.clone(), trust, request, valid_for(self.lifetime))?;

        issued.insert(peer.node, now);
        tracing::info!(peer = %identity, "renewed a node's certificate");
        Ok(certificate)
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, Role};

    use super::*;

    /// Fails if a new node doesn't receive one of these keys, since it would use the default instead of the cluster's
    /// value.
    #[test]
    fn new_node_receives_all_keys_that_are_the_same_on_every_node() {
        let mut config = Config::default();
        config.cluster.cores.insert("1".to_owned(), "core-1:4400".to_owned());
        config.cluster.revoked_nodes.push(7);
        config.cluster.lease_ms = 9_000;
        let received: Config = toml::from_str(&settings(&config)).unwrap();
        assert_eq!(received, config);
    }

    #[test]
    fn certificate_is_issued_for_the_peer_itself_once_a_minute() {
        let authority = Authority::ephemeral("skies").unwrap();
        let key = authority.issue(Identity {
            node: NodeId(4),
            name: "bob".into(),
            role: Role::Edge,
            cluster: "skies".into(),
        });
        let request = tiebeam_net::ca::request_for(&key.unwrap().key).unwrap();
        let issuer = Issuer { authority, lifetime: Duration::from_secs(3600), issued: Mutex::default() };
        let peer = |node| PeerIdentity {
            node: NodeId(node),
            incarnation: Incarnation(1),
            role: Role::Edge,
            name: "bob".into(),
        };
        assert!(issuer.issue(&peer(4), Trust::Full, b"no request").is_err());
        assert!(issuer.issue(&peer(4), Trust::Full, &request).unwrap().contains("BEGIN CERTIFICATE"));
        assert!(
            issuer.issue(&peer(4), Trust::Full, &request).unwrap_err().to_string().contains("within the last minute")
        );
        let hosted = PeerIdentity { name: "app-4-1".into(), ..peer(900_000_000_401) };
        assert!(
            issuer
                .issue(&hosted, Trust::Full, &request)
                .unwrap_err()
                .to_string()
                .contains("gets its certificates from")
        );
        assert!(issuer.issue(&peer(5), Trust::Full, &request).is_ok());
        assert!(issuer.issue(&peer(6), Trust::Full, &[0; 3000]).unwrap_err().to_string().contains("more than 2048"));
    }

    #[test]
    fn new_node_gets_the_number_of_partitions_only_if_an_older_program_could_not_join_anyway() {
        let mut config = Config::default();
        assert!(!settings(&config).contains("workflow_partitions"));
        config.cluster.workflow_partitions = 64;
        assert!(settings(&config).contains("workflow_partitions = 64"));
    }
}
