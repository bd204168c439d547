//! Sends requests to the leader of a group, from any node.
//!
//! A proposal or query goes to the node that last answered for its group, or else to the group's first replica. Each
//! attempt ends in one of three ways:
//!
//! - The replica leads and answers. The client remembers it for the next request.
//! - The replica names the leader, and has done nothing. The client asks that node at once.
//! - There is no answer. The client pauses and asks the next replica, until the caller's timeout. The command may have
//!   been committed all the same, so state machines must recognise repetitions.
//!
//! An attempt that takes long goes on while its replica confirms that it leads, since a copy would only follow it over
//! the same links. The leader itself ends an attempt for which it makes no progress.
//!
//! `Client::request_leader` is that loop, and `group/serve.rs` is the replica's side.

mod attempt;

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::Exclusions;
use tiebeam_resilience::Backoff;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId, codec};
use tiebeam_world::{ClusterClock, ReadMostly};

use self::attempt::{Attempt, AttemptError, Deadline, Limits};
use crate::message::{COMMAND_BYTES_MAX, GroupReply, Kind, WIRE_VERSION, envelope, open_envelope};
use crate::progress::{CHECK_TIMEOUT, REQUEST_TIME_MAX, while_progressing};
use crate::transport::{Channel, Transport, TransportError};

/// A group and the nodes that hold it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The group that gets the requests.
    pub group: GroupId,
    /// The nodes with a replica.
    pub replicas: Vec<NodeId>,
}

/// A request to a group failed until its deadline, or was too large to be sent.
#[derive(Debug, thiserror::Error)]
pub struct ClientError {
    /// The group that the request was meant for.
    pub group: GroupId,
    /// How long the client tried.
    pub waited: Duration,
    /// The error of the last attempt.
    pub last: String,
}

/// How `last` begins if the request was too large. Programs construct [`ClientError`], so it can't gain a field.
const TOO_LARGE: &str = "request is too large";

/// How `last` begins if the client's own node is out of its cluster.
const EXCLUDED: &str = "request refused";

/// How long such a refusal takes. Many callers repeat a failed request at once, because it usually has waited.
const EXCLUDED_PAUSE: Duration = Duration::from_millis(500);

/// The reason of a transport's refusal that no further attempt can change.
pub(crate) const LACKS_DURABLE: &str =
    "topics, durable actors and workflows need the feature `durable`, which the cores of this cluster lack";

/// The end of another such reason.
pub(crate) const OTHER_PARTITION_COUNT: &str = "hint: make the client with `Client::connect`";

impl ClientError {
    /// Returns whether the request exceeds 16,320 KiB, and so was not sent.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        self.last.starts_with(TOO_LARGE)
    }

    /// Returns whether the cores lack the feature that the request needs, or refuse it to this confined edge. Nothing was
    /// done.
    #[must_use]
    #[doc(hidden)]
    pub fn is_missing_feature(&self) -> bool {
        is_final_refusal(&self.last)
    }

    /// Returns whether the same request can succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        !self.is_too_large() && !self.is_missing_feature()
    }

    /// Returns whether a command may be committed, now or later.
    #[must_use]
    pub fn may_have_been_done(&self) -> bool {
        !self.is_too_large() && !self.is_missing_feature()
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, waited, last } = self;
        if self.is_too_large() || self.is_missing_feature() || last.starts_with(EXCLUDED) {
            f.write_str(last)
        } else {
            write!(f, "group {group} gave no answer within {waited:?}; last: {last}")
        }
    }
}

/// A group's answer to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The state machine's reply.
    pub reply: Bytes,
    /// Whether an earlier attempt had no outcome, so that the command may have been applied before.
    pub was_tried_before: bool,
}

type Locator = Box<dyn Fn(&Route) -> Vec<NodeId> + Send + Sync>;

