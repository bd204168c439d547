//! Offers the signals that code has dropped again when a node with their workflow joins, since it may have newer code.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join_all;
use tiebeam_cluster::groups::{GroupEvent, GroupEvents};

use crate::command::Command;
use crate::operation::Operation;
use crate::partition::Partition;
use crate::proposer::{OutcomeUnknown, Proposer};
use crate::replica::Replica;

/// How long joins are collected. Meanwhile, the runs that were placed without the new node propose their records.
const JOIN_PAUSE: Duration = Duration::from_secs(1);

/// The number of instances that are read at once. The partition applies nothing meanwhile.
const PAGE_MAX: usize = 64;

/// Runs until the term of `proposer` is over. `hosts` begins with a join of each present host, so a new leader makes up
/// for what the previous one has missed.
pub(super) async fn offer_to_new_hosts<R: Replica>(replica: R, proposer: Proposer, mut hosts: GroupEvents) {
    while let Some(event) = hosts.next().await {
        let GroupEvent::Joined { group, .. } = event else { continue };
        let mut workflows = BTreeSet::from([group]);
        tiebeam_world::sleep(JOIN_PAUSE).await;
        while let Some(Some(later)) = hosts.next().now_or_never() {
            if let GroupEvent::Joined { group, .. } = later {
                workflows.insert(group);
            }
        }
        if replica.read(Partition::has_version_4) && offer(replica.clone(), &proposer, &workflows).await.is_err() {
            return;
        }
    }
}

/// Offers the dropped signals again to the queued instances of `workflows`, a page of instances at a time.
async fn offer<R: Replica>(
    replica: R,
    proposer: &Proposer,
    workflows: &BTreeSet<String>,
) -> Result<(), OutcomeUnknown> {
    if replica.read(|partition| !partition.queued(0, 1).is_empty()) {
        // A record that drops a signal may be in flight. This command has no effect, and is applied after it.
        proposer.propose(Command::Forget { ids: Vec::new() }).await?;
    }

    let mut after = String::new();
    loop {
        let ids = replica.read(|partition| partition.ids_with_dropped_signals(&after, PAGE_MAX));
        let Some(last) = ids.last() else { return Ok(()) };
        after.clone_from(last);

        let mut offers = Vec::new();
        for id in ids {
            let instance = replica.read(|partition| partition.queued_instance(&id));
            if instance.is_some_and(|instance| workflows.contains(&instance.definition)) {
                tracing::debug!(instance = id, "a node has brought code, offering dropped signals again");
                offers.push(proposer.propose_operation(Operation::OfferSignals { id }));
            }
        }
        try_join_all(offers).await?;
    }
}
