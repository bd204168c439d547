//! The client of the key store: [`Kv`].
//!
//! Each write is a transaction, and takes the way of [`Kv::txn`]:
//!
//! 1. The transaction gets an id: the client's session, and a sequence number (`client/session.rs`).
//! 2. The log's [`Client`] proposes it to the leader of the store's group, and repeats it until there is an answer.
//! 3. The store remembers the outcome under that id. So a repetition gets the same outcome, and changes nothing.
//!
//! Reads don't enter the log. The leader answers linearizable ones after a majority has confirmed that it leads, and
//! any replica answers stale ones. The files in `client/` build leases, watches and locks on these operations.

mod change_feed;
mod epoch;
mod lease;
mod lock;
mod poll;
mod put;
mod recipes;
mod reserved;
mod session;
mod snapshot;
mod watch;

use std::borrow::Cow;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_log::{COMMAND_BYTES_MAX, Client, ClientError, Route};
use tiebeam_metrics::Scrape;
use tiebeam_wire::codec::DecodeError;

use self::change_feed::ChangeFeed;
pub use self::lease::Lease;
pub use self::lock::HeldLock;
pub use self::put::{Put, PutValue};
use self::session::{NoRequestId, PendingRequest, Session};
pub use self::watch::Watch;
use crate::epoch::Epoch;
use crate::message::{Command, CommandReply, Query, QueryReply, decode, encode};
use crate::settings::state::LiveState;
use crate::txn::{InvalidTxn, Keys, Op, Pair, Revision, Txn, TxnReply};

/// How long an operation tries to reach the store before it fails. A failover takes less time.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The number of pairs in one page of a list.
const LIST_PAGE_PAIRS: u32 = 500;

/// Errors of operations on keys.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KvError {
    /// The store could not be reached in time. A transaction may still be applied.
    #[error("key store can't be reached")]
    Unreachable(#[source] ClientError),
    /// A read has a key or prefix that is too large to be sent.
    #[error(transparent)]
    TooLarge(ClientError),
    /// The transaction exceeds a limit. Nothing was changed.
    #[error("transaction is not valid")]
    Invalid(#[from] InvalidTxn),
    /// The store refused the operation. Nothing was changed.
    #[error("key store refused the request: {0}")]
    Refused(String),
    /// The store dropped this client's session before the transaction was answered, so the outcome is unknown. That
    /// happens only after 10,000 other clients have used the store in the meantime.
    #[error("session of this client has expired; the transaction may have been applied")]
    Forgotten,
    /// The store's answer can't be decoded.
    #[error("answer of the key store can't be decoded")]
    Answer(#[from] DecodeError),
    /// The changes that a watch needs were compacted.
    #[error("changes before revision {0} were compacted", first.0)]
    Compacted {
        /// The first revision whose changes are still known.
        first: Revision,
    },
    /// The lease has ended, and the keys attached to it were deleted.
    #[error("lease has ended")]
    LeaseEnded,
    /// The transaction would change this key of the cluster, or one with this prefix. Nothing was changed.
    #[error("keys at {0:?} are the cluster's own and can't be changed; hint: give your keys another prefix")]
    Reserved(String),
}

impl From<ClientError> for KvError {
    fn from(error: ClientError) -> Self {
        if error.is_missing_feature() {
            return Self::Refused(error.last);
        }
        if error.is_too_large() { Self::TooLarge(error) } else { Self::Unreachable(error) }
    }
}

impl KvError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Forgotten)
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Forgotten | Self::Answer(_))
    }
}

/// Pairs as they were at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The store's revision at the time of the read. A watch after it misses no change.
    pub revision: Revision,
    /// The pairs, in order of key.
    pub pairs: Vec<Pair>,
}

/// A client of the cluster's key store. Works on any node, and is cheap to clone.
#[derive(Clone, Debug)]
pub struct Kv {
    /// Finds the leader, and repeats requests.
    client: Client,
    /// The group that holds the keys; in a cluster, that is `meta`.
    route: Route,
    /// Gives out the ids of transactions. Clones share it.
    session: Arc<Session>,
    /// One stream of all changes, which the watches of this value and its clones share.
    feed: Arc<ChangeFeed>,
    /// The last result of [`Kv::epoch`].
    known_epoch: Arc<Mutex<Option<Epoch>>>,
    /// The keys that this value refuses to change.
    reserved: &'static [Keys],
    /// The settings in this node's memory, which learn of changes through this client first. None outside of nodes.
    pub(crate) live_settings: Option<Arc<LiveState>>,
}