/// Proposes to and queries groups led by other nodes. Cheap to clone; clones share what they learn about leaders.
#[derive(Clone)]
pub struct Client {
    /// Also reaches this node's own replicas.
    transport: Arc<dyn Transport>,
    /// The reasons for which this node is out of its cluster. While there is one, requests fail without an attempt.
    exclusions: Exclusions,
    /// Finds the current replicas of a group, if set.
    locator: Arc<OnceLock<Locator>>,
    /// The node that last answered as the leader of each group. A failed attempt removes it.
    leaders: Arc<ReadMostly<HashMap<GroupId, NodeId>>>,
    /// The number of attempts without an outcome that were repeated.
    retries: Arc<AtomicU64>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

/// How long one attempt may take unless its replica confirms that it leads. A dead leader costs at most this before the next one is asked.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The same for a forwarded request: its sender must get the error before its own timeout.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);

/// The largest request for which those timeouts hold, in bytes.
const USUAL_REQUEST_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The bandwidth that is assumed for the rest of a larger request, which may keep a leader too busy to confirm anything.
const LARGE_REQUEST_BYTES_PER_SECOND: usize = 256 * 1024;

/// How many redirects in a row a request follows before it pauses. A forwarded one then fails.
const REDIRECTS_MAX: u32 = 4;

/// The pauses before the next replica is asked.
const RETRY_BACKOFF: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_millis(250) };

/// Why the request of a program that isn't a node wasn't forwarded, or got no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ForwardError {
    #[error("request has no valid envelope")]
    NoEnvelope,
    #[error(transparent)]
    Excluded(ClientError),
    #[error("group has no known leader")]
    NoLeader,
    #[error(transparent)]
    Attempt(#[from] AttemptError),
}

