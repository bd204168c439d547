//! The handle through which code uses one database.

use std::fmt;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use serde::de::DeserializeOwned;
use tiebeam_world::lock;

use crate::error::GraphError;
use crate::pool::{UnknownCommit, Work};
use crate::pools::Pools;
use crate::query::Query;
use crate::transaction::Transaction;

/// A named graph database. Cheap to clone, and to keep in an actor or in the context of a workflow.
///
/// Each call is one transaction within the database's `timeout`. It is repeated after a deadlock and after a connection
/// has broken before the commit. Dropping a call rolls it back, unless its commit was sent.
///
/// ```no_run
/// # mod tiebeam { pub use tiebeam_graph as graph; }
/// # async fn example(graph: tiebeam_graph::Graph) -> Result<(), tiebeam_graph::GraphError> {
/// #[derive(serde::Deserialize)]
/// struct Route { to: String, flights: u64 }
///
/// let statement = "MATCH (:Airport {code: $from})-[r:ROUTE]->(b) RETURN b.code AS to, r.flights AS flights";
/// let routes: Vec<Route> = graph.query(tiebeam::graph::Query::new(statement).param("from", "JFK")).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Graph {
    pools: Arc<Pools>,
    name: Arc<str>,
    unknown: UnknownCommit,
}

impl Graph {
    pub(crate) fn new(pools: Arc<Pools>, name: &str) -> Self {
        Self { pools, name: name.into(), unknown: UnknownCommit::Report }
    }

    /// Returns a handle that also repeats a transaction whose commit wasn't confirmed. Use it for reads, and for writes
    /// that may take effect twice.
    #[must_use]
    pub fn idempotent(&self) -> Self {
        Self { unknown: UnknownCommit::Repeat, ..self.clone() }
    }

    /// Runs a statement and returns its rows. Each is an object with a field for each column, so `T` is a struct or
    /// `serde_json::Value`. A field may be a [`Node`](crate::Node), [`Relation`](crate::Relation) or
    /// [`Path`](crate::Path).
    ///
    /// # Errors
    /// [`GraphError`]. A result that is too large or doesn't fit `T` rolls the statement back.
    pub async fn query<T: DeserializeOwned + Send>(&self, query: impl Into<Query>) -> Result<Vec<T>, GraphError> {
        let query = &query.into();
        self.transaction(|transaction| async move { transaction.query(query.clone()).await }).await
    }

    /// Runs a statement and discards its rows.
    ///
    /// # Errors
    /// [`GraphError`].
    pub async fn run(&self, query: impl Into<Query>) -> Result<(), GraphError> {
        let query = &query.into();
        self.transaction(|transaction| async move { transaction.run(query.clone()).await }).await
    }

    /// Runs `work` in a transaction, and commits if it returns `Ok`. It may run several times, so it should have no
    /// other effects.
    ///
    /// # Errors
    /// The error of `work`, such as [`GraphError::Aborted`], or that of the database.
    pub async fn transaction<T: Send, F>(&self, work: impl Fn(Transaction) -> F + Sync) -> Result<T, GraphError>
    where
        F: Future<Output = Result<T, GraphError>> + Send,
    {
        let result = Mutex::new(None);
        self.call(&|transaction| work(transaction).map_ok(|value| *lock(&result) = Some(value)).boxed()).await?;
        Ok(lock(&result).take().expect("only work that has returned a value is committed"))
    }

    /// Checks that the database accepts a transaction.
    ///
    /// # Errors
    /// [`GraphError`].
    pub async fn ping(&self) -> Result<(), GraphError> {
        self.idempotent().run("RETURN 1").await
    }

    fn call<'a>(&'a self, work: &'a Work<'a>) -> BoxFuture<'a, Result<(), GraphError>> {
        Box::pin(async move { self.pools.get(&self.name).await?.call(work, self.unknown).await })
    }
}

impl fmt::Debug for Graph {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Graph").field(&self.name).finish()
    }
}
