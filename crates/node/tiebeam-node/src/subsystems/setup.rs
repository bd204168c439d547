use std::sync::Arc;

use tiebeam_storage::disk::Disk;
use tiebeam_subsystem::Replicas;
use tokio::sync::watch;

use crate::config::Config;
use crate::handle::Handle;
use crate::probes::Probes;

/// Whether the node's cluster may have cores that its configuration doesn't name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OtherCores {
    Possible,
    None,
}

/// The parts of a starting node from which its subsystems are made.
pub(crate) struct Setup<'a> {
    pub(crate) config: &'a Config,
    /// The configuration in use, which a reload changes.
    pub(crate) running: watch::Receiver<Config>,
    pub(crate) handle: &'a Handle,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) probes: Arc<Probes>,
    pub(crate) other_cores: OtherCores,
    /// Whether the node has no real sockets, files and processes.
    pub(crate) is_simulated: bool,
    /// `None` if the node serves no HTTPS.
    pub(crate) https: Option<tiebeam_admin::Tls>,
    /// `None` on an edge.
    pub(crate) replicas: Option<Replicas>,
    /// `None` on an edge.
    #[cfg(feature = "durable")]
    pub(crate) directories: Option<tiebeam_topic_host::Directories>,
    #[cfg(feature = "node")]
    pub(crate) listeners: Listeners,
}

impl Setup<'_> {
    /// Returns the certificates of the listener for services, if it serves HTTPS.
    pub(super) fn services_tls(&self) -> Option<tiebeam_admin::Tls> {
        #[cfg(feature = "node")]
        if let Some(services) = &self.listeners.services {
            return services.tls();
        }
        None
    }
}

/// The addresses for clients that the configuration asks for. They are bound before the node writes anything.
#[cfg(feature = "node")]
#[derive(Default)]
pub(crate) struct Listeners {
    pub(super) kafka: Option<super::kafka::KafkaListener>,
    /// Boxed, since several futures of the start hold it.
    pub(super) services: Option<Box<super::listener::BoundListener>>,
}

#[cfg(feature = "node")]
impl Listeners {
    pub(crate) async fn bind(config: &Config) -> Result<Self, crate::error::StartError> {
        let kafka = super::kafka::KafkaListener::bind(&config.kafka, &config.cluster.name).await?;
        Ok(Self { kafka, services: super::listener::BoundListener::bind(config)?.map(Box::new) })
    }
}
