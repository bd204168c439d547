//! Takes the outcome of a transaction to its partitions, and ends the transactions that their producers have left.

use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};

use super::coordinator::{Coordinator, Current};
use super::entry::{Entry, Member, ProducerEpoch, State};
use super::error::TransactionError;
use super::store::Change;
use crate::batch::{EncodedBatch, Outcome};
use crate::catalog::TopicError;
use crate::partition::{AppendReply, OffsetCommand, Produce, ProduceReply, TransactionId};

/// How many partitions get their markers at a time, and how many abandoned transactions are ended at a time.
const MARKERS_AT_ONCE: usize = 64;
const TRANSACTIONS_AT_ONCE: usize = 64;

/// How long a partition may be silent before the catalog is asked whether it still exists.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long the node that has stored a decision has for its markers before another one helps, in milliseconds.
const FINISH_MS: u64 = 1_000;

/// After this many milliseconds, a missing marker is no longer explained by a failover.
const LATE_MS: u64 = 60_000;

impl Coordinator {
    /// Writes the markers of a decided transaction. All of it may have been done before.
    pub(super) async fn finish(&self, id: &str, Current { entry, revision }: Current) -> Result<(), TransactionError> {
        let State::Ending(outcome, scope) = &entry.state else { return Ok(()) };
        if *outcome == Outcome::Commit && !scope.keys.is_empty() {
            let keys = Change::PutOthers(scope.keys.clone().into_iter().collect());
            if self.write(id, revision, keys).await?.is_none() {
                tracing::debug!(id, "another node has finished the transaction");
                return Ok(());
            }
        }

        let transaction =
            TransactionId { producer: entry.producer.id, epoch: entry.producer.epoch, number: entry.number };
        let mut markers = Vec::with_capacity(scope.members.len());
        let mut with_records = 0;
        for member in scope.members.values() {
            with_records += usize::from(member.has_records);
            let is_torn = member.has_records && with_records == 2 && tiebeam_world::mutation("tear-transaction");
            markers.push(self.mark(member, transaction, if is_torn { Outcome::Abort } else { *outcome }).boxed());
        }

        // A partition that doesn't answer must not hold up the others.
        let results: Vec<_> = stream::iter(markers).buffer_unordered(MARKERS_AT_ONCE).collect().await;
        if let Err(error) = results.into_iter().collect::<Result<(), _>>() {
            tracing::debug!(id, ?outcome, %error, "not all partitions have the transaction's marker yet");
            return Err(TransactionError::Busy(error.to_string()));
        }

        let mut ended = entry.clone();
        ended.state = State::Ended(Some(*outcome));
        self.replace(id, revision, ended).await.map(drop)
    }

    /// Tells a partition the outcome, unless it is deleted.
    async fn mark(
        &self,
        member: &Member,
        transaction: TransactionId,
        outcome: Outcome,
    ) -> Result<(), TransactionError> {
        let marked = async {
            if !member.has_records {
                return self.change_offsets(member, OffsetCommand::End { transaction, outcome }).await;
            }
            let marker = EncodedBatch::marker(transaction.producer, transaction.epoch, outcome, self.now_ms());
            let command = Produce { transaction: transaction.number, ..Produce::default() }.encode(&[marker]);
            match self.propose(member, command).await? {
                ProduceReply::Append {
                    reply: AppendReply::Appended { .. } | AppendReply::Duplicate { .. }, ..
                } => Ok(()),
                refused => {
                    Err(TransactionError::Unavailable(format!("{} refuses a marker: {refused:?}", member.topic)))
                }
            }
        };

        let deleted = async {
            loop {
                tiebeam_world::sleep(DELETION_CHECK_INTERVAL).await;
                if self.is_deleted(member).await {
                    tracing::debug!(topic = member.topic, member.partition, "partition is deleted, needs no marker");
                    return;
                }
            }
        };

        let marked = tokio::select! {
            biased;
            marked = marked => marked,
            () = deleted => Ok(()),
        };
        if marked.is_err() && self.is_deleted(member).await { Ok(()) } else { marked }
    }

