//! Connects to a cluster, and asks it what the operator needs to know, whichever release it runs.

use std::net::SocketAddr;
use std::time::Duration;

use tiebeam_admin_client::Client;
use tiebeam_admin_client::api::{ClusterHealth, StopCheck};
use tiebeam_admin_client::operations::{CanStopNode, GetCluster, GetClusterHealth};
use tiebeam_admin_client::rpc::AdminClient;
use tiebeam_net::{AdminConnector, Cookie};
use tiebeam_world::error_chain;

use super::credentials::Credentials;
use super::pod::QUIC_PORT;
use super::run::Run;
use super::state::Phase;
use crate::error::{Error, Result, optional};
use crate::json;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the operator's certificate is valid. It gets a new one twice in that time.
const CERTIFICATE_HOURS: u32 = 24;

impl Run<'_> {
    /// Returns a client of the cores that are ready, over their own port; none if no core is ready.
    pub(super) fn connect(&self, credentials: &Credentials) -> Result<Option<Client>> {
        let ready = self.state.group(None).filter(|core| core.phase == Phase::Member && self.is_ready(core));
        let addresses: Vec<SocketAddr> =
            ready.filter_map(|core| Some((self.pod_states.get(&core.id)?.address?, QUIC_PORT).into())).collect();
        if addresses.is_empty() {
            return Ok(None);
        }

        let period = self.now_ms / (i64::from(CERTIFICATE_HOURS) * 1_800_000);
        let inputs = json::hash(&(&addresses, credentials.revision(), &credentials.cookie, period));
        let connect = || {
            let failed = |error: &dyn std::error::Error| {
                Error::Invalid(format!("no connection can be made: {}", error_chain(error)))
            };
            let cookie = Cookie::new(credentials.cookie.clone()).map_err(|error| failed(&error))?;
            let connector =
                AdminConnector::new(credentials.of_operator(&self.name, CERTIFICATE_HOURS)?, cookie, addresses);
            Ok(AdminClient::new(connector.map_err(|error| failed(&error))?).typed(&self.name).timeout(REQUEST_TIMEOUT))
        };
        self.context.connections.connect((&self.namespace, &self.name), inputs, connect).map(Some)
    }
}

/// Returns the cluster's health. The previous release only reports its groups, from which it is computed here.
pub(super) async fn health(admin: &Client) -> Result<ClusterHealth> {
    match optional(admin.send(GetClusterHealth::new()).await)? {
        Some(health) => Ok(health),
        None => Ok(ClusterHealth::assess(&admin.send(GetCluster::new()).await?, &[])),
    }
}

/// Asks whether each group has a majority without a node, and what else needs it.
pub(super) async fn can_stop(admin: &Client, id: u64) -> Result<StopCheck> {
    match optional(admin.send(CanStopNode::new(id.to_string())).await)? {
        Some(check) => Ok(check),
        None => Ok(health(admin).await?.can_stop(id)),
    }
}

/// Returns the first obstacle to a stop that can end by itself.
pub(super) fn awaited_obstacle(check: &StopCheck) -> Option<&String> {
    check.obstacles.iter().find(|obstacle| !obstacle.contains(StopCheck::NEEDS_ACTION))
}
