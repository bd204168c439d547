//! Holds a client of librdkafka, and keeps its blocking calls off the threads of the runtime.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, ResourceSpecifier};
use rdkafka::config::FromClientConfigAndContext;
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{ClientConfig, ClientContext};
use tiebeam_bridge::BridgeError;

use crate::brokers::Brokers;
use crate::reports::Reports;

/// The pause before a call that has failed is made again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(crate) type ConsumerClient = Client<BaseConsumer<Reports>>;

/// A consumer, a producer or an admin client.
pub(crate) struct Client<T: Send + 'static> {
    /// `None` only while it is dropped.
    native: Option<T>,
    pub(crate) reports: Reports,
    pub(crate) brokers: Brokers,
}

impl<T: FromClientConfigAndContext<Reports> + Send + Sync + 'static> Client<T> {
    /// Makes a client, which connects in the background.
    pub(crate) async fn open(brokers: &Brokers, config: ClientConfig) -> Result<Arc<Self>, BridgeError> {
        let brokers = brokers.clone();
        let reports = Reports::default();
        let open = move || match config.create_with_context(reports.clone()) {
            Ok(native) => Ok(Arc::new(Self { native: Some(native), reports, brokers })),
            // Its last field is the value, which may be a credential.
            Err(KafkaError::ClientConfig(_, _, key, _)) => Err(format!("librdkafka refuses the value of {key}")),
            Err(error) => Err(error.to_string()),
        };
        blocking(open).await?.map_err(|reason| BridgeError(format!("Kafka client can't be made: {reason}")))
    }

    /// Makes a blocking call with the time that is left, again and again until it succeeds or the timeout has passed.
    /// The error begins with `what`.
    pub(crate) async fn call<R: Send + 'static>(
        self: &Arc<Self>,
        what: &str,
        call: impl Fn(&T, Duration) -> KafkaResult<R> + Send + Sync + 'static,
    ) -> Result<R, BridgeError> {
        let call = Arc::new(call);
        let deadline = tiebeam_world::now() + self.brokers.timeout;
        loop {
            let client = Arc::clone(self);
            let call = Arc::clone(&call);
            let left = deadline.since(tiebeam_world::now());
            let result = tokio::select! {
                result = blocking(move || call(&client, left)) => result?,
                reason = self.reports.refused() => {
                    return Err(BridgeError(format!("{what} at {}: {reason}", self.brokers.addresses)));
                }
            };

            match result {
                Ok(value) => return Ok(value),
                Err(error) if deadline.since(tiebeam_world::now()) <= 2 * RETRY_PAUSE => {
                    return Err(self.failure(what, &error));
                }
                Err(error) => {
                    tracing::debug!(brokers = self.brokers.addresses, what, %error, "Kafka call failed, retrying");
                    tiebeam_world::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Describes a failure, with the last error of a connection.
    pub(crate) fn failure(&self, what: &str, error: &KafkaError) -> BridgeError {
        let cause = error.rdkafka_error_code().map_or_else(|| error.to_string(), |code| code.to_string());
        let last = self.reports.take_error().map(|last| format!("; last error: {last}")).unwrap_or_default();
        BridgeError(format!("{what} at {}: {cause}{last}", self.brokers.addresses))
    }
}

impl<T: Send + 'static> Deref for Client<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.native.as_ref().expect("it is taken only when the client is dropped")
    }
}

impl<T: Send + 'static> Drop for Client<T> {
    /// Closing waits for the brokers and for the client's threads.
    fn drop(&mut self) {
        let native = self.native.take();
        if let Err(error) = std::thread::Builder::new().name("kafka-close".to_owned()).spawn(move || drop(native)) {
            tracing::warn!(%error, "Kafka client was closed on a thread of the runtime");
        }
    }
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> Result<R, BridgeError> {
    tiebeam_world::blocking(work).await.map_err(|error| BridgeError::new("Kafka client has failed", &error))
}

/// Returns the number of partitions of each topic, or only of `topic`. Topics that don't exist are left out. Blocks.
pub(crate) fn partition_counts<C: ClientContext>(
    client: &rdkafka::client::Client<C>,
    topic: Option<&str>,
    timeout: Duration,
) -> KafkaResult<BTreeMap<String, u32>> {
    let mut counts = BTreeMap::new();
    for found in client.fetch_metadata(topic, timeout)?.topics() {
        match found.error().map(RDKafkaErrorCode::from) {
            _ if !found.partitions().is_empty() => {
                counts.insert(found.name().to_owned(), found.partitions().len() as u32);
            }
            Some(code) if topic.is_some() && code != RDKafkaErrorCode::UnknownTopicOrPartition => {
                return Err(KafkaError::MetadataFetch(code));
            }
            _ => {}
        }
    }
    Ok(counts)
}

/// Returns the names and values of the settings of `topic`; none if the brokers lack the request or refuse it.
pub(crate) async fn topic_settings(brokers: &Brokers, topic: &str) -> Result<Vec<(String, String)>, BridgeError> {
    let what = format!("settings of topic {topic} can't be read");
    let admin = Client::<AdminClient<Reports>>::open(brokers, brokers.config()).await?;

    let name = topic.to_owned();
    // Any broker knows them. By default, librdkafka waits for a controller.
    let broker = admin.call(&what, move |native, left| {
        let metadata = native.inner().fetch_metadata(Some(name.as_str()), left)?;
        Ok(metadata.brokers().first().map(rdkafka::metadata::MetadataBroker::id))
    });
    let broker = broker.await?;

    let options = AdminOptions::new().request_timeout(Some(brokers.timeout)).broker_id(broker);
    let resource = ResourceSpecifier::Topic(topic);
    let described = match admin.describe_configs([&resource], &options).await {
        Ok(described) => described,
        Err(KafkaError::AdminOp(RDKafkaErrorCode::UnsupportedFeature)) => return Ok(Vec::new()),
        Err(error) => return Err(admin.failure(&what, &error)),
    };

    let entries = described.into_iter().flatten().flat_map(|resource| resource.entries);
    Ok(entries.filter_map(|entry| Some((entry.name, entry.value?))).collect())
}

/// Returns the id of the brokers' cluster. Blocks.
pub(crate) fn cluster_id<C: ClientContext>(
    client: &rdkafka::client::Client<C>,
    timeout: Duration,
) -> KafkaResult<String> {
    client.fetch_cluster_id(timeout).ok_or(KafkaError::MetadataFetch(RDKafkaErrorCode::OperationTimedOut))
}
