//! Maps the producers of Kafka's clients to those of partitions, for `enable.idempotence` before cluster version 3.
//!
//! A client gets one id for all partitions. Tiebeam's partitions give their own ids to the producers that they know by
//! name. So the first batch for a partition opens a producer there whose name follows from the client's id and epoch.
//! All nodes derive the same name, so the partition gives them the same epoch. Sequences are the client's own: both
//! begin at 0.

use std::collections::HashMap;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tiebeam_topics::Topics;
use tiebeam_topics::batch::ProducerStamp;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::partition::{OpenReply, Opened, name_of_kafka_producer};
use tiebeam_wire::GroupId;
use tiebeam_world::ReadMostly;

/// The most producers that a node remembers; beyond that, the node forgets all and looks them up again.
const KNOWN_MAX: usize = 100_000;

/// Nonces that distinguish opening a producer to use it from opening it to fence it.
const USE: u64 = 1;
const FENCE: u64 = 2;

/// A client's id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClientProducer {
    id: i64,
    epoch: i16,
}

impl ClientProducer {
    fn name(self) -> String {
        name_of_kafka_producer(self.id, self.epoch)
    }
}

/// The ids and epochs that partitions gave to the producers of Kafka's clients.
#[derive(Debug, Default)]
pub(crate) struct Producers(ReadMostly<HashMap<(GroupId, ClientProducer), (i64, i16)>>);

impl Producers {
    /// Translates the stamp of a client's batch into that of the partition.
    pub(crate) async fn translate(
        &self,
        topics: &Topics,
        partition: &PartitionMeta,
        stamp: ProducerStamp,
        timeout: Duration,
    ) -> Result<ProducerStamp, ResponseError> {
        let client = ClientProducer { id: stamp.id, epoch: stamp.epoch };
        let known = self.0.read().get(&(partition.group, client)).copied();
        let (id, epoch) = match known {
            Some(known) => known,
            None => {
                if let Some(before) = client.epoch.checked_sub(1).filter(|epoch| *epoch >= 0) {
                    // Batches of the previous epoch may still arrive, so that producer is fenced first.
                    let before = ClientProducer { epoch: before, ..client };
                    open(topics, partition, before, FENCE, timeout).await?;
                }
                let opened = open(topics, partition, client, USE, timeout).await?;

                let mut known = self.0.write();
                if known.len() >= KNOWN_MAX {
                    known.clear();
                }
                known.insert((partition.group, client), (opened.producer_id, opened.epoch));
                (opened.producer_id, opened.epoch)
            }
        };
        Ok(ProducerStamp { id, epoch, base_sequence: stamp.base_sequence })
    }

    /// Forgets a producer, so that the next batch opens it again.
    pub(crate) fn forget(&self, partition: &PartitionMeta, stamp: ProducerStamp) {
        self.0.write().remove(&(partition.group, ClientProducer { id: stamp.id, epoch: stamp.epoch }));
    }
}

async fn open(
    topics: &Topics,
    partition: &PartitionMeta,
    client: ClientProducer,
    nonce: u64,
    timeout: Duration,
) -> Result<Opened, ResponseError> {
    match topics.open_producer(partition, client.name(), nonce, timeout).await {
        Ok(OpenReply::Opened(opened)) => Ok(opened),
        Ok(OpenReply::Refused { reason }) => {
            tracing::warn!(reason, "producer of a Kafka client refused");
            Err(ResponseError::PolicyViolation)
        }
        Err(reason) => {
            tracing::debug!(reason, "producer of a Kafka client can't be opened yet");
            Err(ResponseError::RequestTimedOut)
        }
    }
}
