//! The listener for Kafka's clients, if the node has one.

use tiebeam_kafka::{Bound, KafkaConfig, Server, Tls};

use crate::config::Config;
use crate::error::StartError;
use crate::handle::Handle;

/// A listener that doesn't serve yet.
pub(crate) struct Listener {
    bound: Bound,
    tls: Option<Tls>,
}

/// Binds the configured address. Returns `None` if there is no address, or if it can't be bound and the configuration
/// has `kafka.required = false`.
pub(crate) async fn bind(config: &Config) -> Result<Option<Listener>, StartError> {
    let Some(listen) = config.kafka_listen() else { return Ok(None) };
    let has_certificate = !config.kafka.cert.as_os_str().is_empty();
    let tls = has_certificate.then(|| Tls::load(&config.kafka.cert, &config.kafka.key)).transpose()?;
    match Bound::bind(listen).await {
        Ok(bound) => Ok(Some(Listener { bound, tls })),
        Err(error) if config.kafka.required => Err(error.into()),
        Err(error) => {
            let why = error.source.to_string();
            tracing::warn!(
                address = %listen, why,
                "Kafka's clients can't connect to this node; hint: set kafka.listen"
            );
            Ok(None)
        }
    }
}

/// Serves the cluster's topics at a bound address.
pub(crate) fn serve(Listener { bound, tls }: Listener, config: &Config, handle: &Handle) -> Server {
    let kafka = KafkaConfig {
        cluster: config.cluster.name.clone(),
        advertised: config.kafka.advertise.parse().ok(),
        create_topics: config.kafka.create_topics,
        partitions: config.kafka.partitions,
        users: config.kafka.users.clone(),
        tls,
    };
    bound.serve(handle.topics.clone(), handle.kv.clone(), handle.cluster.clone(), kafka)
}
