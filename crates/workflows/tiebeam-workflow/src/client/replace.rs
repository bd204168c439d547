//! Starts the newest definition in place of an instance that can't finish.

use bytes::Bytes;
use futures::future::BoxFuture;

use super::fork::{ForkError, REPLACES_ATTRIBUTE};
use super::search::unexpected;
use super::{OperateError, Started, Workflows, WorkflowsError};
use crate::command::{Fork, Refusal, Reply, StartInstance};
use crate::compaction::is_compacted;
use crate::earlier_work;
use crate::event::RecordedEvent;
use crate::history::HistoryError;
use crate::inheritance::Inheritance;
use crate::operation::{Operation, SendSignal};
use crate::published::Selection;
use crate::query::{CODE_VERSION, InstanceDetails, Status};
use crate::search::{Attributes, IndexAnswer, IndexQuery};
use crate::signal::UnreadSignal;

/// The attribute of a replaced instance that names its replacement.
pub(crate) const REPLACED_BY_ATTRIBUTE: &str = "tiebeam.replaced-by";

/// The attribute of a replacement that names the instance whose keys it has inherited.
const KEYS_OF_ATTRIBUTE: &str = "tiebeam.keys-of";

/// The operation of [`Workflows::replace`] in errors.
const REPLACED: &str = "replaced";

/// The idempotency keys that the steps and tasks of a replacement get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplacementKeys {
    /// A request that the old instance has sent keeps its key, so that it has no second effect.
    #[default]
    Inherited,
    /// All keys are new, so all effects happen again.
    New,
}

/// The options of [`Workflows::replace`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replacement {
    /// The id of the new instance. Default: the old id with `-r2`, then `-r3` and so on.
    pub id: Option<String>,
    /// The input of the new instance. Default: that of the old one.
    pub input: Option<Bytes>,
    /// Whether the new instance takes over the idempotency keys of the old one.
    pub keys: ReplacementKeys,
}

/// The instance that [`Workflows::replace`] has started.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replaced {
    /// The id of the new instance.
    pub id: String,
    /// The version of the definition that it runs; 0 for code.
    pub version: u32,
    /// Whether this call has started it, or an earlier one.
    pub started: Started,
}

/// The start of a replacement, with all defaults applied.
#[derive(Clone)]
pub(crate) struct Successor {
    pub(crate) id: String,
    pub(crate) input: Bytes,
    pub(crate) keys: ReplacementKeys,
    pub(crate) selection: Selection,
    /// Its recorded start is not before this time.
    pub(crate) earliest_ms: i64,
}

