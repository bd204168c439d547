//! Decides whether and when datagrams arrive. Pure logic: the time is an argument, and random decisions follow from a
//! seed.
//!
//! Each direction between two nodes is a separate link. A datagram is lost when it is sent or not at all: one that is
//! in flight arrives even if the link is cut. Datagrams of a link keep their order unless they are explicitly
//! reordered. Links have an unlimited bandwidth unless the network has a [`Bottleneck`].

mod bottleneck;

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_wire::NodeId;

pub use self::bottleneck::Bottleneck;
use self::bottleneck::SharedLink;

/// The properties of the link from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The smallest delay in microseconds.
    pub delay_us: u64,
    /// The largest random addition to the delay in microseconds.
    pub jitter_us: u64,
    /// How many of a thousand datagrams are lost.
    pub loss_permille: u16,
    /// How many of a thousand datagrams are duplicated.
    pub duplicate_permille: u16,
    /// How many of a thousand datagrams are delayed behind later ones, by up to [`FALL_BACK_US_MAX`].
    pub reorder_permille: u16,
    /// The size in bytes above which datagrams are lost.
    pub mtu_bytes: usize,
}

/// The largest additional delay of a reordered datagram in microseconds.
pub const FALL_BACK_US_MAX: u64 = 20_000;
/// Arrival times are rounded up to multiples of this, in nanoseconds, so that a node wakes once for several datagrams.
pub const GRAIN_NANOS: u64 = 100_000;

impl Link {
    /// A good local network.
    pub const GOOD: Self = Self {
        delay_us: 200,
        jitter_us: 200,
        loss_permille: 0,
        duplicate_permille: 0,
        reorder_permille: 0,
        mtu_bytes: 1500,
    };
}

/// A datagram in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The node that sent it. With `to`, it selects the link.
    pub from: NodeId,
    /// The node to which it is addressed. If that isn't running when it arrives, it is lost.
    pub to: NodeId,
    /// The payload. It is lost if it is longer than [`Link::mtu_bytes`].
    pub bytes: Vec<u8>,
}

/// What happens to a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It arrives at this time, in nanoseconds.
    Arrives(u64),
    /// It arrives twice, at these times.
    ArrivesTwice(u64, u64),
    /// It is lost.
    Lost,
    /// The link is cut.
    Cut,
    /// It is larger than the link allows.
    TooLong,
    /// The buffer of the link's [`Bottleneck`] is full.
    Overflow,
}

/// All links, and the datagrams in flight.
#[derive(Debug)]
pub struct Network {
    rng: fastrand::Rng,
    default_link: Link,
    links: BTreeMap<(NodeId, NodeId), Link>,
    cut: BTreeSet<(NodeId, NodeId)>,
    /// By arrival time, then in the order of sending.
    in_flight: BTreeMap<(u64, u64), Datagram>,
    /// The latest arrival on each link. Later datagrams don't overtake it.
    latest: BTreeMap<(NodeId, NodeId), u64>,
    serial: u64,
    bottleneck: Option<Bottleneck>,
    /// The links that have been used since the bottleneck was set.
    shared_links: BTreeMap<(NodeId, NodeId), SharedLink>,
    overflows: u64,
}

