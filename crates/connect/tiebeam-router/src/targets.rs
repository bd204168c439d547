//! Sends messages to topics, workflows, actors, services, models and webhooks, and decides which failures are
//! worth another attempt.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use serde::de::IgnoredAny;
use tiebeam_admin::Problem;
use tiebeam_api::route::{RouteSpec, RouteTarget};
use tiebeam_durable::{DurableActors, DurableError};
use tiebeam_expressions::value::canonical_bytes;
use tiebeam_gateway::{DeploymentCallError, Gateway};
use tiebeam_http::{RestrictedClient, retry_after};
use tiebeam_kv::settings::Settings;
use tiebeam_models::{ModelErrorKind, Models};
use tiebeam_topics::batch::Record;
use tiebeam_topics::item::ItemId;
use tiebeam_topics::{PublishError, Topics};
use tiebeam_workflow::{StartDeployedError, Started, Workflows};
use tiebeam_world::error_chain;

use crate::rule::Message;

/// The header of requests and of records that holds the idempotency key.
const KEY_HEADER: &str = "idempotency-key";

/// The clients through which a node reaches the targets of routes. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Targets {
    pub(crate) topics: Topics,
    pub(crate) workflows: Workflows,
    pub(crate) actors: DurableActors,
    pub(crate) gateway: Gateway,
    pub(crate) models: Models,
    pub(crate) http: RestrictedClient,
    pub(crate) settings: Settings,
}

/// Describes why a message wasn't delivered.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SendError {
    /// The target is missing or down, and the record isn't the cause. It waits even if others succeed.
    #[error("{0}")]
    Outage(String),
    /// The target or the record may be the cause. The record becomes a dead letter only if others succeed.
    #[error("{0}")]
    Retryable(String),
    /// The target asks for a pause before the next request.
    #[error("{reason}, and asks for a pause of {pause:?}")]
    Throttled { reason: String, pause: Duration },
    /// The record itself is the cause, so it becomes a dead letter at once.
    #[error("{0}")]
    Permanent(String),
}

impl SendError {
    /// Describes the error for the log. It leaves out the reasons that may quote the record.
    pub(crate) fn summary(&self) -> &str {
        match self {
            Self::Outage(reason) | Self::Throttled { reason, .. } => reason,
            Self::Retryable(_) => "the target or the record may be the cause",
            Self::Permanent(_) => "the record is the cause",
        }
    }
}

impl Targets {
    /// Sends messages in order, and returns when the target has confirmed them all.
    pub(crate) async fn send(&self, spec: &RouteSpec, messages: Vec<Message>) -> Result<(), SendError> {
        match &spec.to {
            RouteTarget::Topic(topic) if !messages.is_empty() => self.publish(topic, messages).await,
            RouteTarget::Model { name, topic } => {
                for message in messages {
                    self.publish(topic, vec![self.call_model(name, message).await?]).await?;
                }
                Ok(())
            }
            RouteTarget::Actor(method) => {
                for message in messages {
                    self.call_actor(method, message).await?;
                }
                Ok(())
            }
            _ => {
                for Message { idempotency_key, record, .. } in messages {
                    self.call(spec, idempotency_key, record.value.unwrap_or_default()).await?;
                }
                Ok(())
            }
        }
    }

    async fn publish(&self, topic: &str, messages: Vec<Message>) -> Result<(), SendError> {
        let partitions = self.topics.entry(topic).await.map_err(|error| outage(&error))?.meta.partitions.len() as u32;
        let has_item_ids = self.topics.has_item_ids().await.map_err(|error| outage(&error))?;
        let records = messages.into_iter().map(|Message { idempotency_key, partition, record }| {
            let item = ItemId::derive("copy", &[idempotency_key.as_bytes()]);
            let mut record = with_key_header(record, idempotency_key);
            if has_item_ids {
                item.attach(&mut record);
            }
            // Records without a key would be spread over all partitions, and lose their order.
            (record.key.is_none().then_some(partition % partitions), record)
        });
        let mut records: Vec<_> = records.collect();

        let published = match self.topics.encode_json(topic, &mut records).await {
            Ok(()) => self.topics.publish_all(topic, records).await,
            Err(error) => Err(error),
        };
        match published {
            Ok(_) => Ok(()),
            Err(error @ PublishError::Record { .. }) => Err(permanent(&error)),
            Err(error @ PublishError::Schema { .. }) if !error.is_retryable() => Err(permanent(&error)),
            Err(error) if error.is_retryable() => Err(outage(&error)),
            Err(error) => Err(retryable(&error)),
        }
    }

