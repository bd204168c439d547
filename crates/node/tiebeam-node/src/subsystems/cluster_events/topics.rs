//! Records the changes of the catalog of topics, whichever node or client has made them.
//!
//! The leader of `meta` stores their events, and then notes its progress in keys. Its successor continues from there,
//! so a failover may repeat an event but misses none. Before cluster version 4 the progress is only in memory.
//!
//! ```text
//! groups/topic-events        the revision up to which all changes have their events, in decimal digits
//! groups/topic-events/NAME   empty; the topic existed at that revision
//! ```

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use futures::future::try_join_all;
use serde_json::json;
use tiebeam_event_store::Event;
use tiebeam_kv::{Compare, Keys, Kv, KvState, OPS_MAX, Op, Revision, Txn, TxnReply};
use tiebeam_log::Group;
use tiebeam_subsystem::{Context, Replicas};
use tiebeam_wire::{ClusterVersion, GroupId};

use crate::own_keys::TOPIC_EVENTS;

/// Topics were created.
///
/// Data: `topics`: up to 100 that changed in a row; `count`.
const TOPIC_CREATED_EVENT: &str = "topic.created";

/// Topics were altered.
///
/// Data: `topics`, `count`.
const TOPIC_ALTERED_EVENT: &str = "topic.altered";

/// Topics were deleted.
///
/// Data: `topics`, `count`.
const TOPIC_DELETED_EVENT: &str = "topic.deleted";

/// The prefix of the keys in which the catalog stores topics.
const TOPICS: &str = "topics/";

/// The pause between two readings of the catalog's changes, so that a busy key store doesn't pay for each write.
const PAUSE: Duration = Duration::from_millis(250);

/// The interval at which a follower looks its replica of `meta` up again. One that moves away and returns is a new one.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// The most topics that one event names.
const NAMED_TOPICS_MAX: usize = 100;

type Failure = Box<dyn Error + Send + Sync>;

/// The topics that existed at a revision.
struct Progress {
    revision: Revision,
    topics: BTreeSet<String>,
}

/// The progress as the keys have it.
#[derive(Default)]
struct NotedProgress {
    /// The revision at which it was written; 0 if it never was.
    written_at: Revision,
    topics: BTreeSet<String>,
}

struct Change {
    kind: &'static str,
    topic: String,
}

/// Records the changes of topics while this node leads `meta`. Never returns.
pub(super) async fn observe(context: &Context, replicas: &Replicas) {
    loop {
        let meta = replicas.wait_for::<KvState>(GroupId::META).await;
        let Ok(term) = tiebeam_world::timeout(LOOKUP_INTERVAL, meta.wait_until_leader()).await else { continue };
        tokio::select! {
            biased;
            Err(error) = follow(context, &meta) => {
                tracing::debug!(%error, "events about topics can't be stored yet; trying again");
            }
            () = meta.deposed(term) => {}
        }
        tiebeam_world::sleep(PAUSE).await;
    }
}

async fn follow(context: &Context, meta: &Group<KvState>) -> Result<Infallible, Failure> {
    let (mut progress, mut noted) = meta.read(read_progress);
    let mut applied = 0;
    loop {
        let is_durable = context.cluster.version() >= ClusterVersion::V4;
        if is_durable && noted.written_at == Revision(0) {
            noted.replace(&context.kv, &progress).await?;
        }

        let changes = meta.read(|state| progress.advance(state));
        let events = to_events(&changes, context.cluster.clock().now_ms());
        if is_durable && !events.is_empty() {
            try_join_all(events.into_iter().map(|event| context.events.store_system_without_timeout(event))).await?;
            noted.replace(&context.kv, &progress).await?;
        } else {
            for event in events {
                context.events.record_system(event);
            }
        }

        tiebeam_world::sleep(PAUSE).await;
        // The version changes without an entry in the log.
        if is_durable {
            applied = meta.applied_past(applied).await;
        }
    }
}

/// Without a noted progress, the events begin now.
fn read_progress(state: &KvState) -> (Progress, NotedProgress) {
    let mut noted = NotedProgress { topics: names(state, &topic_key("")), ..NotedProgress::default() };
    let mut revision = None;
    if let Some(pair) = state.get(TOPIC_EVENTS) {
        noted.written_at = pair.revision;
        revision = String::from_utf8_lossy(&pair.value).parse().ok().map(Revision);
    }
    let progress = match revision {
        Some(revision) => Progress { revision, topics: noted.topics.clone() },
        None => Progress { revision: state.revision(), topics: names(state, TOPICS) },
    };
    (progress, noted)
}