impl Client {
    /// Makes a client that asks through `transport`.
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        let exclusions = transport.exclusions();
        Self { transport, exclusions, locator: Arc::default(), leaders: Arc::default(), retries: Arc::default() }
    }

    /// Makes this client and its clones ask `locator` for the current replicas of a group before each request, because
    /// a route may be outdated. Only the first call has an effect.
    pub fn set_locator(&self, locator: impl Fn(&Route) -> Vec<NodeId> + Send + Sync + 'static) {
        // An error means that a locator is set already.
        let _ = self.locator.set(Box::new(locator));
    }

    /// Returns the nodes that currently hold the group of `route`, as far as this client knows.
    #[must_use]
    pub fn replicas(&self, route: &Route) -> Vec<NodeId> {
        self.locator.get().map_or_else(|| route.replicas.clone(), |locate| locate(route))
    }

    /// Commits `command` in the group of `route` and returns the state machine's answer.
    ///
    /// Follows the group's leader and tries again until `timeout`. **An attempt without an answer may have committed**,
    /// so the command can be applied more than once: state machines recognise repetitions (see
    /// [`crate::StateMachine`]).
    ///
    /// # Errors
    /// [`ClientError`] when the time is up; the command may still commit. At once, if it is larger than
    /// 16,320 KiB.
    pub async fn propose(&self, route: &Route, command: Bytes, timeout: Duration) -> Result<Bytes, ClientError> {
        Ok(self.propose_reporting_retries(route, command, timeout).await?.reply)
    }

    /// As [`Client::propose`], but also returns whether the command may have been applied before.
    ///
    /// # Errors
    /// As [`Client::propose`].
    pub async fn propose_reporting_retries(
        &self,
        route: &Route,
        command: Bytes,
        timeout: Duration,
    ) -> Result<Answer, ClientError> {
        self.request_leader(route, Kind::Propose, &command, timeout).await
    }

    /// As [`Client::propose_reporting_retries`], but `timeout` doesn't end an attempt at a leader that works on it. For
    /// callers that would send the command, or ask for its answer, again.
    ///
    /// # Errors
    /// As [`Client::propose`].
    #[doc(hidden)]
    pub fn propose_patiently<'a>(
        &'a self,
        route: &'a Route,
        command: &'a [u8],
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Answer, ClientError>> {
        self.retry_until_answered(route, Kind::Propose, command, timeout, Deadline::Soft).boxed()
    }

    /// Commits a command that must not be applied twice, and returns the state machine's answer.
    ///
    /// It finds a working leader with the query `probe`, and sends the command again only if that node no longer leads.
    ///
    /// # Errors
    /// [`ClientError`] when the time is up, or as soon as an attempt has no answer; the command may still commit.
    #[doc(hidden)]
    pub fn propose_once<'a>(
        &'a self,
        route: &'a Route,
        probe: &'a [u8],
        command: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, ClientError>> {
        self.request_once(route, probe, Kind::Propose, command, timeout)
    }

    /// As [`Client::propose_once`], for several commands in one request. Each is an entry of its own, and is committed
    /// only if the one before it is. Needs cluster version 4, and a group that doesn't intercept its proposals.
    ///
    /// Returns the answers to the first commands. The leader has refused the next one, and appended none of the rest.
    ///
    /// # Errors
    /// As [`Client::propose_once`]; the first ones of the commands, or all, may still commit.
    #[doc(hidden)]
    pub fn propose_all_once<'a>(
        &'a self,
        route: &'a Route,
        probe: &'a [u8],
        commands: Vec<Bytes>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<Bytes>, ClientError>> {
        Box::pin(async move {
            let start = tiebeam_world::now();
            let body = codec::encode(WIRE_VERSION, &commands).into();
            drop(commands);

            let answer = self.request_once(route, probe, Kind::ProposeAll, body, timeout).await?;

            codec::decode(WIRE_VERSION, &answer).map_err(|error| ClientError {
                group: route.group,
                waited: tiebeam_world::now().since(start),
                last: format!("leader gave an unreadable answer: {error}"),
            })
        })
    }

    /// Sends `body` to the leader, and again only after an answer that proves that nothing was done.
    fn request_once<'a>(
        &'a self,
        route: &'a Route,
        probe: &'a [u8],
        kind: Kind,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, ClientError>> {
        Box::pin(async move {
            check_size(route, &body)?;

            let start = tiebeam_world::now();
            let waited = || tiebeam_world::now().since(start);
            let request = envelope(route.group, kind, &body);

            let failure = loop {
                self.check_exclusions(route.group, kind, timeout).await?;

                // The probe may be repeated safely, and leaves the working leader as the hint.
                self.query(route, probe, timeout.saturating_sub(waited())).await?;
                let Some(leader) = self.leader_hint(route.group) else { continue };

                let left = timeout.saturating_sub(waited());
                let answer = match self.transport.request(leader, Channel::Group, request.clone(), left).await {
                    Ok(answer) => answer,
                    Err(error) => break AttemptError::Transport(error),
                };

                match codec::decode::<GroupReply>(WIRE_VERSION, &answer) {
                    Ok(GroupReply::Done(reply)) => return Ok(reply),
                    // The leader has changed since the probe, and has appended nothing.
                    Ok(GroupReply::NotLeader(_) | GroupReply::Nothing) => {
                        tracing::debug!(group = %route.group, node = %leader, "node no longer leads, probing again");
                    }
                    Ok(GroupReply::Unavailable(reason)) => break AttemptError::Unavailable { node: leader, reason },
                    Err(cause) => break AttemptError::Unreadable { node: leader, cause },
                }

                tiebeam_world::sleep(RETRY_BACKOFF.first).await;
            };

            tracing::debug!(group = %route.group, %failure, "command has no outcome, and must not be sent again");
            Err(ClientError { group: route.group, waited: waited(), last: failure.to_string() })
        })
    }

    /// Asks the leader's state machine, linearizably: the answer reflects every command committed before the call.
    ///
    /// # Errors
    /// [`ClientError`] when the time is up.
    pub fn query<'a>(
        &'a self,
        route: &'a Route,
        request: &'a [u8],
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, ClientError>> {
        Box::pin(async move { Ok(self.request_leader(route, Kind::Query, request, timeout).await?.reply) })
    }

    /// Asks the state machine of any replica, which may lag behind, and waits up to about `timeout` until it has an
    /// answer. Returns `None` if it has none by then.
    ///
    /// # Errors
    /// [`ClientError`] if no replica could be reached in time.
    pub fn query_stale<'a>(
        &'a self,
        route: &'a Route,
        request: &'a [u8],
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ClientError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            check_size(route, request)?;

            let start = tiebeam_world::now();
            let body = envelope(route.group, Kind::Peek, request);

            // A random replica, to spread the load.
            let mut to = random_replica(&self.replicas(route));
            let mut round = 0;
            loop {
                self.check_exclusions(route.group, Kind::Peek, timeout).await?;

                let attempt = match to {
                    Some(node) => self.attempt(node, &body, ATTEMPT_TIMEOUT).await,
                    None => Attempt::Failed(AttemptError::NoReplicas),
                };
                let waited = tiebeam_world::now().since(start);

                match attempt {
                    Attempt::Done(bytes) => return Ok(Some(bytes)),
                    Attempt::Failed(failure) if is_final(&failure) => {
                        return Err(ClientError { group: route.group, waited, last: failure.to_string() });
                    }
                    Attempt::Nothing if waited >= timeout => return Ok(None),
                    // This replica may be disconnected from the leader, so the next one is asked.
                    Attempt::Nothing => to = next_replica(&self.replicas(route), to),
                    Attempt::Redirected(_) | Attempt::Failed(_) if waited >= timeout => {
                        tracing::debug!(group = %route.group, ?waited, "no replica answered a stale read, giving up");
                        let last = "no replica answered".to_owned();
                        return Err(ClientError { group: route.group, waited, last });
                    }
                    Attempt::Redirected(_) => to = self.back_off_to_next(route, to, &mut round).await,
                    Attempt::Failed(failure) => {
                        if round == 0 {
                            tracing::debug!(group = %route.group, node = ?to, %failure, "stale read failed, retrying");
                        }
                        to = self.back_off_to_next(route, to, &mut round).await;
                    }
                }
            }
        })
    }

    /// Returns whether this node is in its cluster, so that its proposals aren't refused at once.
    #[must_use]
    #[doc(hidden)]
    pub fn may_propose(&self) -> bool {
        self.exclusions.check_writes().is_ok()
    }

    /// Checks that this node may propose to `group`, for callers that would otherwise try again until their deadline.
    ///
    /// # Errors
    /// [`ClientError`] after half a second, if the node is out of its cluster.
    #[doc(hidden)]
    pub async fn check_may_propose(&self, group: GroupId) -> Result<(), ClientError> {
        self.check_exclusions(group, Kind::Propose, EXCLUDED_PAUSE).await
    }

    /// Returns the cluster's version. A command that came with a later version must not be proposed.
    ///
    /// A node answers with the version that it knows, which an edge learns just after its start. A program that isn't a
    /// node asks one, until the version is the newest.
    ///
    /// # Errors
    /// [`TransportError`] if no node answers within `timeout`.
    pub async fn cluster_version(&self, timeout: Duration) -> Result<ClusterVersion, TransportError> {
        tiebeam_world::consume_budget().await;
        self.transport.fetch_cluster_version(timeout).await
    }

    /// Returns the clock for the times in commands, and for decisions by wall-clock time.
    #[must_use]
    pub fn clock(&self) -> ClusterClock {
        self.transport.clock()
    }

    /// Returns how many attempts of this client and its clones had no outcome and were repeated.
    #[must_use]
    pub fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// Returns the node that led `group` when it last answered.
    #[must_use]
    pub fn leader_hint(&self, group: GroupId) -> Option<NodeId> {
        self.leaders.read().get(&group).copied()
    }

    /// Sends a request to the leader, and retries until `timeout`. The future is boxed, so that it is compiled here and
    /// not in each crate that awaits a request.
    pub(crate) fn request_leader<'a>(
        &'a self,
        route: &'a Route,
        kind: Kind,
        body: &'a [u8],
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Answer, ClientError>> {
        self.retry_until_answered(route, kind, body, timeout, Deadline::Hard).boxed()
    }

    /// Follows redirects, and tries the replicas in turn, until the leader answers or `timeout` is over.
    async fn retry_until_answered(
        &self,
        route: &Route,
        kind: Kind,
        body: &[u8],
        timeout: Duration,
        deadline: Deadline,
    ) -> Result<Answer, ClientError> {
        tiebeam_world::consume_budget().await;
        check_size(route, body)?;

        let group = route.group;
        let start = tiebeam_world::now();
        let request = envelope(group, kind, body);
        let attempt_timeout = ATTEMPT_TIMEOUT + transfer_time(&request);

        let mut to = self.leader_hint(group).or_else(|| self.replicas(route).first().copied());
        let mut round = 0_u32;
        let mut redirects = 0_u32;
        let mut was_tried_before = false;
        let mut previous_failure = None;
        loop {
            self.check_exclusions(group, kind, timeout).await?;

            let left = timeout.saturating_sub(tiebeam_world::now().since(start));
            let limits = Limits { usual: left.min(attempt_timeout), longest: deadline.longest_attempt(left) };
            let attempt = match to {
                Some(node) if !left.is_zero() => self.attempt_while_leading(node, group, &request, limits).await,
                Some(_) => Attempt::Failed(AttemptError::NoTimeLeft),
                None => Attempt::Failed(AttemptError::NoReplicas),
            };

            match attempt {
                Attempt::Done(bytes) => {
                    self.remember_leader(group, to);
                    return Ok(Answer { reply: bytes, was_tried_before });
                }
                Attempt::Redirected(leader) if Some(leader) != to => {
                    tracing::debug!(%group, node = ?to, %leader, ?kind, "request is redirected to the leader");
                    redirects += 1;
                    // Replicas that know outdated leaders can name each other until the next election.
                    if redirects.is_multiple_of(REDIRECTS_MAX) {
                        back_off(&mut round).await;
                    }
                    to = Some(leader);
                }
                // The replica has named itself as the leader, or has no answer. It has done nothing.
                Attempt::Redirected(_) | Attempt::Nothing => {
                    tracing::debug!(%group, node = ?to, ?kind, "replica names no other leader, asking the next");
                    redirects = 0;
                    to = self.back_off_to_next(route, to, &mut round).await;
                }
                Attempt::Failed(failure) => {
                    let waited = tiebeam_world::now().since(start);
                    if is_final(&failure) {
                        return Err(ClientError { group, waited, last: failure.to_string() });
                    }
                    if waited >= timeout {
                        // If the last attempt was cut short, the previous failure says more.
                        let was_cut_short = left < attempt_timeout;
                        let failure = previous_failure.filter(|_| was_cut_short).unwrap_or(failure);
                        tracing::debug!(%group, ?kind, ?waited, %failure, "group gave no answer in time, giving up");
                        return Err(ClientError { group, waited, last: failure.to_string() });
                    }

                    tracing::debug!(%group, node = ?to, ?kind, %failure, "group gave no answer, retrying");
                    previous_failure = Some(failure);
                    self.retries.fetch_add(1, Ordering::Relaxed);
                    was_tried_before = true;
                    redirects = 0;
                    self.remember_leader(group, None);
                    to = self.back_off_to_next(route, to, &mut round).await;
                }
            }
        }
    }

    /// Forwards the request of a program that isn't a node, once; `addressed` is the replica that it addressed. Returns
    /// the group's answer or an error. Only the program knows whether it may send the request again.
    pub(crate) async fn forward(&self, addressed: NodeId, request: &Bytes) -> Result<Bytes, ForwardError> {
        let (group, kind, _) = open_envelope(request.clone()).ok_or(ForwardError::NoEnvelope)?;
        self.check_exclusions(group, kind, Duration::ZERO).await.map_err(ForwardError::Excluded)?;

        let replicas = self.replicas(&Route { group, replicas: vec![addressed] });
        let leader = if kind == Kind::Peek { None } else { self.leader_hint(group) };
        let mut to = leader.or_else(|| random_replica(&replicas)).ok_or(AttemptError::NoReplicas)?;

        // The program cancels the request when its own time is up. Any replica answers a peek, so none confirms it.
        let usual = FORWARD_TIMEOUT + transfer_time(request);
        let limits = Limits { usual, longest: if kind == Kind::Peek { usual } else { REQUEST_TIME_MAX } };

        for _ in 0..REDIRECTS_MAX {
            let reply = match self.attempt_while_leading(to, group, request, limits).await {
                Attempt::Done(bytes) => GroupReply::Done(bytes),
                Attempt::Nothing => GroupReply::Nothing,
                // That replica has not acted on the request.
                Attempt::Redirected(leader) if leader != to => {
                    tracing::debug!(%group, node = %to, %leader, "forwarded request is redirected to the leader");
                    to = leader;
                    continue;
                }
                Attempt::Redirected(_) => break,
                Attempt::Failed(failure) => {
                    tracing::debug!(%group, node = %to, ?kind, %failure, "forwarded request has no outcome");
                    self.remember_leader(group, None);
                    return Err(failure.into());
                }
            };

            if kind != Kind::Peek {
                self.remember_leader(group, Some(to));
            }
            return Ok(codec::encode(WIRE_VERSION, &reply).into());
        }
        tracing::debug!(%group, ?kind, "redirects of a forwarded request lead to no leader, giving up");
        Err(ForwardError::NoLeader)
    }

    /// Fails within `timeout` if this node is out of its cluster, and may not send a request of `kind`.
    async fn check_exclusions(&self, group: GroupId, kind: Kind, timeout: Duration) -> Result<(), ClientError> {
        let checked = match kind {
            Kind::Propose | Kind::ProposeAll => self.exclusions.check_writes(),
            _ => self.exclusions.check_reads(),
        };
        let Err(exclusion) = checked else { return Ok(()) };

        tracing::debug!(%group, ?kind, %exclusion, "request isn't sent, because this node is out of its cluster");
        let waited = timeout.min(EXCLUDED_PAUSE);
        tiebeam_world::sleep(waited).await;
        Err(ClientError { group, waited, last: format!("{EXCLUDED}: {exclusion}") })
    }

    /// As [`Client::attempt`], and waits beyond the usual time while `node` confirms that it leads `group`.
    async fn attempt_while_leading(&self, node: NodeId, group: GroupId, request: &Bytes, limits: Limits) -> Attempt {
        let attempt = self.attempt(node, request, limits.longest);
        if limits.longest <= limits.usual {
            return attempt.await;
        }

        let outcome = while_progressing(attempt, limits.usual, || self.is_leader(node, group)).await;
        outcome.unwrap_or(Attempt::Failed(AttemptError::Transport(TransportError::Timeout(node))))
    }

    /// Returns whether a majority follows `node`. Only such a replica answers this question, in all releases.
    async fn is_leader(&self, node: NodeId, group: GroupId) -> bool {
        let question = envelope(group, Kind::IsMember, &[]);
        let is_leader = matches!(self.attempt(node, &question, CHECK_TIMEOUT).await, Attempt::Done(_));

        tracing::debug!(%group, %node, is_leader, "request is slow, and is awaited only if its replica leads");
        is_leader
    }

    /// Sends `request` to the replica on `node` once, and classifies its answer.
    async fn attempt(&self, node: NodeId, request: &Bytes, timeout: Duration) -> Attempt {
        let answer = match self.transport.request(node, Channel::Group, request.clone(), timeout).await {
            Ok(answer) => answer,
            Err(error) => return Attempt::Failed(AttemptError::Transport(error)),
        };

        match codec::decode(WIRE_VERSION, &answer) {
            Ok(GroupReply::Done(bytes)) => Attempt::Done(bytes),
            Ok(GroupReply::Nothing) => Attempt::Nothing,
            Ok(GroupReply::NotLeader(Some(leader))) => Attempt::Redirected(leader),
            Ok(GroupReply::NotLeader(None)) => Attempt::Failed(AttemptError::NoLeader(node)),
            Ok(GroupReply::Unavailable(reason)) => Attempt::Failed(AttemptError::Unavailable { node, reason }),
            Err(cause) => Attempt::Failed(AttemptError::Unreadable { node, cause }),
        }
    }

    /// Sets the node that gets the next request for `group` first. With `None`, that is the group's first replica.
    fn remember_leader(&self, group: GroupId, leader: Option<NodeId>) {
        if self.leader_hint(group) == leader {
            return;
        }

        let mut leaders = self.leaders.write();
        match leader {
            Some(leader) => leaders.insert(group, leader),
            None => leaders.remove(&group),
        };
    }

    /// Returns the replica after `last`, after a pause that grows with the number of rounds.
    async fn back_off_to_next(&self, route: &Route, last: Option<NodeId>, round: &mut u32) -> Option<NodeId> {
        back_off(round).await;
        next_replica(&self.replicas(route), last)
    }
}

