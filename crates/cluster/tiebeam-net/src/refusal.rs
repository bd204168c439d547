//! The reasons for refused and closed connections, which both sides learn.

use std::fmt;
use std::net::SocketAddr;

use quinn_proto::{ConnectionError, VarInt};
use tiebeam_wire::NodeId;

use crate::Identity;

/// Tells why a connection was refused or closed. The code is sent as QUIC's application error code and never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// The node is shutting down. Code 0.
    Shutdown,
    /// The certificate isn't signed by a trusted authority. Has no code: TLS reports it with an alert.
    WrongAuthority,
    /// The two nodes have no current or previous cookie in common. Code 2.
    WrongCookie,
    /// The certificate names another node than the peer claims to be, or than was dialled. Code 3.
    NodeIdMismatch,
    /// The peer's role doesn't permit this connection. Code 4.
    RoleForbids,
    /// The two nodes have no common protocol version. Code 5, or the TLS alert for application protocols.
    VersionMismatch,
    /// The peer belongs to another cluster. Code 6.
    WrongCluster,
    /// The certificate is trusted, but names no node. Code 7.
    NamelessCertificate,
    /// The peer has violated the protocol. Code 8.
    Protocol,
    /// Another connection between the two nodes exists. Code 9. This is normal.
    Duplicate,
    /// A later incarnation of the same node is known. Code 10.
    StaleIncarnation,
    /// The cluster has its maximum number of members. Code 11.
    Full,
    /// The handshake took too long. Code 12.
    TooSlow,
    /// The node has dialled itself. Code 13. This is normal.
    DialledItself,
    /// The queue of a lane was full. Code 14.
    Overflow,
    /// A newer connection of the same peer has replaced this one. Code 15. This is normal.
    Replaced,
    /// The node or its certificate is on the other side's deny list. Code 16.
    Revoked,
    /// The certificate has expired or isn't valid yet. Code 17, or a TLS alert.
    Expired,
    /// The token of a new node is unknown, used, expired or wrong. Code 18.
    BadToken,
    /// The peer was silent for too long, or has restarted and doesn't know the connection.
    Lost,
    /// This version doesn't know the peer's code.
    Unknown,
    /// Another process with the same node id is running. Code 19.
    AlreadyRunning,
    /// The cluster has removed the node for good. Code 20.
    Removed,
}

impl Reason {
    const CODES: [(Self, u32); 20] = [
        (Self::Shutdown, 0),
        (Self::WrongCookie, 2),
        (Self::NodeIdMismatch, 3),
        (Self::RoleForbids, 4),
        (Self::VersionMismatch, 5),
        (Self::WrongCluster, 6),
        (Self::NamelessCertificate, 7),
        (Self::Protocol, 8),
        (Self::Duplicate, 9),
        (Self::StaleIncarnation, 10),
        (Self::Full, 11),
        (Self::TooSlow, 12),
        (Self::DialledItself, 13),
        (Self::Overflow, 14),
        (Self::Replaced, 15),
        (Self::Revoked, 16),
        (Self::Expired, 17),
        (Self::BadToken, 18),
        (Self::AlreadyRunning, 19),
        (Self::Removed, 20),
    ];

    /// Returns the code to send; that of [`Reason::Protocol`] for reasons without a code.
    pub(crate) fn code(self) -> VarInt {
        let known = Self::CODES.iter().find(|(reason, _)| *reason == self);
        VarInt::from_u32(known.map_or(8, |(_, code)| *code))
    }

    fn from_code(code: VarInt) -> Self {
        let known = Self::CODES.iter().find(|(_, known)| u64::from(*known) == code.into_inner());
        known.map_or(Self::Unknown, |(reason, _)| *reason)
    }

    /// Returns whether this is a normal end of a connection that needs no investigation.
    #[must_use]
    pub const fn is_normal(self) -> bool {
        matches!(self, Self::Shutdown | Self::Duplicate | Self::DialledItself | Self::Replaced)
    }

    /// Returns whether only an operator can fix the cause, so that retrying soon is useless.
    #[must_use]
    pub const fn needs_operator(self) -> bool {
        matches!(
            self,
            Self::WrongAuthority
                | Self::WrongCookie
                | Self::NodeIdMismatch
                | Self::RoleForbids
                | Self::VersionMismatch
                | Self::WrongCluster
                | Self::NamelessCertificate
                | Self::Revoked
                | Self::Removed
                | Self::Expired
        )
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Shutdown => "node shuts down",
            Self::WrongAuthority => "wrong authority",
            Self::WrongCookie => "wrong cookie",
            Self::NodeIdMismatch => "node id mismatch",
            Self::RoleForbids => "role forbids",
            Self::VersionMismatch => "version mismatch",
            Self::WrongCluster => "wrong cluster",
            Self::NamelessCertificate => "certificate names no node",
            Self::Protocol => "protocol violated",
            Self::Duplicate => "duplicate connection",
            Self::StaleIncarnation => "stale incarnation",
            Self::Full => "cluster is full",
            Self::TooSlow => "handshake too slow",
            Self::DialledItself => "node dialled itself",
            Self::Overflow => "lane overflowed",
            Self::Replaced => "replaced by a newer connection",
            Self::Revoked => "revoked",
            Self::Removed => "node was removed",
            Self::Expired => "certificate expired",
            Self::BadToken => "token refused",
            Self::AlreadyRunning => "node is already running",
            Self::Lost => "connection lost",
            Self::Unknown => "unknown reason",
        })
    }
}

/// Tells which side ended a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Side {
    /// This node.
    Local,
    /// The other node, or neither if the connection was lost.
    Peer,
}