    /// Reads the catalog itself: a cached topic may only lack a partition that was just added.
    async fn is_deleted(&self, member: &Member) -> bool {
        match self.topics.find_latest(&member.topic).await {
            Ok(topic) => topic.partitions.iter().all(|partition| partition.group != member.meta.group),
            Err(error) => matches!(error, TopicError::NotFound(_)),
        }
    }

    /// Aborts the transactions that have exceeded their timeout at `now_ms`, finishes decided ones, and forgets expired
    /// ids. What fails is left for the next call. Returns the number of ids.
    ///
    /// # Errors
    /// [`TransactionError`] if the ids can't be listed.
    pub async fn end_abandoned(&self, now_ms: i64) -> Result<usize, TransactionError> {
        let all = self.load_all().await?;
        let mut ends = Vec::new();
        let count = all.len();

        for (id, current) in all {
            let is_ending = matches!(current.entry.state, State::Ending(..));
            if current.entry.is_expired(now_ms) || is_ending && now_ms.abs_diff(current.entry.changed_ms) > FINISH_MS {
                let end = async move {
                    let is_late = is_ending && now_ms.abs_diff(current.entry.changed_ms) > LATE_MS;
                    match self.end_one(&id, current).await {
                        Err(error) if is_late => tracing::warn!(id, %error, "transaction can't be finished"),
                        Err(error) => tracing::debug!(id, %error, "transaction can't be ended yet"),
                        Ok(()) => {}
                    }
                };
                ends.push(end.boxed());
            }
        }

        stream::iter(ends).buffer_unordered(TRANSACTIONS_AT_ONCE).count().await;
        Ok(count)
    }

    /// Does nothing if the entry has changed since it was read.
    async fn end_one(&self, id: &str, Current { mut entry, revision }: Current) -> Result<(), TransactionError> {
        match entry.state {
            State::Open(_) => {
                entry.fence();
                let Some(aborted) = self.replace(id, revision, entry).await? else { return Ok(()) };
                tracing::warn!(
                    id,
                    timeout_ms = aborted.entry.timeout_ms,
                    "open transaction aborted, and its producer fenced"
                );
                self.finish(id, aborted).await
            }
            State::Ending(..) => self.finish(id, Current { entry, revision }).await,
            State::Empty | State::Ended(_) => self.write(id, revision, Change::Delete).await.map(drop),
        }
    }

    /// Aborts the open transaction of `id` for an operator, and fences its producer.
    ///
    /// # Errors
    /// [`TransactionError::WrongState`] if there is no such transaction or it is committed, or another error.
    pub async fn abort(&self, id: &str) -> Result<(), TransactionError> {
        let abort = |entry: &mut Entry| {
            entry.fence();
            if matches!(entry.state, State::Ending(Outcome::Abort, _)) {
                Ok(())
            } else {
                Err(TransactionError::WrongState)
            }
        };
        self.finish(id, self.change_known(id, abort).await?).await
    }

    /// Aborts the transaction that `producer` has open in a partition, for an operator. If the coordinator knows it, it
    /// is aborted in all its partitions, unless its outcome is decided.
    ///
    /// # Errors
    /// [`TransactionError::WrongState`] if there is no such transaction or it is committed, or another error.
    pub async fn abort_in(&self, member: &Member, producer: ProducerEpoch) -> Result<(), TransactionError> {
        let producers = self.topics.producers(&member.meta).await.map_err(TransactionError::Unavailable)?;
        let found =
            producers.into_iter().find(|status| status.id == producer.id).ok_or(TransactionError::WrongState)?;
        let (number, _) = found.open.ok_or(TransactionError::WrongState)?;
        if found.epoch != producer.epoch {
            return Err(TransactionError::Fenced);
        }

        let is_wanted = |entry: &Entry| entry.producer.id == producer.id && entry.number == number;
        match self.load_all().await?.into_iter().find(|(_, current)| is_wanted(&current.entry)) {
            Some((id, Current { entry: Entry { state: State::Open(_) | State::Ending(..), .. }, .. })) => {
                let abort = |entry: &mut Entry| {
                    if is_wanted(entry) {
                        entry.fence();
                    }
                    let is_aborted = matches!(entry.state, State::Ending(Outcome::Abort, _));
                    if is_wanted(entry) && is_aborted { Ok(()) } else { Err(TransactionError::WrongState) }
                };
                self.finish(&id, self.change_known(&id, abort).await?).await
            }
            _ => {
                let transaction = TransactionId { producer: producer.id, epoch: producer.epoch, number };
                self.mark(member, transaction, Outcome::Abort).await
            }
        }
    }

