//! Simulates voters and holders with lost, repeated and reordered messages, clocks that differ, pauses and restarts,
//! and compares them with a simple model that knows the true time.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use tiebeam_wire::{Incarnation, Instant, NodeId};

use super::acceptor::{Acceptor, HolderId, TICK};
use super::fence::Fence;
use super::holder::{Holder, LeaseTimes, Output};
use super::message::{AcquireRequest, Decision, LeaseId, Request, Response};
use crate::voters::Voters;

const LEASE: Duration = Duration::from_secs(4);
const MS: u64 = 1_000_000;
/// The time step of the simulation.
const STEP_MS: u64 = 10;

fn voters(version: u64, nodes: &[u64]) -> Voters {
    Voters { version, nodes: nodes.iter().copied().map(NodeId).collect() }
}

fn at(ms: u64) -> Instant {
    Instant { nanos: ms * MS }
}

fn acquire_request(version: u64, resource: &str, fence: u64) -> AcquireRequest {
    let lease_ids = vec![LeaseId { resource: resource.into(), fence: Fence(fence) }];
    AcquireRequest { voters_version: version, lease_ms: 4000, lease_ids }
}

const ONE: HolderId = (NodeId(1), Incarnation(1));
const TWO: HolderId = (NodeId(2), Incarnation(1));

/// Advances a voter's clock in small steps, as its task does.
fn advance(acceptor: &mut Acceptor, from_ms: u64, to_ms: u64) {
    let mut now = from_ms;
    while now < to_ms {
        now = (now + 50).min(to_ms);
        acceptor.handle_timeout(at(now));
    }
    acceptor.check();
}

fn first_decision(answer: &Response) -> Decision {
    match answer {
        Response::Decided(decisions) => decisions[0],
        other => panic!("{other:?}"),
    }
}

/// Returns the only voter of a cluster, after its initial waiting period.
fn sole_voter() -> Acceptor {
    let mut acceptor = Acceptor::new(at(0), NodeId(1), LEASE, voters(0, &[1]));
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(0), ONE, &acquire_request(0, "r", 1))),
        Decision::Silent { left_ms: 4000 }
    );
    advance(&mut acceptor, 0, 4000);
    acceptor
}

#[test]
fn voter_grants_to_one_at_a_time_and_only_to_higher_fences() {
    let mut acceptor = sole_voter();
    assert_eq!(first_decision(&acceptor.handle_acquire(at(4000), ONE, &acquire_request(0, "r", 5))), Decision::Granted);
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(4000), TWO, &acquire_request(0, "r", 6))),
        Decision::Held { holder: NodeId(1), left_ms: 4000 }
    );
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(4000), TWO, &acquire_request(0, "other", 6))),
        Decision::Granted
    );
    advance(&mut acceptor, 4000, 7000);
    assert_eq!(first_decision(&acceptor.handle_acquire(at(7000), ONE, &acquire_request(0, "r", 5))), Decision::Granted);
    advance(&mut acceptor, 7000, 11_000);
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(11_000), TWO, &acquire_request(0, "r", 5))),
        Decision::FenceTooLow { fence: Fence(5) }
    );
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(11_000), TWO, &acquire_request(0, "r", 6))),
        Decision::Granted
    );
}

/// A late request of a holder that gave up would otherwise block the resource for a whole lease.
#[test]
fn released_lease_is_not_granted_to_a_late_duplicate_request() {
    let mut acceptor = sole_voter();
    let lease_ids = acquire_request(0, "r", 5).lease_ids;
    assert_eq!(first_decision(&acceptor.handle_acquire(at(4000), ONE, &acquire_request(0, "r", 5))), Decision::Granted);
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(4000), TWO, &acquire_request(0, "r", 4))),
        Decision::Held { holder: NodeId(1), left_ms: 4000 }
    );
    assert_eq!(
        acceptor.handle_release(at(4000), ONE, true, &lease_ids),
        [(NodeId(2), "r".to_owned())],
        "the refused node is notified"
    );
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(4000), ONE, &acquire_request(0, "r", 5))),
        Decision::FenceTooLow { fence: Fence(5) }
    );
    let never_received = acquire_request(0, "s", 7);
    assert!(acceptor.handle_release(at(4000), ONE, false, &never_received.lease_ids).is_empty());
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(4000), ONE, &never_received)),
        Decision::FenceTooLow { fence: Fence(7) }
    );
    acceptor.check();
}

