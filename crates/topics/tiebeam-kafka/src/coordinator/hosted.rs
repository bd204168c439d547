//! One group in the memory of its coordinator, with the requests that wait for it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tiebeam_kafka_groups::classic::{Answer, ClassicGroup, Join, JoinAnswer, Synced, Ticket};
use tiebeam_kafka_groups::{Caller, Group};
use tiebeam_wire::Instant;
use tiebeam_world::{lock, now};
use tokio::sync::{Notify, oneshot};

use super::store::{Idle, Snapshot, StoredGroup};

/// The most bytes of the members of one group, with their metadata and assignments. The group's leader gets all
/// metadata in one answer. More are refused.
pub(super) const GROUP_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The same for all groups of a node together. Further members try again.
const GROUPS_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Lets a member repeat a join that was prepared for the protocol which the group had a moment ago.
pub(crate) const PROTOCOL_CHANGED: ResponseError = ResponseError::CoordinatorLoadInProgress;

/// The state that all groups of a node share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The sum of [`Group::bytes`].
    bytes: AtomicUsize,
    /// When the groups get their next tick; `None` if there was no deadline.
    pub(super) wakes_at: Mutex<Option<Instant>>,
    /// Notified when a group has a deadline before that.
    pub(super) earlier_deadline: Notify,
    /// Notified when the members of a group may have changed.
    pub(super) changed: Notify,
}

impl Shared {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// A group at its coordinator.
#[derive(Debug)]
pub(crate) struct HostedGroup {
    name: String,
    shared: Arc<Shared>,
    state: Mutex<State>,
    is_closed: AtomicBool,
    /// The group's keys; `None` until it is loaded. Changes that wait for this lock are written together.
    pub(crate) stored: tokio::sync::Mutex<Option<StoredGroup>>,
}

#[derive(Debug, Default)]
struct State {
    group: Group,
    idle: Option<Idle>,
    is_loaded: bool,
    /// Counts the changes, and those of them that are stored. Both are 0 while the group has no keys.
    changes: u64,
    stored_changes: u64,
    /// The group's share of [`Shared::bytes`].
    bytes: usize,
    waiting: HashMap<Ticket, oneshot::Sender<Answer>>,
    last_ticket: u64,
}

/// A request that waits for its group. Dropping it notifies the group that the client has disconnected.
struct Waiting<'a> {
    hosted: &'a HostedGroup,
    ticket: Ticket,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Ok(mut state) = self.hosted.state() else { return };
        if state.waiting.remove(&self.ticket).is_some()
            && let Ok(group) = state.group.classic()
        {
            tracing::debug!(group = self.hosted.name, "client has disconnected while it waited for its group");
            group.cancel_request(now(), self.ticket);
            self.hosted.after_change(&mut state);
        }
    }
}