/// Pauses for longer with each round.
async fn back_off(round: &mut u32) {
    tiebeam_world::sleep(RETRY_BACKOFF.delay(*round, tiebeam_world::random())).await;
    *round = round.saturating_add(1);
}

/// Returns whether the cores lack a feature or this node a right, so that no further attempt can succeed.
fn is_final(failure: &AttemptError) -> bool {
    is_final_refusal(&failure.to_string())
}

/// The reason is a text, because it may have passed through another node.
fn is_final_refusal(reason: &str) -> bool {
    [LACKS_DURABLE, OTHER_PARTITION_COUNT, crate::confined::REFUSAL].iter().any(|end| reason.ends_with(end))
}

/// Refuses a request that no attempt could deliver.
fn check_size(route: &Route, request: &[u8]) -> Result<(), ClientError> {
    if request.len() <= COMMAND_BYTES_MAX {
        return Ok(());
    }
    let last = format!("{TOO_LARGE}: it has {} bytes, more than the limit of {COMMAND_BYTES_MAX}", request.len());
    Err(ClientError { group: route.group, waited: Duration::ZERO, last })
}

/// Returns how much longer than usual an attempt with `request` may take.
fn transfer_time(request: &[u8]) -> Duration {
    Duration::from_secs((request.len().saturating_sub(USUAL_REQUEST_BYTES_MAX) / LARGE_REQUEST_BYTES_PER_SECOND) as u64)
}

