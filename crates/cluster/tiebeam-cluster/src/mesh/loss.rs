//! Measures how many datagrams a direct path loses.

use std::collections::VecDeque;

use tiebeam_net::PathProbe;

/// How many of the latest round trips count.
const WINDOW: usize = 64;
/// With this many of them lost, the path is lossy. That is 13 % of the datagrams in each direction.
const LOSSY_FROM: usize = 16;
/// With no more than this many, it is good. A short cut and a late reply explain as many.
const GOOD_UP_TO: usize = 2;
/// How many round trips a path is lossy before it is avoided. Meanwhile gossip tells whether the detours are any
/// better.
const AVOIDED_AFTER: usize = 16;

/// The latest probes of a path that were sent only once. A reply counts however late it is, so delay isn't loss.
#[derive(Default)]
pub(super) struct LossMeter {
    samples: VecDeque<PathProbe>,
    lossy_round_trips: usize,
}

impl LossMeter {
    /// Adds a probe after which the peer has answered another one.
    pub(super) fn add(&mut self, sample: PathProbe) {
        if self.samples.len() == WINDOW {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        if self.is_good() {
            self.lossy_round_trips = 0;
        } else if self.is_lossy() || self.lost() >= LOSSY_FROM {
            self.lossy_round_trips = self.lossy_round_trips.saturating_add(1);
        }
    }

    /// Returns whether there is no reason to go on measuring.
    pub(super) fn is_good(&self) -> bool {
        self.lost() <= GOOD_UP_TO
    }

    pub(super) const fn is_lossy(&self) -> bool {
        self.lossy_round_trips > 0
    }

    pub(super) const fn should_be_avoided(&self) -> bool {
        self.lossy_round_trips >= AVOIDED_AFTER
    }

    fn lost(&self) -> usize {
        self.samples.iter().filter(|sample| !sample.is_answered()).count()
    }
}
