//! Sends a signal to an instance, and starts that instance in the same commit if it doesn't exist.

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_states::definition::search_attributes;

use super::deploy::{unexpected_reply, with_attributes};
use super::{NewInstance, OperateError, StartDeployedError, Started, Workflows};
use crate::command::{Command, Definition, Refusal, Reply, StartInstance};
use crate::execution::{self, InvalidJson};
use crate::operation::{Operation, SignalWithStart};
use crate::query::Status;
use crate::search::Attributes;

/// Tells code from a deployed definition, which may have the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WorkflowKind {
    /// A function that nodes have registered.
    Code,
    /// The newest version of a definition.
    Deployed,
}

/// A signal that goes with a start.
#[derive(Clone, Debug)]
pub struct StartSignal {
    name: String,
    payload: Bytes,
    idempotency_key: Option<String>,
}

impl StartSignal {
    /// Describes a signal. With a key, it counts once as in [`Workflows::signal_once`].
    #[must_use]
    pub fn new(name: &str, payload: Bytes, idempotency_key: Option<&str>) -> Self {
        Self { name: name.to_owned(), payload, idempotency_key: idempotency_key.map(str::to_owned) }
    }
}

impl Workflows {
    /// As [`Workflows::signal_with_start`], without types. Also returns the newest version of a definition.
    ///
    /// # Errors
    /// [`StartDeployedError`], also for code.
    #[doc(hidden)]
    pub fn signal_with_start_untyped(
        &self,
        kind: WorkflowKind,
        new: NewInstance,
        signal: StartSignal,
    ) -> BoxFuture<'_, Result<(Started, u32), StartDeployedError>> {
        Box::pin(async move {
            let (definition, attributes) = match kind {
                WorkflowKind::Code => {
                    self.log_missing_code(&new.definition);
                    (None, Attributes::new())
                }
                WorkflowKind::Deployed => {
                    let missing = || StartDeployedError::NotDeployed { name: new.definition.clone(), version: None };
                    let definition = self.definition(&new.definition, None).await?.ok_or_else(missing)?;
                    let attributes = declared_attributes(&definition, &new)?;
                    (Some(definition), attributes)
                }
            };

            let partition = self.partition_of(&new.id);
            let version = definition.as_ref().map_or(0, |definition| definition.version);
            let at_ms = self.timestamp_ms(partition).await?;
            let operation = Operation::SignalWithStart(Box::new(SignalWithStart {
                start: StartInstance {
                    id: new.id.clone(),
                    definition: new.definition,
                    version,
                    input: new.input,
                    at_ms,
                },
                attributes,
                message_id: tiebeam_world::random(),
                name: signal.name.clone(),
                payload: signal.payload.clone(),
                key: signal.idempotency_key.clone(),
            }));

            let mut reply = self.operate(partition, operation.clone()).await?;
            if reply == Reply::NotDeployed
                && let Some(definition) = definition
            {
                reply = self.propose(partition, &Command::CopyDefinition(definition)).await?;
                if reply == Reply::Copied {
                    reply = self.operate(partition, operation).await?;
                }
            }

            match reply {
                Reply::Started => Ok((Started::Now, version)),
                Reply::AlreadyStarted { status } => Ok((Started::Before(status), version)),
                Reply::Refused(Refusal::Finished(status)) => {
                    Ok((self.signal_replacement(new.id, status, signal).await?, version))
                }
                Reply::Refused(refusal) => Err(StartDeployedError::Refused { id: new.id, refusal }),
                other => Err(unexpected_reply(partition, &other).into()),
            }
        })
    }

    /// Sends the signal to the replacement of the instance `id`, which has finished with `status`.
    async fn signal_replacement(
        &self,
        id: String,
        status: Status,
        signal: StartSignal,
    ) -> Result<Started, StartDeployedError> {
        match self.send_signal(&id, &signal.name, signal.payload, signal.idempotency_key.as_deref()).await {
            Ok(()) => Ok(Started::Before(status)),
            Err(OperateError::Workflows(error)) => Err(error.into()),
            Err(OperateError::Refused { refusal, .. }) => Err(StartDeployedError::Refused { id, refusal }),
            Err(_) => Err(StartDeployedError::Refused { id, refusal: Refusal::Finished(status) }),
        }
    }
}

/// Returns the attributes that a definition takes from the input.
fn declared_attributes(definition: &Definition, new: &NewInstance) -> Result<Attributes, StartDeployedError> {
    let bad_input = |error: InvalidJson| StartDeployedError::Input { id: new.id.clone(), reason: error.to_string() };
    let input = execution::parse(&new.input).map_err(bad_input)?;
    let Some(document) = with_attributes(&definition.source) else { return Ok(Attributes::new()) };
    search_attributes(&document.value, &input)
        .map_err(|reason| StartDeployedError::Attribute { id: new.id.clone(), reason })
}
