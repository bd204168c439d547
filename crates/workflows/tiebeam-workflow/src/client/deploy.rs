//! Definitions in Amazon States Language: deploying them, and starting their instances.

use std::fmt::Write as _;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_states::definition::{SEARCH_ATTRIBUTES, search_attributes};
use tiebeam_states::source::Document;

use super::{Started, Workflows, WorkflowsError, unexpected};
use crate::command::{Command, Definition, Refusal, Reply, StartInstance};
use crate::definition::{DefinitionProblem, name_problem};
use crate::execution::{self, InvalidJson};
use crate::operation::Operation;
use crate::query::{Answer, DefinitionSummary, Query};
use crate::search::Attributes;

/// A definition that is deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deployed {
    /// Its version, from 1.
    pub version: u32,
    /// Whether the version is new; otherwise the newest one had the same text.
    pub is_new: bool,
}

/// Describes why a definition was not deployed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeployError {
    /// The name has invalid characters or an invalid length.
    #[error("{0}")]
    Name(String),
    /// The definition is invalid.
    #[error("definition {name} is refused: {}", join_problems(problems))]
    Invalid {
        /// The name under which the definition was to be deployed.
        name: String,
        /// The problems, at least one.
        problems: Vec<DefinitionProblem>,
    },
    /// The partition refused the request. Nothing was changed.
    #[error("definition {name} is refused: {refusal}")]
    Refused {
        /// The name of the definition that the partition has refused.
        name: String,
        /// The rule that the request violates.
        refusal: Refusal,
    },
    /// The bindings or the version of the cluster can't be read, for this reason. Nothing was changed.
    #[error("the definition can't be checked against the cluster: {0}")]
    Unchecked(String),
    /// The outcome is unknown: the definition may have been deployed. Trying again is safe.
    #[error(transparent)]
    Workflows(#[from] WorkflowsError),
}

impl DeployError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Unchecked(_) => true,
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

