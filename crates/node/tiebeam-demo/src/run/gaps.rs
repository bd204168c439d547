use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_node::wire::Instant;

use super::watch::Part;

/// The longest pauses of work between an interruption and the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    /// The description of the interruption.
    pub(crate) kill: String,
    /// The longest time without any progress.
    pub(crate) whole: Duration,
    /// The longest time without progress of a single part that continued afterwards. A part that is finished has no
    /// gap.
    pub(crate) part: Duration,
}

/// Measures the pauses of work after each interruption.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    gaps: Vec<Gap>,
    killed: Option<Instant>,
    /// When there was progress last.
    moved: Option<Instant>,
    parts: BTreeMap<Part, Instant>,
}

impl Gaps {
    /// Records progress of `parts` at `now`.
    pub(crate) fn record_progress(&mut self, parts: Vec<Part>, now: Instant) {
        let killed = self.killed;
        let since = |moved: Option<Instant>| {
            let killed = killed?;
            let moved = moved?;
            Some(now.since(killed.max(moved)))
        };
        let whole = since(self.moved.replace(now));
        let part = parts.into_iter().filter_map(|part| since(self.parts.insert(part, now))).max();
        if let Some(gap) = self.gaps.last_mut() {
            gap.whole = gap.whole.max(whole.unwrap_or_default());
            gap.part = gap.part.max(part.unwrap_or_default());
        }
    }

    /// Records an interruption, to which the following gaps belong.
    pub(crate) fn record_interruption(&mut self, kill: String, now: Instant) {
        self.killed = Some(now);
        self.gaps.push(Gap { kill, whole: Duration::ZERO, part: Duration::ZERO });
    }

    /// Returns the gaps, one for each interruption.
    pub(crate) fn finish(self) -> Vec<Gap> {
        self.gaps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_is_attributed_to_the_preceding_kill_and_ends_with_progress() {
        let at = |ms: u64| Instant { nanos: ms * 1_000_000 };
        let one = Part::Ended(1);
        let two = Part::Ended(2);
        let mut gaps = Gaps::default();
        gaps.record_progress(vec![one.clone(), two.clone()], at(100));
        gaps.record_progress(vec![one.clone()], at(5_000));
        gaps.record_interruption("core-1".to_owned(), at(5_100));
        gaps.record_progress(vec![one.clone()], at(6_000));
        gaps.record_progress(vec![two], at(6_200));
        gaps.record_interruption("edge-2".to_owned(), at(7_000));
        gaps.record_progress(vec![one], at(7_200));
        let found: Vec<_> = gaps.finish().into_iter().map(|g| (g.whole.as_millis(), g.part.as_millis())).collect();
        assert_eq!(found, [(900, 1_100), (200, 200)]);
    }
}