impl Network {
    /// Creates a network of good links.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            rng: fastrand::Rng::with_seed(seed),
            default_link: Link::GOOD,
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            latest: BTreeMap::new(),
            serial: 0,
            bottleneck: None,
            shared_links: BTreeMap::new(),
            overflows: 0,
        }
    }

    /// Gives each link a bottleneck of its own, or none. It is no fault, so it outlasts [`Network::heal`].
    pub fn set_bottleneck(&mut self, bottleneck: Option<Bottleneck>) {
        self.bottleneck = bottleneck;
        self.shared_links.clear();
    }

    /// Returns how many datagrams were dropped because a buffer was full.
    #[must_use]
    pub const fn overflows(&self) -> u64 {
        self.overflows
    }

    /// Changes all links that have no individual settings.
    pub fn set_default_link(&mut self, link: Link) {
        self.default_link = link;
    }

    /// Sets the properties of the link from one node to another.
    pub fn set(&mut self, from: NodeId, to: NodeId, link: Link) {
        self.links.insert((from, to), link);
    }

    /// Cuts the link from one node to another.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    /// Restores a link that was cut.
    pub fn join(&mut self, from: NodeId, to: NodeId) {
        self.cut.remove(&(from, to));
    }

    /// Restores the default properties of a link.
    pub fn reset(&mut self, from: NodeId, to: NodeId) {
        self.links.remove(&(from, to));
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.links.clear();
        self.cut.clear();
        self.default_link = Link::GOOD;
    }

    /// Sends a datagram at `now`, in nanoseconds, and returns what happens to it.
    pub fn send(&mut self, now: u64, datagram: Datagram) -> Delivery {
        let pair = (datagram.from, datagram.to);
        let link = self.links.get(&pair).copied().unwrap_or(self.default_link);
        if self.cut.contains(&pair) {
            return Delivery::Cut;
        }
        if datagram.bytes.len() > link.mtu_bytes {
            return Delivery::TooLong;
        }

        let Some(transmitted_at) = self.transmit(now, link, &datagram) else {
            self.overflows += 1;
            return Delivery::Overflow;
        };
        if self.happens(link.loss_permille) {
            return Delivery::Lost;
        }

        let twice = self.happens(link.duplicate_permille).then(|| datagram.clone());
        let first = self.put(transmitted_at, link, datagram);
        twice.map_or(Delivery::Arrives(first), |again| {
            Delivery::ArrivesTwice(first, self.put(transmitted_at, link, again))
        })
    }

    /// Returns the next datagram that has arrived by `now`.
    pub fn take(&mut self, now: u64) -> Option<Datagram> {
        let first = self.in_flight.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }

    /// Returns when the next datagram arrives, in nanoseconds.
    #[must_use]
    pub fn next(&self) -> Option<u64> {
        self.in_flight.first_key_value().map(|((at, _), _)| *at)
    }

    /// Returns when the datagram has passed the bottleneck, or `None` if its buffer is full.
    fn transmit(&mut self, now: u64, link: Link, datagram: &Datagram) -> Option<u64> {
        let Some(bottleneck) = self.bottleneck else { return Some(now) };
        let pair = (datagram.from, datagram.to);
        let shared_link = self.shared_links.entry(pair).or_insert_with(|| SharedLink::new(bottleneck, now));
        shared_link.transmit(now, datagram.bytes.len() as u64, 2 * link.delay_us * 1000)
    }

    fn happens(&mut self, permille: u16) -> bool {
        permille > 0 && self.rng.u16(..1000) < permille
    }

    fn put(&mut self, now: u64, link: Link, datagram: Datagram) -> u64 {
        let pair = (datagram.from, datagram.to);
        let is_reordered = self.happens(link.reorder_permille);
        let mut delay_us = link.delay_us + self.rng.u64(..=link.jitter_us);
        if is_reordered {
            delay_us += self.rng.u64(..=FALL_BACK_US_MAX);
        }
        let mut at = (now + delay_us * 1000).next_multiple_of(GRAIN_NANOS);
        if !is_reordered {
            let latest = self.latest.entry(pair).or_default();
            at = at.max(*latest);
            *latest = at;
        }
        self.serial += 1;
        self.in_flight.insert((at, self.serial), datagram);
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const STEADY: Link = Link { delay_us: 1000, jitter_us: 0, ..Link::GOOD };

    fn datagram(from: u64, to: u64, byte: u8) -> Datagram {
        Datagram { from: NodeId(from), to: NodeId(to), bytes: vec![byte] }
    }

    /// Sends one datagram per millisecond from node 1 to node 2. Returns the arrival times in microseconds and the
    /// contents.
    fn arrivals(link: Link, seed: u64, count: u8) -> Vec<(u64, u8)> {
        let mut network = Network::new(seed);
        network.set(NodeId(1), NodeId(2), link);
        for byte in 0..count {
            network.send(u64::from(byte) * MS, datagram(1, 2, byte));
        }
        let mut found = Vec::new();
        while let Some(at) = network.next() {
            let Datagram { bytes, .. } = network.take(at).unwrap();
            found.push((at / 1000, bytes[0]));
        }
        found
    }

    #[test]
    fn link_without_jitter_delays_all_datagrams_equally() {
        assert_eq!(arrivals(STEADY, 1, 3), [(1000, 0), (2000, 1), (3000, 2)]);
    }

    #[test]
    fn nothing_arrives_before_its_time() {
        let mut network = Network::new(1);
        network.set_default_link(STEADY);
        assert_eq!(network.send(5 * MS, datagram(1, 2, 7)), Delivery::Arrives(6 * MS));
        assert_eq!((network.next(), network.take(6 * MS - 1)), (Some(6 * MS), None));
        assert_eq!(network.take(6 * MS), Some(datagram(1, 2, 7)));
        assert_eq!((network.next(), network.take(7 * MS)), (None, None));
    }

    /// The jitter is ten times the distance between datagrams, so they would overtake each other if the order were not
    /// enforced.
    #[test]
    fn jitter_alone_keeps_the_order() {
        let jitter = Link { jitter_us: 10_000, ..STEADY };
        let found = arrivals(jitter, 3, 200);
        assert!(found.iter().map(|(_, byte)| *byte).eq(0..200), "{found:?}");
        assert!(found.windows(2).any(|pair| pair[0].0 == pair[1].0), "some arrive together");
    }

    #[test]
    fn datagrams_are_lost_duplicated_and_reordered_as_configured() {
        let link = Link { loss_permille: 200, ..STEADY };
        let arrived = [(1000, 0), (2000, 1), (3000, 2), (5000, 4), (6000, 5), (8000, 7), (9000, 8), (10_000, 9)];
        assert_eq!(arrivals(link, 7, 10), arrived);
        let link = Link { duplicate_permille: 1000, ..STEADY };
        assert_eq!(arrivals(link, 7, 2), [(1000, 0), (1000, 0), (2000, 1), (2000, 1)]);
        let link = Link { reorder_permille: 300, ..STEADY };
        let found = arrivals(link, 7, 10);
        assert!(!found.iter().map(|(_, byte)| *byte).is_sorted(), "{found:?}");
        assert_eq!(found.len(), 10);
    }

    #[test]
    fn cut_holds_in_one_direction_until_it_is_healed() {
        let mut network = Network::new(1);
        network.set_default_link(STEADY);
        network.cut(NodeId(1), NodeId(2));
        assert_eq!(network.send(0, datagram(1, 2, 0)), Delivery::Cut);
        assert_eq!(network.send(0, datagram(2, 1, 0)), Delivery::Arrives(MS));
        network.join(NodeId(1), NodeId(2));
        assert_eq!(network.send(0, datagram(1, 2, 0)), Delivery::Arrives(MS));
    }

    #[test]
    fn long_datagrams_are_lost() {
        let mut network = Network::new(1);
        network.set_default_link(Link { mtu_bytes: 2, ..STEADY });
        let long = Datagram { bytes: vec![0; 3], ..datagram(1, 2, 0) };
        assert_eq!(network.send(0, long), Delivery::TooLong);
        assert_eq!(network.send(0, Datagram { bytes: vec![0; 2], ..datagram(1, 2, 0) }), Delivery::Arrives(MS));
    }

    #[test]
    fn each_direction_has_its_own_bottleneck_also_after_healing() {
        let mut network = Network::new(1);
        let kb_per_s = std::num::NonZeroU64::MIN;
        network.set_bottleneck(Some(Bottleneck { kb_per_s, buffer_ms: 1, competing_flows: 0 }));
        network.heal();
        network.set_default_link(STEADY);

        assert_eq!(network.send(0, datagram(1, 2, 0)), Delivery::Arrives(2 * MS));
        assert_eq!(network.send(0, datagram(1, 2, 1)), Delivery::Arrives(3 * MS));
        assert_eq!(network.send(0, datagram(1, 2, 2)), Delivery::Overflow);
        assert_eq!(network.send(0, datagram(2, 1, 3)), Delivery::Arrives(2 * MS));
        assert_eq!(network.overflows(), 1);
    }

    #[test]
    fn same_seed_gives_the_same_arrivals() {
        let link = Link { jitter_us: 500, loss_permille: 100, duplicate_permille: 50, reorder_permille: 50, ..STEADY };
        assert_eq!(arrivals(link, 9, 200), arrivals(link, 9, 200));
        assert_ne!(arrivals(link, 9, 200), arrivals(link, 10, 200));
    }
}
