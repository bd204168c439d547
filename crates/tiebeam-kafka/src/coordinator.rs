//! Keeps the groups whose coordinator this node is, and the requests that wait for them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tiebeam_kafka_groups::{Answer, Caller, Group, Join, JoinAnswer, Synced, Ticket};
use tiebeam_topics::Offset;
use tiebeam_wire::{GroupId, Instant};
use tiebeam_world::{lock, now};
use tokio::sync::{Notify, oneshot};

/// The most groups of Kafka's clients that one node coordinates; the members of one more are refused.
pub(crate) const GROUPS_MAX: usize = 10_000;

/// The most bytes of the members of one group, with their metadata and assignments. The group's leader gets all
/// metadata in one answer.
const GROUP_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The same for all groups of a node together.
const GROUPS_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The most offsets that are remembered; beyond that, the node forgets all and looks them up again.
const COMMITTED_MAX: usize = 100_000;

/// The groups of this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Coordinator {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    state: Mutex<State>,
    /// Notified when there is an earlier deadline.
    earlier_deadline: Notify,
    /// Notified after a request to a group, since its members may have changed.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    groups: BTreeMap<String, Group>,
    /// The sum of [`Group::bytes`].
    bytes: usize,
    waiting: HashMap<Ticket, oneshot::Sender<Answer>>,
    last_ticket: u64,
    /// When [`Coordinator::expire_members`] wakes up next; `None` if there was no deadline.
    wakes_at: Option<Instant>,
    /// The last known offsets of groups, which save a query before the next commit.
    committed: HashMap<(String, GroupId), Offset>,
}

/// A request that waits for its group. Dropping it notifies the group that the client has disconnected.
struct Waiting {
    coordinator: Coordinator,
    group: String,
    ticket: Ticket,
    answer: oneshot::Receiver<Answer>,
}

impl Waiting {
    /// Returns `None` if the group doesn't exist.
    async fn answer(mut self) -> Option<Answer> {
        (&mut self.answer).await.ok()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut state = self.coordinator.state();
        if state.waiting.remove(&self.ticket).is_some() {
            state.with_group(&self.group, |group| group.cancel_request(now(), self.ticket));
            self.coordinator.notify_change(&state);
        }
    }
}

impl State {
    /// Changes a group, if it exists, and sends the answers that result.
    fn with_group<T>(&mut self, name: &str, change: impl FnOnce(&mut Group) -> T) -> Option<T> {
        let group = self.groups.get_mut(name)?;
        let others_bytes = self.bytes - group.bytes();
        let result = change(group);
        self.bytes = others_bytes + if group.is_unused() { 0 } else { group.bytes() };
        for (ticket, answer) in group.take_answers() {
            if let Some(sender) = self.waiting.remove(&ticket) {
                // An error means that the connection has just ended.
                let _ = sender.send(answer);
            }
        }
        if group.is_unused() {
            self.groups.remove(name);
        }
        Some(result)
    }

    /// Refuses a request that would let a group grow beyond a limit, by the bytes that `growth` returns.
    fn check_room(&self, name: &str, growth: impl FnOnce(&Group) -> usize) -> Result<(), ResponseError> {
        let new = Group::default();
        let group = self.groups.get(name).unwrap_or(&new);
        let (code, limit, max) = match growth(group) {
            0 => return Ok(()),
            _ if !self.groups.contains_key(name) && self.groups.len() >= GROUPS_MAX => {
                (ResponseError::CoordinatorNotAvailable, "groups of this node", GROUPS_MAX)
            }
            bytes if group.bytes() + bytes > GROUP_BYTES_MAX => {
                (ResponseError::GroupMaxSizeReached, "bytes of a group", GROUP_BYTES_MAX)
            }
            bytes if self.bytes + bytes > GROUPS_BYTES_MAX => {
                (ResponseError::CoordinatorNotAvailable, "bytes of all groups of this node", GROUPS_BYTES_MAX)
            }
            _ => return Ok(()),
        };
        tracing::warn!(group = name, limit, max, "member or assignment of a Kafka client refused: a limit is reached");
        Err(code)
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.groups.values().filter_map(Group::next_deadline).min()
    }
}

