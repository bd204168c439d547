//! Finds the node whose stop would leave a deployment without a healthy instance.

use tiebeam_api::StopCheck;
use tiebeam_wire::NodeId;

use super::allocation::{Allocation, Health};
use super::hosts::Hosts;
use super::placement::Placement;
use super::tracked::Tracked;
use crate::deployment::Scaling;

/// Returns the node that a deployment needs, with the reason and what to do.
pub(super) fn obstacle(
    tracked: &Tracked,
    hosts: &Hosts,
    is_reached: &dyn Fn(NodeId) -> bool,
) -> Option<(NodeId, String)> {
    let serves = |allocation: &&Allocation| {
        let host = &hosts[allocation.host];
        let is_healthy = allocation.health == Health::Healthy || host.is_up() && allocation.is_not_upgraded(host);
        is_healthy && is_reached(host.id) && !host.report.is_draining && allocation.crash_loop(host).is_none()
    };
    // An instance that is being replaced stops as soon as its successor is healthy.
    let depends_on = |allocation: &Allocation, host: usize| {
        let newest = tracked.instances.of(allocation.assignment.instance).last();
        allocation.host == host || newest.is_some_and(|newest| newest.host == host)
    };

    let serving: Vec<&Allocation> = tracked.instances.all().filter(serves).collect();
    let first = *serving.iter().find(|first| serving.iter().all(|other| depends_on(other, first.host)))?;
    let host = &hosts[first.host];
    let node = host.name();

    let needs_action = |action: &str| format!("{}{action}", StopCheck::NEEDS_ACTION);
    let outlook = match outlook(tracked, hosts, first, is_reached) {
        Outlook::HandsOver => return None,
        Outlook::Spreads => ", until one has started on another node".to_owned(),
        Outlook::StartsSlowly => needs_action(&format!(
            "it starts too slowly for services.handover_ms, so run tiebeam node drain {node} --wait"
        )),
        Outlook::StaysWithData => needs_action("it stays with its data until the node is back, so accept the pause"),
        Outlook::HasFailedOn(other) => needs_action(&format!(
            "it has failed on {other}, so fix the cause and run tiebeam deploy restart {}",
            tracked.record.name
        )),
        Outlook::NoOtherNode => needs_action("add a node that can run it, or accept the pause"),
    };
    Some((host.id, format!("deployment {} has healthy instances only on {node}{outlook}", tracked.record.name)))
}

/// What becomes of a deployment that only one node serves.
enum Outlook {
    /// Another node takes over while this one stops.
    HandsOver,
    /// Another node will soon have an instance.
    Spreads,
    /// Another node could take over, but not within the time of a stop.
    StartsSlowly,
    NoOtherNode,
    /// It avoids all other nodes that could run it, such as the one with this name.
    HasFailedOn(String),
    StaysWithData,
}

fn outlook(tracked: &Tracked, hosts: &Hosts, serving: &Allocation, is_reached: &dyn Fn(NodeId) -> bool) -> Outlook {
    let Tracked { record, instances, suitability: [suitability, _], .. } = tracked;
    let is_starting = |allocation: &Allocation| {
        matches!(allocation.health, Health::Waiting | Health::Unknown | Health::Pending)
            && allocation.crash_loop(&hosts[allocation.host]).is_none()
    };

    if instances.all().any(|other| other.host != serving.host && is_starting(other)) {
        return Outlook::Spreads;
    }
    if tracked.has_data(serving) {
        return Outlook::StaysWithData;
    }

    let placement = Placement::new(&record.target.spec, suitability, instances, hosts);
    let reached = || placement.candidates().filter(|(_, host)| is_reached(host.id));
    let others = || reached().filter(|(index, _)| *index != serving.host && instances.on(*index) == 0);
    let Some((_, other)) = others().next().filter(|_| record.scaling != Scaling::EachNode) else {
        return Outlook::NoOtherNode;
    };
    if others().all(|(_, host)| tracked.has_failed_on(host)) {
        return Outlook::HasFailedOn(other.name());
    }

    // An exclusive instance pauses for each move, so a drain would be no better.
    if serving.assignment.is_exclusive {
        return Outlook::HandsOver;
    }

    let will_move = instances.end() > 1
        && instances.on(serving.host) == instances.end()
        && tracked.is_movable()
        && (tracked.may_balance || instances.all().any(is_starting));
    // A quick start proves little here: the instance may have found the files that its neighbour had unpacked.
    if will_move {
        return Outlook::Spreads;
    }

    let starts_slowly = serving.reported(&hosts[serving.host]).is_some_and(|reported| reported.starts_slowly);
    if starts_slowly { Outlook::StartsSlowly } else { Outlook::HandsOver }
}