/// Otherwise a voter that was paused, or whose clock jumped, could grant a resource that is still held.
#[test]
fn voter_counts_only_time_that_it_has_seen() {
    let mut acceptor = sole_voter();
    assert_eq!(first_decision(&acceptor.handle_acquire(at(4000), ONE, &acquire_request(0, "r", 5))), Decision::Granted);
    let decision = first_decision(&acceptor.handle_acquire(at(60_000), TWO, &acquire_request(0, "r", 6)));
    assert_eq!(decision, Decision::Held { holder: NodeId(1), left_ms: 3950 });
}

#[test]
fn voter_that_hears_of_later_voters_grants_nothing_until_it_knows_them() {
    let mut acceptor = sole_voter();
    assert_eq!(first_decision(&acceptor.handle_acquire(at(4000), ONE, &acquire_request(0, "r", 5))), Decision::Granted);
    let refused = |version| Response::Refused(super::message::Refusal::Voters { version });
    assert_eq!(acceptor.handle_acquire(at(4000), TWO, &acquire_request(3, "s", 6)), refused(3));
    assert_eq!(acceptor.handle_acquire(at(4000), ONE, &acquire_request(0, "r", 5)), refused(3));
    acceptor.set_voters(at(4000), &voters(3, &[1, 2, 4]));
    // Existing grants can be renewed. New ones wait until other voters may have learned of the change.
    assert_eq!(first_decision(&acceptor.handle_acquire(at(4000), ONE, &acquire_request(3, "r", 5))), Decision::Granted);
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(4000), TWO, &acquire_request(3, "s", 6))),
        Decision::Silent { left_ms: 4000 }
    );
    acceptor.set_voters(at(4000), &voters(4, &[2, 4]));
    assert_eq!(
        acceptor.handle_acquire(at(9000), ONE, &acquire_request(4, "r", 5)),
        refused(4),
        "the node is no longer a voter"
    );
}

/// A voter that lost its memory could otherwise grant a lease with a lower fence than the one before.
#[test]
fn restarted_voter_recovers_fences_from_a_majority() {
    let mut acceptor = Acceptor::new(at(0), NodeId(1), LEASE, voters(0, &[1, 2, 3]));
    assert_eq!(acceptor.voters_to_query(), [NodeId(2), NodeId(3)]);
    acceptor.learn_fences(at(0), NodeId(2), 0, true, Fence(70));
    advance(&mut acceptor, 0, 5000);
    let decision = first_decision(&acceptor.handle_acquire(at(5000), ONE, &acquire_request(0, "r", 90)));
    assert!(matches!(decision, Decision::Silent { .. }), "{decision:?}");
    acceptor.learn_fences(at(5000), NodeId(3), 0, true, Fence(80));
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(5000), ONE, &acquire_request(0, "r", 79))),
        Decision::FenceTooLow { fence: Fence(80) }
    );
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(5000), ONE, &acquire_request(0, "r", 90))),
        Decision::Granted
    );
    assert_eq!(acceptor.highest_fence(), Response::Fences { voters_version: 0, remembers: true, fence: Fence(90) });
}

/// When all voters restart, none remembers, and they must not wait for one that does.
#[test]
fn voters_that_all_restarted_resume_after_one_lease_time() {
    let mut acceptor = Acceptor::new(at(0), NodeId(1), LEASE, voters(0, &[1, 2, 3]));
    acceptor.learn_fences(at(0), NodeId(2), 0, false, Fence(7));
    advance(&mut acceptor, 0, 4000);
    assert_eq!(
        first_decision(&acceptor.handle_acquire(at(4000), ONE, &acquire_request(0, "r", 7))),
        Decision::FenceTooLow { fence: Fence(7) }
    );
    assert_eq!(first_decision(&acceptor.handle_acquire(at(4000), ONE, &acquire_request(0, "r", 8))), Decision::Granted);
}

/// A fault in a simulated run.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The voter restarts and loses its memory.
    RestartVoter(usize),
    RestartHolder(usize),
    /// Holder and voter of the node stand still for this many milliseconds.
    Pause(usize, u64),
    /// All messages from and to the node are lost for this many milliseconds.
    Cut(usize, u64),
    /// The node's clock jumps forward by this many milliseconds.
    Jump(usize, u64),
    /// The node releases the resource, if it holds it.
    Leave(usize),
    /// The node's wall clock is off by this many seconds.
    Wall(usize, i64),
    /// A node becomes a voter, or stops being one, if a majority knows the previous change.
    Change(usize),
}

struct Host {
    acceptor: Acceptor,
    holder: Holder,
    incarnation: u64,
    /// By how many ten-thousandths the clock is fast.
    rate: i64,
    ahead_ms: u64,
    paused_until: u64,
    cut_until: u64,
    wall_s: i64,
    restarted_at: u64,
    /// The voters that the node knows.
    voters: Arc<Voters>,
}

