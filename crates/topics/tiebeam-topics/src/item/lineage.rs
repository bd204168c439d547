//! Remembers in which incarnation of a topic its records were first stored.

use std::fmt;

use crate::Offset;

/// The most earlier incarnations that a topic remembers. After more restores, the records of the oldest one get other
/// idempotency keys.
const ANCESTORS_MAX: usize = 32;

/// The incarnations from which restores have copied a topic's records, the oldest first.
///
/// An incarnation is the id of the first Raft group of a topic, since those are never used again. A topic stores its
/// lineage as text, `INCARNATION:END,END;INCARNATION:END,END`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage(Vec<Ancestor>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Ancestor {
    incarnation: u64,
    /// The end of each partition in the backup. Later offsets were used again.
    ends: Vec<Offset>,
}

impl Lineage {
    /// Returns the lineage after a restore of `incarnation` from a backup whose partitions have these `ends`.
    #[must_use]
    pub fn followed_by(mut self, incarnation: u64, ends: Vec<Offset>) -> Self {
        let has_own_records = self.0.last().is_none_or(|last| last.ends != ends);
        if has_own_records {
            self.0.push(Ancestor { incarnation, ends });
        }
        if self.0.len() > ANCESTORS_MAX {
            self.0.remove(0);
        }
        self
    }

    /// Returns the earlier incarnation that stored the record at `offset`; `None` if the present one did.
    pub(crate) fn incarnation_at(&self, partition: u32, offset: Offset) -> Option<u64> {
        if tiebeam_world::mutation("key-from-position") {
            return None;
        }
        let has_record = |ancestor: &&Ancestor| ancestor.ends.get(partition as usize).is_some_and(|end| offset < *end);
        self.0.iter().find(has_record).map(|ancestor| ancestor.incarnation)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut ancestors = Vec::new();
        for ancestor in text.split_terminator(';') {
            let (incarnation, ends) = ancestor.split_once(':')?;
            let ends = ends.split(',').map(|end| Offset::new(end.parse().ok()?)).collect::<Option<_>>()?;
            ancestors.push(Ancestor { incarnation: incarnation.parse().ok()?, ends });
        }
        Some(Self(ancestors))
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |Ancestor { incarnation, ends }: &Ancestor| {
            let ends: Vec<_> = ends.iter().map(ToString::to_string).collect();
            format!("{incarnation}:{}", ends.join(","))
        };
        f.write_str(&self.0.iter().map(describe).collect::<Vec<_>>().join(";"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::ZERO.advance(offset)
    }

    /// The key store and backups hold this text.
    #[test]
    fn text_is_golden_and_covers_partitions_that_were_added_later() {
        let lineage = Lineage::default().followed_by(40, vec![at(5)]).followed_by(50, vec![at(8), at(2)]);
        assert_eq!(lineage.to_string(), "40:5;50:8,2");
        assert_eq!(Lineage::parse("40:5;50:8,2").as_ref(), Some(&lineage));
        assert_eq!([0, 1, 2].map(|partition| lineage.incarnation_at(partition, at(1))), [Some(40), Some(50), None]);
    }

    #[test]
    fn only_restores_with_new_records_count_against_the_limit() {
        let mut lineage = Lineage::default();
        for number in 1..=ANCESTORS_MAX as u64 {
            lineage = lineage.followed_by(number, vec![at(number)]).followed_by(1_000, vec![at(number)]);
        }
        assert_eq!(lineage.incarnation_at(0, at(0)), Some(1));

        let lineage = lineage.followed_by(1_000, vec![at(1_000)]);
        assert_eq!([0, 1].map(|offset| lineage.incarnation_at(0, at(offset))), [Some(2); 2]);
    }
}
