//! The sockets and files that a node has on a real machine, and lacks in a simulation.

use std::net::{Ipv4Addr, SocketAddr};

use tiebeam_admin::Bound;
use tiebeam_net::Validity;
use tokio::sync::watch;

use crate::config::Config;
use crate::data_dir::Claim;
use crate::error::StartError;
use crate::foundation::Foundation;
use crate::https::Https;
use crate::subsystems::OtherCores;

/// The resources that a starting node has acquired on its machine.
pub(super) struct Machine {
    pub(super) claim: Claim,
    /// The socket of the admin API. It is bound, but nobody accepts connections yet.
    pub(super) http: Bound,
    /// `None` if the node serves no HTTPS.
    pub(super) https: Option<Https>,
    /// The period in which the node's certificate is valid.
    pub(super) validity: Validity,
    pub(super) other_cores: OtherCores,
}

/// What a running node keeps of its [`Machine`]. All of it is empty in a simulation.
pub(super) struct Serving {
    pub(super) http_address: SocketAddr,
    pub(super) url: String,
    pub(super) https: Option<Https>,
    /// Keeps other processes out of the data directory.
    pub(super) claim: Option<Claim>,
}

impl Serving {
    /// Adds the children that need real sockets and files, unless the node is simulated.
    pub(super) async fn supervise(
        machine: Option<Machine>,
        foundation: &Foundation<'_>,
        running: &watch::Sender<Config>,
    ) -> Result<Self, StartError> {
        let Some(machine) = machine else {
            let http_address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
            return Ok(Self { http_address, url: String::new(), https: None, claim: None });
        };

        foundation.supervise_resources();
        foundation.supervise_ballast();
        foundation.supervise_tier();
        foundation.supervise_certificates(running, machine.validity).await?;

        let (http_address, url) = foundation.supervise_admin(machine.http, machine.https.clone());
        #[cfg(feature = "node")]
        if let Some(agent) = &foundation.backend.subsystems().whole.agent {
            agent.set_url(&url);
            agent.set_api_address(http_address);
        }

        Ok(Self { http_address, url, https: machine.https, claim: Some(machine.claim) })
    }
}
