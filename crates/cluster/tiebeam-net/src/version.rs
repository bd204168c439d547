//! Determines the protocol version and features that two nodes use. Does no IO.
//!
//! Two things are negotiated in this order. TLS selects the *layout* of the hello by the name of the application
//! protocol, so that its bytes are never interpreted wrongly. The hello contains the supported *versions* and
//! *features*, and both sides use the highest common version and the common features. `protocol.md` has the rules
//! for changing either.

use std::fmt;

/// A range of protocol versions, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    min: u8,
    max: u8,
}

impl Versions {
    /// The versions that this build supports: the current and the previous one.
    pub(crate) const OURS: Self = Self { min: 1, max: 2 };

    /// The only version that [`HelloLayout::One`] can express.
    pub(crate) const FIRST: Self = Self { min: 1, max: 1 };

    /// Creates a range. Returns `None` if it is empty or starts at 0.
    pub(crate) const fn new(min: u8, max: u8) -> Option<Self> {
        if min == 0 || min > max { None } else { Some(Self { min, max }) }
    }

    /// Returns the highest version in both ranges.
    pub(crate) fn common(self, other: Self) -> Option<u8> {
        let highest = self.max.min(other.max);
        (highest >= self.min.max(other.min)).then_some(highest)
    }

    pub(crate) const fn to_bytes(self) -> [u8; 2] {
        [self.min, self.max]
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.min, self.max)
    }
}

/// Optional capabilities of a node beyond its version. Each bit has one meaning for ever. A bit that a node doesn't
/// know is never used with it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Features(pub u64);

impl Features {
    /// No optional capabilities.
    pub const NONE: Self = Self(0);
    /// The node accepts a new certificate on an existing connection.
    pub const RENEWAL: Self = Self(1);
    /// The node supports edges without direct connections: reports about reachable nodes, forwarded messages and
    /// relayed datagrams.
    pub const REACH: Self = Self(2);
    /// The node supports notifications about full mailboxes.
    pub const PRESSURE: Self = Self(4);
    /// The node supports short requests and responses on lanes.
    pub const SHORT: Self = Self(8);
    /// The node accepts a new certificate with intermediate authorities.
    pub const CHAINS: Self = Self(16);
    /// The node supports requests and messages with a trace context.
    pub const TRACES: Self = Self(32);
    /// The node reads messages in [`Format::Checked`](tiebeam_wire::message::Format::Checked).
    pub const CHECKED_MESSAGES: Self = Self(64);
    /// The node's program supports cluster version 3.
    pub const CLUSTER_VERSION_3: Self = Self(128);
    /// The node's program supports cluster version 4.
    pub const CLUSTER_VERSION_4: Self = Self(256);
    /// The node's program is below [`Tier::Node`](crate::Tier::Node).
    pub const LACKS_NODE: Self = Self(512);
    /// The node's program is below [`Tier::Durable`](crate::Tier::Durable).
    pub const LACKS_DURABLE: Self = Self(1024);
    /// The node answers path probes, changes the path of a connection, and exchanges reports about links.
    pub const PATHS: Self = Self(2048);
    /// The node's program supports cluster version 5.
    pub const CLUSTER_VERSION_5: Self = Self(4096);
    /// The node is an edge that may disappear without notice.
    pub const TEMPORARY: Self = Self(8192);
    /// All features that this build supports.
    pub(crate) const OURS: Self = Self(
        Self::RENEWAL.0
            | Self::REACH.0
            | Self::PRESSURE.0
            | Self::SHORT.0
            | Self::CHAINS.0
            | Self::TRACES.0
            | Self::CHECKED_MESSAGES.0
            | Self::CLUSTER_VERSION_3.0
            | Self::CLUSTER_VERSION_4.0
            | Self::PATHS.0
            | Self::CLUSTER_VERSION_5.0,
    );

    /// Returns whether these features include all of `wanted`.
    #[must_use]
    pub const fn contains(self, wanted: Self) -> bool {
        self.0 & wanted.0 == wanted.0
    }

    pub(crate) const fn common(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Features({:#x})", self.0)
    }
}

/// The protocol version and features that two nodes use with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AgreedProtocol {
    /// The highest version that both support.
    pub version: u8,
    /// The features that both support, and the bits that describe the peer.
    pub features: Features,
}

/// The versions and features that a node supports, as its hello reports them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProtocolSupport {
    pub(crate) versions: Versions,
    pub(crate) features: Features,
}

impl ProtocolSupport {
    pub(crate) const OURS: Self = Self { versions: Versions::OURS, features: Features::OURS };

    /// Returns what two nodes use with each other, or `None` if they have no common version.
    pub(crate) fn agree(self, other: Self) -> Option<AgreedProtocol> {
        let version = self.versions.common(other.versions)?;
        let about_peer = Features::LACKS_NODE.0 | Features::LACKS_DURABLE.0 | Features::TEMPORARY.0;
        let understood = Features(self.features.0 | about_peer | crate::PartitionCount::BITS.0);
        Some(AgreedProtocol { version, features: understood.common(other.features) })
    }
}

/// The layout of a hello, which TLS selects by the application protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HelloLayout {
    /// One version byte, which must be 1: for nodes that support only version 1.
    One,
    /// A range of versions, and the features.
    Range,
}

impl HelloLayout {
    /// Returns the layouts that a node with these versions supports, in order of preference.
    pub(crate) fn of(versions: Versions) -> impl Iterator<Item = Self> {
        let range = (versions.max >= 2).then_some(Self::Range);
        range.into_iter().chain((versions.min <= 1).then_some(Self::One))
    }

    pub(crate) const fn alpn(self) -> &'static [u8] {
        match self {
            Self::One => b"tiebeam/1",
            Self::Range => b"tiebeam/2",
        }
    }

    pub(crate) fn from_alpn(alpn: &[u8]) -> Option<Self> {
        [Self::One, Self::Range].into_iter().find(|layout| layout.alpn() == alpn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(min: u8, max: u8) -> Versions {
        Versions::new(min, max).unwrap()
    }

    #[test]
    fn highest_common_version_is_chosen_in_both_directions() {
        let check = |a: (u8, u8), b: (u8, u8), common| {
            let a = versions(a.0, a.1);
            let b = versions(b.0, b.1);
            assert_eq!((a.common(b), b.common(a)), (common, common), "{a} and {b}");
        };
        check((1, 2), (1, 2), Some(2));
        check((1, 2), (1, 1), Some(1));
        check((1, 2), (2, 3), Some(2));
        check((1, 9), (3, 5), Some(5));
        check((1, 2), (3, 4), None);
        check((255, 255), (255, 255), Some(255));
        assert_eq!((Versions::new(0, 1), Versions::new(3, 2)), (None, None));
    }

    #[test]
    fn features_that_only_one_side_supports_are_not_used() {
        let support = |features| ProtocolSupport { versions: Versions::OURS, features: Features(features) };
        let agreed = support(0b1011).agree(support(0b0110)).unwrap();
        assert_eq!(agreed, AgreedProtocol { version: 2, features: Features(0b0010) });
        assert!(Features(0b11).contains(Features(0b10)) && !Features(0b01).contains(Features(0b11)));
    }

    #[test]
    fn layouts_follow_from_the_versions() {
        let of = |min, max| HelloLayout::of(versions(min, max)).collect::<Vec<_>>();
        assert_eq!(of(1, 2), [HelloLayout::Range, HelloLayout::One]);
        assert_eq!(of(1, 1), [HelloLayout::One]);
        assert_eq!(of(2, 3), [HelloLayout::Range]);
    }
}
