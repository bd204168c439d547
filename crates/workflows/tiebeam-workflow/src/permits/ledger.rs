//! Divides the permits of a cluster among its nodes. Pure: the time is an argument.
//!
//! A node reports all that it holds and wants, not changes. So a lost message is repaired by the next one, and a new
//! ledger is complete once each node has reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_resilience::TokenBucket;
use tiebeam_wire::{Instant, NodeId};

use super::limit::{Limit, Subject, Turn};

/// How often a node reports while it holds or wants permits.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// How long a new ledger only listens, to learn of the permits that the one before it has granted.
const LISTEN_TIME: Duration = Duration::from_secs(2);

/// The silence after which the permits of a node are free again.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A number of permits for each of [`Turn::ALL`].
pub(super) type Turns = [u32; 2];

/// One node's use of one limit. The order of fields is part of the wire format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Demand {
    pub(super) subject: Subject,
    pub(super) limit: Limit,
    pub(super) held: u32,
    pub(super) wanted: Turns,
}

#[derive(Debug)]
pub(super) struct Ledger {
    grants_from: Instant,
    accounts: BTreeMap<Subject, Account>,
    reported: BTreeMap<NodeId, Instant>,
}

#[derive(Debug, Default)]
struct Account {
    limit: Limit,
    bucket: Option<TokenBucket>,
    shares: BTreeMap<NodeId, Share>,
    /// The node that got the last permit. Nodes take turns.
    last_served: Option<NodeId>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Share {
    held: u32,
    wanted: Turns,
    /// The wanted permits that the node gets with the reply to its next report.
    reserved: Turns,
}

impl Ledger {
    pub(super) fn new(now: Instant) -> Self {
        Self { grants_from: now + LISTEN_TIME, accounts: BTreeMap::new(), reported: BTreeMap::new() }
    }

    /// Replaces all that is known of `node`.
    pub(super) fn report(&mut self, now: Instant, node: NodeId, demands: Vec<Demand>) {
        self.reported.insert(node, now);
        self.reported.retain(|_, at| now.since(*at) < SILENCE_MAX);
        let named: BTreeSet<&Subject> = demands.iter().map(|demand| &demand.subject).collect();
        self.accounts.retain(|subject, account| {
            account
                .shares
                .retain(|holder, _| self.reported.contains_key(holder) && (*holder != node || named.contains(subject)));
            !account.shares.is_empty() || !account.is_refilled(now)
        });
        for Demand { subject, limit, held, wanted } in demands {
            let account = self.accounts.entry(subject).or_default();
            if account.limit.bucket() != limit.bucket() {
                account.bucket = limit.bucket().map(|config| TokenBucket::new(now, config));
            }
            account.limit = limit;
            let share = account.shares.entry(node).or_default();
            *share = Share { held, wanted, reserved: [0, 1].map(|turn| share.reserved[turn].min(wanted[turn])) };
        }
    }

    /// Reserves all permits that the limits allow. Returns how soon a rate allows another one that is wanted.
    pub(super) fn reserve(&mut self, now: Instant) -> Option<Duration> {
        if now < self.grants_from {
            return Some(self.grants_from.since(now));
        }
        self.accounts.values_mut().filter_map(|account| account.reserve(now)).min()
    }

    /// Grants `node` its reserved permits.
    pub(super) fn grant(&mut self, node: NodeId) -> Vec<(Subject, Turns)> {
        let grant = |(subject, account): (&Subject, &mut Account)| {
            let share = account.shares.get_mut(&node).filter(|share| share.reserved != [0, 0])?;
            let granted = std::mem::take(&mut share.reserved);
            share.held = share.held.saturating_add(granted.iter().sum());
            share.wanted = [0, 1].map(|turn| share.wanted[turn] - granted[turn]);
            Some((subject.clone(), granted))
        };
        self.accounts.iter_mut().filter_map(grant).collect()
    }

    /// Returns the nodes for which permits are reserved.
    pub(super) fn nodes_to_wake(&self) -> BTreeSet<NodeId> {
        let shares = self.accounts.values().flat_map(|account| &account.shares);
        shares.filter(|(_, share)| share.reserved != [0, 0]).map(|(node, _)| *node).collect()
    }
}

impl Account {
    fn is_refilled(&mut self, now: Instant) -> bool {
        self.bucket
            .as_mut()
            .zip(self.limit.bucket())
            .is_none_or(|(bucket, rate)| bucket.available(now) >= rate.capacity)
    }