impl Host {
    fn now(&self, true_ms: u64) -> Instant {
        let shown = true_ms as i64 + true_ms as i64 * self.rate / 10_000;
        at(1_000 + shown as u64 + self.ahead_ms)
    }
}

enum Message {
    Request(Request, Option<u64>),
    Response(Response, u64),
}

struct Packet {
    arrives: u64,
    from: usize,
    to: usize,
    incarnation: u64,
    message: Message,
}

struct Model {
    now: u64,
    hosts: Vec<Host>,
    packets: Vec<Packet>,
    /// The latest voters, and when which node will learn of which change.
    voters: Arc<Voters>,
    voter_changes: Vec<(u64, usize, Arc<Voters>)>,
    loss_percent: u64,
    rng: lcg::Rng,
    /// The holder and fence that were seen last.
    last: Option<(usize, Fence)>,
    acquisitions: u64,
    /// Whether fences must grow, which they need not after too many voters lost their memory at once.
    is_remembered: bool,
}

/// Generates the random numbers of the simulation.
mod lcg {
    pub(super) struct Rng(pub(super) u64);

    impl Rng {
        pub(super) fn below(&mut self, limit: u64) -> u64 {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (self.0 >> 33) % limit.max(1)
        }
    }
}

impl Model {
    fn new(count: usize, seed: u64, rates: &[i64], loss_percent: u64) -> Self {
        let nodes: Vec<u64> = (1..=count as u64).collect();
        let voters = Arc::new(voters(0, &nodes));
        let hosts = (0..count).map(|index| {
            let now = at(1_000);
            Host {
                acceptor: Acceptor::new(now, NodeId(index as u64 + 1), LEASE, (*voters).clone()),
                holder: Holder::new(LEASE, Arc::clone(&voters), seed + index as u64),
                incarnation: 1,
                rate: rates[index % rates.len()],
                ahead_ms: 0,
                paused_until: 0,
                cut_until: 0,
                wall_s: 0,
                restarted_at: 0,
                voters: Arc::clone(&voters),
            }
        });
        Self {
            now: 0,
            hosts: hosts.collect(),
            packets: Vec::new(),
            voters: Arc::clone(&voters),
            voter_changes: Vec::new(),
            loss_percent,
            rng: lcg::Rng(seed),
            last: None,
            acquisitions: 0,
            is_remembered: true,
        }
    }

    fn send(&mut self, from: usize, to: usize, message: impl Fn() -> Message) {
        let copies = if self.loss_percent > 0 && self.rng.below(100) < 5 { 2 } else { 1 };
        for _ in 0..copies {
            let is_cut = self.hosts[from].cut_until > self.now || self.hosts[to].cut_until > self.now;
            let is_lost = from != to && (is_cut || self.rng.below(100) < self.loss_percent);
            // A few messages take longer than a lease.
            let delay = if self.loss_percent > 0 && self.rng.below(50) == 0 { 6_000 } else { 100 };
            let arrives = self.now + if from == to { 0 } else { self.rng.below(delay) };
            let incarnation = self.hosts[from].incarnation;
            if !is_lost {
                self.packets.push(Packet { arrives, from, to, incarnation, message: message() });
            }
        }
    }

    fn deliver(&mut self) {
        let (due, later) = std::mem::take(&mut self.packets).into_iter().partition::<Vec<_>, _>(|packet| {
            packet.arrives <= self.now && self.hosts[packet.to].paused_until <= self.now
        });
        self.packets = later;
        for Packet { from, to, incarnation, message, .. } in due {
            let host = &mut self.hosts[to];
            let now = host.now(self.now);
            let sender = (NodeId(from as u64 + 1), Incarnation(incarnation));
            match message {
                Message::Request(Request::Acquire(acquire_request), round) => {
                    let answer = host.acceptor.handle_acquire(now, sender, &acquire_request);
                    let round = round.expect("an acquire request belongs to a round");
                    self.send(to, from, || Message::Response(answer.clone(), round));
                }
                Message::Request(Request::Release { were_held, lease_ids }, _) => {
                    for (node, resource) in host.acceptor.handle_release(now, sender, were_held, &lease_ids) {
                        let available = || Message::Request(Request::Available { resource: resource.clone() }, None);
                        self.send(to, node.0 as usize - 1, available);
                    }
                }
                Message::Request(Request::Available { resource }, _) => host.holder.resource_available(now, &resource),
                Message::Request(Request::QueryFences, _) => {
                    let answer = host.acceptor.highest_fence();
                    self.send(to, from, || Message::Response(answer.clone(), 0));
                }
                Message::Response(Response::Fences { voters_version, remembers, fence }, _) => {
                    host.acceptor.learn_fences(now, NodeId(from as u64 + 1), voters_version, remembers, fence);
                }
                Message::Response(answer, round) => {
                    host.holder.handle_response(now, round, NodeId(from as u64 + 1), Some(&answer));
                }
            }
        }
    }