impl Progress {
    /// Moves to the revision of `state`, and returns the changes on the way.
    fn advance(&mut self, state: &KvState) -> Vec<Change> {
        let keys = Keys::Prefix(TOPICS.to_owned());
        let mut found = Vec::new();
        let mut has_gap = false;

        while self.revision < state.revision() {
            match state.changes(&keys, self.revision) {
                Ok((upto, revisions)) => {
                    for change in revisions.into_iter().flat_map(|revision| revision.changes) {
                        let topic = &change.key[TOPICS.len()..];
                        found.push(if change.value.is_some() { self.put(topic) } else { self.delete(topic) });
                    }
                    self.revision = upto;
                }
                Err(first_known) => {
                    has_gap = true;
                    found.extend(self.skip_to(state, Revision(first_known.0 - 1)));
                }
            }
        }

        if has_gap {
            for topic in &self.topics - &names(state, TOPICS) {
                found.push(self.delete(&topic));
            }
        }
        found
    }

    /// Moves to `end` over revisions that the history no longer has. Returns the changes that the entries still show.
    fn skip_to(&mut self, state: &KvState, end: Revision) -> Vec<Change> {
        let gap = Revision(self.revision.0 + 1)..=end;
        let mut found = Vec::new();
        for pair in state.list(TOPICS) {
            let topic = &pair.key[TOPICS.len()..];
            if gap.contains(&pair.created) {
                if self.topics.contains(topic) {
                    found.push(self.delete(topic));
                }
                found.push(self.put(topic));
            }
            if gap.contains(&pair.revision) && pair.revision != pair.created {
                found.push(self.put(topic));
            }
        }
        self.revision = end;
        found
    }

    fn put(&mut self, topic: &str) -> Change {
        let kind = if self.topics.insert(topic.to_owned()) { TOPIC_CREATED_EVENT } else { TOPIC_ALTERED_EVENT };
        Change { kind, topic: topic.to_owned() }
    }

    fn delete(&mut self, topic: &str) -> Change {
        self.topics.remove(topic);
        Change { kind: TOPIC_DELETED_EVENT, topic: topic.to_owned() }
    }
}

impl NotedProgress {
    async fn replace(&mut self, kv: &Kv, progress: &Progress) -> Result<(), Failure> {
        let unchanged = Compare::changed(TOPIC_EVENTS, self.written_at);
        for ops in self.writes(progress).chunks(OPS_MAX) {
            let txn = Txn { compare: vec![unchanged.clone()], ..Txn::of(ops.to_vec()) };
            let TxnReply::Done(revision) = kv.txn(&txn).await? else {
                return Err("another node has stored events about topics".into());
            };
            self.written_at = revision;
        }
        self.topics.clone_from(&progress.topics);
        Ok(())
    }

    /// The revision comes last, so that an interruption only repeats events.
    fn writes(&self, progress: &Progress) -> Vec<Op> {
        let deleted = self.topics.difference(&progress.topics).map(|topic| Op::Delete(topic_key(topic).into()));
        let created = progress.topics.difference(&self.topics).map(|topic| Op::put(topic_key(topic), ""));
        deleted.chain(created).chain([Op::put(TOPIC_EVENTS, progress.revision.0.to_string())]).collect()
    }
}

/// Gathers consecutive changes of one kind, so that the events keep their order.
fn to_events(changes: &[Change], now_ms: i64) -> Vec<Event> {
    let to_event = |changes: &[Change]| {
        let topics: BTreeSet<&str> = changes.iter().map(|change| change.topic.as_str()).collect();
        let mut data = json!({ "topics": topics, "count": changes.len() });
        if changes.len() > 1 {
            data["last_ms"] = now_ms.into();
        }
        Event::new(changes[0].kind).at_ms(now_ms).data(&data)
    };
    let runs = changes.chunk_by(|one, next| one.kind == next.kind);
    runs.flat_map(|run| run.chunks(NAMED_TOPICS_MAX)).map(to_event).collect()
}

fn names(state: &KvState, prefix: &str) -> BTreeSet<String> {
    state.list(prefix).map(|pair| pair.key[prefix.len()..].to_owned()).collect()
}

fn topic_key(topic: &str) -> String {
    format!("{TOPIC_EVENTS}/{topic}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_the_progress_are_golden() {
        let noted = NotedProgress { topics: ["old".to_owned()].into(), ..NotedProgress::default() };
        let writes = noted.writes(&Progress { revision: Revision(17), topics: ["new".to_owned()].into() });
        let old = Op::Delete("groups/topic-events/old".into());
        assert_eq!(writes, [old, Op::put("groups/topic-events/new", ""), Op::put("groups/topic-events", "17")]);
    }
}
