use std::sync::{Arc, OnceLock};

use axum::http::HeaderValue;
use axum::response::Response;
use futures::future::BoxFuture;
use tiebeam_api::Role;
use tiebeam_api::declared::owner_key;
use tiebeam_api::operation::{InvalidRequest, RequestReader};
use tiebeam_rights::{Action, Permissions, ResourceType};
use tokio::sync::OwnedSemaphorePermit;

use crate::access::Caller;
use crate::keys::guarded::GuardedKeys;
use crate::problem::Problem;
use crate::server_state::ServerState;
use crate::source::Source;

/// The handler of an operation, which reads its own request.
pub(crate) type Handler =
    dyn Fn(Call, &RequestReader<'_>) -> Result<BoxFuture<'static, Response>, InvalidRequest> + Send + Sync;

/// What the handler of an operation knows beside the request: the node, and who asks.
#[derive(Clone, Debug)]
pub struct Call {
    server: ServerState,
    caller: Caller,
    /// The caller's permissions, if only ACLs admit it to the operation.
    by_acls: Option<Permissions>,
    idempotency_key: Option<HeaderValue>,
    pub(crate) last_event_id: Option<HeaderValue>,
    /// The header `Tiebeam-Warning` of the answer.
    pub(crate) warning: Arc<OnceLock<HeaderValue>>,
}

impl Call {
    pub(crate) fn new(
        server: ServerState,
        caller: Caller,
        by_acls: Option<Permissions>,
        idempotency_key: Option<HeaderValue>,
    ) -> Self {
        Self { server, caller, by_acls, idempotency_key, last_event_id: None, warning: Arc::default() }
    }

    /// Returns the header `Last-Event-ID`, with which a client of server-sent events resumes.
    #[must_use]
    pub const fn last_event_id(&self) -> Option<&HeaderValue> {
        self.last_event_id.as_ref()
    }

    /// Points out a possible mistake in a header, for an answer whose body has no place for it. `text` is one line.
    pub fn warn(&self, text: &str) {
        if let Ok(value) = HeaderValue::from_str(text) {
            self.warning.get_or_init(|| value);
        }
    }

    /// Returns the header `Idempotency-Key`, without the quotation marks that its specification asks for.
    ///
    /// # Errors
    /// Returns a [`Problem`] if it isn't UTF-8.
    pub fn idempotency_key(&self) -> Result<Option<&str>, Problem> {
        let Some(header) = &self.idempotency_key else { return Ok(None) };
        let text = str::from_utf8(header.as_bytes()).map_err(|_| Problem::invalid("Idempotency-Key is not UTF-8"))?;
        Ok(Some(text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text)))
    }

    /// Returns the idempotency key of an operation that also takes it as a `parameter`.
    ///
    /// # Errors
    /// Returns a [`Problem`] if the header isn't UTF-8, or differs from the parameter.
    pub fn idempotency_key_or<'a>(&'a self, parameter: Option<&'a str>) -> Result<Option<&'a str>, Problem> {
        match (self.idempotency_key()?, parameter) {
            (Some(header), Some(parameter)) if header != parameter => {
                Err(Problem::invalid("the header Idempotency-Key and the parameter idempotency_key differ"))
            }
            (header, parameter) => Ok(header.or(parameter)),
        }
    }

    /// Returns the node.
    #[must_use]
    pub fn source(&self) -> &dyn Source {
        self.server.source()
    }

    /// Returns the keys and settings as the caller may use them.
    #[must_use]
    pub fn keys(&self) -> GuardedKeys {
        GuardedKeys::new(self.source().keys().kv, self.caller.role()).limited_to(self.by_acls.clone())
    }

    /// Ends an application's ownership of a deleted resource, so that it can't prune a later one of that name.
    #[doc(hidden)]
    pub async fn disown(&self, kind: &str, name: &str) -> Result<(), Problem> {
        let kv = self.source().keys().kv;
        let key = owner_key(kind, name);
        if key.len() <= tiebeam_kv_client::KEY_BYTES_MAX && kv.get(&key).await?.is_some() {
            kv.delete(key).await?;
        }
        Ok(())
    }

    /// Returns whether a list may show the resource `name` to the caller.
    #[must_use]
    pub fn sees(&self, resource: ResourceType, name: &str) -> bool {
        self.by_acls.as_ref().is_none_or(|permissions| permissions.allows(Action::Describe, resource, name))
    }

    /// Returns the caller's permissions if only ACLs admit it to the operation; none if its role does.
    #[must_use]
    pub const fn acls(&self) -> Option<&Permissions> {
        self.by_acls.as_ref()
    }

    /// Returns the answer to a caller who has neither `role` nor an ACL that allows `right`.
    #[must_use]
    pub fn refusal(&self, role: Role, right: &str) -> Problem {
        let lacks_role = self.caller.lacks_role(role);
        Problem::forbidden(format!("{lacks_role} or an ACL that allows {right}, and none that denies it"))
    }

    /// Returns what the server remembers between requests.
    #[must_use]
    pub const fn server(&self) -> &ServerState {
        &self.server
    }

    /// Returns who sent the request.
    #[must_use]
    pub const fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns a permit to hold while a stream of events is sent.
    ///
    /// # Errors
    /// Returns a [`Problem`] if the node serves too many streams.
    pub fn stream_permit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        self.server.stream_permit().ok_or_else(|| Problem::unavailable("too many watchers of this node"))
    }
}
