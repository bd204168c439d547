//! Holds retention back from records that transactions of Kafka's clients still need.

use tiebeam_kafka::TRANSACTIONS_TOPIC;
use tiebeam_topics::Offset;
use tiebeam_wire::GroupId;

use crate::catalog::Catalog;

/// Returns the offset before which the `expired` records of a partition may be removed. It is 0 if that is unknown.
pub(crate) async fn deletable_before(catalog: &Catalog, partition: GroupId, expired: Offset) -> Offset {
    match catalog.find(TRANSACTIONS_TOPIC).await {
        Ok(Some(staging)) => tiebeam_kafka::deletable_before(catalog.kv(), &staging, partition, expired).await,
        Ok(None) => expired,
        Err(_) => Offset::ZERO,
    }
}
