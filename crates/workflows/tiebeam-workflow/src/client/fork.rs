//! Starts instances with the history of another one up to some event.

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_states::definition::search_attributes;
use tiebeam_wire::ClusterVersion;

use super::deploy::{unexpected_reply, with_attributes};
use super::{OperateError, Started, Workflows, WorkflowsError};
use crate::command::{Command, Fork, Refusal, Reply, StartInstance};
use crate::compaction::{self, is_compacted};
use crate::event::{Event, RecordedEvent, effective, redrives};
use crate::history::{self, HistoryError};
use crate::inheritance::INHERITANCE;
use crate::operation::Operation;
use crate::query::{InstanceDetails, Status};
use crate::search::Attributes;

/// The attribute of a replacement, and of a fork with a new input, that names the first instance. By it, a replacement
/// tells its own repetition from an id that is taken.
pub(super) const REPLACES_ATTRIBUTE: &str = "tiebeam.new-input-for";

/// The attribute of a failed or stuck instance that names its newest fork.
const FORKED_AS_ATTRIBUTE: &str = "tiebeam.forked-as";

/// Describes why an instance was not started from the history of another one, or why the outcome is unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForkError {
    /// The history can't be read.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// The history has no event of that number.
    #[error("the history of workflow {id:?} has {count} events, not {event}")]
    NoEvent {
        /// Which instance.
        id: String,
        /// The event that was asked for, from 1.
        event: u64,
        /// How many there are.
        count: u64,
    },
    /// A different input is only possible if the new instance starts from the beginning, because it leads to a
    /// different history.
    #[error("an instance gets another input only if it begins at the first event")]
    Input,
    /// The new input has an array or an object where the definition declares an attribute.
    #[error("input is not valid: {0}")]
    Attribute(String),
    /// Before the event, a task ran that the first instance undoes if it fails, or has undone.
    #[error("before event {event}, workflow {id:?} did something that it can undo; begin at an earlier event")]
    Effects {
        /// Which instance.
        id: String,
        /// The event that was asked for.
        event: u64,
    },
    /// The first instance was redriven before the event, and a new instance can't take over its earlier end.
    #[error("workflow {0:?} was redriven before that event; begin at an event before its first end")]
    Redriven(String),
    /// The partition refused the request. Nothing was changed.
    #[error("start of instance {id} is refused: {refusal}")]
    Refused {
        /// The id that the new instance was to have.
        id: String,
        /// The rule that the request violates.
        refusal: Refusal,
    },
    /// The events that the new instance would begin with were replaced by a checkpoint.
    #[error("the journal of workflow {0:?} was compacted, so a fork can only begin at the first event")]
    Compacted(String),
    /// The version of the definition that the first instance ran was removed.
    #[error("the definition of workflow {0:?} was removed")]
    NoDefinition(String),
    /// Another instance has the id that a replacement was to have.
    #[error(
        "workflow {0:?} exists already, so nothing was started or resolved; hint: choose an unused id or, if that \
         workflow does replace this one, run tiebeam dead-letter resolve"
    )]
    Exists(String),
    /// The instance has a replacement already, which has this id.
    #[error("workflow {0:?} has replaced it already; hint: replace that one")]
    Replaced(String),
    /// The instance has a fork of this id, whose work a replacement would repeat.
    #[error("its fork {0:?} may have done its work; hint: resolve it, or replace it by its id")]
    Forked(String),
    /// A replacement can't take over the idempotency keys of the first instance, for this reason.
    #[error("its idempotency keys can't be taken over, because {0}; hint: retry it, or ask for new keys")]
    KeysUnknown(&'static str),
    /// The outcome is unknown: the instance may have been started. Trying again is safe.
    #[error(transparent)]
    Workflows(#[from] WorkflowsError),
}

impl ForkError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::History(error) => error.is_retryable(),
            Self::Refused { refusal, .. } => refusal.is_retryable(),
            Self::Workflows(error) => error.is_retryable(),
            _ => false,
        }
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        match self {
            Self::Workflows(error) => error.may_have_been_done(),
            _ => false,
        }
    }
}

