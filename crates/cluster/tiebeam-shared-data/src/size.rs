//! Estimates the size of a shard without counting its entries at each change.

use crate::entry::{Shard, size_of_entry};

/// How many bytes this node may add between two counts. Other nodes add as much meanwhile.
const UNCOUNTED_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Default)]
pub(crate) struct ShardSize {
    /// The digest and the size of the shard when it was last counted.
    counted: Option<(u64, usize)>,
    added: usize,
}

impl ShardSize {
    /// Returns whether `bytes` more fit into `shard`.
    pub(crate) fn admit(&mut self, shard: &Shard, bytes: usize, limit: usize) -> bool {
        let is_current = match self.counted {
            Some((digest, _)) if digest == shard.digest() => true,
            Some((_, size)) => self.added < UNCOUNTED_BYTES_MAX && size + self.added + bytes <= limit,
            None => false,
        };
        if !is_current {
            let size = shard.entries().map(|(_, key, entry)| size_of_entry(key, &entry.value)).sum();
            *self = Self { counted: Some((shard.digest(), size)), added: 0 };
        }

        let fits = self.counted.is_some_and(|(_, size)| size + self.added + bytes <= limit);
        if fits {
            self.added += bytes;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_crdt::Timestamp;

    use super::*;
    use crate::entry::{EntryValue, Key, NO_REPLICA};

    #[test]
    fn shard_fills_up_to_its_limit_and_has_room_again_after_a_removal() {
        let mut size = ShardSize::default();
        let mut shard = Shard::new();
        let mut put = |shard: &mut Shard, key: char| {
            let fits = size.admit(shard, 10, 30);
            if fits {
                let value = EntryValue::Value(vec![0; 8].into());
                shard.update(|shard| shard.put(NO_REPLICA, Timestamp::default(), Key::entry("m", key), value)).unwrap();
            }
            fits
        };

        assert_eq!(['a', 'b', 'c', 'd', 'd'].map(|key| put(&mut shard, key)), [true, true, true, false, false]);
        shard.merge(&shard.remove(&Key::entry("m", 'a')));
        assert_eq!(['d', 'e'].map(|key| put(&mut shard, key)), [true, false]);
    }
}