/// Describes the end of a connection, or of an attempt to create one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Refusal {
    /// The kind of cause, which tells whether a retry can help.
    pub reason: Reason,
    /// The side that ended it.
    pub by: Side,
    /// Details, for people.
    pub detail: String,
    /// The peer's identity, if its certificate was received and is trusted.
    pub peer: Option<Box<Identity>>,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = match self.by {
            Side::Local => "refused the peer",
            Side::Peer => "refused by the peer",
        };
        match self.reason {
            Reason::Lost => write!(f, "{}: {}", self.reason, self.detail),
            _ => write!(f, "{by}: {}: {}", self.reason, self.detail),
        }
    }
}

/// The counters that a log line contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogLine {
    /// How often the same refusal was repeated since it was last logged.
    pub(crate) repeated: u64,
    /// How many refusals of other unauthenticated clients were not logged.
    pub(crate) unlogged: u64,
}

impl Refusal {
    pub(crate) fn local(reason: Reason, detail: impl Into<String>) -> Self {
        Self { reason, by: Side::Local, detail: detail.into(), peer: None }
    }

    /// Adds the peer's identity.
    pub(crate) fn with_peer(self, peer: Option<&Identity>) -> Self {
        Self { peer: peer.cloned().map(Box::new), ..self }
    }

    /// Returns whether the refusal is normal, so that people needn't see it.
    pub(crate) fn is_normal_end(&self) -> bool {
        self.reason == Reason::Lost || self.reason.is_normal()
    }

    /// Logs that a connection with `address` could not be established.
    pub(crate) fn log(&self, node: NodeId, address: SocketAddr, line: LogLine) {
        let Self { reason, by, detail, peer } = self;
        let peer = peer.as_ref().map(tracing::field::display);
        // Omit counters that are zero.
        let repeated = (line.repeated > 0).then_some(line.repeated);
        let unlogged = (line.unlogged > 0).then_some(line.unlogged);
        match (reason, by) {
            (Reason::Lost, _) => tracing::debug!(%node, %address, peer, %detail, "peer not reached"),
            (reason, _) if reason.is_normal() => {
                tracing::debug!(%node, %address, peer, %reason, %detail, "not connected");
            }
            (_, Side::Local) => {
                tracing::warn!(%node, %address, peer, %reason, %detail, repeated, unlogged, "refused a peer");
            }
            (_, Side::Peer) => {
                tracing::warn!(%node, %address, peer, %reason, %detail, repeated, unlogged, "refused by a peer");
            }
        }
    }

    /// Extracts the reason from QUIC's error.
    pub(crate) fn from_quic(error: &ConnectionError) -> Self {
        let (reason, by, detail) = match error {
            ConnectionError::ApplicationClosed(close) => (
                Reason::from_code(close.error_code),
                Side::Peer,
                String::from_utf8_lossy(&close.reason).chars().take(DETAIL_CHARS_MAX).collect(),
            ),
            ConnectionError::ConnectionClosed(close) => {
                (from_transport(close.error_code), Side::Peer, format!("{close}"))
            }
            ConnectionError::TransportError(error) => (from_transport(error.code), Side::Local, format!("{error}")),
            ConnectionError::VersionMismatch => (Reason::VersionMismatch, Side::Peer, "no common QUIC version".into()),
            ConnectionError::LocallyClosed => (Reason::Shutdown, Side::Local, "closed here".into()),
            ConnectionError::TimedOut => (Reason::Lost, Side::Peer, "peer fell silent".into()),
            ConnectionError::Reset => (Reason::Lost, Side::Peer, "peer restarted".into()),
            ConnectionError::CidsExhausted => (Reason::Lost, Side::Local, "no connection ids left".into()),
        };
        Self { reason, by, detail, peer: None }
    }
}

/// TLS alerts are sent as QUIC transport errors: 0x100 plus the alert (RFC 9001, section 4.8).
fn from_transport(code: quinn_proto::TransportErrorCode) -> Reason {
    // The other side is stopping or has stopped: it refuses connections, or has closed this one during the handshake,
    // when QUIC sends no reason.
    if [quinn_proto::TransportErrorCode::CONNECTION_REFUSED, quinn_proto::TransportErrorCode::APPLICATION_ERROR]
        .contains(&code)
    {
        return Reason::Lost;
    }

    let Some(alert) = u64::from(code).checked_sub(0x100).and_then(|alert| u8::try_from(alert).ok()) else {
        return Reason::Protocol;
    };
    match alert {
        // Certificate expired, or not valid yet.
        45 => Reason::Expired,
        // Bad, unsupported, revoked or unknown certificate; unknown authority; access denied; a signature that doesn't
        // match, which another authority of the same name causes; no certificate at all.
        42..=44 | 46 | 48 | 49 | 51 | 116 => Reason::WrongAuthority,
        // Protocol version, or no common application protocol.
        70 | 120 => Reason::VersionMismatch,
        _ => Reason::Protocol,
    }
}

/// The maximum length of a detail from a peer in characters; the rest is truncated.
const DETAIL_CHARS_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    /// The codes are part of the wire format: a changed one would mean another reason to an older node.
    #[test]
    fn codes_round_trip_to_their_reasons() {
        for (reason, code) in Reason::CODES {
            assert_eq!(Reason::from_code(VarInt::from_u32(code)), reason);
            assert_eq!(reason.code(), VarInt::from_u32(code));
        }
        assert_eq!(Reason::from_code(VarInt::from_u32(999)), Reason::Unknown);
        assert_eq!(Reason::WrongCookie.code(), VarInt::from_u32(2));
        assert_eq!(Reason::Removed.code(), VarInt::from_u32(20));
    }
}
