//! Typed tables on top of the key store, with indexes, transactions, watches and in-memory mirrors.
//!
//! Tables do what Mnesia does for Erlang, but a network partition can't split them: rows are as linearizable as all
//! keys. A row is stored as JSON under `tables/NAME/rows/KEY`, so fields can be added later and `tiebeam kv` can show
//! it. Each index entry is a key of its own that changes in the same transaction.
//!
//! ```no_run
//! # mod tiebeam { pub use tiebeam_kv_client as kv; }
//! use serde::{Deserialize, Serialize};
//! use tiebeam::kv::{Kv, table::{Row, TableError}};
//!
//! #[derive(Serialize, Deserialize)]
//! struct Account { id: String, city: String, cents: i64 }
//!
//! impl Row for Account {
//!     const TABLE: &'static str = "accounts";
//!     fn key(&self) -> String { self.id.clone() }
//!     fn indexes(&self) -> Vec<(&'static str, String)> { vec![("city", self.city.clone())] }
//! }
//!
//! async fn move_one(kv: &Kv) -> Result<(), TableError> {
//!     kv.transaction(|rows| Box::pin(async move {
//!         let accounts = (rows.read::<Account>("a").await?, rows.read::<Account>("b").await?);
//!         if let (Some(mut from), Some(mut to)) = accounts {
//!             from.cents -= 1;
//!             to.cents += 1;
//!             rows.write(&from).await?;
//!             rows.write(&to).await?;
//!         }
//!         Ok(())
//!     })).await?;
//!     for account in kv.table::<Account>().find("city", "Ulm").await? {
//!         println!("{}: {}", account.id, account.cents);
//!     }
//!     Ok(())
//! }
//! ```

mod mirror;
mod transaction;

use std::fmt;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::mirror::Mirror;
use self::transaction::RetryBackoff;
pub use self::transaction::Transaction;
use crate::client::{Kv, KvError, Watch};
use crate::txn::{Keys, Pair, Revision};

/// A row of a table.
pub trait Row: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The table's name.
    const TABLE: &'static str;

    /// Returns the row's key within the table.
    fn key(&self) -> String;

    /// Returns the values by which [`Table::find`] finds this row, each with the name of its index. Several rows may
    /// have the same value.
    fn indexes(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }
}

/// Errors of operations on tables.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// The key store failed or a limit was exceeded. A transaction may have been applied unless [`KvError`] says
    /// otherwise.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// The key's value is not a row of this table.
    #[error("value of key {key:?} is not a row of its table")]
    Row {
        /// The key under which the row is stored.
        key: String,
        /// What JSON reports about the row. Its text may quote a value.
        #[source]
        source: serde_json::Error,
    },
    /// Other transactions changed the same rows each time this one was tried. Nothing was changed.
    #[error("transaction failed {0} times because others changed the same rows")]
    Overtaken(u32),
}

impl TableError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Kv(error) => error.is_retryable(),
            Self::Overtaken(_) => true,
            _ => false,
        }
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        match self {
            Self::Kv(error) => error.may_have_been_done(),
            _ => false,
        }
    }
}

/// A table of the key store. Cheap to clone.
pub struct Table<R> {
    kv: Kv,
    row: PhantomData<fn() -> R>,
}

impl<R> Clone for Table<R> {
    fn clone(&self) -> Self {
        Self { kv: self.kv.clone(), row: PhantomData }
    }
}

impl<R: Row> fmt::Debug for Table<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table").field("name", &R::TABLE).finish_non_exhaustive()
    }
}

/// A change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange<R> {
    /// The row's key.
    pub key: String,
    /// The new row, or none if it was deleted.
    pub row: Option<R>,
}

/// Receives the changes of a table's rows.
pub struct TableWatch<R> {
    watch: Watch,
    row: PhantomData<fn() -> R>,
}

/// The former name of [`TableWatch`].
#[doc(hidden)]
#[deprecated = "renamed to `TableWatch`"]
pub type Changed<R> = TableWatch<R>;

impl Kv {
    /// Returns the table of `R`. Tables exist without being created.
    #[must_use]
    pub fn table<R: Row>(&self) -> Table<R> {
        Table { kv: self.clone(), row: PhantomData }
    }
}

impl<R: Row> Table<R> {
    /// Returns the row of `key`, if it exists. The read is linearizable.
    ///
    /// # Errors
    /// Returns [`TableError`].
    pub async fn read(&self, key: &str) -> Result<Option<R>, TableError> {
        self.kv.get(&row_key::<R>(key)).await?.as_ref().map(decode_row).transpose()
    }

