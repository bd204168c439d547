use std::collections::VecDeque;
use std::time::Duration;

use futures::future::BoxFuture;

use super::change_feed::Subscription;
use super::{Kv, KvError, TIMEOUT};
use crate::change::Changes;
use crate::message::{Query, QueryReply, decode, encode};
use crate::txn::{Keys, Revision};

/// How long a watch that requires a leader is quiet before it asks for one.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Receives the changes of some keys, each once and in order.
#[derive(Debug)]
pub struct Watch {
    kv: Kv,
    keys: Keys,
    /// All changes up to this revision were returned or are in `ready`.
    seen: Revision,
    ready: VecDeque<Changes>,
    /// None while this watch reads from the history.
    subscription: Option<Subscription>,
    /// Whether the feed was ahead when this watch tried to subscribe. It then waits for the next change before it tries
    /// again.
    is_behind: bool,
}

impl Kv {
    /// Watches all changes of `keys` after the revision `after`, or from now on.
    ///
    /// At most 256 revisions are queued for a watch that isn't polled. After that it continues from the history, and
    /// reports an error if the history no longer has what it missed.
    ///
    /// # Errors
    /// Returns [`KvError`] if `after` is none and the current revision can't be read.
    pub fn watch(&self, keys: Keys, after: Option<Revision>) -> BoxFuture<'_, Result<Watch, KvError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let seen = match after {
                Some(after) => after,
                None => self.revision().await?,
            };
            Ok(Watch { kv: self.clone(), keys, seen, ready: VecDeque::new(), subscription: None, is_behind: false })
        })
    }
}

impl Watch {
    /// Waits for the next revision that changes watched keys, and returns all of these changes. While no replica can be
    /// reached, it keeps waiting, unlike [`Watch::next_requiring_leader`]. Cancel safe.
    ///
    /// # Errors
    /// Returns [`KvError::Compacted`] if changes were dropped before this watch could read them; the next call
    /// continues with those that are known. It returns the same error if the store was restored from an older backup
    /// and has not reached the revision that this watch has seen. What was read before may then be gone. Returns
    /// [`KvError::TooLarge`] if the watched keys don't fit into a request.
    pub async fn next(&mut self) -> Result<Changes, KvError> {
        self.next_changes().await
    }

    /// As [`Watch::next`], but silence means that nothing has changed: each 5 s without a change, it reads from the
    /// store's leader. Cancel safe.
    ///
    /// # Errors
    /// Also returns [`KvError::Unreachable`] after at most 20 s without a leader, as on a node that is cut off. The
    /// next call continues without a gap.
    pub async fn next_requiring_leader(&mut self) -> Result<Changes, KvError> {
        let kv = self.kv.clone();
        let leader_lost = async {
            loop {
                tiebeam_world::sleep(LEADER_CHECK_INTERVAL).await;
                if let Err(error) = kv.revision().await {
                    return error;
                }
            }
        };
        tokio::select! {
            biased;
            changes = self.next_changes() => changes,
            error = leader_lost => Err(error),
        }
    }

    fn next_changes(&mut self) -> BoxFuture<'_, Result<Changes, KvError>> {
        Box::pin(async move {
            loop {
                if let Some(changes) = self.ready.pop_front() {
                    return Ok(changes);
                }

                let Some(subscription) = &mut self.subscription else {
                    self.catch_up().await?;
                    continue;
                };

                match subscription.changes.recv().await {
                    Some(changes) => {
                        self.seen = changes.revision;
                        if !(tiebeam_world::mutation("skip-change") && self.seen.0.is_multiple_of(7)) {
                            return Ok(changes);
                        }
                    }
                    None => self.subscription = None,
                }
            }
        })
    }

    /// Reads missed changes from the history, and subscribes to the feed once there are none.
    async fn catch_up(&mut self) -> Result<(), KvError> {
        let query = Query::Changes { keys: Some(self.keys.clone()), after: self.seen, waits: self.is_behind };
        let answer = self.kv.client.query_stale(&self.kv.route, &encode(&query), TIMEOUT).await;
        let answer = match answer {
            Ok(Some(answer)) => answer,
            // Each further attempt would be refused at once.
            Err(error) if !error.is_retryable() => return Err(error.into()),
            Ok(None) | Err(_) => return Ok(()),
        };

        match decode(&answer)? {
            QueryReply::Changes { upto, changes } => {
                self.seen = upto;
                self.ready = changes.into();
                if self.ready.is_empty() {
                    if let Some(now) = self.kv.feed.regressed_revision(self.seen).await {
                        tracing::debug!(seen = self.seen.0, now = now.0, "watch is ahead of the store");
                        self.seen = now;
                        return Err(KvError::Compacted { first: Revision(now.0 + 1) });
                    }
                    self.subscription = self.kv.feed.subscribe(&self.keys, self.seen);
                    self.is_behind = self.subscription.is_none();
                }
                Ok(())
            }
            QueryReply::Compacted { first } => {
                tracing::debug!(seen = self.seen.0, first = first.0, "changes that a watch needs were compacted");
                self.seen = Revision(first.0 - 1);
                Err(KvError::Compacted { first })
            }
            other => Err(KvError::Refused(format!("unexpected answer: {other:?}"))),
        }
    }
}
