//! The steps that producers ask of the coordinator. [`super::finish`] has those that follow a decision.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tiebeam_wire::{ClusterVersion, NodeId};

use super::entry::{Entry, Member, ProducerEpoch, Scope, State, TIMEOUT_MAX};
use super::error::TransactionError;
use super::store::{Change, TransactionStore};
use crate::batch::Outcome;
use crate::partition::{NAME_BYTES_MAX, OffsetCommand, OffsetRefusal, TransactionId};
use crate::{Offset, Topics};

/// How long a partition may take to answer. Longer than a failover takes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of attempts of a change that conflicts with others.
const ATTEMPTS: u32 = 10;

/// Begins and ends transactions. Cheap to make and to clone.
#[derive(Clone, Debug)]
pub struct Coordinator {
    pub(super) topics: Topics,
    /// The broker through which a Kafka client asks.
    broker: Option<NodeId>,
}

/// An offset of a group that a transaction is to commit.
#[derive(Clone, Debug)]
pub struct PendingOffset {
    /// The partition that the group reads, and that stores its offset.
    pub member: Member,
    /// The offset at which the group continues if the transaction commits.
    pub offset: Offset,
    /// The epoch of the last record that the group has read, as a Kafka client names it.
    pub leader_epoch: Option<u32>,
    /// A key and a value that the commit writes too.
    pub metadata: Option<(String, Bytes)>,
}

/// An entry with the revision of its key.
#[derive(Clone, Debug)]
pub(super) struct Current {
    pub(super) entry: Entry,
    pub(super) revision: u64,
}

#[doc(hidden)]
impl Topics {
    /// Gives this client and its clones the keys for transactions. Only the first call has an effect.
    pub fn set_transaction_store(&self, store: Arc<dyn TransactionStore>) {
        // An error means that there is one already.
        let _ = self.inner.transactions.set(store);
    }

    /// Returns the coordinator of transactions, for a program or for the clients of a `broker`.
    #[must_use]
    pub fn transaction_coordinator(&self, broker: Option<NodeId>) -> Coordinator {
        Coordinator { topics: self.clone(), broker }
    }
}