/// Returns a random replica, or `None` if there is none.
fn random_replica(replicas: &[NodeId]) -> Option<NodeId> {
    let count = replicas.len().max(1) as u64;
    replicas.get((tiebeam_world::random() % count) as usize).copied()
}

/// Returns the replica after `last`, in turn.
fn next_replica(replicas: &[NodeId], last: Option<NodeId>) -> Option<NodeId> {
    let last_position = last.and_then(|last| replicas.iter().position(|replica| *replica == last));
    let next_position = last_position.map_or(0, |position| position + 1);
    replicas.get(next_position % replicas.len().max(1)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::{Handler, LossHandler};

    /// Nodes 1 and 2, each of which names the other as the leader after a millisecond.
    #[derive(Default)]
    struct Circle {
        requests: AtomicU64,
    }

    impl Transport for Circle {
        fn request(
            &self,
            to: NodeId,
            _: Channel,
            _: Bytes,
            _: Duration,
        ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
            self.requests.fetch_add(1, Ordering::Relaxed);
            let reply = GroupReply::NotLeader(Some(NodeId(3 - to.0)));
            Box::pin(async move {
                tiebeam_world::sleep(Duration::from_millis(1)).await;
                Ok(codec::encode(WIRE_VERSION, &reply).into())
            })
        }

        fn serve(&self, _: Channel, _: Handler) {}

        fn on_loss(&self, _: LossHandler) {}
    }

    #[tokio::test(start_paused = true)]
    async fn redirects_in_a_circle_are_followed_with_pauses() {
        let circle = Arc::new(Circle::default());
        let client = Client::new(Arc::clone(&circle) as Arc<dyn Transport>);
        let route = Route { group: GroupId(1), replicas: vec![NodeId(1), NodeId(2)] };

        client.propose(&route, Bytes::new(), Duration::from_secs(10)).await.unwrap_err();

        let requests = circle.requests.load(Ordering::Relaxed);
        assert!((100..1_000).contains(&requests), "{requests} requests");
    }
}
