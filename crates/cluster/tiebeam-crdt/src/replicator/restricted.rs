//! Replication with a replica that may speak only for itself.
//!
//! Such a *restricted* replica reads like any other. But it sends no deltas, which could remove or forge the entries of
//! others. It sends its whole *own part* of a shard: its own values, and all its own dots. That replaces its former
//! part, so it can't add up values or gaps. Its peers never wait for it, since they request nothing from it.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::{Instant, codec};

use super::message::{MESSAGE_VERSION, Message, ShardId};
use super::{EventError, Replicator};
use crate::{DotStore, ReplicaId, Value};

/// The most values of a restricted replica in one shard. A part with more is refused.
const PART_VALUES_MAX: usize = 256;

impl<K, V> Replicator<K, V>
where
    K: Ord + Clone + Serialize + DeserializeOwned,
    V: Value + Serialize + DeserializeOwned,
{
    /// Makes this replica a restricted one. Its peers must use [`Replicator::receive_restricted`].
    #[doc(hidden)]
    pub const fn restrict(&mut self) {
        self.is_restricted = true;
    }

    /// Handles a message of a restricted peer. `permits` says whether the peer may write an entry.
    ///
    /// # Errors
    /// [`EventError`]. A refused part leaves no trace, so it is accepted when it comes again and is permitted by then.
    #[doc(hidden)]
    pub fn receive_restricted(
        &mut self,
        now: Instant,
        from: ReplicaId,
        bytes: &[u8],
        permits: &dyn Fn(&K, &V) -> bool,
    ) -> Result<(), EventError> {
        self.check_ready()?;
        let received = self.decode(from, bytes).and_then(|message| self.on_restricted(now, from, message, permits));
        self.stats.refused += u64::from(received.is_err());
        received
    }

    fn on_restricted(
        &mut self,
        now: Instant,
        from: ReplicaId,
        message: Message<K, V>,
        permits: &dyn Fn(&K, &V) -> bool,
    ) -> Result<(), EventError> {
        match message {
            Message::Deltas(parts) => {
                self.check_parts(from, &parts, permits)?;
                self.on_deltas(now, from, &parts);
            }
            Message::Forward(parts) => {
                self.check_parts(from, &parts, permits)?;
                self.on_deltas(now, from, &parts);

                // Not the received parts: their values under dots that were seen before haven't been checked.
                let merged = parts.iter().map(|(shard, _)| (*shard, self.shards[usize::from(shard.0)].part_of(from)));
                self.forward(from, merged.collect());
            }
            // The peer then requests what it lacks, and sends its own parts again.
            Message::Digest(digests) if digests != self.digests => self.send_digest(&[from]),
            Message::Digest(_) => {}
            Message::Request { shard, seen, after } => self.send_chunk(from, shard, &seen, after),
            Message::Response { .. } => return Err(EventError::NotPermitted { from }),
        }
        Ok(())
    }

    fn check_parts(
        &self,
        from: ReplicaId,
        parts: &[(ShardId, DotStore<K, V>)],
        permits: &dyn Fn(&K, &V) -> bool,
    ) -> Result<(), EventError> {
        let is_acceptable = |(shard, part): &(ShardId, DotStore<K, V>)| {
            let context = part.context();
            let has_only_own_dots = context.dots().ranges().eq([(from, 1, context.last(from))]);
            let is_own_part = has_only_own_dots && context.forgotten().next().is_none();

            // An entry that was accepted before may outlast its permission, and must not block the others.
            let seen = self.shards[usize::from(shard.0)].context();
            let mut new = part.entries().filter(|(dot, _, _)| !seen.contains(dot));
            let is_small =
                |key, value| codec::encode(MESSAGE_VERSION, &(key, value)).len() <= self.config.delta_bytes_max;

            is_own_part
                && part.value_count() <= PART_VALUES_MAX
                && new.all(|(_, key, value)| permits(key, value) && is_small(key, value))
        };

        // Each part costs a copy of all that the peer has in its shard, so a message may have only one.
        if parts.len() <= 1 && parts.iter().all(is_acceptable) {
            Ok(())
        } else {
            Err(EventError::NotPermitted { from })
        }
    }

    /// Sends the own part of each shard in a message of its own, so that a refused one doesn't hold up the others.
    pub(super) fn send_own_parts(&mut self, shards: Vec<ShardId>) {
        for shard in shards {
            let part = self.shards[usize::from(shard.0)].part_of(self.me);
            if !part.is_bottom() {
                self.send_deltas(vec![(shard, part)]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, NodeId};

    use super::*;
    use crate::replicator::{Config, Event, Output};

    const SHARD: ShardId = ShardId(0);
    const CORE: ReplicaId = ReplicaId::new(NodeId(1), Incarnation(1));
    const EDGE: ReplicaId = ReplicaId::new(NodeId(2), Incarnation(1));
    const OTHER: ReplicaId = ReplicaId::new(NodeId(3), Incarnation(1));

    type Set = Replicator<String, ()>;

    /// Returns a core with the entry `core`, and a restricted edge that is connected to it.
    fn pair() -> (Set, Set) {
        let [mut core, mut edge] = [CORE, EDGE].map(|me| Set::new(Instant::default(), me, Config::default(), 1));
        edge.restrict();
        add(&mut core, "core");
        core.handle(Instant::default(), Event::Up(EDGE)).unwrap();
        edge.handle(Instant::default(), Event::Up(CORE)).unwrap();
        (core, edge)
    }

    fn add(replica: &mut Set, element: &str) {
        replica.update(Instant::default(), SHARD, |set, me| set.add(me, element.to_owned())).unwrap();
    }

    /// Runs a round of digests, and delivers messages until there are none.
    fn settle(core: &mut Set, edge: &mut Set, permits: &dyn Fn(&String, &()) -> bool) {
        let now = edge.digest_due;
        edge.handle_timeout(now);

        for _ in 0..1_000 {
            match (edge.take(), core.take()) {
                (None, None) => return,
                (of_edge, of_core) => {
                    if let Some(Output::Send { bytes, .. }) = of_edge {
                        let _ = core.receive_restricted(now, EDGE, &bytes, permits);
                    }
                    if let Some(Output::Send { bytes, .. }) = of_core {
                        let _ = edge.handle(now, Event::Received { from: CORE, bytes });
                    }
                }
            }
        }
        panic!("the two never fall silent");
    }

    fn elements(replica: &Set) -> Vec<&str> {
        replica.shard(SHARD).unwrap().iter().map(|(element, ())| element.as_str()).collect()
    }

    #[test]
    fn refused_entry_arrives_once_it_is_permitted_and_leaves_when_it_is_withdrawn() {
        let (mut core, mut edge) = pair();
        add(&mut edge, "edge");

        settle(&mut core, &mut edge, &|_, ()| false);
        assert_eq!((elements(&core), elements(&edge)), (vec!["core"], vec!["core", "edge"]));

        settle(&mut core, &mut edge, &|_, ()| true);
        assert_eq!(elements(&core), ["core", "edge"]);
        assert_eq!(core.digests, edge.digests);

        edge.update(Instant::default(), SHARD, |set, me| Ok(set.withdraw(me, &"edge".to_owned()))).unwrap();
        settle(&mut core, &mut edge, &|_, ()| false);
        assert_eq!(elements(&core), ["core"]);
    }

    #[test]
    fn values_under_dots_that_were_announced_empty_are_not_forwarded() {
        let (mut core, _) = pair();
        let mut other = Set::new(Instant::default(), OTHER, Config::default(), 1);
        core.handle(Instant::default(), Event::Up(OTHER)).unwrap();
        other.handle(Instant::default(), Event::Up(CORE)).unwrap();
        let forged = DotStore::<String, ()>::new().add(EDGE, "forged".to_owned()).unwrap();
        let empty = forged.remove_values_of(EDGE);

        for message in [Message::Deltas(vec![(SHARD, empty)]), Message::Forward(vec![(SHARD, forged)])] {
            let bytes = codec::encode(MESSAGE_VERSION, &message);
            core.receive_restricted(Instant::default(), EDGE, &bytes, &|_, ()| false).unwrap();
        }
        while let Some(output) = core.take() {
            if let Output::Send { to: OTHER, bytes } = output {
                other.handle(Instant::default(), Event::Received { from: CORE, bytes }).unwrap();
            }
        }

        assert_eq!(other.shard(SHARD).unwrap().context().last(EDGE), 1);
        assert!(elements(&other).is_empty());
    }

    #[test]
    fn message_with_several_parts_is_refused() {
        let (mut core, _) = pair();
        let part = DotStore::<String, ()>::new().add(EDGE, "own".to_owned()).unwrap();

        for (count, is_accepted) in [(2, false), (1, true)] {
            let bytes = codec::encode(MESSAGE_VERSION, &Message::Forward(vec![(SHARD, part.clone()); count]));
            assert_eq!(core.receive_restricted(Instant::default(), EDGE, &bytes, &|_, ()| true).is_ok(), is_accepted);
        }
    }

    #[test]
    fn restricted_peer_changes_nothing_of_others() {
        let (mut core, _) = pair();
        let state = core.shard(SHARD).unwrap().clone();
        let with_own_entry = |mut delta: DotStore<String, ()>| {
            delta.merge(&state.add(EDGE, "own".to_owned()).unwrap());
            delta
        };
        let mut too_many = DotStore::<String, ()>::new();
        for number in 0..=PART_VALUES_MAX {
            too_many.update(|set| set.add(EDGE, number.to_string())).unwrap();
        }

        let forged = [
            with_own_entry(state.remove(&"core".to_owned())),
            with_own_entry(state.forget(CORE)),
            with_own_entry(state.add(OTHER, "forged".to_owned()).unwrap()),
            too_many.add(EDGE, "after a gap".to_owned()).unwrap(),
            state.add(EDGE, "x".repeat(core.config.delta_bytes_max)).unwrap(),
            too_many,
        ];
        for delta in forged {
            for message in [Message::Deltas(vec![(SHARD, delta.clone())]), Message::Forward(vec![(SHARD, delta)])] {
                let bytes = codec::encode(MESSAGE_VERSION, &message);
                let received = core.receive_restricted(Instant::default(), EDGE, &bytes, &|_, ()| true);
                assert!(matches!(received, Err(EventError::NotPermitted { .. })), "{message:?}");
                assert_eq!(core.shard(SHARD), Some(&state));
            }
        }
    }
}
