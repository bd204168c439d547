//! What the functions of pages work with.

use std::sync::Arc;

use futures::future::BoxFuture;
use maud::Markup;
use tiebeam_admin::{AccessRole, GuardedKeys, ServerState, Source};
use tiebeam_demo_workflows::Demo;

use crate::history::History;
use crate::report::Report;

/// Finds the problems that a page adds to the first page.
pub(crate) type Problems = Arc<dyn Fn() -> BoxFuture<'static, Vec<Markup>> + Send + Sync>;

/// The node whose pages are rendered, and what the dashboard remembers between requests. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    pub(crate) server: ServerState,
    pub(crate) history: History,
    pub(crate) demo: Demo,
    /// The role of those who get the page.
    pub(crate) role: Option<AccessRole>,
    /// Those of the pages that this role may open.
    pub(crate) problems: Vec<Problems>,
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

    /// Asks the nodes for their state.
    pub(crate) async fn report(&self) -> Report {
        self.history.report(self.source()).await
    }
}