impl Workflows {
    /// Starts the newest version of the workflow that the stuck, failed or cancelled instance `id` ran, and resolves
    /// `id`. A repetition of the call changes nothing.
    ///
    /// The new instance begins at its start. By default, a step or task that sends the same request as in the old
    /// instance has the same idempotency key, unless it was undone. Results of workers, callbacks, signals and children
    /// are taken over, and children that didn't complete are replaced in turn.
    ///
    /// If the old keys can't be known, as after a compaction, a replacement with an [input](Replacement::input) gets new
    /// ones. One without is refused.
    ///
    /// # Errors
    /// [`OperateError`]
    pub fn replace<'a>(
        &'a self,
        id: &'a str,
        replacement: &'a Replacement,
    ) -> BoxFuture<'a, Result<Replaced, OperateError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let old = self.details(id).await?.ok_or_else(|| OperateError::Unknown(id.to_owned()))?;
            let status = old.view.status;
            if matches!(status, Status::Running | Status::Compensating | Status::Completed) {
                return Err(OperateError::Status { id: id.to_owned(), status, what: REPLACED });
            }
            if !old.has_history && replacement.input.is_none() {
                return Err(not_replaced(id, HistoryError::Removed(id.to_owned()).into()));
            }

            let successor = Successor {
                id: replacement.id.clone().unwrap_or_else(|| successor_id(id)),
                input: replacement.input.clone().unwrap_or_else(|| old.input.clone()),
                keys: replacement.keys,
                selection: Selection::default(),
                earliest_ms: 0,
            };
            match self.start_successor(&old, successor.clone()).await {
                // Earlier releases replace only with an input, and always with new keys.
                Err(error) if error.lacks_keys() && replacement.input.is_some() => {
                    tracing::warn!(instance = id, %error, "replacement with an input gets new idempotency keys");
                    self.start_successor(&old, Successor { keys: ReplacementKeys::New, ..successor }).await
                }
                replaced => replaced,
            }
        })
    }

    /// Starts `successor` unless an earlier call has, and resolves `old`.
    pub(crate) async fn start_successor(
        &self,
        old: &InstanceDetails,
        successor: Successor,
    ) -> Result<Replaced, OperateError> {
        let id = &old.view.id;
        let replaced = match self.details(&successor.id).await? {
            Some(existing) if existing.input.trim_ascii() == successor.input.trim_ascii() => {
                let replaced = self.check_replaces(existing, id).await?;
                self.name_replacement(id, &replaced.id).await?;
                replaced
            }
            Some(_) => return Err(not_replaced(id, ForkError::Exists(successor.id))),
            None => self.start_new_successor(old, successor).await?,
        };

        self.pass_on_reports(id, &replaced.id).await?;
        match self.resolve(id, &format!("replaced by {}", replaced.id)).await {
            // An instance that was cancelled or compensated is no dead letter.
            Err(OperateError::Status { status, .. }) if status.is_finished() => Ok(replaced),
            resolved => resolved.map(|()| replaced),
        }
    }

    /// Accepts an instance that has the wanted id only if it is the replacement of `id`.
    async fn check_replaces(&self, existing: InstanceDetails, id: &str) -> Result<Replaced, OperateError> {
        if !self.replaces(&existing.view.id, id).await? {
            return Err(not_replaced(id, ForkError::Exists(existing.view.id)));
        }
        Ok(Replaced { id: existing.view.id, version: existing.version, started: Started::Before(existing.view.status) })
    }

    async fn start_new_successor(&self, old: &InstanceDetails, successor: Successor) -> Result<Replaced, OperateError> {
        let id = &old.view.id;
        let new_id = successor.id.clone();
        let (fork, mut attributes) = self.plan_successor(old, &successor).await.map_err(|why| not_replaced(id, why))?;
        let version = fork.start.version;

        attributes.extend(successor.selection.attributes);
        if self.is_upgraded(self.partition_of(id)).await? {
            // This comes first, so that no replacement exists that its predecessor doesn't name.
            self.name_replacement(id, &new_id).await?;
            attributes.insert(REPLACES_ATTRIBUTE.to_owned(), id.clone());
        }
        if successor.keys == ReplacementKeys::Inherited && self.has_version_5(id).await? {
            attributes.insert(KEYS_OF_ATTRIBUTE.to_owned(), id.clone());
        }

        tracing::debug!(instance = id, by = new_id, version, keys = ?successor.keys, "instance is replaced");
        let signals = self.signals_to_pass_on(id, &fork.start).await?;
        let started = self.start_fork(id, fork, attributes, signals).await.map_err(|error| match error {
            ForkError::Refused { refusal: Refusal::JournalFull { .. }, .. } => {
                ForkError::KeysUnknown("they don't fit into a journal")
            }
            error => error,
        });
        match started.map_err(|why| not_replaced(id, why))? {
            Started::Now => Ok(Replaced { id: new_id, version, started: Started::Now }),
            Started::Before(_) => {
                let existing = self.details(&new_id).await?.ok_or(OperateError::Unknown(new_id))?;
                self.check_replaces(existing, id).await
            }
        }
    }

    /// Returns the operations that send the signals which `id` hasn't read to the instance of `start`.
    async fn signals_to_pass_on(&self, id: &str, start: &StartInstance) -> Result<Vec<Operation>, OperateError> {
        if !self.has_version_5(id).await? {
            return Ok(Vec::new());
        }

        let send = |UnreadSignal { name, payload }| {
            let id = start.id.clone();
            let message_id = tiebeam_world::random();
            Operation::Signal(SendSignal { id, message_id, name, payload, key: None, sent_ms: start.at_ms })
        };
        // The others are requests about the maps and compensations of the old instance.
        let unread = self.unread_signals(id).await?.into_iter().filter(|signal| !signal.name.starts_with("tiebeam."));
        Ok(unread.map(send).collect())
    }

    /// Gives `new_id` the reports of callbacks that `id` hasn't handled.
    async fn pass_on_reports(&self, id: &str, new_id: &str) -> Result<(), WorkflowsError> {
        if !self.has_version_5(id).await? {
            return Ok(());
        }

        let partition = self.partition_of(id);
        let reports = match self.query_index(partition, IndexQuery::Reports { id: id.to_owned() }).await? {
            IndexAnswer::Reports(reports) => reports,
            other => return Err(unexpected(partition, &other)),
        };
        for (token, report) in reports {
            if let Reply::Refused(refusal) = self.keep_report(new_id, &token, report).await? {
                tracing::warn!(instance = id, by = new_id, %refusal, "report of a callback can't be passed on");
            }
        }
        Ok(())
    }

    async fn name_replacement(&self, id: &str, new_id: &str) -> Result<(), OperateError> {
        self.set_attributes(id, [(REPLACED_BY_ATTRIBUTE.to_owned(), new_id.to_owned())].into()).await
    }

    /// Returns the start of a replacement with the beginning of its journal, and the attributes of its input.
    async fn plan_successor(
        &self,
        old: &InstanceDetails,
        successor: &Successor,
    ) -> Result<(Fork, Attributes), ForkError> {
        let id = &old.view.id;
        let definition = old.view.definition.clone();
        let version = if old.is_code() {
            CODE_VERSION
        } else {
            crate::execution::parse(&successor.input).map_err(|error| ForkError::Attribute(error.to_string()))?;
            let selected = self.definition(&definition, successor.selection.version).await?;
            selected.ok_or_else(|| ForkError::NoDefinition(id.clone()))?.version
        };

        let inheritance = match successor.keys {
            ReplacementKeys::Inherited => self.inheritance_of(old).await?,
            ReplacementKeys::New => Inheritance::default(),
        };

        let at_ms = self.timestamp_ms(self.partition_of(&successor.id)).await?.max(successor.earliest_ms);
        let start =
            StartInstance { id: successor.id.clone(), definition, version, input: successor.input.clone(), at_ms };
        let attributes = self.attributes_of_input(&start).await?;
        let record = |event| RecordedEvent { at_ms, node: 0, term: 0, event };
        let events = inheritance.to_events().into_iter().map(record).collect();
        Ok((Fork { start, events }, attributes))
    }

    /// Returns the keys and results that a replacement inherits from `old`.
    async fn inheritance_of(&self, old: &InstanceDetails) -> Result<Inheritance, ForkError> {
        let id = &old.view.id;
        if let Some(by) = self.replacement_of(id).await? {
            // That instance has begun work of which this one knows nothing.
            return Err(ForkError::Replaced(by));
        }
        if !old.has_history {
            return Err(ForkError::KeysUnknown("its history was removed"));
        }
        let journal = self.recorded_events(id).await?;
        if is_compacted(&journal) {
            return Err(ForkError::KeysUnknown("its journal was compacted"));
        }

        let inheritance = if old.is_code() {
            let unreadable = |reason| HistoryError::Replay { id: id.clone(), reason };
            earlier_work::of_code(old, &journal).map_err(|error| unreadable(error.to_string()))?
        } else if crate::execution::parse(&old.input).is_err() {
            // It was stuck before its first state.
            Inheritance::default()
        } else {
            match self.replay(old.clone(), journal, earlier_work::of_execution).await {
                Err(HistoryError::Replay { .. }) => {
                    return Err(ForkError::KeysUnknown("its journal can't be replayed"));
                }
                inheritance => inheritance?,
            }
        };

        if !inheritance.is_empty() && !self.has_version_5(id).await? {
            return Err(ForkError::KeysUnknown("the upgrade of the cluster isn't finalized"));
        }
        Ok(inheritance)
    }

    /// Returns the id of the instance that has replaced `id`, if there is one.
    pub(crate) async fn replacement_of(&self, id: &str) -> Result<Option<String>, WorkflowsError> {
        let named = self.attributes(id).await?.and_then(|mut attributes| attributes.remove(REPLACED_BY_ATTRIBUTE));
        let Some(new_id) = named else { return Ok(None) };
        // Its start may have failed.
        Ok(self.replaces(&new_id, id).await?.then_some(new_id))
    }

    /// Returns the last instance in the line of replacements that begins with `id`.
    pub(crate) async fn newest_replacement(&self, id: &str) -> Result<String, WorkflowsError> {
        let mut id = id.to_owned();
        while let Some(replacement) = self.replacement_of(&id).await? {
            id = replacement;
        }
        Ok(id)
    }

    /// Returns the first of the finished instances whose keys `id` has inherited, or else `id`.
    pub(super) async fn first_with_same_keys(&self, id: &str) -> Result<String, WorkflowsError> {
        let mut first = id.to_owned();
        while let Some(old) = self.attributes(&first).await?.and_then(|mut found| found.remove(KEYS_OF_ATTRIBUTE)) {
            // Its id may have been used again, and a stuck instance takes signals until it is resolved.
            let is_finished = self.details(&old).await?.is_some_and(|details| details.view.status.is_finished());
            if old == id || !is_finished || self.replacement_of(&old).await?.as_ref() != Some(&first) {
                break;
            }
            first = old;
        }
        Ok(first)
    }

    /// Refuses to let an instance run again beside its replacement.
    pub(super) async fn check_not_replaced(&self, id: &str) -> Result<(), OperateError> {
        match self.replacement_of(id).await? {
            Some(by) => Err(OperateError::Replaced { id: id.to_owned(), by }),
            None => Ok(()),
        }
    }

    async fn replaces(&self, new_id: &str, id: &str) -> Result<bool, WorkflowsError> {
        let attributes = self.attributes(new_id).await?.unwrap_or_default();
        Ok(attributes.get(REPLACES_ATTRIBUTE).is_some_and(|replaced| replaced == id))
    }
}

impl OperateError {
    /// Returns whether a replacement was refused because it can't have the keys of the old instance.
    pub(crate) fn lacks_keys(&self) -> bool {
        matches!(self, Self::NotReplaced { reason, .. } if matches!(**reason, ForkError::KeysUnknown(_)))
    }
}

/// Returns the default id of the replacement of `id`.
pub(crate) fn successor_id(id: &str) -> String {
    let counted = id.rsplit_once("-r").and_then(|(first, count)| Some((first, count.parse::<u16>().ok()?)));
    match counted {
        Some((first, count)) => format!("{first}-r{}", u32::from(count) + 1),
        None => format!("{id}-r2"),
    }
}

fn not_replaced(id: &str, error: ForkError) -> OperateError {
    match error {
        ForkError::Workflows(error) | ForkError::History(HistoryError::Workflows(error)) => error.into(),
        error => OperateError::NotReplaced { id: id.to_owned(), reason: Box::new(error) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_id_counts_the_replacements() {
        assert_eq!(["order", "order-r2", "pre-run"].map(successor_id), ["order-r2", "order-r3", "pre-run-r2"]);
    }
}
