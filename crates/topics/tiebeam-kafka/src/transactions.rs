//! Answers the requests of transactional producers with the coordinator of [`tiebeam_topics::transaction`].
//!
//! Before cluster version 3, and for a transaction that was open at the upgrade, [`crate::staging`] answers them
//! instead.

mod describe;
mod offsets;
mod outcome;

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, ProducerId,
};
use tiebeam_topics::batch::{Outcome, ProducerStamp};
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::partition::NAME_BYTES_MAX;
use tiebeam_topics::transaction::{Member, ProducerEpoch, Scope, TIMEOUT_MAX};

use self::outcome::{at_partition, unless_staged};
use crate::broker::Broker;
use crate::error_code::code;
use crate::internal::check_not_internal;
use crate::staging::entry;
use crate::staging::staged::APPEND_TIMEOUT;
use crate::topic_partition::TopicPartition;

/// The versions from which on clients know `PRODUCER_FENCED`: of `InitProducerId`, and of the other requests.
const INIT_KNOWS_FENCED: i16 = 4;
const KNOWS_FENCED: i16 = 2;

/// The transaction that a produce request writes to.
pub(crate) enum OpenTransaction {
    Log { producer: ProducerEpoch, number: u64, scope: Scope },
    Staged,
}

impl Broker {
    fn check_transaction(&self, id: &str) -> Result<(), ResponseError> {
        if (1..=NAME_BYTES_MAX).contains(&id.len()) {
            self.check_coordinator(id)
        } else {
            Err(ResponseError::InvalidRequest)
        }
    }

    /// Assigns an id and a new epoch to the producer of a transactional id, after its predecessor's transaction has
    /// ended.
    pub(crate) async fn init_transactions(
        &self,
        id: &str,
        request: &InitProducerIdRequest,
        version: i16,
    ) -> InitProducerIdResponse {
        let begun = self.begin_epoch(id, request).await;
        tracing::debug!(id, result = ?begun, "transactional producer has asked for a new epoch");
        let ProducerEpoch { id, epoch } = begun.unwrap_or(ProducerEpoch { id: -1, epoch: -1 });
        let answer = InitProducerIdResponse::default().with_producer_id(ProducerId(id)).with_producer_epoch(epoch);
        answer.with_error_code(code_since(begun.map(drop), version, INIT_KNOWS_FENCED))
    }

    async fn begin_epoch(&self, id: &str, request: &InitProducerIdRequest) -> Result<ProducerEpoch, ResponseError> {
        self.check_transaction(id)?;
        let is_allowed = |ms: &u32| (1..=TIMEOUT_MAX.as_millis()).contains(&u128::from(*ms));
        let timeout_ms = u32::try_from(request.transaction_timeout_ms).ok().filter(is_allowed);
        let timeout_ms = timeout_ms.ok_or(ResponseError::InvalidTransactionTimeout)?;

        let asking = ProducerEpoch { id: request.producer_id.0, epoch: request.producer_epoch };
        let timeout = Duration::from_millis(timeout_ms.into());
        let current = (asking.id >= 0).then_some(asking);
        match unless_staged(self.transactions.begin_epoch(id, timeout, current).await) {
            Some(begun) => begun,
            None => {
                let entry = Box::pin(self.begin_staged_epoch(id, timeout_ms, (asking.id, asking.epoch))).await?;
                Ok(ProducerEpoch { id: entry.producer, epoch: entry.epoch })
            }
        }
    }

    /// Adds all partitions, or none.
    pub(crate) async fn add_partitions_to_transaction(
        &self,
        request: AddPartitionsToTxnRequest,
        version: i16,
    ) -> AddPartitionsToTxnResponse {
        let id = request.v3_and_below_transactional_id.as_str();
        let producer =
            ProducerEpoch { id: request.v3_and_below_producer_id.0, epoch: request.v3_and_below_producer_epoch };

        let mut found = Vec::new();
        for topic in &request.v3_and_below_topics {
            for partition in &topic.partitions {
                found.push(self.writable_member(&topic.name, *partition).await);
            }
        }
        let added = match found.iter().cloned().collect::<Result<Vec<Member>, _>>() {
            Ok(members) => self.extend(id, producer, &members, None).await,
            Err(_) => Err(ResponseError::OperationNotAttempted),
        };

        let mut codes = found.into_iter().map(|member| code_since(member.and(added), version, KNOWS_FENCED));
        let topics = request.v3_and_below_topics.iter().map(|topic| {
            let result = |(partition, code): (&i32, i16)| {
                let result = AddPartitionsToTxnPartitionResult::default().with_partition_index(*partition);
                result.with_partition_error_code(code)
            };
            let partitions = topic.partitions.iter().zip(&mut codes).map(result).collect();
            AddPartitionsToTxnTopicResult::default().with_name(topic.name.clone()).with_results_by_partition(partitions)
        });
        AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
    }

