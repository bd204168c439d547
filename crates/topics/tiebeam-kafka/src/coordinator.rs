//! Keeps the groups whose coordinator this node is in memory, and ends the sessions of their members.

mod hosted;
pub(crate) mod store;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use kafka_protocol::ResponseError;
use tiebeam_kafka_groups::Group;
use tiebeam_world::{lock, now};

use self::hosted::Shared;
pub(crate) use self::hosted::{HostedGroup, PROTOCOL_CHANGED};

/// The most groups of Kafka's clients that are in use at one node; requests for one more are refused.
pub(crate) const GROUPS_MAX: usize = 10_000;

/// The groups of this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Coordinator {
    groups: Arc<Mutex<BTreeMap<String, Arc<HostedGroup>>>>,
    shared: Arc<Shared>,
}

impl Coordinator {
    /// Returns a group. One that wasn't here yet still has to be loaded.
    pub(crate) fn host(&self, name: &str) -> Result<Arc<HostedGroup>, ResponseError> {
        let mut groups = lock(&self.groups);
        match groups.get(name) {
            Some(hosted) if !hosted.is_closed() => return Ok(Arc::clone(hosted)),
            None if groups.len() >= GROUPS_MAX => {
                tracing::warn!(group = name, max = GROUPS_MAX, "Kafka client refused: too many groups are in use");
                return Err(ResponseError::CoordinatorNotAvailable);
            }
            _ => {}
        }
        let hosted = Arc::new(HostedGroup::new(name, Arc::clone(&self.shared)));
        groups.insert(name.to_owned(), Arc::clone(&hosted));
        Ok(hosted)
    }

    /// Returns whether a group is here, and has members.
    pub(crate) fn has_members(&self, name: &str) -> bool {
        let hosted = lock(&self.groups).get(name).cloned();
        hosted.is_some_and(|hosted| hosted.view(Group::has_members) == Ok(true))
    }

    /// Returns all groups that are here.
    pub(crate) fn hosted(&self) -> Vec<Arc<HostedGroup>> {
        lock(&self.groups).values().cloned().collect()
    }

    /// Forgets the groups that are closed, and those that `is_dispensable` selects and no request uses.
    pub(crate) fn release(&self, is_dispensable: impl Fn(&HostedGroup) -> bool) {
        let is_unused = |hosted: &Arc<HostedGroup>| Arc::strong_count(hosted) == 1 && is_dispensable(hosted);
        lock(&self.groups).retain(|_, hosted| !hosted.is_closed() && !is_unused(hosted));
    }

    /// Returns the result of `view` for each group with members, by name.
    pub(crate) fn list<T>(&self, view: impl Fn(&Group) -> T) -> BTreeMap<String, T> {
        let with_members = |hosted: Arc<HostedGroup>| {
            let viewed = hosted.view(|group| group.has_members().then(|| view(group)));
            Some((hosted.name().to_owned(), viewed.ok()??))
        };
        self.hosted().into_iter().filter_map(with_members).collect()
    }

    /// Waits until there may be other members than before.
    pub(crate) async fn members_changed(&self) {
        self.shared.changed.notified().await;
    }

    /// Removes members whose session has expired. Never returns.
    pub(crate) async fn expire_members(self) {
        loop {
            // Each deadline that is set during the round causes another one.
            *lock(&self.shared.wakes_at) = None;
            let next = self.hosted().iter().filter_map(|hosted| hosted.tick(now())).min();
            *lock(&self.shared.wakes_at) = next;
            tokio::select! {
                () = tiebeam_world::sleep_until_deadline(next) => {}
                () = self.shared.earlier_deadline.notified() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use futures::FutureExt;
    use tiebeam_kafka_groups::Caller;
    use tiebeam_kafka_groups::classic::Join;

    use super::hosted::GROUP_BYTES_MAX;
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
        let coordinator = Coordinator::default();
        let metadata = Bytes::from(vec![0; MIB]);
        let refusal = |group: &str, name: &str| {
            let join = Join { rebalance_timeout: Duration::from_secs(600), ..member(name, &metadata) };
            coordinator.host(group).unwrap().join(join).now_or_never().map(|joined| joined.unwrap_err().0)
        };
        let fill = |group: &str| (0..).find_map(|number| Some((number, refusal(group, &format!("m{number}"))?)));
        for group in ["a", "b", "c", "d"] {
            assert_eq!(fill(group), Some((63, ResponseError::GroupMaxSizeReached)));
        }
        assert_eq!(fill("e"), Some((3, ResponseError::CoordinatorNotAvailable)));
        assert_eq!(refusal("a", "m7"), None, "a member can return");
        coordinator.host("a").unwrap().change(|group| group.leave(now(), "", Some("m7"))).unwrap();
        assert_eq!(refusal("e", "m3"), None, "its room is free again");
    }

    #[tokio::test]
    async fn assignment_beyond_the_limit_of_a_group_is_refused() {
        let coordinator = Coordinator::default();
        let hosted = coordinator.host("g").unwrap();
        let joined = hosted.join(member("m", &Bytes::new())).await.unwrap();
        let caller = Caller { member: &joined.member, instance: None, generation: joined.generation };
        let assign = async |bytes| {
            let assignments = vec![("m".to_owned(), Bytes::from(vec![0; bytes]))];
            hosted.sync(caller, (None, None), assignments).await.map(|synced| synced.assignment.len())
        };
        assert_eq!(assign(GROUP_BYTES_MAX).await, Err(ResponseError::GroupMaxSizeReached));
        assert_eq!(assign(MIB).await, Ok(MIB));
        assert_eq!(coordinator.shared.bytes() / MIB, 1);
        hosted.change(|group| group.leave(now(), "m", None)).unwrap();
        assert_eq!(coordinator.shared.bytes(), 0);
    }

    /// Fails if a member waited at a broker to which the others will never come.
    #[tokio::test]
    async fn closed_group_sends_its_waiting_members_away_and_frees_its_memory() {
        let coordinator = Coordinator::default();
        let hosted = coordinator.host("g").unwrap();
        let join = Join { rebalance_timeout: Duration::from_secs(600), ..member("m", &Bytes::new()) };
        let (joined, ()) = tokio::join!(biased; hosted.join(join), async { hosted.close() });
        assert_eq!((joined.unwrap_err().0, coordinator.shared.bytes()), (ResponseError::NotCoordinator, 0));
        assert_eq!(coordinator.host("g").unwrap().view(Group::has_members), Ok(false));
    }
}