    /// Returns the message with the model's answer as its value. One without a value deletes its key, and stays so.
    async fn call_model(&self, name: &str, mut message: Message) -> Result<Message, SendError> {
        let Some(request) = message.record.value.take() else { return Ok(message) };
        let answer = self.models.get(name).slow().call_bytes(request).await;
        let failed = |error: tiebeam_models::ModelError| match error.kind() {
            ModelErrorKind::Invalid => permanent(&error),
            _ => retryable(&error),
        };
        message.record.value = Some(answer.map_err(failed)?);
        Ok(message)
    }

    async fn call_actor(
        &self,
        target: &str,
        Message { idempotency_key, record, .. }: Message,
    ) -> Result<(), SendError> {
        let (kind, rest) = target.split_once('/').unwrap_or_default();
        let own_key = record.key.as_deref().and_then(|key| str::from_utf8(key).ok()).map(|key| (key, rest));
        let no_key =
            || SendError::Permanent("the record has no text as its key, which would name the actor".to_owned());
        let (key, method) = rest.rsplit_once('/').or(own_key).ok_or_else(no_key)?;

        let call = self.actors.call(kind, key, method, record.value.as_deref().unwrap_or_default());
        match call.idempotency_key(idempotency_key).await {
            Ok(_) => Ok(()),
            Err(DurableError::Refused(error)) => {
                Err(SendError::Permanent(format!("{method} returned the error {error}")))
            }
            Err(error @ (DurableError::Failed(_) | DurableError::Invalid(_) | DurableError::KeyReused(_))) => {
                Err(permanent(&error))
            }
            Err(error) => Err(retryable(&error)),
        }
    }

    /// Sends one message to a workflow, a service or a webhook.
    async fn call(&self, spec: &RouteSpec, key: String, body: Bytes) -> Result<(), SendError> {
        match &spec.to {
            RouteTarget::Workflow(name) => match self.workflows.start_deployed(&key, name, None, body.clone()).await {
                Ok((started, _)) => self.check_input(spec, started, &key, &body).await,
                Err(error @ StartDeployedError::NotDeployed { .. }) => Err(retryable(&error)),
                Err(error) => Err(if error.is_retryable() { outage(&error) } else { permanent(&error) }),
            },
            RouteTarget::WorkflowCode(name) => match self.workflows.start(&key, name, body.clone()).await {
                Ok(started) => self.check_input(spec, started, &key, &body).await,
                Err(error) => Err(if error.is_retryable() { outage(&error) } else { permanent(&error) }),
            },
            RouteTarget::Service(service) => {
                let (name, path) = service.split_once('/').unwrap_or((service, ""));
                let headers = self.headers(spec, &key, &body).await?;
                let mut request = Request::post(format!("/{path}")).body(body).map_err(|error| permanent(&error))?;
                *request.headers_mut() = headers;

                match self.gateway.client(name).timeout(spec.timeout.duration()).request(request).await {
                    Ok(response) => check_status(&spec.to, &response),
                    Err(error @ (DeploymentCallError::Unknown { .. } | DeploymentCallError::NoInstance { .. })) => {
                        Err(outage(&error))
                    }
                    Err(error @ (DeploymentCallError::Invalid { .. } | DeploymentCallError::TooLarge { .. })) => {
                        Err(permanent(&error))
                    }
                    Err(error) => Err(retryable(&error)),
                }
            }
            RouteTarget::Webhook(url) => {
                let url = url.parse::<http::Uri>().map_err(|error| permanent(&error))?;
                let headers = self.headers(spec, &key, &body).await?;
                match self.http.post_webhook(url, headers, body, spec.timeout.duration()).await {
                    Ok(response) => check_status(&spec.to, &response),
                    Err(error) if error.is_unsent() => Err(outage(&error)),
                    Err(error) => Err(retryable(&error)),
                }
            }
            other => Err(SendError::Retryable(format!("this node can't send to {other}"))),
        }
    }

    /// Refuses a record whose `workflow_id` names the instance of another record, since nobody would handle it.
    async fn check_input(&self, spec: &RouteSpec, started: Started, id: &str, input: &Bytes) -> Result<(), SendError> {
        if started == Started::Now || spec.workflow_id.is_none() {
            return Ok(());
        }

        let existing = self.workflows.details(id).await.map_err(|error| outage(&error))?;
        if existing.is_some_and(|existing| existing.has_history && !is_same_input(&existing.input, input)) {
            return Err(SendError::Permanent(format!("workflow {id} exists already, and has another input")));
        }
        Ok(())
    }