impl Coordinator {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.inner.state)
    }

    /// Wakes [`Coordinator::expire_members`] if there is a deadline before its next wake-up.
    fn notify_change(&self, state: &State) {
        self.inner.changed.notify_one();
        let next = state.next_deadline();
        if next.is_some_and(|next| state.wakes_at.is_none_or(|wakes_at| next < wakes_at)) {
            self.inner.earlier_deadline.notify_one();
        }
    }

    /// Waits until there may be other members than before.
    pub(crate) async fn members_changed(&self) {
        self.inner.changed.notified().await;
    }

    /// Removes members whose session has expired. Never returns.
    pub(crate) async fn expire_members(self) {
        loop {
            let next = {
                let mut state = self.state();
                let names: Vec<String> = state.groups.keys().cloned().collect();
                let now = now();
                for name in names {
                    let is_due = |group: &Group| group.next_deadline().is_some_and(|next| next <= now);
                    if state.groups.get(&name).is_some_and(is_due) {
                        state.with_group(&name, |group| group.tick(now));
                        self.inner.changed.notify_one();
                    }
                }
                state.wakes_at = state.next_deadline();
                state.wakes_at
            };
            let earlier_deadline = self.inner.earlier_deadline.notified();
            match next {
                Some(next) => {
                    let left = next.since(now());
                    // The loop checks the deadlines in both cases.
                    let _ = tiebeam_world::timeout(left, earlier_deadline).await;
                }
                None => earlier_deadline.await,
            }
        }
    }

    /// Waits for the next generation of a group.
    pub(crate) async fn join(&self, group: &str, join: Join) -> Result<JoinAnswer, (ResponseError, String)> {
        let waiting = {
            let mut state = self.state();
            state.check_room(group, |group| group.growth_by_join(&join)).map_err(|code| (code, String::new()))?;
            state.groups.entry(group.to_owned()).or_default();
            self.submit(state, group, |group, ticket| group.join(now(), ticket, join))
        };
        match waiting.answer().await {
            Some(Answer::Join(joined)) => Ok(*joined),
            Some(Answer::JoinRefused(code, id)) => Err((code, id)),
            Some(Answer::Sync(_)) | None => Err((ResponseError::UnknownMemberId, String::new())),
        }
    }

    /// Waits for the assignment of a member.
    pub(crate) async fn sync(
        &self,
        group: &str,
        caller: Caller<'_>,
        protocol: (Option<&str>, Option<&str>),
        assignments: Vec<(String, Bytes)>,
    ) -> Result<Synced, ResponseError> {
        let waiting = {
            let state = self.state();
            state.check_room(group, |group| group.growth_by_sync(caller, &assignments))?;
            self.submit(state, group, |group, ticket| group.sync(now(), ticket, caller, protocol, assignments))
        };
        match waiting.answer().await {
            Some(Answer::Sync(answer)) => answer,
            _ => Err(ResponseError::UnknownMemberId),
        }
    }

    fn submit(
        &self,
        mut state: MutexGuard<'_, State>,
        group: &str,
        change: impl FnOnce(&mut Group, Ticket),
    ) -> Waiting {
        state.last_ticket += 1;
        let (ticket, (sender, answer)) = (Ticket(state.last_ticket), oneshot::channel());
        state.waiting.insert(ticket, sender);
        if state.with_group(group, |group| change(group, ticket)).is_none() {
            state.waiting.remove(&ticket);
        }
        self.notify_change(&state);
        Waiting { coordinator: self.clone(), group: group.to_owned(), ticket, answer }
    }

    /// Queries or changes a group without waiting. Returns `None` if the group has no members here.
    pub(crate) fn with_group<T>(&self, group: &str, change: impl FnOnce(&mut Group) -> T) -> Option<T> {
        let mut state = self.state();
        let result = state.with_group(group, change);
        self.notify_change(&state);
        result
    }

    /// Returns the last known offset of a group in a partition. It may be out of date.
    pub(crate) fn cached_offset(&self, group: &str, partition: GroupId) -> Option<Offset> {
        self.state().committed.get(&(group.to_owned(), partition)).copied()
    }

    /// Remembers the offset of a group in a partition, or forgets it with `None`.
    pub(crate) fn cache_offset(&self, group: &str, partition: GroupId, offset: Option<Offset>) {
        let mut state = self.state();
        let committed = &mut state.committed;
        if committed.len() >= COMMITTED_MAX {
            committed.clear();
        }
        match offset {
            Some(offset) => drop(committed.insert((group.to_owned(), partition), offset)),
            None => drop(committed.remove(&(group.to_owned(), partition))),
        }
    }

    /// Returns the result of `view` for each group with members, by name.
    pub(crate) fn list<T>(&self, view: impl Fn(&Group) -> T) -> BTreeMap<String, T> {
        self.state().groups.iter().map(|(name, group)| (name.clone(), view(group))).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    const MIB: usize = 1024 * 1024;

    /// A static member, which stays without a connection.
    fn member(name: &str, metadata: &Bytes) -> Join {
        Join {
            instance: Some(name.to_owned()),
            new_id: name.to_owned(),
            session_timeout: Duration::from_secs(600),
            protocols: vec![("range".to_owned(), metadata.clone())],
            ..Join::default()
        }
    }

    #[tokio::test]
    async fn members_are_refused_when_their_group_or_the_node_is_full() {
        let (coordinator, metadata) = (Coordinator::default(), Bytes::from(vec![0; MIB]));
        let refusal = |group: &str, name: &str| {
            let join = Join { rebalance_timeout: Duration::from_secs(600), ..member(name, &metadata) };
            coordinator.join(group, join).now_or_never().map(|joined| joined.unwrap_err().0)
        };
        let fill = |group: &str| (0..).find_map(|number| Some((number, refusal(group, &format!("m{number}"))?)));
        for group in ["a", "b", "c", "d"] {
            assert_eq!(fill(group), Some((63, ResponseError::GroupMaxSizeReached)));
        }
        assert_eq!(fill("e"), Some((3, ResponseError::CoordinatorNotAvailable)));
        assert_eq!(refusal("a", "m7"), None, "a member can return");
        coordinator.with_group("a", |group| group.leave(now(), "", Some("m7"))).unwrap().unwrap();
        assert_eq!(refusal("e", "m3"), None, "its room is free again");
    }

    #[tokio::test]
    async fn assignment_beyond_the_limit_of_a_group_is_refused() {
        let coordinator = Coordinator::default();
        let joined = coordinator.join("g", member("m", &Bytes::new())).await.unwrap();
        let caller = Caller { member: &joined.member, instance: None, generation: joined.generation };
        let assign = async |bytes| {
            let assignments = vec![("m".to_owned(), Bytes::from(vec![0; bytes]))];
            coordinator.sync("g", caller, (None, None), assignments).await.map(|synced| synced.assignment.len())
        };
        assert_eq!(assign(GROUP_BYTES_MAX).await, Err(ResponseError::GroupMaxSizeReached));
        assert_eq!(assign(MIB).await, Ok(MIB));
        assert_eq!(coordinator.state().bytes / MIB, 1);
        coordinator.with_group("g", |group| group.leave(now(), "m", None)).unwrap().unwrap();
        assert_eq!(coordinator.state().bytes, 0);
    }
}