impl Kv {
    /// Makes a client of the store that the group of `route` holds.
    #[must_use]
    #[doc(hidden)]
    pub fn new(client: Client, route: Route) -> Self {
        let feed = Arc::new(ChangeFeed::new(client.clone(), route.clone()));
        Self {
            client,
            route,
            session: Arc::default(),
            feed,
            known_epoch: Arc::default(),
            reserved: &[],
            live_settings: None,
        }
    }

    /// Writes the metrics of this handle and its clones.
    #[doc(hidden)]
    pub fn measure(&self, scrape: &mut Scrape) {
        scrape.gauge("tiebeam_kv_watches", "Watches on this node that are up to date.", self.feed.subscriber_count());
        if let Some(settings) = &self.live_settings {
            settings.measure(scrape);
        }
    }

    /// Applies `txn` atomically and exactly once, even if it has to be sent several times.
    ///
    /// Dropping the future does not cancel the transaction, which may still be applied.
    ///
    /// # Errors
    /// Returns [`KvError`]. After [`KvError::Unreachable`] and [`KvError::Forgotten`] the outcome is unknown.
    pub fn txn<'a>(&'a self, txn: &'a Txn) -> BoxFuture<'a, Result<TxnReply, KvError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            txn.validate()?;
            reserved::check(txn, self.reserved)?;