impl Coordinator {
    /// Gives `id` to a producer that starts, or a new epoch to the `current` one. An open transaction is aborted first.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn begin_epoch(
        &self,
        id: &str,
        timeout: Duration,
        current: Option<ProducerEpoch>,
    ) -> Result<ProducerEpoch, TransactionError> {
        if !(Duration::from_millis(1)..=TIMEOUT_MAX).contains(&timeout) {
            let reason = format!("transaction has a timeout of {timeout:?}, it must be 1 ms to {TIMEOUT_MAX:?}");
            return Err(TransactionError::Invalid(reason));
        }

        let timeout_ms = timeout.as_millis() as u32;
        // Random, so that nodes need not agree on the next one.
        let unused_id = (tiebeam_world::random() >> 1).cast_signed();

        for _ in 0..ATTEMPTS {
            let begin = |found: Option<Entry>| match found {
                Some(mut entry) => entry.begin_epoch(current, timeout_ms, unused_id).map(|()| entry),
                None => Ok(Entry::new(ProducerEpoch { id: unused_id, epoch: 0 }, timeout_ms)),
            };
            let changed = self.change(id, begin).await?;
            if changed.entry.state == State::Empty {
                return Ok(changed.entry.producer);
            }
            self.finish(id, changed).await?;
        }
        Err(conflicts())
    }

    /// Adds partitions to the transaction of `producer`, and begins one unless it is open. Returns its number.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn add_partitions(
        &self,
        id: &str,
        producer: ProducerEpoch,
        members: &[Member],
    ) -> Result<u64, TransactionError> {
        self.extend(id, producer, |scope| members.iter().for_each(|member| scope.add(member.clone()))).await
    }

    /// Lets the transaction of `producer` have offsets of `group`, and begins one unless it is open.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn add_group(&self, id: &str, producer: ProducerEpoch, group: &str) -> Result<(), TransactionError> {
        check_name("group", group)?;
        self.extend(id, producer, |scope| scope.groups.extend([group.to_owned()])).await.map(drop)
    }

    /// Returns the number and the scope of the open transaction of `producer`.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn open_transaction(&self, id: &str, producer: ProducerEpoch) -> Result<(u64, Scope), TransactionError> {
        let mut entry = self.describe(id).await?.ok_or(TransactionError::UnknownProducer)?;
        let scope = std::mem::take(entry.scope(producer)?);
        Ok((entry.number, scope))
    }

    /// Adds offsets of a group that [`Coordinator::add_group`] has added. Returns the result of each.
    ///
    /// # Errors
    /// [`TransactionError`] if none was added.
    pub async fn add_offsets(
        &self,
        id: &str,
        producer: ProducerEpoch,
        group: &str,
        offsets: &[PendingOffset],
    ) -> Result<Vec<Result<(), TransactionError>>, TransactionError> {
        let add = |entry: &mut Entry| {
            let scope = Some(entry.scope(producer)?).filter(|scope| scope.groups.contains(group));
            let scope = scope.ok_or(TransactionError::WrongState)?;
            for pending in offsets {
                scope.add(pending.member.clone());
                scope.keys.extend(pending.metadata.clone());
            }
            Ok(())
        };
        let number = self.change_known(id, add).await?.entry.number;
        let transaction = TransactionId { producer: producer.id, epoch: producer.epoch, number };
        let mut additions = Vec::with_capacity(offsets.len());
        for &PendingOffset { ref member, offset, leader_epoch, .. } in offsets {
            let command = OffsetCommand::Add { transaction, group: group.to_owned(), offset, leader_epoch };
            additions.push(self.change_offsets(member, command));
        }
        Ok(join_all(additions).await)
    }

    /// Commits or aborts the transaction of `producer`. It succeeds when the outcome is durable, even if a partition
    /// can't get its marker now.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn end(&self, id: &str, producer: ProducerEpoch, outcome: Outcome) -> Result<(), TransactionError> {
        let mut number = None;
        let decide = |entry: &mut Entry| {
            let first_seen = *number.get_or_insert(entry.number);
            if first_seen != entry.number {
                // A repetition of this request has overtaken it, and the producer has begun its next transaction.
                return Err(TransactionError::WrongState);
            }
            entry.decide(producer, outcome, self.broker, self.now_ms())
        };
        let decided = self.change_known(id, decide).await?;
        if matches!(decided.entry.state, State::Open(_)) {
            return Err(TransactionError::Moving);
        }
        if let Err(error) = self.finish(id, decided).await {
            tracing::debug!(id, %error, "transaction is decided, and gets its markers later");
        }
        Ok(())
    }

    /// Returns the state of `id`; `None` if it is unknown.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn describe(&self, id: &str) -> Result<Option<Entry>, TransactionError> {
        Ok(self.load(id).await?.map(|current| current.entry))
    }

    /// Returns all ids with their states, in order, except those whose transactions are staged.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn list(&self) -> Result<Vec<(String, Entry)>, TransactionError> {
        Ok(self.load_all().await?.into_iter().map(|(id, current)| (id, current.entry)).collect())
    }

    async fn extend(
        &self,
        id: &str,
        producer: ProducerEpoch,
        extend: impl Fn(&mut Scope),
    ) -> Result<u64, TransactionError> {
        for _ in 0..ATTEMPTS {
            let open = |entry: &mut Entry| {
                entry.open(producer, self.broker, self.now_ms())?.into_iter().for_each(&extend);
                Ok(())
            };
            let changed = self.change_known(id, open).await?;
            if matches!(changed.entry.state, State::Open(_)) {
                return Ok(changed.entry.number);
            }
            self.finish(id, changed).await?;
        }
        Err(conflicts())
    }

    pub(super) async fn change_offsets(&self, member: &Member, command: OffsetCommand) -> Result<(), TransactionError> {
        let reply: Result<(), OffsetRefusal> = self.propose(member, command.encode()).await?;
        reply.map_err(|refusal| match refusal {
            OffsetRefusal::Fenced => TransactionError::Fenced,
            OffsetRefusal::Ended => TransactionError::WrongState,
            OffsetRefusal::Invalid(reason) => TransactionError::Invalid(reason),
        })
    }

    pub(super) async fn propose<T>(&self, member: &Member, command: Bytes) -> Result<T, TransactionError>
    where
        T: serde::de::DeserializeOwned,
    {
        let Member { topic, partition, meta, .. } = member;
        let proposal = Box::pin(self.topics.propose(meta, command, ANSWER_TIMEOUT));
        let reply = self.topics.unless_offline(meta, proposal).await.unwrap_or_else(|| Err("it is offline".to_owned()));
        reply.map_err(|reason| TransactionError::Unavailable(format!("partition {partition} of {topic}: {reason}")))
    }

    pub(super) async fn change_known(
        &self,
        id: &str,
        mut change: impl FnMut(&mut Entry) -> Result<(), TransactionError>,
    ) -> Result<Current, TransactionError> {
        let change = |found: Option<Entry>| {
            let mut entry = found.ok_or(TransactionError::UnknownProducer)?;
            change(&mut entry).map(|()| entry)
        };
        self.change(id, change).await
    }

    /// Stores what `change` makes of the entry of `id`, unless that is the same.
    async fn change(
        &self,
        id: &str,
        mut change: impl FnMut(Option<Entry>) -> Result<Entry, TransactionError>,
    ) -> Result<Current, TransactionError> {
        // Other nodes abort a transaction by the times in its entry.
        self.topics.timestamp_ms().await?;
        for _ in 0..ATTEMPTS {
            let before = self.load(id).await?;
            let entry = change(before.as_ref().map(|before| before.entry.clone()))?;
            let revision = before.as_ref().map_or(0, |before| before.revision);
            if let Some(unchanged) = before.filter(|before| before.entry == entry) {
                return Ok(unchanged);
            }
            if let Some(stored) = self.replace(id, revision, entry).await? {
                return Ok(stored);
            }
        }
        Err(conflicts())
    }

    /// Stores `entry` if the key has `revision`.
    pub(super) async fn replace(
        &self,
        id: &str,
        revision: u64,
        mut entry: Entry,
    ) -> Result<Option<Current>, TransactionError> {
        entry.changed_ms = self.now_ms();
        let value = entry.encode()?;
        let version = self.topics.cluster_version(ANSWER_TIMEOUT).await.map_err(TransactionError::Unavailable)?;
        let stored = match &entry.state {
            State::Ending(Outcome::Commit, scope) if version >= ClusterVersion::V4 => {
                let store = self.store().await?;
                store.commit(id, revision, value, &scope.groups).await.map_err(TransactionError::Unavailable)?
            }
            _ => self.write(id, revision, Change::Put(value)).await?,
        };
        Ok(stored.map(|revision| Current { entry, revision }))
    }

    pub(super) async fn write(&self, id: &str, revision: u64, change: Change) -> Result<Option<u64>, TransactionError> {
        self.store().await?.change(id, revision, change).await.map_err(TransactionError::Unavailable)
    }

    async fn load(&self, id: &str) -> Result<Option<Current>, TransactionError> {
        check_name("transactional id", id)?;
        let Some(stored) = self.store().await?.load(id).await.map_err(TransactionError::Unavailable)? else {
            return Ok(None);
        };
        Ok(Some(Current { entry: Entry::decode(&stored.bytes)?, revision: stored.revision }))
    }

    pub(super) async fn load_all(&self) -> Result<Vec<(String, Current)>, TransactionError> {
        let mut all = Vec::new();
        for (id, stored) in self.store().await?.list().await.map_err(TransactionError::Unavailable)? {
            match Entry::decode(&stored.bytes) {
                Ok(entry) => all.push((id, Current { entry, revision: stored.revision })),
                Err(TransactionError::Staged) => {}
                Err(error) => tracing::error!(id, %error, "transactional id is left out"),
            }
        }
        Ok(all)
    }

    async fn store(&self) -> Result<&dyn TransactionStore, TransactionError> {
        let version = self.topics.cluster_version(ANSWER_TIMEOUT).await.map_err(TransactionError::Unavailable)?;
        version.require(ClusterVersion::V3, "a transaction")?;
        let store = self.topics.inner.transactions.get().map(Arc::as_ref);
        store.ok_or_else(|| TransactionError::Invalid("this client has no keys for transactions".to_owned()))
    }

    /// Returns the cluster's time, in milliseconds since 1970.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        self.topics.inner.client.clock().now_ms()
    }
}

fn conflicts() -> TransactionError {
    TransactionError::Busy(format!("others have changed its id {ATTEMPTS} times"))
}

fn check_name(kind: &str, name: &str) -> Result<(), TransactionError> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        size => Err(TransactionError::Invalid(format!("{kind} has {size} bytes, it must have 1 to {NAME_BYTES_MAX}"))),
    }
}