impl Workflows {
    /// Starts `new_id` with the history of instance `id` before `event`, which counts from 1 as [`Workflows::history`]
    /// does. Tasks and steps before the event aren't repeated. Later ones run again, with idempotency keys of their
    /// own. The first instance keeps its status and its history. If it is failed or stuck, it gets `new_id` in its
    /// attribute `tiebeam.forked-as`, and [`Workflows::bulk_replace`] leaves it out.
    ///
    /// `input` replaces the input of the first instance; then `event` must be 1, and the new instance has `id` in its
    /// attribute `tiebeam.new-input-for`.
    ///
    /// The end of a task and the events that follow from it stay together. To repeat a task, name the event that ended
    /// it.
    ///
    /// # Errors
    /// [`ForkError`]
    pub fn fork<'a>(
        &'a self,
        id: &'a str,
        event: u64,
        new_id: &'a str,
        input: Option<Bytes>,
    ) -> BoxFuture<'a, Result<Started, ForkError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let has_new_input = input.is_some();
            if event > 1 && has_new_input {
                return Err(ForkError::Input);
            }

            let (details, journal) = self.details_and_journal(id).await?;
            let kept = if event <= 1 { Vec::new() } else { self.events_before(&details, &journal, event).await? };
            let start = StartInstance {
                id: new_id.to_owned(),
                definition: details.view.definition.clone(),
                version: details.version,
                input: input.unwrap_or(details.input),
                at_ms: self.timestamp_ms(self.partition_of(new_id)).await?,
            };

            let mut attributes =
                if kept.is_empty() { self.attributes_of_input(&start).await? } else { self.own_attributes(id).await? };
            if has_new_input && self.cluster_version(self.partition_of(new_id)).await? >= ClusterVersion::V3 {
                attributes.insert(REPLACES_ATTRIBUTE.to_owned(), id.to_owned());
            }
            let started = self.start_fork(id, Fork { start, events: kept }, attributes, Vec::new()).await?;

            if matches!(details.view.status, Status::Failed | Status::Stuck) && self.has_version_5(id).await? {
                self.name_fork(id, new_id).await?;
            }
            Ok(started)
        })
    }

    async fn name_fork(&self, id: &str, new_id: &str) -> Result<(), WorkflowsError> {
        match self.set_attributes(id, [(FORKED_AS_ATTRIBUTE.to_owned(), new_id.to_owned())].into()).await {
            Ok(()) => tracing::debug!(instance = id, fork = new_id, "instance is marked as forked"),
            Err(OperateError::Workflows(error)) => return Err(error),
            Err(error) => tracing::warn!(instance = id, fork = new_id, %error, "instance can't be marked as forked"),
        }
        Ok(())
    }

    /// Refuses to replace an instance whose work a fork may have done under other keys.
    pub(super) async fn check_not_forked(&self, id: &str) -> Result<(), OperateError> {
        match self.attributes(id).await?.and_then(|mut attributes| attributes.remove(FORKED_AS_ATTRIBUTE)) {
            Some(fork) => {
                Err(OperateError::NotReplaced { id: id.to_owned(), reason: Box::new(ForkError::Forked(fork)) })
            }
            None => Ok(()),
        }
    }

    /// Starts an instance that derives from `id`, and sends it `signals` in the same commit.
    pub(super) async fn start_fork(
        &self,
        id: &str,
        fork: Fork,
        attributes: Attributes,
        signals: Vec<Operation>,
    ) -> Result<Started, ForkError> {
        let new_id = fork.start.id.clone();
        let name = fork.start.definition.clone();
        let version = fork.start.version;
        let operation = match (fork.events.is_empty(), attributes.is_empty()) {
            (true, true) => Operation::Command(Command::StartInstance(fork.start)),
            (true, false) => Operation::Start { start: fork.start, attributes },
            (false, true) => Operation::Command(Command::Fork(fork)),
            (false, false) => Operation::Fork { fork, attributes },
        };

        let partition = self.partition_of(&new_id);
        let mut reply = self.operate_before(partition, operation.clone(), &signals).await?;
        if reply == Reply::NotDeployed {
            let definition = self.definition(&name, Some(version)).await?;
            let definition = definition.ok_or_else(|| ForkError::NoDefinition(id.to_owned()))?;
            self.propose(partition, &Command::CopyDefinition(definition)).await?;
            reply = self.operate_before(partition, operation, &signals).await?;
        }

        match self.check_existing(&new_id, &name, version, reply).await? {
            Reply::Started => Ok(Started::Now),
            Reply::AlreadyStarted { status } => Ok(Started::Before(status)),
            Reply::Refused(refusal) => Err(ForkError::Refused { id: new_id, refusal }),
            other => Err(unexpected_reply(partition, &other).into()),
        }
    }

    /// Proposes `first` and `others` for the same entry, and returns the reply to `first`.
    async fn operate_before(
        &self,
        partition: u32,
        first: Operation,
        others: &[Operation],
    ) -> Result<Reply, WorkflowsError> {
        if others.is_empty() {
            return self.operate(partition, first).await;
        }

        let all = std::iter::once(first).chain(others.iter().cloned()).collect();
        match self.operate_all(partition, all).await? {
            Reply::Batch(mut replies) if !replies.is_empty() => Ok(replies.swap_remove(0)),
            other => Ok(other),
        }
    }

    /// Returns the attributes of instance `id` that the cluster hasn't set.
    async fn own_attributes(&self, id: &str) -> Result<Attributes, ForkError> {
        let mut attributes = self.attributes(id).await?.unwrap_or_default();
        attributes.retain(|name, _| !name.starts_with("aws.") && !name.starts_with("tiebeam."));
        Ok(attributes)
    }

    /// Returns the attributes that the definition takes from the input of a start.
    pub(super) async fn attributes_of_input(&self, start: &StartInstance) -> Result<Attributes, ForkError> {
        let definition = self.definition(&start.definition, Some(start.version)).await?;
        let document = definition.and_then(|definition| with_attributes(&definition.source));
        // An input that isn't JSON makes the instance stuck, with the reason.
        let Some((document, input)) = document.zip(crate::execution::parse(&start.input).ok()) else {
            return Ok(Attributes::new());
        };
        search_attributes(&document.value, &input).map_err(ForkError::Attribute)
    }

    /// Returns the events of a journal that led to the history before `event`.
    async fn events_before(
        &self,
        details: &InstanceDetails,
        journal: &[RecordedEvent],
        event: u64,
    ) -> Result<Vec<RecordedEvent>, ForkError> {
        let id = &details.view.id;
        if is_compacted(journal) {
            return Err(ForkError::Compacted(id.clone()));
        }

        let positions = if details.is_code() {
            (0..journal.len()).collect()
        } else {
            self.replay(details.clone(), journal.to_vec(), history::positions).await?
        };
        let count = positions.len() as u64;
        let position = usize::try_from(event - 1).ok().and_then(|index| positions.get(index).copied());
        let position = position.ok_or_else(|| ForkError::NoEvent { id: id.clone(), event, count })?;
        if !details.is_code() && redrives(&journal[..=position]).next().is_some() {
            return Err(ForkError::Redriven(id.clone()));
        }

        // An event of the history may follow from the end of an earlier task, which must not be repeated.
        let follows_outcome = positions.get(event as usize - 2) == Some(&position) && is_final(&journal[position..]);
        let before = effective(&journal[..position + usize::from(follows_outcome)]).into_iter();
        let is_kept = |recorded: &&RecordedEvent| {
            !recorded.event.is_end()
                && !matches!(recorded.event, Event::Resumed | Event::Retried { .. })
                && compaction::part(INHERITANCE, &recorded.event).is_none()
        };
        let kept: Vec<RecordedEvent> = before.filter(is_kept).cloned().collect();

        let has_effects = if details.is_code() {
            kept.iter().any(|recorded| matches!(recorded.event, Event::StepStarted { compensable: true, .. }))
        } else {
            self.replay(details.clone(), kept.clone(), history::needs_compensation).await?
        };
        if has_effects { Err(ForkError::Effects { id: id.clone(), event }) } else { Ok(kept) }
    }
}

/// Returns whether the first of `events` ends a task or a wait for good. The failure that has ended the instance
/// doesn't, since a fork with it could only end in the same way.
fn is_final(events: &[RecordedEvent]) -> bool {
    let ends_instance = events.get(1).is_some_and(|next| next.event.is_end());
    match events.first().map(|first| &first.event) {
        Some(Event::TaskSucceeded { .. }) => true,
        Some(Event::TaskFailed { .. } | Event::TimerFired { .. }) => !ends_instance,
        _ => false,
    }
}