    fn step(&mut self) {
        self.now += STEP_MS;
        self.deliver();
        let due: Vec<_> = self.voter_changes.extract_if(.., |(at, ..)| *at <= self.now).collect();
        for (_, index, voters) in due {
            let host = &mut self.hosts[index];
            let now = host.now(self.now);
            host.acceptor.set_voters(now, &voters);
            host.holder.set_voters(now, &voters);
            if voters.version > host.voters.version {
                host.voters = voters;
            }
        }
        for index in 0..self.hosts.len() {
            if self.hosts[index].paused_until > self.now {
                continue;
            }
            let host = &mut self.hosts[index];
            let now = host.now(self.now);
            if self.now.is_multiple_of(TICK.as_millis() as u64) {
                host.acceptor.handle_timeout(now);
                for to in host.acceptor.voters_to_query() {
                    self.send(index, to.0 as usize - 1, || Message::Request(Request::QueryFences, None));
                }
            }
            let host = &mut self.hosts[index];
            assert!(host.holder.start_acquiring(now, "r"));
            let wall_ms = (1_800_000_000 + host.wall_s) as u64 * 1000 + self.now;
            host.holder.handle_timeout(now, wall_ms);
            while let Some(output) = self.hosts[index].holder.next_output() {
                if let Output::Send { to, round, request } = output {
                    self.send(index, to.0 as usize - 1, || Message::Request(request.clone(), round));
                }
            }
            self.hosts[index].acceptor.check();
        }
        self.check();
    }

    /// Checks that at most one node relies on the lease, including paused nodes, and that its fence has grown.
    fn check(&mut self) {
        let held = self.hosts.iter().enumerate();
        let held =
            held.flat_map(|(index, host)| host.holder.held(host.now(self.now)).into_iter().map(move |h| (index, h.1)));
        let held: Vec<(usize, Fence)> = held.collect();
        assert!(held.len() <= 1, "at {} several nodes hold the lease: {held:?}", self.now);
        if let Some((index, fence)) = held.first().copied()
            && self.last != Some((index, fence))
        {
            if let Some((_, former)) = self.last.filter(|_| self.is_remembered) {
                assert!(fence > former, "at {} {fence:?} follows {former:?}", self.now);
            }
            self.last = Some((index, fence));
            self.acquisitions += 1;
        }
    }

    fn change(&mut self, index: usize) {
        let knows = |node: &&NodeId| self.hosts[node.0 as usize - 1].voters.version == self.voters.version;
        if self.voters.nodes.iter().filter(knows).count() < self.voters.majority() {
            return;
        }
        let mut nodes = self.voters.nodes.clone();
        let node = NodeId(index as u64 + 1);
        if !nodes.remove(&node) {
            nodes.insert(node);
        }
        if nodes.is_empty() {
            return;
        }
        self.voters = Arc::new(Voters { version: self.voters.version + 1, nodes });
        for index in 0..self.hosts.len() {
            let at = self.now + self.rng.below(4_000);
            self.voter_changes.push((at, index, Arc::clone(&self.voters)));
        }
        // Fences aren't compared across a change of voters.
        self.is_remembered = false;
    }

