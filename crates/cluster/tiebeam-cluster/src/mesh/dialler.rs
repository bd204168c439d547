//! Decides which addresses to dial, and when. Time and randomness are arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tiebeam_resilience::Backoff;
use tiebeam_wire::{Instant, NodeId};

/// The maximum number of concurrent dials. Otherwise the restart of a whole cluster would flood one node with
/// handshakes.
pub(crate) const DIALS_MAX: usize = 16;
/// The maximum number of remembered addresses. Configured ones don't count towards it.
pub(crate) const TARGETS_MAX: usize = 1000;
/// How long an address that gossip reported is dialled without success before it is forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(15 * 60);

/// By how much the longest delay grows when only an operator can fix the problem. When the certificates of a cluster
/// expire, all nodes dial all others, and are refused after the most expensive part of a handshake.
const REFUSED_FACTOR: u32 = 12;

/// An address to dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dial {
    pub(crate) address: SocketAddr,
    /// The node that must answer, if it is known.
    pub(crate) expected: Option<NodeId>,
}

/// The result of a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// This node answered. It is connected now, by this or another connection.
    Answered(NodeId),
    /// The address is this node's own.
    OwnAddress,
    /// No node answered, or the peer or this node refused temporarily.
    Failed,
    /// The peer or this node refused for a reason that only an operator can fix, such as an expired certificate.
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Waiting { due: Instant },
    Dialling,
    OwnAddress,
}

#[derive(Clone, Debug)]
struct Target {
    /// The node that the configuration or gossip names for this address. Any other one is refused.
    expected: Option<NodeId>,
    /// The node that answered there last.
    node: Option<NodeId>,
    is_configured: bool,
    /// The number of dials since the delay was last reset. The next delay grows with it.
    attempts: u32,
    /// When the address was last known to be useful.
    last_useful: Instant,
    state: State,
}

/// All known addresses, and the nodes that are connected already.
#[derive(Debug)]
pub(crate) struct Dialler {
    backoff: Backoff,
    targets: BTreeMap<SocketAddr, Target>,
    connected: BTreeSet<NodeId>,
}

impl Dialler {
    pub(crate) const fn new(backoff: Backoff) -> Self {
        Self { backoff, targets: BTreeMap::new(), connected: BTreeSet::new() }
    }

    /// Adds an address of the configuration, which is never forgotten.
    pub(crate) fn configure(&mut self, now: Instant, address: SocketAddr, expected: Option<NodeId>) {
        self.add(now, address, expected);
        if let Some(target) = self.targets.get_mut(&address) {
            target.is_configured = true;
        }
    }

    /// Marks an address as no longer configured, so that it is forgotten like one that gossip reported.
    pub(crate) fn unconfigure(&mut self, now: Instant, address: SocketAddr) {
        if let Some(target) = self.targets.get_mut(&address) {
            target.is_configured = false;
            target.last_useful = now;
        }
    }

    /// Adds an address that gossip reported, or the node expected there. A new address is due at once.
    pub(crate) fn add(&mut self, now: Instant, address: SocketAddr, expected: Option<NodeId>) {
        let full = self.targets.len() >= TARGETS_MAX;
        match self.targets.get_mut(&address) {
            Some(target) => target.expected = expected.or(target.expected),
            None if full => {}
            None => {
                let state = State::Waiting { due: now };
                let target =
                    Target { expected, node: None, is_configured: false, attempts: 0, last_useful: now, state };
                self.targets.insert(address, target);
            }
        }
    }

    /// As [`Dialler::add`], for a node whose word doesn't count against another one that is expected at the address.
    pub(crate) fn add_unless_taken(&mut self, now: Instant, address: SocketAddr, node: NodeId) {
        let expected = self.targets.get(&address).and_then(|target| target.expected);
        self.add(now, address, expected.or(Some(node)));
    }

    /// Stops dialling `node`, except at addresses of the configuration.
    pub(crate) fn remove_node(&mut self, node: NodeId) {
        self.targets.retain(|_, target| target.is_configured || !target.belongs_to(node));
    }

    /// Makes an address due at once, because its node is reported to be back.
    pub(crate) fn retry_now(&mut self, now: Instant, address: SocketAddr) {
        if let Some(target) = self.targets.get_mut(&address) {
            target.attempts = 0;
            target.last_useful = now;
            if let State::Waiting { due } = &mut target.state {
                *due = now.min(*due);
            }
        }
    }

    /// Postpones forgetting an address, because its node runs although dials fail.
    pub(crate) fn keep(&mut self, now: Instant, address: SocketAddr) {
        if let Some(target) = self.targets.get_mut(&address) {
            target.last_useful = now;
        }
    }

    /// Makes the addresses of `node` due at once.
    pub(crate) fn retry_node_now(&mut self, now: Instant, node: NodeId) {
        for target in self.targets.values_mut().filter(|target| target.belongs_to(node)) {
            target.last_useful = now;
            if let State::Waiting { due } = &mut target.state {
                *due = now.min(*due);
            }
        }
    }