/// Describes why an instance of a deployed definition was not started, or why the outcome is unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartDeployedError {
    /// There is no such definition, or no such version of it.
    #[error(
        "no definition {name:?}{} is deployed",
        version.map(|version| format!(" of version {version}")).unwrap_or_default()
    )]
    NotDeployed {
        /// The name of the definition that was to be started.
        name: String,
        /// The version, if one was asked for.
        version: Option<u32>,
    },
    /// The input isn't JSON.
    #[error("input of instance {id} is not JSON: {reason}")]
    Input {
        /// Which instance.
        id: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The input has something other than a simple value where the definition takes a search attribute from.
    #[error("input of instance {id} gives no search attribute: {reason}")]
    Attribute {
        /// Which instance.
        id: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The partition refused the request. Nothing was changed.
    #[error("start of instance {id} is refused: {refusal}")]
    Refused {
        /// Which instance.
        id: String,
        /// The rule that the request violates.
        refusal: Refusal,
    },
    /// The outcome is unknown: the instance may have been started. Starting it again is safe.
    #[error(transparent)]
    Workflows(#[from] WorkflowsError),
}

impl StartDeployedError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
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

fn join_problems(problems: &[DefinitionProblem]) -> String {
    let mut text = String::new();
    for (at, problem) in problems.iter().enumerate() {
        // Writing to a string can't fail.
        let _ = write!(text, "{}{problem}", if at > 0 { "; " } else { "" });
    }
    text
}

impl Workflows {
    /// Deploys a definition in Amazon States Language, JSON or YAML, as the next version of `name`.
    ///
    /// `${NAME}` is replaced by the cluster's substitution of that name. Each task that names a service of AWS needs a
    /// binding. Running instances keep their version. Idempotent: the text of the newest version is not deployed again.
    ///
    /// # Errors
    /// [`DeployError`]; [`DeployError::is_retryable`] says whether another try can help.
    pub async fn deploy(&self, name: &str, source: &str) -> Result<Deployed, DeployError> {
        tiebeam_world::consume_budget().await;
        if let Some(problem) = name_problem(name) {
            return Err(DeployError::Name(problem));
        }
        let source = self.check_definition(name, source).await?;
        if with_attributes(&source).is_some() && !self.is_upgraded(self.partition_of(name)).await? {
            return Err(DeployError::Refused { name: name.to_owned(), refusal: Refusal::NeedsUpgrade });
        }
        self.approve(name, &source).await?;
        let at_ms = self.client.clock().now_ms();
        let command = Command::Deploy { name: name.to_owned(), source, at_ms };
        match self.propose(self.partition_of(name), &command).await? {
            Reply::Deployed { version, is_new } => Ok(Deployed { version, is_new }),
            Reply::Refused(refusal) => Err(DeployError::Refused { name: name.to_owned(), refusal }),
            other => Err(unexpected_reply(self.partition_of(name), &other).into()),
        }
    }

    /// Removes a definition, so that no further instance starts with it; returns false if there is none. Running
    /// instances continue.
    ///
    /// A definition that is deployed under the name later continues its version numbers.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError); trying again is safe.
    pub async fn undeploy(&self, name: &str) -> Result<bool, WorkflowsError> {
        let partition = self.partition_of(name);
        let command = Command::RemoveDefinition { name: name.to_owned(), at_ms: self.client.clock().now_ms() };
        match self.propose(partition, &command).await? {
            Reply::DefinitionRemoved => Ok(true),
            Reply::NotDeployed => Ok(false),
            other => Err(unexpected_reply(partition, &other)),
        }
    }

    /// Returns a deployed definition, by default its newest version, or `None` if there is none. The versions of a
    /// removed definition can be found by their number while they are kept.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    pub async fn definition(&self, name: &str, version: Option<u32>) -> Result<Option<Definition>, WorkflowsError> {
        match self
            .query_partition(self.partition_of(name), &Query::Definition { name: name.to_owned(), version })
            .await?
        {
            Answer::Definition(definition) => Ok(definition),
            other => Err(unexpected(self.partition_of(name), &other)),
        }
    }

    /// Lists all deployed definitions in order of name.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError) of the first partition that failed.
    pub fn definitions(&self) -> BoxFuture<'_, Result<Vec<DefinitionSummary>, WorkflowsError>> {
        Box::pin(async move {
            let each = (0..self.partition_count()).map(|partition| self.definitions_of(partition));
            let mut all: Vec<DefinitionSummary> = self.gather(each.collect()).await?;
            all.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(all)
        })
    }

    async fn definitions_of(&self, partition: u32) -> Result<Vec<DefinitionSummary>, WorkflowsError> {
        let mut all: Vec<DefinitionSummary> = Vec::new();
        loop {
            let after = all.last().map(|summary| summary.name.clone());
            match self.query_partition(partition, &Query::Definitions { after, limit: u32::MAX }).await? {
                Answer::Definitions(page) if page.is_empty() => return Ok(all),
                Answer::Definitions(page) => all.extend(page),
                other => return Err(unexpected(partition, &other)),
            }
        }
    }

    /// Starts an instance of a deployed definition and waits until that is durable; without `version` it runs the
    /// newest one. `input` is JSON text; an empty input counts as an empty object.
    ///
    /// Idempotent: an instance of that id is started at most once, however often this is called. Returns the version as
    /// well. An id that an instance of another workflow has is refused.
    ///
    /// # Errors
    /// [`StartDeployedError`]; only [`StartDeployedError::Workflows`] is worth another try.
    pub async fn start_deployed(
        &self,
        id: &str,
        name: &str,
        version: Option<u32>,
        input: impl Into<Bytes>,
    ) -> Result<(Started, u32), StartDeployedError> {
        self.start_with(id, name, version, input.into(), 0, Attributes::new()).await
    }

    /// As [`Workflows::start_deployed`]; the instance has `attributes` beside those that its definition declares.
    ///
    /// # Errors
    /// [`StartDeployedError`]; attributes need cluster version 3.
    pub async fn start_deployed_with(
        &self,
        id: &str,
        name: &str,
        version: Option<u32>,
        input: impl Into<Bytes>,
        attributes: Attributes,
    ) -> Result<(Started, u32), StartDeployedError> {
        self.start_with(id, name, version, input.into(), 0, attributes).await
    }

    /// As [`Workflows::start_deployed_with`]; the recorded time of the start is at least `earliest_ms`.
    pub(crate) fn start_with<'a>(
        &'a self,
        id: &'a str,
        name: &'a str,
        version: Option<u32>,
        input: Bytes,
        earliest_ms: i64,
        mut attributes: Attributes,
    ) -> BoxFuture<'a, Result<(Started, u32), StartDeployedError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let bad_input =
                |error: InvalidJson| StartDeployedError::Input { id: id.to_owned(), reason: error.to_string() };
            let parsed = execution::parse(&input).map_err(bad_input)?;

            let not_deployed = || StartDeployedError::NotDeployed { name: name.to_owned(), version };
            let mut definition = self.definition(name, None).await?.ok_or_else(not_deployed)?;
            if let Some(older) = version.filter(|version| *version != definition.version) {
                definition = self.definition(name, Some(older)).await?.ok_or_else(not_deployed)?;
            }

            if let Some(document) = with_attributes(&definition.source) {
                let bad_attribute = |reason| StartDeployedError::Attribute { id: id.to_owned(), reason };
                attributes.extend(search_attributes(&document.value, &parsed).map_err(bad_attribute)?);
            }

            let partition = self.partition_of(id);
            let version = definition.version;
            let at_ms = self.timestamp_ms(partition).await?.max(earliest_ms);
            let start = StartInstance { id: id.to_owned(), definition: name.to_owned(), version, input, at_ms };
            let start = if attributes.is_empty() {
                Operation::Command(Command::StartInstance(start))
            } else {
                Operation::Start { start, attributes }
            };

            let mut reply = self.operate(partition, start.clone()).await?;
            if reply == Reply::NotDeployed {
                let copied = self
                    .operate_all(partition, vec![Operation::Command(Command::CopyDefinition(definition)), start])
                    .await?;
                reply = match copied {
                    Reply::Batch(replies) => match <[Reply; 2]>::try_from(replies) {
                        Ok([refused @ Reply::Refused(_), _]) => refused,
                        Ok([_, started]) => started,
                        Err(replies) => Reply::Batch(replies),
                    },
                    other => other,
                };
            }

            match self.check_existing(id, name, version, reply).await? {
                Reply::Started => Ok((Started::Now, version)),
                Reply::AlreadyStarted { status } => Ok((Started::Before(status), version)),
                Reply::Refused(refusal) => Err(StartDeployedError::Refused { id: id.to_owned(), refusal }),
                other => Err(unexpected_reply(partition, &other).into()),
            }
        })
    }
}

/// Reads a definition if it declares attributes. Most don't, and aren't parsed.
pub(super) fn with_attributes(source: &str) -> Option<Document> {
    let document = source.contains(SEARCH_ATTRIBUTES).then(|| Document::parse(source).ok())??;
    document.value.get(SEARCH_ATTRIBUTES).is_some().then_some(document)
}

pub(super) fn unexpected_reply(partition: u32, reply: &Reply) -> WorkflowsError {
    WorkflowsError::Unexpected { partition, answer: format!("{reply:?}") }
}
