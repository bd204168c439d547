//! Checks a partition against its invariants, for tests.

use std::collections::BTreeSet;

use super::Partition;
use super::finished::Finished;
use super::instance::Instance;
use super::keys;
use super::listing::{Indexes, Listing};
use super::rows;
use crate::query::Status;

impl Partition {
    /// Checks all invariants. Reads all rows.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check(&self) {
        let c = self.counts;
        assert_eq!(c.started, c.running + c.stuck + c.completed + c.compensated + c.failed, "counts add up: {c:?}");
        if self.is_loading() {
            return;
        }

        let mut queued = 0;
        let mut stuck = 0;
        let mut count = 0;
        let mut open_tasks = 0;
        for (id, instance) in self.instances.after(None) {
            assert!(!instance.status.is_finished(), "{id} is finished but stored as unfinished");
            assert!(self.instances.finished(&id).is_none(), "{id} is finished and unfinished");
            count += 1;
            if instance.status == Status::Stuck {
                stuck += 1;
                continue;
            }
            open_tasks += instance.open_tasks().count();
            if instance.sleeps_until_ms.is_none() {
                queued += 1;
                assert_eq!(self.run_queue.get(&instance.queue_number), Some(&id), "queue number of {id}");
                assert!(instance.queue_number < self.next_queue_number, "queue number of {id} was never assigned");
            }
        }

        assert_eq!((c.stuck, c.running + c.stuck, self.instances.unfinished_count()), (stuck, count, count));
        assert_eq!((self.run_queue.len(), self.open_tasks.len()), (queued, open_tasks));
        self.check_indexes();
        assert_eq!(self.instances.store.failure(), None);
    }

    /// Builds the indexes anew, and compares them.
    fn check_indexes(&self) {
        let instances = &self.instances;
        let store = &self.instances.store;
        let mut indexes = Indexes::default();
        let mut rebuilt = tiebeam_state_store::Store::default();
        let mut list = |id: &str, listing: Option<&Listing>| indexes.update(&mut rebuilt, id, None, listing);

        let mut chunks = 0;
        let mut finished_count = 0;
        for (key, value) in store.scan(&[keys::UNFINISHED]).chain(store.scan(&[keys::FINISHED])) {
            let id = String::from_utf8_lossy(&key[1..]);
            if key[0] == keys::FINISHED {
                let finished: Finished = rows::decode(store, &value).expect("the row can be decoded");
                chunks += finished.chunks;
                finished_count += 1;
                list(&id, Some(&finished.listing()));
            } else if !instances.is_active(&id) {
                let instance: Instance = rows::decode(store, &value).expect("the row can be decoded");
                chunks += instance.chunks;
                list(&id, Some(&instance.listing()));
            }
        }
        for (id, instance, listed) in instances.active() {
            assert!(instance.sleeps_until_ms.is_none() && instance.status != Status::Stuck, "{id} is active but idle");
            chunks += instance.chunks;
            list(id, listed);
        }

        assert_eq!(
            (store.scan(&[keys::HISTORIES]).count(), instances.finished_count()),
            (chunks as usize, finished_count)
        );
        let indexed = store.scan_from(&[], &[tiebeam_state_store::FIRST_SCANNED_TABLE]);
        assert!(indexed.eq(rebuilt.scan(&[])), "the indexes have other rows than the instances");
        assert!(
            instances.indexes.timers.due(store, i64::MAX).eq(indexes.timers.due(&rebuilt, i64::MAX)),
            "a timer is lost"
        );

        let definitions: BTreeSet<_> = indexes.removable.keys().chain(instances.indexes.removable.keys()).collect();
        for name in definitions {
            assert!(
                instances.indexes.removable(store, name).eq(indexes.removable(&rebuilt, name)),
                "retention of {name}"
            );
        }

        let counts = |indexes: &Indexes| {
            let each = indexes.statistics.definitions.iter();
            each.map(|(name, counts)| (name.clone(), Status::ALL.map(|status| counts.count(status))))
                .collect::<Vec<_>>()
        };
        assert_eq!(counts(&instances.indexes), counts(&indexes));
    }
}
