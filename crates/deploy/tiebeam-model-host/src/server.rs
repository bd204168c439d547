//! Answers the requests of other nodes, and of this one, about models.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use serde::Serialize;
use tiebeam_cluster::{Cluster, Service};
use tiebeam_models::protocol::{self, Message, POLL_INTERVAL, PartHead, Reply};
use tiebeam_models::{ModelError, ModelErrorKind};
use tiebeam_world::now;

use crate::control::{Control, Report};
use crate::coordinator::Coordinator;
use crate::supervisor::Local;

/// A connection carries few requests above this size, so such a call gets its first reply soon.
const LONG_BYTES: usize = 31 * 1024;
const LONG_WAIT: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) coordinator: Coordinator,
    /// None if the node loads no models.
    pub(crate) local: Option<Local>,
}

/// A node without replicas was asked to do something with one.
#[derive(Debug, thiserror::Error)]
#[error("this node loads no models")]
struct LoadsNoModels;

impl Server {
    pub(crate) fn serve_on(self, cluster: &Cluster) {
        let server = Arc::new(self);
        cluster.serve(Service::MODELS, Arc::new(move |_, request| Arc::clone(&server).answer(request).boxed()));
    }

    async fn answer(self: Arc<Self>, request: Bytes) -> Result<Bytes, String> {
        if let Ok((message, body)) = protocol::decode(&request) {
            return Ok(self.call(message, body).await);
        }
        let (control, _) = protocol::decode(&request).map_err(|error| format!("request can't be read: {error}"))?;
        Box::pin(self.control(control)).await.map_err(|error| error.to_string())
    }

    async fn call(&self, message: Message, body: Bytes) -> Bytes {
        match (message, &self.local) {
            (Message::Locate { model, priority, is_refresh: true }, _) => {
                reply(&self.coordinator.refresh(&model, priority).boxed().await)
            }
            (Message::Locate { model, priority, .. }, _) => {
                reply(&self.coordinator.locate(&model, priority, now()).boxed().await)
            }
            (Message::Call(head), Some(local)) => {
                let id = head.id;
                let wait = if body.len() > LONG_BYTES { LONG_WAIT } else { POLL_INTERVAL };
                local.calls.begin(head, body);
                part(local, local.calls.next(id, wait).await)
            }
            (Message::Next(id), Some(local)) => part(local, local.calls.next(id, POLL_INTERVAL).await),
            (Message::Close(id), local) => {
                if let Some(local) = local {
                    local.calls.close(id);
                }
                reply(&Ok(()))
            }
            (_, None) => reply(&Ok(PartHead::Absent)),
        }
    }

    async fn control(&self, control: Control) -> Result<Bytes, LoadsNoModels> {
        let local = || self.local.as_ref().filter(|local| local.is_running()).ok_or(LoadsNoModels);
        match control {
            Control::Try { declaration, is_first } => {
                if is_first {
                    self.coordinator.forget_failures(&declaration).await;
                }
                return Ok(reply(&self.coordinator.load_on_trial(&declaration).await));
            }
            Control::Report => return Ok(reply(&Ok(local().ok().map(report)))),
            Control::Resolve(spec) => {
                let resolved = local()?.life_cycle.files.hub.resolve(&spec).await;
                return Ok(reply(&resolved.map_err(|reason| ModelErrorKind::Invalid.because(reason))));
            }
            Control::Load { declaration, priority, is_trial } => {
                let local = local()?;
                if let Some(owner) = local.replicas.add(declaration, priority, is_trial) {
                    local.start(owner);
                }
            }
            Control::Unload { model, build } => {
                tracing::debug!(%model, ?build, "replicas drain, as the coordinator or an operation has asked");
                local()?.replicas.drain(|declaration| {
                    declaration.spec.name == model && build.as_ref().is_none_or(|build| *build == declaration.build)
                });
            }
            Control::Forget(model) => local()?.replicas.forget_failures(&model),
        }

        Ok(reply(&Ok(())))
    }
}

pub(crate) fn report(local: &Local) -> Report {
    let report = local.replicas.report(&local.life_cycle.context.name, local.life_cycle.budget_bytes());
    Report { attributes: Some(local.life_cycle.attributes.clone()), ..report }
}

fn reply<A: Serialize>(reply: &Result<A, ModelError>) -> Bytes {
    protocol::encode(reply, b"")
}

fn part(local: &Local, part: Reply<PartHead>) -> Bytes {
    match part {
        Ok((head, body)) => protocol::encode(&Ok::<_, ModelError>(head), &body),
        Err(error) => protocol::encode_error(&error, local.life_cycle.context.cluster.version()),
    }
}