    fn inject(&mut self, fault: Fault) {
        let now = self.now;
        let count = self.hosts.len();
        match fault {
            Fault::RestartVoter(index) => {
                let host = &mut self.hosts[index % count];
                let local = host.now(now);
                let voters = (*host.voters).clone();
                host.acceptor = Acceptor::new(local, NodeId((index % count) as u64 + 1), LEASE, voters);
                host.restarted_at = now;
                let forgetful =
                    self.hosts.iter().filter(|h| h.restarted_at > 0 && h.restarted_at + 20_000 > now).count();
                self.is_remembered &= forgetful <= self.voters.nodes.len().saturating_sub(self.voters.majority());
            }
            Fault::RestartHolder(index) => {
                let seed = self.rng.below(1 << 30);
                let host = &mut self.hosts[index % count];
                host.incarnation += 1;
                host.holder = Holder::new(LEASE, Arc::clone(&host.voters), seed);
            }
            Fault::Pause(index, ms) => self.hosts[index % count].paused_until = now + ms,
            Fault::Cut(index, ms) => self.hosts[index % count].cut_until = now + ms,
            Fault::Jump(index, ms) => self.hosts[index % count].ahead_ms += ms,
            Fault::Leave(index) => self.hosts[index % count].holder.release("r"),
            Fault::Wall(index, s) => self.hosts[index % count].wall_s = s,
            Fault::Change(index) => self.change(index % count),
        }
    }
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        2 => (0..5_usize).prop_map(Fault::RestartVoter),
        2 => (0..5_usize).prop_map(Fault::RestartHolder),
        3 => (0..5_usize, 10..9_000_u64).prop_map(|(index, ms)| Fault::Pause(index, ms)),
        3 => (0..5_usize, 10..9_000_u64).prop_map(|(index, ms)| Fault::Cut(index, ms)),
        1 => (0..5_usize, 1..9_000_u64).prop_map(|(index, ms)| Fault::Jump(index, ms)),
        3 => (0..5_usize).prop_map(Fault::Leave),
        1 => (0..5_usize, -2_000..2_000_i64).prop_map(|(index, s)| Fault::Wall(index, s)),
        1 => (0..5_usize).prop_map(Fault::Change),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    /// At most one node holds the resource, fences grow while a majority remembers, and a node acquires the resource
    /// soon after all faults have ended.
    #[test]
    fn at_most_one_node_holds_the_lease_under_any_faults(
        count in prop::sample::select(vec![1_usize, 3, 4, 5]),
        seed in any::<u64>(),
        rates in prop::collection::vec(-100..=100_i64, 5),
        loss in prop::sample::select(vec![0_u64, 5, 30]),
        faults in prop::collection::vec((0..4_000_u64, fault()), 0..25),
    ) {
        let mut model = Model::new(count, seed, &rates, loss);
        for (after, fault) in faults {
            let until = model.now + after;
            while model.now < until {
                model.step();
            }
            model.inject(fault);
        }
        model.loss_percent = 0;
        for host in &mut model.hosts {
            host.paused_until = 0;
            host.cut_until = 0;
        }
        let (healed, before) = (model.now, model.acquisitions);
        let holds = |model: &Model| model.hosts.iter().any(|host| !host.holder.held(host.now(model.now)).is_empty());
        while !holds(&model) || model.now < healed + 12_000 {
            model.step();
            // Restarted voters wait, then the rest of an old lease must pass.
            prop_assert!(model.now < healed + 20_000, "no node holds the lease, after {} acquisitions", before);
        }
        // All nodes request the resource, so that another one acquires it soon after a release.
        let holder = model.hosts.iter().position(|host| !host.holder.held(host.now(model.now)).is_empty()).unwrap();
        let (left, acquisitions) = (model.now, model.acquisitions);
        model.hosts[holder].holder.release("r");
        while model.acquisitions == acquisitions {
            model.step();
            // That takes less time than the end of an unreleased lease, however often the nodes compete.
            prop_assert!(model.now < left + 3_500, "no node acquires the released lease");
        }
    }
}

/// Renewals of many leases share one request to each voter, whenever they were acquired.
#[test]
fn renewals_are_batched() {
    let group = Arc::new(voters(0, &[1, 2, 3]));
    let mut holder = Holder::new(LEASE, group, 7);
    let mut rounds = Vec::new();
    for (index, resource) in ["a", "b", "c"].iter().enumerate() {
        let now = at(1000 + index as u64 * 100);
        assert!(holder.start_acquiring(now, resource));
        holder.handle_timeout(now, 5);
        while let Some(output) = holder.next_output() {
            if let Output::Send { to, round: Some(round), .. } = output {
                rounds.push((round, to));
            }
        }
        for (round, to) in rounds.drain(..) {
            holder.handle_response(now, round, to, Some(&Response::Decided(vec![Decision::Granted])));
        }
    }
    while holder.next_output().is_some() {}
    assert_eq!(holder.held(at(1300)).len(), 3);
    holder.handle_timeout(at(2000), 5);
    let mut sizes = Vec::new();
    while let Some(output) = holder.next_output() {
        if let Output::Send { request: Request::Acquire(acquire_request), .. } = output {
            sizes.push(acquire_request.lease_ids.len());
        }
    }
    assert_eq!(sizes, [3, 3, 3]);
    assert!(LeaseTimes { lease: LEASE }.valid_for() == Duration::from_millis(3250));
}