impl HostedGroup {
    pub(super) fn new(name: &str, shared: Arc<Shared>) -> Self {
        Self {
            name: name.to_owned(),
            shared,
            state: Mutex::default(),
            is_closed: AtomicBool::new(false),
            stored: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the span that names the group in the lines of its state machine, which doesn't know that name.
    fn span(&self) -> tracing::Span {
        tracing::debug_span!("consumer_group", group = self.name)
    }

    fn state(&self) -> Result<MutexGuard<'_, State>, ResponseError> {
        let state = lock(&self.state);
        if self.is_closed() { Err(ResponseError::NotCoordinator) } else { Ok(state) }
    }

    /// Drops the group from memory. Its members look for their coordinator again, which loads it anew.
    pub(crate) fn close(&self) {
        let mut state = lock(&self.state);
        self.is_closed.store(true, Ordering::Relaxed);
        self.shared.bytes.fetch_sub(std::mem::take(&mut *state).bytes, Ordering::Relaxed);
        self.shared.changed.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Queries the group.
    pub(crate) fn view<T>(&self, view: impl FnOnce(&Group) -> T) -> Result<T, ResponseError> {
        Ok(view(&self.state()?.group))
    }

    /// Changes the group in memory, and sends the answers that result.
    pub(crate) fn change<T>(
        &self,
        change: impl FnOnce(&mut Group) -> Result<T, ResponseError>,
    ) -> Result<T, ResponseError> {
        let mut state = self.state()?;
        let result = self.span().in_scope(|| change(&mut state.group));
        self.after_change(&mut state);
        result
    }

    /// Updates the count of bytes, sends the answers that the group has ready, and wakes the coordinator if the group
    /// has an earlier deadline.
    fn after_change(&self, state: &mut State) {
        if state.group.take_change() {
            tracing::debug!(
                group = self.name,
                protocol = state.group.type_name(),
                state = state.group.state_name(),
                "group of Kafka's clients has changed"
            );
            state.changes += 1;
            state.idle = None;
            self.shared.changed.notify_one();
        }

        let bytes = if state.group.is_unused() { 0 } else { state.group.bytes() };
        self.shared.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.shared.bytes.fetch_sub(std::mem::replace(&mut state.bytes, bytes), Ordering::Relaxed);

        for (ticket, answer) in state.group.classic().map(ClassicGroup::take_answers).unwrap_or_default() {
            if let Some(sender) = state.waiting.remove(&ticket) {
                // An error means that the connection has just ended.
                let _ = sender.send(answer);
            }
        }
        if let Group::Consumer(_) = state.group {
            // These have waited since before the group changed its protocol.
            let refusal = Answer::JoinRefused(ResponseError::RebalanceInProgress, String::new());
            for (_, sender) in state.waiting.drain() {
                let _ = sender.send(refusal.clone());
            }
        }

        let next = state.group.next_deadline();
        if next.is_some_and(|next| lock(&self.shared.wakes_at).is_none_or(|wakes_at| next < wakes_at)) {
            self.shared.earlier_deadline.notify_one();
        }
    }

    /// Lets the group act on the deadlines that have come. Returns the next one.
    pub(super) fn tick(&self, now: Instant) -> Option<Instant> {
        let mut state = self.state().ok()?;
        if state.group.next_deadline()? <= now {
            self.span().in_scope(|| state.group.tick(now));
            self.after_change(&mut state);
        }
        state.group.next_deadline()
    }

    /// Refuses a request that would let the group grow beyond a limit, by `growth` bytes.
    pub(crate) fn check_room(&self, group: &Group, growth: usize) -> Result<(), ResponseError> {
        let (code, limit, max) = match growth {
            0 => return Ok(()),
            _ if group.bytes() + growth > GROUP_BYTES_MAX => {
                (ResponseError::GroupMaxSizeReached, "bytes of a group", GROUP_BYTES_MAX)
            }
            _ if self.shared.bytes() + growth > GROUPS_BYTES_MAX => {
                (ResponseError::CoordinatorNotAvailable, "bytes of all groups of this node", GROUPS_BYTES_MAX)
            }
            _ => return Ok(()),
        };
        let group = &self.name;
        tracing::warn!(group, limit, max, "member or assignment of a Kafka client refused: a limit is reached");
        Err(code)
    }

    /// Waits for the next generation. A refusal may have the id for the next attempt.
    pub(crate) async fn join(&self, join: Join) -> Result<JoinAnswer, (ResponseError, String)> {
        let answer = self.submit(|group, ticket| {
            let growth = group.switch_to_classic().ok_or(PROTOCOL_CHANGED)?.growth_by_join(&join);
            self.check_room(group, growth)?;
            group.classic().map(|group| group.join(now(), ticket, join))
        });
        match answer.await.map_err(|code| (code, String::new()))? {
            Answer::Join(joined) => Ok(*joined),
            Answer::JoinRefused(code, id) => Err((code, id)),
            Answer::Sync(_) => Err((ResponseError::UnknownMemberId, String::new())),
        }
    }

    /// Waits for the assignment of a member.
    pub(crate) async fn sync(
        &self,
        caller: Caller<'_>,
        protocol: (Option<&str>, Option<&str>),
        assignments: Vec<(String, Bytes)>,
    ) -> Result<Synced, ResponseError> {
        if let Ok(group) = self.state()?.group.consumer() {
            return group.sync_classic(now(), caller);
        }
        let answer = self.submit(|group, ticket| {
            let growth =
                group.classic().map_err(|_| ResponseError::RebalanceInProgress)?.growth_by_sync(caller, &assignments);
            self.check_room(group, growth)?;
            group.classic().map(|group| group.sync(now(), ticket, caller, protocol, assignments))
        });
        match answer.await? {
            Answer::Sync(answer) => answer,
            Answer::JoinRefused(code, _) => Err(code),
            Answer::Join(_) => Err(ResponseError::UnknownMemberId),
        }
    }

    async fn submit(
        &self,
        request: impl FnOnce(&mut Group, Ticket) -> Result<(), ResponseError>,
    ) -> Result<Answer, ResponseError> {
        let (sender, answer) = oneshot::channel();
        let _waiting = {
            let mut state = self.state()?;
            state.last_ticket += 1;
            let ticket = Ticket(state.last_ticket);
            self.span().in_scope(|| request(&mut state.group, ticket))?;
            state.waiting.insert(ticket, sender);
            self.after_change(&mut state);
            Waiting { hosted: self, ticket }
        };
        answer.await.map_err(|_| ResponseError::NotCoordinator)
    }
}

/// The stored state of the group.
impl HostedGroup {
    pub(crate) fn is_loaded(&self) -> bool {
        lock(&self.state).is_loaded
    }

    /// Takes over what the keys say about the group; `None` if it has none.
    pub(crate) fn load(&self, found: Option<(Group, Option<Idle>)>) -> Result<(), ResponseError> {
        let mut state = self.state()?;
        state.is_loaded = true;
        let Some((group, idle)) = found else { return Ok(()) };
        tracing::debug!(
            group = self.name,
            state = group.state_name(),
            "group of Kafka's clients is loaded from its keys"
        );
        // Members are written back at once. That fences the last coordinator, which would let their sessions expire.
        state.changes = 1;
        state.stored_changes = u64::from(!group.has_members());
        state.group = group;
        state.idle = idle;
        self.after_change(&mut state);
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Returns whether a client has used the group, and it wasn't deleted since.
    pub(crate) fn exists(&self) -> bool {
        lock(&self.state).changes > 0
    }

    /// Returns since when the group is known to be unused.
    pub(crate) fn idle(&self) -> Option<Idle> {
        lock(&self.state).idle
    }

    /// Notes since when the group is unused, or with `None` that it is in use. The group exists from now on.
    pub(crate) fn set_idle(&self, idle: Option<Idle>) {
        let mut state = lock(&self.state);
        if std::mem::replace(&mut state.idle, idle) != idle || state.changes == 0 {
            state.changes += 1;
        }
    }

    /// Returns the number of the last change, unless that is stored.
    pub(crate) fn unstored_change(&self) -> Option<u64> {
        let state = lock(&self.state);
        (state.changes > state.stored_changes).then_some(state.changes)
    }

    /// Returns the group with the number of its last change, unless change number `needed` is stored.
    pub(crate) fn snapshot(&self, needed: u64) -> Result<Option<(Snapshot, u64)>, ResponseError> {
        let state = self.state()?;
        Ok((needed > state.stored_changes).then(|| (Snapshot::of(&state.group, state.idle), state.changes)))
    }

    pub(crate) fn note_stored(&self, change: u64) {
        lock(&self.state).stored_changes = change;
    }
}

impl Drop for HostedGroup {
    fn drop(&mut self) {
        self.shared.bytes.fetch_sub(lock(&self.state).bytes, Ordering::Relaxed);
    }
}
