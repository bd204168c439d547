//! The request with which a node is asked for its clock and its versions.
//!
//! It is sent to [`Service::ADMIN`](crate::Service::ADMIN), because programs that don't know it answer there with an
//! error and keep the connection.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{ClusterVersion, codec};

/// The first byte of a probe and of its answer. No other request to that service begins with it.
const FORMAT: u8 = 0xf1;

/// Asks a node for a [`ProbeAnswer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The cluster's version as the sender knows it. If the sender is a core, the receiver adopts a higher version
    /// before it answers.
    pub version: ClusterVersion,
}

/// A node's clock and versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeAnswer {
    /// The node's own wall clock, uncorrected, in milliseconds since 1970.
    pub wall_clock_ms: i64,
    /// The cluster's version as the node knows it.
    pub version: ClusterVersion,
    /// The newest version that its program supports.
    pub supported: ClusterVersion,
    /// Whether the node started without data, and has met no core that had any.
    pub is_founding: bool,
    /// The time of a majority of the voters in milliseconds since 1970, if the node knows it.
    pub agreed_ms: Option<i64>,
}

impl Probe {
    /// Encodes the request.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::encode(FORMAT, self).into()
    }

    /// Decodes a request; `None` if it is no probe.
    #[must_use]
    pub fn decode(request: &[u8]) -> Option<Self> {
        codec::decode(FORMAT, request).ok()
    }
}

impl ProbeAnswer {
    /// Encodes the answer.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::encode(FORMAT, self).into()
    }

    /// Decodes an answer; `None` if the node didn't understand the probe.
    #[must_use]
    pub fn decode(answer: &[u8]) -> Option<Self> {
        codec::decode(FORMAT, answer).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_and_answer_are_golden() {
        let version = ClusterVersion::V2;
        let supported = ClusterVersion::V3;
        let answer = ProbeAnswer { wall_clock_ms: 5, version, supported, is_founding: true, agreed_ms: None };
        assert_eq!(Probe { version }.encode(), [0xf1, 2][..]);
        assert_eq!(answer.encode(), [0xf1, 10, 2, 3, 1, 0][..]);
        assert_eq!(ProbeAnswer { agreed_ms: Some(6), ..answer }.encode(), [0xf1, 10, 2, 3, 1, 1, 12][..]);
        assert_eq!(ProbeAnswer::decode(&answer.encode()), Some(answer));
        assert_eq!(Probe::decode(b""), None);
    }
}
