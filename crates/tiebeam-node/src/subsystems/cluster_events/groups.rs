//! Records new leaders of Raft groups, and changes of the catalog of topics.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_kv::{Keys, KvState};
use tiebeam_log::Group;
use tiebeam_subsystem::{Context, EventAggregator, Occurrence, Replicas};
use tiebeam_wire::GroupId;

use super::membership::name_of;

/// The prefix of the keys in which the catalog stores topics.
const TOPICS: &str = "topics/";

/// The pause between two readings of the catalog's changes, so that a busy key store doesn't pay for each write.
const TOPICS_PAUSE: Duration = Duration::from_millis(100);

/// The interval at which a follower looks its replica of `meta` up again. One that moves away and returns is a new one.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// Records the groups of which this node has become the leader. Never returns.
pub(super) async fn observe_leaders(context: &Context, replicas: &Replicas) {
    loop {
        let won = replicas.groups().elections_won().await;
        let members = context.cluster.members();
        for (group, previous) in won {
            let name = replicas.name(group).unwrap_or_else(|| group.to_string());
            let previous = previous.map(|node| name_of(&members, node));
            // The key store gets an event of its own, since everything else depends on it.
            let series = format!("{} {previous:?}", group == GroupId::META);
            let occurrence = Occurrence::new("leader.changed", "groups", &name).in_series(&series);
            context.aggregator.add(occurrence, json!({ "previous": previous }));
        }
    }
}

/// Records the changes of topics while this node leads `meta`, whichever node or client has made them. Never returns.
pub(super) async fn observe_topics(context: &Context, replicas: &Replicas) {
    loop {
        let meta = replicas.wait_for::<KvState>(GroupId::META).await;
        let Ok(term) = tiebeam_world::timeout(LOOKUP_INTERVAL, meta.wait_until_leader()).await else { continue };
        tokio::select! {
            biased;
            () = follow_topics(&context.aggregator, &meta) => {}
            () = meta.deposed(term) => {}
        }
        tiebeam_world::sleep(TOPICS_PAUSE).await;
    }
}

async fn follow_topics(aggregator: &EventAggregator, meta: &Group<KvState>) {
    let names = |state: &KvState| state.list(TOPICS).map(|pair| pair.key).collect::<BTreeSet<_>>();
    let (mut known, mut revision) = meta.read(|state| (names(state), state.revision()));
    let (keys, mut applied) = (Keys::Prefix(TOPICS.to_owned()), 0);
    let record = |kind, key: &str| aggregator.add(Occurrence::new(kind, "topics", &key[TOPICS.len()..]), Value::Null);
    loop {
        let (changes, newest) = meta.read(|state| (state.changes(&keys, revision), state.revision()));
        if let Ok((upto, changes)) = changes {
            revision = upto;
            for change in changes.into_iter().flat_map(|changes| changes.changes) {
                match change.value {
                    Some(_) if known.insert(change.key.clone()) => record("topic.created", &change.key),
                    Some(_) => record("topic.altered", &change.key),
                    None if known.remove(&change.key) => record("topic.deleted", &change.key),
                    None => {}
                }
            }
        } else {
            // The history no longer reaches back that far, so only the difference is known.
            let before = std::mem::take(&mut known);
            (known, revision) = meta.read(|state| (names(state), state.revision()));
            before.difference(&known).for_each(|key| record("topic.deleted", key));
            known.difference(&before).for_each(|key| record("topic.created", key));
        }
        if revision >= newest {
            tiebeam_world::sleep(TOPICS_PAUSE).await;
            applied = meta.applied_past(applied).await;
        }
    }
}
