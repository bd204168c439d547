use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tiebeam_metrics::Scrape;
use tiebeam_world::lock;

/// The counters of a client since its creation.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Records that were published by name and acknowledged, by topic.
    published: Mutex<BTreeMap<String, u64>>,
    /// The counters of groups by topic and group.
    groups: Mutex<BTreeMap<[String; 2], Arc<GroupCounters>>>,
}

/// The counters of a group's members in this process.
#[derive(Debug, Default)]
pub(crate) struct GroupCounters {
    pub(crate) handled: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) dead_letters: AtomicU64,
}

impl Counters {
    pub(crate) fn add_published(&self, topic: &str, records: usize) {
        let mut published = lock(&self.published);
        match published.get_mut(topic) {
            Some(count) => *count += records as u64,
            None => drop(published.insert(topic.to_owned(), records as u64)),
        }
    }

    pub(crate) fn group(&self, topic: &str, group: &str) -> Arc<GroupCounters> {
        let mut groups = lock(&self.groups);
        Arc::clone(groups.entry([topic.to_owned(), group.to_owned()]).or_default())
    }

    pub(super) fn measure(&self, scrape: &mut Scrape) {
        let Self { published, groups } = self;
        let published = lock(published).clone();
        let help = "Records that this node published by the name of their topic, and that were acknowledged.";
        let rows = published.into_iter().map(|(topic, records)| ([topic], records));
        scrape.counters("tiebeam_topics_published_records_total", help, ["topic"], rows);
        let groups = lock(groups).clone();
        let mut counters = |name: &str, help: &str, count: fn(&GroupCounters) -> &AtomicU64| {
            let rows = groups.iter().map(|(labels, group)| (labels.clone(), count(group).load(Ordering::Relaxed)));
            scrape.counters(name, help, ["topic", "group"], rows);
        };
        let help = "Records that members of the group on this node handled.";
        counters("tiebeam_topics_handled_records_total", help, |group| &group.handled);
        let help = "Attempts of members of the group on this node that failed.";
        counters("tiebeam_topics_failed_attempts_total", help, |group| &group.failed);
        let help = "Records that went to the group's dead-letter topic from this node.";
        counters("tiebeam_topics_dead_letters_total", help, |group| &group.dead_letters);
    }
}
