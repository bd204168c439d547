//! Keeps retention away from the staged records of transactions that have not ended.

use tiebeam_topics::internal::InternalTopic;
use tiebeam_topics::kafka::staged::State;
use tiebeam_topics::{Offset, partition_of};
use tiebeam_wire::GroupId;

use super::entries::{self, ReadError};
use crate::catalog::Catalog;

/// Returns the offset before which retention may delete in a partition, if it wants to delete before `expired`.
/// Only the partitions of [`InternalTopic::TRANSACTIONS`] hold records back: a commit can wait for any time, and would
/// stay half done without them.
///
/// Returns [`Offset::ZERO`] while the transactions can't be read.
pub(crate) async fn deletable_before(catalog: &Catalog, partition: GroupId, expired: Offset) -> Offset {
    let staging = match catalog.find(InternalTopic::TRANSACTIONS).await {
        Ok(Some(staging)) => staging,
        Ok(None) => return expired,
        Err(_) => return Offset::ZERO,
    };
    if staging.partitions.iter().all(|found| found.group != partition) {
        return expired;
    }

    let states = match entries::list(catalog.kv()).await {
        Ok(states) => states,
        Err(ReadError::Unavailable(_)) => return Offset::ZERO,
        Err(error) => {
            tracing::error!(%error, "retention keeps all staged records");
            return Offset::ZERO;
        }
    };

    let is_staged_here = |id: &str| {
        let number = partition_of(id.as_bytes(), staging.partitions.len() as u32);
        staging.partitions.get(number as usize).is_some_and(|found| found.group == partition)
    };
    let needed = states.into_iter().filter(|(id, _)| is_staged_here(id)).filter_map(|(_, state)| match state {
        State::Idle => None,
        State::Open { from, .. } | State::Committing { from, .. } | State::Aborting { from, .. } => Some(from),
    });
    needed.fold(expired, Offset::min)
}