    /// Fences all producers and aborts their open transactions, for a recovery. These may have lost records, and the
    /// epochs and numbers of lost changes would be used again. [`Coordinator::end_abandoned`] writes the markers.
    ///
    /// # Errors
    /// [`TransactionError`]; the call can be repeated.
    #[doc(hidden)]
    pub async fn retire_producers(&self) -> Result<(), TransactionError> {
        let mut changes = Vec::new();
        for (id, current) in self.load_all().await? {
            changes.push(self.retire_producer(id, current).boxed());
        }
        let results: Vec<_> = stream::iter(changes).buffer_unordered(TRANSACTIONS_AT_ONCE).collect().await;
        results.into_iter().collect()
    }

    /// Ends the transactions that partitions have open although no entry leads to them, as a recovery leaves them.
    /// They are aborted, unless their outcome is still known.
    ///
    /// # Errors
    /// [`TransactionError`] if a partition is left for the next call.
    #[doc(hidden)]
    pub async fn end_orphans(&self) -> Result<(), TransactionError> {
        let mut ends = Vec::new();
        for topic in self.topics.list().await? {
            for (partition, meta) in (0..).zip(topic.partitions) {
                let member = Member { topic: topic.name.clone(), partition, meta, has_records: true };
                ends.push(self.end_orphans_in(member).boxed());
            }
        }
        let results: Vec<_> = stream::iter(ends).buffer_unordered(MARKERS_AT_ONCE).collect().await;
        results.into_iter().collect()
    }

    async fn end_orphans_in(&self, member: Member) -> Result<(), TransactionError> {
        let mut producers = self.topics.producers(&member.meta).await.map_err(TransactionError::Unavailable)?;
        producers.retain(|producer| producer.open.is_some());
        if producers.is_empty() {
            return Ok(());
        }

        // Read after the partition. A transaction that has ended in between has its marker, and ignores another.
        let entries = self.list().await?;
        for producer in producers {
            let Some((number, _)) = producer.open else { continue };
            let known = entries.iter().find(|(_, entry)| entry.producer.id == producer.id && entry.number == number);
            let outcome = match known.map(|(_, entry)| &entry.state) {
                Some(State::Open(_)) => continue,
                Some(State::Ending(outcome, _) | State::Ended(Some(outcome))) => *outcome,
                Some(State::Empty | State::Ended(None)) | None => Outcome::Abort,
            };

            let epoch = known.map_or(producer.epoch, |(_, entry)| entry.producer.epoch.max(producer.epoch));
            self.mark(&member, TransactionId { producer: producer.id, epoch, number }, outcome).await?;
            tracing::warn!(topic = member.topic, member.partition, ?outcome, "transaction ended after a recovery");
        }
        Ok(())
    }

    async fn retire_producer(&self, id: String, current: Current) -> Result<(), TransactionError> {
        let mut entry = current.entry.clone();
        entry.retire_producer();
        if entry == current.entry || self.replace(&id, current.revision, entry).await?.is_some() {
            return Ok(());
        }
        let retire = |entry: &mut Entry| {
            entry.retire_producer();
            Ok(())
        };
        self.change_known(&id, retire).await.map(drop)
    }

    /// Finishes the transactions whose commit is decided now. Their offsets may become visible before their records, so
    /// a backup calls this between reading offsets and reading records.
    ///
    /// # Errors
    /// [`TransactionError`] if one can't be finished.
    pub async fn finish_commits(&self) -> Result<(), TransactionError> {
        for (id, current) in self.load_all().await? {
            if matches!(current.entry.state, State::Ending(Outcome::Commit, _)) {
                self.finish(&id, current).await?;
            }
        }
        Ok(())
    }
}
