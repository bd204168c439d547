//! What the functions of pages work with.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use tiebeam_admin::{AccessRole, Caller, GuardedKeys, ServerState, Source};
use tiebeam_api::operation::Bytes;
use tiebeam_api::operation::format::Json;
use tiebeam_api::operations::QueryMetric;
use tiebeam_api::{Operation, Role};
use tiebeam_world::lock;

use crate::history::History;
use crate::page::Pages;
use crate::page_error::PageError;
use crate::report::Report;

/// How long a page waits for data that it can do without.
pub(crate) const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The node whose pages are rendered, and what the dashboard remembers between requests. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    pub(crate) server: ServerState,
    pub(crate) history: History,
    pub(crate) pages: Arc<Pages>,
    /// The warnings of the operations since the last rendering, such as that a list is incomplete.
    pub(crate) warnings: Arc<Mutex<Vec<String>>>,
    /// The sender of a form, or the first of those who share a rendering.
    pub(crate) caller: Caller,
    /// The role of those who get the page.
    pub(crate) role: Option<AccessRole>,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context").finish_non_exhaustive()
    }
}

impl Context {
    /// Returns the node.
    #[must_use]
    pub fn source(&self) -> &dyn Source {
        self.server.source()
    }

    /// Returns the keys and settings as those who get the page may use them.
    #[must_use]
    pub fn keys(&self) -> GuardedKeys {
        GuardedKeys::new(self.source().keys().kv, self.role)
    }

    /// Returns whether those who get the page have the role `needed`.
    #[must_use]
    pub fn has_role(&self, needed: Role) -> bool {
        self.role.map_or(Role::Public, AccessRole::to_role) >= needed
    }

    /// Runs an admin operation with the user's role, and returns the body of its answer. The page shows its warning.
    pub fn run<O: Operation>(&self, operation: O) -> BoxFuture<'_, Result<Bytes, PageError>> {
        let answer = operation.to_request().map(|request| self.server.dispatch(&self.caller, O::DECLARATION, request));
        Box::pin(async move {
            let answer = answer.map_err(|error| PageError::Invalid(error.to_string()))?;
            let (body, warning) = answer.await?;
            lock(&self.warnings).extend(warning);
            Ok::<_, PageError>(body)
        })
    }

    /// As [`Context::run`], and decodes the answer.
    pub fn ask<O, T>(&self, operation: O) -> BoxFuture<'_, Result<T, PageError>>
    where
        O: Operation<Answer = Json<T>>,
        T: DeserializeOwned + 'static,
    {
        let answer = self.run(operation);
        Box::pin(async move { serde_json::from_slice(&answer.await?).map_err(|error| PageError::unavailable(&error)) })
    }

    /// Returns the increase per second of a counter in the last minute, by the values of `label`; empty if unknown.
    pub async fn rates(&self, counter: &str, label: &str) -> BTreeMap<String, f64> {
        self.latest(QueryMetric::new(counter).function("rate"), label).await
    }

    /// Returns the newest results of a query, by the values of `label`; empty if unknown.
    pub async fn latest(&self, query: QueryMetric, label: &str) -> BTreeMap<String, f64> {
        let Ok(Ok(result)) = tiebeam_world::timeout(OPTIONAL_TIMEOUT, self.ask(query.by(label))).await else {
            return BTreeMap::new();
        };
        result.series.iter().filter_map(|series| Some((series.labels.get(label)?.clone(), series.latest()?))).collect()
    }

    /// Asks the nodes for their state.
    pub async fn report(&self) -> Report {
        self.history.report(self.source()).await
    }

    /// Returns the last minutes of the cluster. Each [`report`](Self::report) adds to them.
    #[must_use]
    pub const fn history(&self) -> &History {
        &self.history
    }
}