    /// Writes `row`, and replaces the row with the same key.
    ///
    /// # Errors
    /// Returns [`TableError`].
    pub async fn write(&self, row: &R) -> Result<(), TableError> {
        let mut retries = RetryBackoff::default();
        loop {
            let mut rows = self.kv.begin_transaction();
            rows.write(row).await?;
            if rows.commit().await?.is_some() {
                return Ok(());
            }
            retries.wait().await?;
        }
    }

    /// Deletes the row of `key`. Returns whether it existed.
    ///
    /// # Errors
    /// Returns [`TableError`].
    pub async fn delete(&self, key: &str) -> Result<bool, TableError> {
        let mut retries = RetryBackoff::default();
        loop {
            let mut rows = self.kv.begin_transaction();
            let existed = rows.delete::<R>(key).await?;
            if rows.commit().await?.is_some() {
                return Ok(existed);
            }
            retries.wait().await?;
        }
    }

    /// Returns the rows whose keys begin with `prefix`, in order of key and as they were at one revision. An empty
    /// prefix returns all rows.
    ///
    /// # Errors
    /// Returns [`TableError`].
    pub async fn list(&self, prefix: &str) -> Result<Vec<R>, TableError> {
        self.kv.snapshot(&Keys::Prefix(row_key::<R>(prefix))).await?.pairs.iter().map(decode_row).collect()
    }

    /// Returns the rows that have `value` in `index`, in order of key. A row that changes in the meantime is included
    /// if it has the value when it is read.
    ///
    /// # Errors
    /// Returns [`TableError`].
    pub async fn find(&self, index: &str, value: &str) -> Result<Vec<R>, TableError> {
        let mut found = Vec::new();
        for entry in self.kv.list(&index_key::<R>(index, value, "")).await? {
            let key = String::from_utf8_lossy(&entry.value);
            let row = self.read(&key).await?;
            found.extend(row.filter(|row| row.indexes().iter().any(|(name, has)| *name == index && has == value)));
        }
        Ok(found)
    }

    /// Watches all rows from now on.
    ///
    /// # Errors
    /// Returns [`TableError`].
    pub async fn watch(&self) -> Result<TableWatch<R>, TableError> {
        self.watch_after(None).await
    }

    async fn watch_after(&self, after: Option<Revision>) -> Result<TableWatch<R>, TableError> {
        Ok(TableWatch { watch: self.kv.watch(row_keys::<R>(), after).await?, row: PhantomData })
    }
}

impl<R: Row> TableWatch<R> {
    /// Waits for the next change, and returns all rows that changed in the same transaction. Cancel safe.
    ///
    /// # Errors
    /// Returns [`KvError::Compacted`] if changes were dropped before they could be read, as [`Watch::next`] does, or
    /// [`TableError::Row`].
    pub async fn next(&mut self) -> Result<Vec<RowChange<R>>, TableError> {
        let changes = self.watch.next().await?.changes;
        let changed = |change: crate::Change| {
            let row = change.value.map(|value| decode(&change.key, &value)).transpose()?;
            Ok(RowChange { key: parse_row_key::<R>(&change.key), row })
        };
        changes.into_iter().map(changed).collect()
    }
}

impl<R: Row> fmt::Debug for TableWatch<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableWatch").field("table", &R::TABLE).finish_non_exhaustive()
    }
}

fn decode_row<R: Row>(pair: &Pair) -> Result<R, TableError> {
    decode(&pair.key, &pair.value)
}

fn decode<R: Row>(key: &str, value: &[u8]) -> Result<R, TableError> {
    serde_json::from_slice(value).map_err(|source| TableError::Row { key: key.to_owned(), source })
}

pub(crate) fn row_keys<R: Row>() -> Keys {
    Keys::Prefix(row_key::<R>(""))
}

pub(crate) fn row_key<R: Row>(key: &str) -> String {
    format!("tables/{}/rows/{}", R::TABLE, escape(key))
}

/// Returns the key within its table of the row that is stored under `key`.
pub(crate) fn parse_row_key<R: Row>(key: &str) -> String {
    unescape(key.strip_prefix(&row_key::<R>("")).unwrap_or_default())
}

fn index_key<R: Row>(index: &str, value: &str, key: &str) -> String {
    format!("tables/{}/by/{index}/{}/{}", R::TABLE, escape(value), escape(key))
}

/// Escapes slashes in a part of a key, so that no value can run into the part that follows.
fn escape(text: &str) -> String {
    text.replace('%', "%25").replace('/', "%2F")
}

fn unescape(text: &str) -> String {
    text.replace("%2F", "/").replace("%25", "%")
}