    /// Returns whether addresses of `node` are known, and `address` isn't among them.
    pub(crate) fn expects_elsewhere(&self, node: NodeId, address: SocketAddr) -> bool {
        // A socket for both families reports IPv4 addresses as IPv6.
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        self.targets.values().any(|target| target.belongs_to(node))
            && !self.targets.get(&address).is_some_and(|target| target.belongs_to(node))
    }

    /// Makes all addresses due at once, because the cause of their refusals may be fixed.
    pub(crate) fn retry_all_now(&mut self, now: Instant) {
        for target in self.targets.values_mut() {
            target.attempts = 0;
            if let State::Waiting { due } = &mut target.state {
                *due = now.min(*due);
            }
        }
    }

    /// Records that `node` is connected, whichever side dialled.
    pub(crate) fn connected(&mut self, node: NodeId) {
        self.connected.insert(node);
    }

    /// Records that the connection to `node` is lost. All its addresses are dialled again soon.
    pub(crate) fn disconnected(&mut self, now: Instant, node: NodeId, random: u64) {
        self.connected.remove(&node);

        let due = now + self.backoff.delay(0, random);
        for target in self.targets.values_mut().filter(|target| target.belongs_to(node)) {
            target.attempts = 1;
            target.last_useful = now;
            if let State::Waiting { due: earlier } = &mut target.state {
                *earlier = due;
            }
        }
    }

    /// Returns the addresses to dial now. Each dial counts as running until [`Dialler::ended`].
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<Dial> {
        let connected = &self.connected;
        self.targets.retain(|_, target| {
            target.is_configured || target.is_connected(connected) || now.since(target.last_useful) < FORGET_AFTER
        });

        let room = self.dials_left();
        let due = self.targets.iter_mut().filter(|(_, target)| {
            matches!(target.state, State::Waiting { due } if due <= now) && !target.is_connected(connected)
        });

        let mut dials = Vec::new();
        for (address, target) in due.take(room) {
            target.state = State::Dialling;
            dials.push(Dial { address: *address, expected: target.expected });
        }
        dials
    }

    /// Records the result of a dial. Returns the pause until the address is due again, or `None` if it never is.
    pub(crate) fn ended(
        &mut self,
        now: Instant,
        address: SocketAddr,
        outcome: Outcome,
        random: u64,
    ) -> Option<Duration> {
        let target = self.targets.get_mut(&address)?;
        match outcome {
            Outcome::OwnAddress => {
                target.state = State::OwnAddress;
                return None;
            }
            Outcome::Answered(node) => {
                target.node = Some(node);
                target.last_useful = now;
            }
            Outcome::Failed | Outcome::Refused => {}
        }

        let max = if outcome == Outcome::Refused { self.backoff.max * REFUSED_FACTOR } else { self.backoff.max };
        let backoff = Backoff { max, ..self.backoff };
        let pause = backoff.delay(target.attempts, random);
        target.state = State::Waiting { due: now + pause };
        target.attempts = target.attempts.saturating_add(1);
        Some(pause)
    }

    /// Returns when to call [`Dialler::take_due`] next, or `None` if only an event can make an address due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        // An address that is due must wait for a running dial to end. A time in the past would make the caller loop.
        if self.dials_left() == 0 {
            return None;
        }

        let waiting = self.targets.values().filter(|target| !target.is_connected(&self.connected));
        waiting.filter_map(|target| if let State::Waiting { due } = target.state { Some(due) } else { None }).min()
    }

    /// Returns how many more addresses may be dialled now.
    fn dials_left(&self) -> usize {
        let in_flight = self.targets.values().filter(|target| target.state == State::Dialling).count();
        DIALS_MAX.saturating_sub(in_flight)
    }
}

impl Target {
    fn belongs_to(&self, node: NodeId) -> bool {
        self.expected.or(self.node) == Some(node)
    }