    async fn headers(&self, spec: &RouteSpec, key: &str, body: &Bytes) -> Result<HeaderMap, SendError> {
        let is_json = serde_json::from_slice::<IgnoredAny>(body).is_ok();
        let media_type = if is_json { "application/json" } else { "application/octet-stream" };
        let own = [("content-type", media_type), (KEY_HEADER, key)];
        let name_of = |name: &str| HeaderName::try_from(name).map_err(|error| retryable(&error));

        let mut headers = HeaderMap::new();
        for (name, value) in own.into_iter().chain(spec.headers.iter().map(|(name, value)| (&**name, &**value))) {
            headers.insert(name_of(name)?, HeaderValue::try_from(value).map_err(|error| retryable(&error))?);
        }
        for (name, path) in &spec.secrets {
            // A missing secret is no fault of the record.
            let value = self.secret(path).await.map_err(|problem| SendError::Outage(problem.to_string()))?;
            headers.insert(name_of(name)?, value);
        }
        Ok(headers)
    }

    /// Reads a secret for each request, so that a new value is used at once. No error quotes the value.
    pub(crate) async fn secret(&self, path: &str) -> Result<HeaderValue, Problem> {
        let secret = self.settings.secret(path).await?;
        let mut value = HeaderValue::try_from(secret.trimmed())
            .map_err(|_| Problem::invalid(format!("the setting {path} contains a control character")))?;
        value.set_sensitive(true);
        Ok(value)
    }
}

/// Blanks and the order of fields don't count in JSON.
fn is_same_input(one: &[u8], other: &[u8]) -> bool {
    one == other || canonical_bytes(one) == canonical_bytes(other)
}

/// Returns the record for a target topic, which gives it a new timestamp.
fn with_key_header(mut record: Record, key: String) -> Record {
    record.headers.retain(|header| header.key != KEY_HEADER);
    Record { timestamp_ms: -1, ..record }.with_header(KEY_HEADER, key)
}

/// Statuses about the address, the credentials or the load say nothing about the record. A receiver answers 409 while
/// an earlier attempt with the same key is in progress (draft-ietf-httpapi-idempotency-key-header).
fn check_status<B>(target: &RouteTarget, response: &Response<B>) -> Result<(), SendError> {
    let status = response.status();
    let reason = || format!("{target} answered {status}");
    if let Some(pause) = retry_after(response) {
        return Err(SendError::Throttled { reason: reason(), pause });
    }

    match status.as_u16() {
        200..300 => Ok(()),
        300..400 => Err(SendError::Retryable(format!("{}, and redirects aren't followed", reason()))),
        429 | 503 => Err(SendError::Outage(reason())),
        401..=405 | 407..=409 | 425 => Err(SendError::Retryable(reason())),
        400..500 => Err(SendError::Permanent(reason())),
        _ => Err(SendError::Retryable(reason())),
    }
}

fn outage(error: &dyn Error) -> SendError {
    SendError::Outage(error_chain(error))
}

fn retryable(error: &dyn Error) -> SendError {
    SendError::Retryable(error_chain(error))
}

fn permanent(error: &dyn Error) -> SendError {
    SendError::Permanent(error_chain(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_that_differ_in_a_late_digit_are_not_the_same() {
        let first = br#"{"id":1,"wei":25000000000000000001}"#;
        assert!(is_same_input(first, br#"{"wei": 25000000000000000001, "id": 1}"#));
        assert!(!is_same_input(first, br#"{"id":1,"wei":25000000000000000900}"#));
    }

    /// Fails if an expired token or a moved endpoint would turn all records into dead letters.
    #[test]
    fn only_statuses_about_the_record_are_permanent() {
        let target = RouteTarget::Webhook("https://a.example/key".into());
        let check = |status| check_status(&target, &Response::builder().status(status).body(()).unwrap());
        assert_eq!([check(200), check(204)], [Ok(()), Ok(())]);
        assert_eq!(check(400), Err(SendError::Permanent("webhook https://a.example answered 400 Bad Request".into())));
        for status in [410, 413, 415, 422] {
            assert!(matches!(check(status), Err(SendError::Permanent(_))), "{status}");
        }
        for status in [429, 503] {
            assert!(matches!(check(status), Err(SendError::Outage(_))), "{status}");
        }
        for status in [307, 401, 403, 404, 405, 407, 408, 409, 425, 500, 502] {
            assert!(matches!(check(status), Err(SendError::Retryable(_))), "{status}");
        }
    }

    #[test]
    fn retry_after_counts_with_the_statuses_of_overload() {
        let target = RouteTarget::Service("mail".into());
        let pause = |status: u16| {
            let response = Response::builder().status(status).header("retry-after", "30").body(()).unwrap();
            let Err(SendError::Throttled { pause, .. }) = check_status(&target, &response) else { return None };
            Some(pause.as_secs())
        };
        assert_eq!([429, 503, 202, 413].map(pause), [Some(30), Some(30), None, None]);
    }
}