            loop {
                // The id stays pending until `request` is dropped, and the store keeps its outcome that long.
                let request = self.begin_request().await?;
                let command = encode(&Command::Txn { id: request.id, txn: Cow::Borrowed(txn) });
                if command.len() > COMMAND_BYTES_MAX {
                    return Err(InvalidTxn::Bytes(command.len()).into());
                }

                let answer = self.client.propose_reporting_retries(&self.route, command, TIMEOUT).await?;
                match decode(&answer.reply)? {
                    CommandReply::Txn(TxnReply::Invalid(reason)) => return Err(KvError::Refused(reason)),
                    CommandReply::Txn(reply) => return Ok(reply),
                    // The earlier attempt may have been applied while the session still existed.
                    CommandReply::SessionExpired if answer.was_tried_before => {
                        tracing::debug!(id = ?request.id, "session expired after an unanswered attempt, giving up");
                        return Err(KvError::Forgotten);
                    }
                    // The handle was idle until its session expired. Nothing was changed, so a new session can send the
                    // transaction.
                    CommandReply::SessionExpired => {
                        tracing::debug!(id = ?request.id, "session has expired, retrying in a new one");
                        self.session.set_expired(request.id.session);
                    }
                    other => return Err(unexpected_reply(&other)),
                }
            }
        })
    }

    /// Waits for a free request id, and opens a session if there is none.
    async fn begin_request(&self) -> Result<PendingRequest<'_>, KvError> {
        loop {
            let mut slot_freed = pin!(self.session.slot_freed.notified());
            // Registers the waiter before the check, so that no wake-up is missed.
            slot_freed.as_mut().enable();
            match self.session.begin_request() {
                Ok(request) => return Ok(request),
                Err(NoRequestId::WindowFull) => {
                    tracing::debug!("transaction waits, because too many earlier ones have no answer yet");
                    slot_freed.await;
                }
                Err(NoRequestId::NoSession) => self.open_session().await?,
            }
        }
    }

    /// Opens a session, unless a concurrent caller has done so meanwhile.
    async fn open_session(&self) -> Result<(), KvError> {
        let _opening = self.session.opening.lock().await;
        if self.session.is_open() {
            return Ok(());
        }

        // If the command is applied twice, the extra session stays unused until it is evicted.
        match self.propose(&Command::OpenSession).await? {
            CommandReply::SessionOpened(id) => {
                tracing::debug!(session = id, "session opened");
                self.session.set_open(id);
            }
            other => return Err(unexpected_reply(&other)),
        }
        Ok(())
    }

    /// Proposes a command that may be applied twice.
    fn propose<'a>(&'a self, command: &'a Command<'a>) -> BoxFuture<'a, Result<CommandReply, KvError>> {
        Box::pin(async move {
            let answer = self.client.propose(&self.route, encode(command), TIMEOUT).await?;
            match decode(&answer)? {
                CommandReply::Refused(reason) => Err(KvError::Refused(reason)),
                reply => Ok(reply),
            }
        })
    }

    /// Deletes one key, or the [`Keys`] with a prefix or in a range. Returns the revision at which that was done.
    ///
    /// # Errors
    /// Fails as [`Kv::txn`] does.
    pub async fn delete(&self, keys: impl Into<Keys>) -> Result<Revision, KvError> {
        self.commit_op(Op::Delete(keys.into())).await
    }

    /// Commits a transaction of one operation and no comparison.
    async fn commit_op(&self, op: Op) -> Result<Revision, KvError> {
        match self.txn(&Txn::of(vec![op])).await? {
            TxnReply::Done(revision) => Ok(revision),
            other => {
                Err(KvError::Refused(format!("unexpected answer to a transaction without comparisons: {other:?}")))
            }
        }
    }

    /// Returns the pair of `key`, if it exists. The read is linearizable.
    ///
    /// # Errors
    /// Returns [`KvError`]. A read changes nothing.
    pub async fn get(&self, key: &str) -> Result<Option<Pair>, KvError> {
        Ok(self.query_pairs(&Query::Get(key.to_owned())).await?.pairs.pop())
    }

    /// Returns the pair of `key` from any replica. The answer may be stale, even older than that of an earlier call,
    /// but it needs no majority.
    ///
    /// # Errors
    /// Returns [`KvError::Unreachable`] if no replica can be reached.
    pub async fn get_stale(&self, key: &str) -> Result<Option<Pair>, KvError> {
        self.get_stale_pair(&Query::Get(key.to_owned())).await
    }

    /// Returns what [`Kv::get_stale`] returns, but only if the key was changed after `revision`. Use it to poll a key.
    ///
    /// # Errors
    /// Fails as [`Kv::get_stale`] does.
    pub async fn get_stale_if_newer(&self, key: &str, revision: Revision) -> Result<Option<Pair>, KvError> {
        self.get_stale_pair(&Query::GetIfNewer(key.to_owned(), revision)).await
    }

    async fn get_stale_pair(&self, query: &Query) -> Result<Option<Pair>, KvError> {
        let answer = self.client.query_stale(&self.route, &encode(query), TIMEOUT).await?;
        // These queries never wait. Without an answer, the empty bytes fail to decode.
        let reply = decode(&answer.unwrap_or_default())?;
        Ok(into_page(reply)?.pairs.pop())
    }

    /// Returns all pairs whose keys begin with `prefix`, in order of key. The list is read in pages. A pair that
    /// changes in the meantime appears once, in its old or new form.
    ///
    /// # Errors
    /// Returns [`KvError`]. A read changes nothing.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Pair>, KvError> {
        let keys = Keys::Prefix(prefix.to_owned());
        let mut pairs: Vec<Pair> = Vec::new();
        loop {
            let after = pairs.last().map_or("", |pair| &pair.key);
            let page = self.range(&keys, after, LIST_PAGE_PAIRS).await?.pairs;
            if page.is_empty() {
                return Ok(pairs);
            }
            pairs.extend(page);
        }
    }

    /// Returns the first `limit` pairs of `keys` after the key `after`, in order, and at most 1,000 pairs or about 4
    /// MiB. All pairs are from one revision, and the read is linearizable. The page is empty only if no pairs are left.
    ///
    /// # Errors
    /// Returns [`KvError`]. A read changes nothing.
    pub async fn range(&self, keys: &Keys, after: &str, limit: u32) -> Result<Page, KvError> {
        self.query_pairs(&Query::List { keys: keys.clone(), after: after.to_owned(), limit }).await
    }

    /// Drops the history of changes up to `revision`; the pairs stay. Without compaction the store keeps the last
    /// 50,000 revisions, up to 32 MiB.
    ///
    /// # Errors
    /// Returns [`KvError`]. The compaction may still have happened.
    pub async fn compact(&self, revision: Revision) -> Result<(), KvError> {
        self.propose(&Command::Compact(revision)).await.map(drop)
    }

    fn query_pairs<'a>(&'a self, query: &'a Query) -> BoxFuture<'a, Result<Page, KvError>> {
        Box::pin(async move { into_page(self.query(query, TIMEOUT).await?) })
    }

    /// Asks the leader. The answer reflects all writes that were acknowledged before the call.
    async fn query(&self, query: &Query, timeout: Duration) -> Result<QueryReply, KvError> {
        let answer = self.client.query(&self.route, &encode(query), timeout).await?;
        Ok(decode(&answer)?)
    }
}

fn into_page(reply: QueryReply) -> Result<Page, KvError> {
    match reply {
        QueryReply::Pairs { revision, pairs } => Ok(Page { revision, pairs }),
        other => Err(KvError::Refused(format!("unexpected answer: {other:?}"))),
    }
}

fn unexpected_reply(reply: &CommandReply) -> KvError {
    KvError::Refused(format!("unexpected answer: {reply:?}"))
}
