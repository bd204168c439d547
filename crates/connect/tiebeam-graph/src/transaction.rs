//! One attempt of a transaction.

use std::fmt;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::error::GraphError;
use crate::limits::{RESULT_BYTES_MAX, ROWS_MAX};
use crate::query::Query;
use crate::rows::row_to_json;

/// An open transaction, for the code that [`Graph::transaction`](crate::Graph::transaction) runs.
///
/// After a statement has failed or was dropped, all further ones and the commit fail too.
#[derive(Clone)]
pub struct Transaction(Arc<Mutex<Result<neo4rs::Txn, GraphError>>>);

impl Transaction {
    pub(crate) fn new(open: neo4rs::Txn) -> Self {
        Self(Arc::new(Mutex::new(Ok(open))))
    }

    /// Runs a statement and returns its rows, as [`Graph::query`](crate::Graph::query) does.
    ///
    /// # Errors
    /// [`GraphError`]. Return it, so that a transient one repeats the transaction.
    pub async fn query<T: DeserializeOwned>(&self, query: impl Into<Query>) -> Result<Vec<T>, GraphError> {
        let query = query.into();
        self.step(|mut open| async move {
            let rows = Box::pin(fetch(&mut open, &query)).await?;
            let decoded = rows.into_iter().enumerate().map(|(index, row)| {
                let invalid = |error| GraphError::Invalid(format!("row {} doesn't fit its type: {error}", index + 1));
                serde_path_to_error::deserialize(row).map_err(invalid)
            });
            Ok((open, decoded.collect::<Result<_, _>>()?))
        })
        .await
    }

    /// Runs a statement and discards its rows.
    ///
    /// # Errors
    /// As [`Transaction::query`].
    pub async fn run(&self, query: impl Into<Query>) -> Result<(), GraphError> {
        let query = query.into();
        self.step(|mut open| async move {
            Box::pin(open.run(query.to_driver()?)).await.map_err(GraphError::of_driver)?;
            Ok((open, ()))
        })
        .await
    }

    /// Takes the driver's transaction for the commit, or returns the error that has ended it.
    pub(crate) async fn end(&self) -> Result<neo4rs::Txn, GraphError> {
        let ended = GraphError::Invalid("transaction has ended".to_owned());
        std::mem::replace(&mut *self.0.lock().await, Err(ended))
    }

    async fn step<T, F>(&self, work: impl FnOnce(neo4rs::Txn) -> F) -> Result<T, GraphError>
    where
        F: Future<Output = Result<(neo4rs::Txn, T), GraphError>>,
    {
        let mut state = self.0.lock().await;
        let dropped = GraphError::Aborted("a statement of the transaction was dropped before its end".to_owned());
        let result = async { work(std::mem::replace(&mut *state, Err(dropped))?).await }.await;
        let (open, value) = result.inspect_err(|error| *state = Err(error.clone()))?;
        *state = Ok(open);
        Ok(value)
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}

async fn fetch(open: &mut neo4rs::Txn, query: &Query) -> Result<Vec<Value>, GraphError> {
    let mut stream = open.execute(query.to_driver()?).await.map_err(GraphError::of_driver)?;

    let mut rows = Vec::new();
    let mut bytes = 0;
    while let Some(row) = stream.next(&mut *open).await.map_err(GraphError::of_driver)? {
        let row = row_to_json(&row)?;
        bytes += row.to_string().len();
        if rows.len() == ROWS_MAX {
            return Err(GraphError::ResultTooLarge { limit: ROWS_MAX, unit: "rows" });
        }
        if bytes > RESULT_BYTES_MAX {
            return Err(GraphError::ResultTooLarge { limit: RESULT_BYTES_MAX, unit: "bytes" });
        }
        rows.push(row);
    }
    Ok(rows)
}