    fn is_connected(&self, connected: &BTreeSet<NodeId>) -> bool {
        self.expected.or(self.node).is_some_and(|node| connected.contains(&node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

    fn at(ms: u64) -> Instant {
        Instant { nanos: ms * 1_000_000 }
    }

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// The largest random number yields the full delay of a backoff step.
    fn fail(dialler: &mut Dialler, now: Instant, port: u16) {
        dialler.ended(now, address(port), Outcome::Failed, u64::MAX);
    }

    fn ports(dials: &[Dial]) -> Vec<u16> {
        dials.iter().map(|dial| dial.address.port()).collect()
    }

    #[test]
    fn untrusted_node_gets_only_an_address_where_no_other_is_expected() {
        let mut dialler = Dialler::new(BACKOFF);
        dialler.add(at(0), address(1), Some(NodeId(1)));
        dialler.add_unless_taken(at(0), address(1), NodeId(9));
        dialler.add_unless_taken(at(0), address(2), NodeId(9));

        let expected: Vec<_> = dialler.take_due(at(0)).iter().map(|dial| dial.expected).collect();
        assert_eq!(expected, [Some(NodeId(1)), Some(NodeId(9))]);
    }

    /// A cluster whose certificates have expired must not exhaust itself with handshakes, and must recover soon after
    /// they are renewed.
    #[test]
    fn refused_dial_backs_off_longer_until_a_retry_is_requested() {
        let mut dialler = Dialler::new(BACKOFF);
        dialler.configure(at(0), address(1), None);
        let mut now = at(0);
        for _ in 0..20 {
            assert_eq!(ports(&dialler.take_due(now)), [1]);
            dialler.ended(now, address(1), Outcome::Refused, u64::MAX);
            now = dialler.deadline().unwrap();
        }
        let last = now;
        assert_eq!(ports(&dialler.take_due(now)), [1]);
        dialler.ended(now, address(1), Outcome::Refused, u64::MAX);
        assert_eq!(dialler.deadline().unwrap().since(last), Duration::from_secs(60));
        dialler.retry_all_now(at(1));
        assert_eq!(ports(&dialler.take_due(now)), [1]);
        fail(&mut dialler, now, 1);
        assert!(dialler.deadline().unwrap().since(now) < Duration::from_secs(1));
    }

    #[test]
    fn failed_dial_is_retried_with_exponential_backoff() {
        let mut dialler = Dialler::new(BACKOFF);
        dialler.configure(at(0), address(1), None);
        let mut now = at(0);
        let mut waits = Vec::new();
        for _ in 0..8 {
            assert_eq!(ports(&dialler.take_due(now)), [1]);
            assert_eq!(dialler.deadline(), None, "the dial is in flight");
            fail(&mut dialler, now, 1);
            let due = dialler.deadline().unwrap();
            waits.push(due.since(now).as_millis());
            now = due;
        }
        assert_eq!(waits, [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
    }

    #[test]
    fn connected_node_is_not_dialled_at_any_of_its_addresses() {
        let mut dialler = Dialler::new(BACKOFF);
        dialler.configure(at(0), address(1), None);
        dialler.add(at(0), address(2), Some(NodeId(7)));
        assert_eq!(ports(&dialler.take_due(at(0))), [1, 2]);
        dialler.ended(at(1), address(1), Outcome::Answered(NodeId(7)), 0);
        fail(&mut dialler, at(1), 2);
        dialler.connected(NodeId(7));
        assert_eq!((dialler.take_due(at(10_000)), dialler.deadline()), (vec![], None));
        dialler.disconnected(at(20_000), NodeId(7), u64::MAX);
        assert_eq!(dialler.deadline(), Some(at(20_100)));
        assert_eq!(ports(&dialler.take_due(at(20_100))), [1, 2]);
    }

    #[test]
    fn retry_now_resets_the_backoff() {
        let mut dialler = Dialler::new(BACKOFF);
        dialler.add(at(0), address(1), Some(NodeId(7)));
        for now in [0, 100, 300, 700] {
            assert_eq!(ports(&dialler.take_due(at(now))), [1]);
            fail(&mut dialler, at(now), 1);
        }
        dialler.retry_now(at(800), address(1));
        assert_eq!(ports(&dialler.take_due(at(800))), [1]);
        fail(&mut dialler, at(800), 1);
        assert_eq!(dialler.deadline(), Some(at(900)), "the backoff starts over");
    }

    #[test]
    fn own_address_is_dialled_once() {
        let mut dialler = Dialler::new(BACKOFF);
        dialler.configure(at(0), address(1), None);
        assert_eq!(dialler.take_due(at(0)).len(), 1);
        dialler.ended(at(0), address(1), Outcome::OwnAddress, 0);
        assert_eq!((dialler.take_due(at(100_000)), dialler.deadline()), (vec![], None));
    }

    #[test]
    fn concurrent_dials_are_bounded() {
        let mut dialler = Dialler::new(BACKOFF);
        for port in 1..=40 {
            dialler.add(at(0), address(port), None);
        }
        assert_eq!(dialler.take_due(at(0)).len(), DIALS_MAX);
        assert_eq!(dialler.take_due(at(0)).len(), 0);
        // A deadline in the past would make the caller loop and keep a CPU busy until a dial ends.
        assert_eq!(dialler.deadline(), None);
        fail(&mut dialler, at(0), 1);
        assert_eq!(ports(&dialler.take_due(at(0))), [17]);
    }

    #[test]
    fn kept_address_is_not_forgotten() {
        let mut dialler = Dialler::new(BACKOFF);
        dialler.add(at(0), address(1), None);
        dialler.keep(at(10 * 60 * 1000), address(1));
        assert_eq!(ports(&dialler.take_due(at(16 * 60 * 1000))), [1]);
    }

    #[test]
    fn only_configured_addresses_are_dialled_for_ever() {
        let mut dialler = Dialler::new(BACKOFF);
        dialler.configure(at(0), address(1), None);
        dialler.add(at(0), address(2), None);
        assert_eq!(ports(&dialler.take_due(at(16 * 60 * 1000))), [1]);
        fail(&mut dialler, at(16 * 60 * 1000), 1);
        dialler.unconfigure(at(17 * 60 * 1000), address(1));
        assert_eq!(ports(&dialler.take_due(at(18 * 60 * 1000))), [1]);
        fail(&mut dialler, at(18 * 60 * 1000), 1);
        assert_eq!(ports(&dialler.take_due(at(33 * 60 * 1000))), [0; 0], "the address is forgotten after 15 minutes");
    }
}
