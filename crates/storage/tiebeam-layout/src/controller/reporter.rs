//! Makes the report of a core for the controller.

use std::time::Duration;

use futures::future::join_all;
use tiebeam_log::{Groups, LedGroup};
use tiebeam_wire::{GroupId, NodeId};

use crate::manager::LayoutManager;
use crate::protocol::{Extent, Led, Report};

/// How long a core gets no leaders for the sake of balance after it has stepped down.
const STEP_DOWN_TIME: Duration = Duration::from_mins(5);

/// How long a leader tries to confirm the voters of a group. The next report tries again.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns this node's report. It wakes only those of the `moving` groups that have arrived.
pub(super) async fn report(manager: &LayoutManager, groups: &Groups, moving: Vec<(GroupId, Vec<NodeId>)>) -> Report {
    let sources = manager.sources();
    let extent = |(group, _): &(GroupId, Vec<NodeId>)| {
        let bytes = sources.iter().find_map(|source| source.received_bytes(*group)).unwrap_or(0);
        Some((*group, Extent { entries: groups.status_of(*group)?.applied, bytes }))
    };
    let extents = moving.iter().filter_map(extent).collect();

    let confirm = |(group, voters): (GroupId, Vec<NodeId>)| {
        let is_committed = groups.is_committed_to(group, voters.into_iter().collect());
        async move { tiebeam_world::timeout(CONFIRM_TIMEOUT, is_committed).await.unwrap_or(false).then_some(group) }
    };
    let confirmed = join_all(moving.into_iter().map(confirm)).await.into_iter().flatten().collect();

    let led = |LedGroup { group, term, voters, is_changing, .. }| Led {
        group,
        term,
        voters,
        is_changing,
        bytes: sources.iter().find_map(|source| source.bytes(group)).unwrap_or(0),
    };

    Report {
        zone: manager.own_zone(),
        free_bytes: groups
            .blocked()
            .map(|_| 0)
            .or_else(|| sources.iter().filter_map(|source| source.free_bytes()).min()),
        is_starting: groups.unfinished_start().is_some(),
        has_stepped_down: groups.stepped_down_at().is_some_and(|at| tiebeam_world::now().since(at) < STEP_DOWN_TIME),
        has_hung_disk: groups.hung_disk().is_some(),
        led: groups.led().into_iter().map(led).collect(),
        confirmed,
        extents,
    }
}
