//! The state that all request handlers share.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use axum::http::StatusCode;
use futures::future::BoxFuture;
use tiebeam_api::{AuditEntry, Declaration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::access::adapter::Adapter;
use crate::access::{AccessRole, AuditLog, Gate, HostNames};
use crate::availability::Availability;
use crate::call::Handler;
use crate::chaos_outcomes::CountOutcomes;
use crate::client_gate::ClientGate;
use crate::connections::Connections;
use crate::drain::Drain;
use crate::source::Source;

/// The number of streams that one node serves at once. Further requests get 503.
const WATCHERS_MAX: usize = 64;

/// Adds paths to an OpenAPI description.
pub(crate) type ExtendOpenapi = Arc<dyn Fn(serde_json::Value) -> BoxFuture<'static, serde_json::Value> + Send + Sync>;

/// The node, and what the server itself remembers between requests. Cheap to clone.
#[derive(Clone)]
pub struct ServerState(pub(crate) Arc<Inner>);

/// Behind one pointer, since each request clones the state several times.
pub(crate) struct Inner {
    pub(crate) source: Arc<dyn Source>,
    pub(crate) availability: Availability,
    pub(crate) client_gate: ClientGate,
    pub(crate) chaos_outcomes: Option<CountOutcomes>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) adapters: Vec<Adapter>,
    pub(crate) connections: Connections,
    /// Each stream of events takes a permit.
    watchers: Arc<Semaphore>,
    operations: Arc<[&'static Declaration]>,
    openapi_extensions: Arc<[ExtendOpenapi]>,
    /// The handlers of the operations, by name.
    pub(crate) handlers: BTreeMap<&'static str, Arc<Handler>>,
}

impl fmt::Debug for ServerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerState").finish_non_exhaustive()
    }
}

impl ServerState {
    pub(crate) fn new(
        source: Arc<dyn Source>,
        connections: Connections,
        operations: Arc<[&'static Declaration]>,
        openapi_extensions: Arc<[ExtendOpenapi]>,
        handlers: BTreeMap<&'static str, Arc<Handler>>,
        chaos_outcomes: Option<CountOutcomes>,
        adapters: Vec<Adapter>,
    ) -> Self {
        let mut gate = Gate::new(HostNames::new(source.host_names()), source.access());
        gate.rights = source.rights();
        gate.audit = AuditLog::new(Arc::clone(&source));
        Self(Arc::new(Inner {
            availability: source.availability(),
            client_gate: source.client_gate(),
            source,
            chaos_outcomes,
            gate: Arc::new(gate),
            adapters,
            connections,
            watchers: Arc::new(Semaphore::new(WATCHERS_MAX)),
            operations,
            openapi_extensions,
            handlers,
        }))
    }

    /// Returns the node.
    #[must_use]
    pub fn source(&self) -> &dyn Source {
        &*self.0.source
    }

    /// Returns the description of the served operations in OpenAPI 3.1.
    #[must_use]
    pub fn openapi(&self) -> serde_json::Value {
        tiebeam_api::openapi::describe(self.0.operations.iter().copied())
    }

    /// As [`ServerState::openapi`], with the paths that users' code has at the moment.
    #[doc(hidden)]
    pub fn extended_openapi(&self) -> BoxFuture<'static, serde_json::Value> {
        let mut description = self.openapi();
        let extensions = Arc::clone(&self.0.openapi_extensions);
        Box::pin(async move {
            for extend in extensions.iter() {
                description = extend(description).await;
            }
            description
        })
    }

    /// Returns whether anybody can sign in.
    #[must_use]
    pub fn has_accounts(&self) -> bool {
        self.0.gate.has_accounts()
    }

    /// Checks a token with which somebody signs in from the address `from`.
    ///
    /// # Errors
    /// Returns the status and the reason of the refusal if the token is wrong, or too many from that address were.
    pub fn check_token(&self, token: &str, from: Option<IpAddr>) -> Result<(), (StatusCode, String)> {
        self.0.gate.account(token, from).map(drop).map_err(|refusal| (refusal.status, refusal.reason))
    }

    /// Returns the newest changes and refusals of this node, the newest first. Only an administrator gets the
    /// names of secrets.
    #[must_use]
    pub fn changes(&self, role: Option<AccessRole>) -> Vec<AuditEntry> {
        let changes = self.0.gate.audit.newest();
        match role {
            Some(AccessRole::Administrator) => changes,
            _ => changes.into_iter().map(AuditEntry::without_secret_name).collect(),
        }
    }

    /// Returns a permit to hold while a stream of events is sent; none if the node serves too many streams.
    #[must_use]
    pub fn stream_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0.watchers).try_acquire_owned().ok()
    }

    /// Returns what tells a long request that the server stops.
    #[must_use]
    pub fn drain(&self) -> &Drain {
        self.0.connections.drain()
    }
}