    async fn writable_member(&self, topic: &str, partition: i32) -> Result<Member, ResponseError> {
        check_not_internal(topic)?;
        let meta = self.partition(topic, partition).await.map_err(|code| match code {
            ResponseError::UnknownTopicOrPartition => code,
            _ => ResponseError::CoordinatorNotAvailable,
        })?;
        Ok(Member { topic: topic.to_owned(), partition: partition.unsigned_abs(), meta, has_records: true })
    }

    pub(crate) async fn add_offsets_to_transaction(
        &self,
        request: AddOffsetsToTxnRequest,
        version: i16,
    ) -> AddOffsetsToTxnResponse {
        let producer = ProducerEpoch { id: request.producer_id.0, epoch: request.producer_epoch };
        let added = if (1..=NAME_BYTES_MAX).contains(&request.group_id.len()) {
            self.extend(&request.transactional_id, producer, &[], Some(&request.group_id)).await
        } else {
            Err(ResponseError::InvalidGroupId)
        };
        AddOffsetsToTxnResponse::default().with_error_code(code_since(added, version, KNOWS_FENCED))
    }

    /// Begins a transaction unless one is open, and adds a group to it, or else partitions.
    async fn extend(
        &self,
        id: &str,
        producer: ProducerEpoch,
        members: &[Member],
        group: Option<&str>,
    ) -> Result<(), ResponseError> {
        self.check_transaction(id)?;
        loop {
            let added = match group {
                Some(group) => self.transactions.add_group(id, producer, group).await,
                None => self.transactions.add_partitions(id, producer, members).await.map(drop),
            };
            if let Some(added) = unless_staged(added) {
                return added;
            }

            let is_upgraded = self.is_upgraded(APPEND_TIMEOUT).await == Ok(true);
            if !is_upgraded || !entry::convert(&self.kv, id, self.clock.now_ms()).await? {
                return Box::pin(self.open_staged(id, (producer.id, producer.epoch), group)).await;
            }
        }
    }

    /// Returns the open transaction of the producer of a batch.
    pub(crate) async fn find_transaction(
        &self,
        id: &str,
        stamp: ProducerStamp,
    ) -> Result<OpenTransaction, ResponseError> {
        let producer = ProducerEpoch { id: stamp.id, epoch: stamp.epoch };
        match unless_staged(self.transactions.open_transaction(id, producer).await) {
            Some(open) => {
                open.map(|(number, scope)| OpenTransaction::Log { producer, number, scope }).map_err(at_partition)
            }
            None => Ok(OpenTransaction::Staged),
        }
    }

    /// Returns the number of a transaction that may write to `partition`; `None` if its records are staged. The
    /// coordinator would not end it in any other partition (KIP-890).
    pub(crate) async fn number_of(
        &self,
        open: &OpenTransaction,
        id: &str,
        stamp: ProducerStamp,
        name: TopicPartition<'_>,
        partition: &PartitionMeta,
    ) -> Result<Option<u64>, ResponseError> {
        let OpenTransaction::Log { producer, number: transaction, scope } = open else { return Ok(None) };
        if (stamp.id, stamp.epoch) != (producer.id, producer.epoch) {
            return Err(ResponseError::InvalidRecord);
        }
        if scope.members.get(&partition.group).is_some_and(|member| member.has_records) {
            return Ok(Some(*transaction));
        }

        let has_name = |member: &&Member| {
            member.has_records && member.topic == name.topic && member.partition == name.index.unsigned_abs()
        };
        let named = scope.members.values().find(has_name).ok_or(ResponseError::InvalidTxnState)?;
        // The topic was deleted and created again, and the client doesn't add its partition a second time.
        let members = [Member { meta: partition.clone(), ..named.clone() }];
        let added = unless_staged(self.transactions.add_partitions(id, *producer, &members).await);
        match added.transpose().map_err(at_partition)? {
            Some(added) if added == *transaction => Ok(Some(added)),
            _ => Err(ResponseError::InvalidTxnState),
        }
    }

    pub(crate) async fn end_transaction(&self, request: EndTxnRequest, version: i16) -> EndTxnResponse {
        let producer = ProducerEpoch { id: request.producer_id.0, epoch: request.producer_epoch };
        let outcome = if request.committed { Outcome::Commit } else { Outcome::Abort };
        let ended = self.end(&request.transactional_id, producer, outcome).await;
        EndTxnResponse::default().with_error_code(code_since(ended, version, KNOWS_FENCED))
    }

    async fn end(&self, id: &str, producer: ProducerEpoch, outcome: Outcome) -> Result<(), ResponseError> {
        self.check_transaction(id)?;
        match unless_staged(self.transactions.end(id, producer, outcome).await) {
            Some(ended) => ended,
            None => Box::pin(self.end_staged(id, (producer.id, producer.epoch), outcome == Outcome::Commit)).await,
        }
    }
}

/// Returns the error code for a client that knows `PRODUCER_FENCED` from the version `knows_fenced` on.
fn code_since(result: Result<(), ResponseError>, version: i16, knows_fenced: i16) -> i16 {
    match result {
        Err(ResponseError::ProducerFenced) if version < knows_fenced => ResponseError::InvalidProducerEpoch.code(),
        result => code(result),
    }
}
