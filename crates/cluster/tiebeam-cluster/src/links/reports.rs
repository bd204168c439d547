//! What each node reports about its direct paths that don't work. Does no IO.
//!
//! A healthy cluster has no reports. They aren't a replicated registry, whose digests would wake idle nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam_wire::{Incarnation, NodeId};

/// The version byte of a [`Report`].
pub(crate) const REPORT_VERSION: u8 = 1;

/// Describes a direct path that doesn't work. The order of fields is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PathFault {
    /// The core that carries the datagrams instead.
    pub(crate) relay: Option<NodeId>,
    pub(crate) is_mtu_too_small: bool,
    /// Whether the path carries only a part of the datagrams.
    pub(crate) is_lossy: bool,
}

/// All faults that one node knows of. The order of fields is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    /// Counts the reports of this incarnation.
    pub(crate) number: u64,
    pub(crate) is_relay_off: bool,
    pub(crate) faults: BTreeMap<NodeId, PathFault>,
}

/// The latest report of each node, each with the serial of its arrival.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    latest: BTreeMap<NodeId, (u64, Report)>,
    serial: u64,
}

impl Reports {
    /// Stores a report unless it is known or outdated, and returns whether it did. Beyond `reports_max`, it drops the
    /// oldest one, preferring those without faults.
    pub(crate) fn insert(&mut self, report: Report, reports_max: usize) -> bool {
        let version = |report: &Report| (report.incarnation, report.number);
        if self.get(report.node).is_some_and(|known| version(known) >= version(&report)) {
            return false;
        }

        if self.latest.remove(&report.node).is_none() && self.latest.len() >= reports_max {
            let oldest = self.latest.values().min_by_key(|(serial, report)| (!report.faults.is_empty(), *serial));
            if let Some(node) = oldest.map(|(_, report)| report.node) {
                self.latest.remove(&node);
            }
        }

        self.serial += 1;
        self.latest.insert(report.node, (self.serial, report));
        true
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&Report> {
        self.latest.get(&node).map(|(_, report)| report)
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.latest.remove(&node);
    }

    /// Returns whether `core` has reported nothing that speaks against it as a relay towards `to`.
    pub(crate) fn can_relay_to(&self, core: NodeId, to: NodeId) -> bool {
        self.get(core).is_none_or(|report| !report.is_relay_off && !report.faults.contains_key(&to))
    }

    /// Returns the serial of the latest arrival.
    pub(crate) const fn serial(&self) -> u64 {
        self.serial
    }

    /// Returns the reports that have arrived after `serial`.
    pub(crate) fn since(&self, serial: u64) -> impl Iterator<Item = &Report> {
        self.latest.values().filter(move |(arrival, _)| *arrival > serial).map(|(_, report)| report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: u64, incarnation: u64, number: u64) -> Report {
        let faults = BTreeMap::from([(
            NodeId(8),
            PathFault { relay: Some(NodeId(9)), is_mtu_too_small: true, is_lossy: false },
        )]);
        Report { node: NodeId(node), incarnation: Incarnation(incarnation), number, is_relay_off: false, faults }
    }

    #[test]
    fn report_is_golden() {
        assert_eq!(tiebeam_wire::codec::encode(REPORT_VERSION, &report(2, 3, 4)), [1, 2, 3, 4, 0, 1, 8, 1, 9, 1, 0]);
    }

    /// Cores pass on what is news to them, so a report that counted twice would circle for ever.
    #[test]
    fn only_a_later_report_is_news() {
        let mut reports = Reports::default();
        let arrivals = [report(1, 1, 2), report(1, 1, 2), report(1, 1, 1), report(1, 2, 1), report(1, 1, 3)];
        assert_eq!(arrivals.map(|report| reports.insert(report, 10)), [true, false, false, true, false]);
        assert_eq!(reports.since(1).collect::<Vec<_>>(), [&report(1, 2, 1)]);
        assert_eq!(reports.since(reports.serial()).count(), 0);
    }

    #[test]
    fn report_without_faults_makes_room_at_the_limit() {
        let mut reports = Reports::default();
        reports.insert(report(1, 1, 1), 2);
        reports.insert(Report { faults: BTreeMap::new(), ..report(2, 1, 1) }, 2);
        reports.insert(report(3, 1, 1), 2);
        assert_eq!(reports.since(0).map(|report| report.node.0).collect::<Vec<_>>(), [1, 3]);
    }
}