    /// Reserves the free permits for the nodes that want some, in turn. Returns the time until the next token if the
    /// rate has held one back.
    fn reserve(&mut self, now: Instant) -> Option<Duration> {
        let used = |share: &Share| u64::from(share.held) + u64::from(share.reserved[0]) + u64::from(share.reserved[1]);
        let used: u64 = self.shares.values().map(used).sum();
        let free = self.limit.concurrency().map_or(u64::MAX, |most| u64::from(most).saturating_sub(used));

        let mut turns = &Turn::ALL[..];
        let mut next_token = None;
        let mut count = 0;
        while count < free
            && let Some((node, turn)) = self.next_in_turn(turns)
        {
            if turn == Turn::Begin
                && let Some(Err(lack)) = self.bucket.as_mut().map(|bucket| bucket.take(now, 1))
            {
                turns = &[Turn::Resume];
                next_token = lack.ready_in;
                continue;
            }

            self.shares.entry(node).or_default().reserved[turn as usize] += 1;
            self.last_served = Some(node);
            count += 1;
        }
        next_token
    }

    /// Returns the next node that wants one of `turns`.
    fn next_in_turn(&self, turns: &[Turn]) -> Option<(NodeId, Turn)> {
        let wanted = |(node, share): (&NodeId, &Share)| {
            let turn = turns.iter().find(|turn| share.wanted[**turn as usize] > share.reserved[**turn as usize])?;
            Some((*node, *turn))
        };
        self.shares.iter().filter_map(wanted).min_by_key(|(node, _)| (Some(*node) <= self.last_served, *node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant { nanos: 0 } + Duration::from_millis(ms)
    }

    /// Reports for a node, and returns the permits that it gets.
    fn ask(ledger: &mut Ledger, ms: u64, node: u64, limit: Limit, held: u32, wanted: Turns) -> Turns {
        ledger.report(at(ms), NodeId(node), vec![Demand { subject: Subject::definition("d"), limit, held, wanted }]);
        ledger.reserve(at(ms));
        ledger.grant(NodeId(node)).pop().map_or([0, 0], |(_, granted)| granted)
    }

    const ONE: Limit = Limit::new(Some(1), None);

    #[test]
    fn only_permit_goes_to_the_nodes_in_turn() {
        let mut ledger = Ledger::new(at(0));
        assert_eq!(ask(&mut ledger, 2_000, 1, ONE, 0, [0, 5]), [0, 1]);
        assert_eq!(ask(&mut ledger, 2_001, 2, ONE, 0, [0, 5]), [0, 0]);
        assert_eq!(ask(&mut ledger, 2_002, 1, ONE, 0, [0, 4]), [0, 0], "the node that releases it must not keep it");
        assert_eq!(ledger.nodes_to_wake(), [NodeId(2)].into());
        assert_eq!(ask(&mut ledger, 2_003, 2, ONE, 0, [0, 5]), [0, 1]);
        assert_eq!(ask(&mut ledger, 2_004, 2, ONE, 1, [0, 4]), [0, 0]);
    }

    #[test]
    fn new_ledger_counts_earlier_permits_until_their_node_is_silent() {
        let mut ledger = Ledger::new(at(0));
        assert_eq!(ask(&mut ledger, 10, 1, ONE, 0, [0, 1]), [0, 0], "node 2 hasn't reported yet");
        assert_eq!(ask(&mut ledger, 500, 2, ONE, 1, [0, 0]), [0, 0]);
        assert_eq!(ask(&mut ledger, 5_499, 1, ONE, 0, [0, 1]), [0, 0]);
        assert_eq!(ask(&mut ledger, 5_500, 1, ONE, 0, [0, 1]), [0, 1]);
    }

    #[test]
    fn rate_holds_for_all_nodes_together_and_spares_instances_that_resume() {
        let mut ledger = Ledger::new(at(0));
        let rate = Limit::new(None, Some(0.5));
        assert_eq!(ask(&mut ledger, 2_000, 1, rate, 0, [0, 1]), [0, 1]);
        ledger.report(at(2_001), NodeId(1), Vec::new());
        assert_eq!(ask(&mut ledger, 2_500, 2, rate, 0, [3, 9]), [3, 0]);
        assert_eq!(ledger.reserve(at(2_500)), Some(Duration::from_millis(1_500)));
        assert_eq!(ask(&mut ledger, 4_000, 2, rate, 3, [0, 9]), [0, 1]);
    }
}
