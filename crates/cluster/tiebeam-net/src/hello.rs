//! The first message of each side: its identity, and a proof that it knows the cookie.
//!
//! The format is `[length u16][supported][hello][proof 32 bytes]…[count u8]`, with big-endian integers. The length
//! counts all bytes after it, and `tiebeam_wire::codec` encodes the hello. The supported versions are `[min u8][max
//! u8][features u64]`, or absent in [`HelloLayout::One`]. `protocol.md` has the sequence.

use std::net::SocketAddr;

use hmac::{Hmac, KeyInit as _, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use tiebeam_wire::codec::{self, DecodeError};
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::refusal::{Reason, Refusal};
use crate::version::{AgreedProtocol, Features, HelloLayout, ProtocolSupport, Versions};
use crate::{Cookie, Identity};

/// The codec version of the hello, the same in both layouts. In the older layout it is also the protocol version.
const HELLO_VERSION: u8 = 1;
/// The size of the supported versions and features.
const SUPPORT_BYTES: usize = 10;
/// The maximum size of a hello message after its length, in bytes; a larger one is refused unread.
pub(crate) const HELLO_BYTES_MAX: usize = 512;

const LABEL: &[u8] = b"tiebeam-cookie-v1";
const PROOF_BYTES: usize = 32;

/// Identifies a node. The order of fields is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) node: NodeId,
    pub(crate) role: Role,
    pub(crate) incarnation: Incarnation,
    pub(crate) address: SocketAddr,
    pub(crate) cluster: String,
}

/// The end of the connection that sends a message. Proofs include it, so that they can't be returned to their sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionEnd {
    Dialler,
    Acceptor,
}

/// The connection to which a proof is bound.
#[derive(Clone, Debug)]
pub(crate) struct Binding {
    pub(crate) dialler: NodeId,
    pub(crate) acceptor: NodeId,
    /// From the TLS exporter (RFC 9266). It differs on the two sides of an intermediary.
    pub(crate) exporter: [u8; 32],
}

impl Binding {
    fn mac(&self, cookie: &Cookie, end: ConnectionEnd) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(cookie.secret()).expect("HMAC takes keys of any length");
        mac.update(LABEL);
        mac.update(&self.to_bytes(end));
        mac
    }

    /// Returns the data that a proof from `end` covers: the side, both node ids and the exporter.
    pub(crate) fn to_bytes(&self, end: ConnectionEnd) -> Vec<u8> {
        let side: &[u8] = match end {
            ConnectionEnd::Dialler => &[0],
            ConnectionEnd::Acceptor => &[1],
        };
        [side, &self.dialler.0.to_be_bytes(), &self.acceptor.0.to_be_bytes(), &self.exporter].concat()
    }

    fn proof(&self, cookie: &Cookie, end: ConnectionEnd) -> [u8; PROOF_BYTES] {
        self.mac(cookie, end).finalize().into_bytes().into()
    }

    /// Returns the node opposite to `end`.
    const fn other(&self, end: ConnectionEnd) -> NodeId {
        match end {
            ConnectionEnd::Dialler => self.acceptor,
            ConnectionEnd::Acceptor => self.dialler,
        }
    }

    /// Checks a proof in constant time, so that the duration reveals nothing about it.
    fn proves(&self, cookie: &Cookie, end: ConnectionEnd, proof: &[u8]) -> bool {
        self.mac(cookie, end).verify_slice(proof).is_ok()
    }
}

impl Hello {
    /// Encodes the whole message with one proof for each cookie, the current and the previous one. So a cookie can be
    /// changed in one round of restarts, during which some nodes know only the former cookie.
    pub(crate) fn encode<'a>(
        &self,
        (layout, support): (HelloLayout, ProtocolSupport),
        binding: &Binding,
        end: ConnectionEnd,
        cookies: impl IntoIterator<Item = &'a Cookie>,
    ) -> Vec<u8> {
        let mut message = vec![0, 0];
        if layout == HelloLayout::Range {
            message.extend(support.versions.to_bytes());
            message.extend(support.features.0.to_be_bytes());
        }
        message.extend(codec::encode(HELLO_VERSION, self));
        let proofs: Vec<_> = cookies.into_iter().map(|cookie| binding.proof(cookie, end)).collect();
        let count = u8::try_from(proofs.len()).expect("there are one or two cookies");
        for proof in &proofs {
            message.extend(proof);
        }
        // The count follows the proofs, so that the hello before them may have any length.
        message.push(count);
        let length = u16::try_from(message.len() - 2).expect("names are short, so a hello is far below 64 KiB");
        message[..2].copy_from_slice(&length.to_be_bytes());
        message
    }

    /// Decodes a message, and checks it against the certificate and the cookies. Returns it with the protocol that
    /// both nodes support.
    pub(crate) fn decode<'a>(
        message: &[u8],
        (layout, support): (HelloLayout, ProtocolSupport),
        certificate: &Identity,
        binding: &Binding,
        end: ConnectionEnd,
        cookies: impl IntoIterator<Item = &'a Cookie>,
    ) -> Result<(Self, AgreedProtocol), Refusal> {
        let protocol = || Refusal::local(Reason::Protocol, "hello is truncated");

        // Check the version before reading further, because it defines the rest.
        let (theirs, message) = read_support(message, layout)?;
        let support = match layout {
            HelloLayout::One => ProtocolSupport { versions: Versions::FIRST, features: Features::NONE },
            HelloLayout::Range => support,
        };
        let agreed = support.agree(theirs).ok_or_else(|| {
            let local = binding.other(end);
            let peer = certificate.node;
            let theirs = theirs.versions;
            let ours = support.versions;
            // Both sides read this text, so it names both ranges.
            let detail = format!("{peer} speaks versions {theirs}, {local} {ours}");
            Refusal::local(Reason::VersionMismatch, detail)
        })?;

        let (count, rest) = message.split_last().ok_or_else(protocol)?;
        let proofs_size = usize::from(*count) * PROOF_BYTES;
        let (hello, proofs) = rest.split_at_checked(rest.len().wrapping_sub(proofs_size)).ok_or_else(protocol)?;
        let hello: Self = codec::decode(HELLO_VERSION, hello)
            .map_err(|error: DecodeError| Refusal::local(Reason::Protocol, format!("hello: {error}")))?;
        hello.matches(certificate)?;

        let proven = cookies
            .into_iter()
            .flat_map(|cookie| {
                proofs.as_chunks::<PROOF_BYTES>().0.iter().map(move |proof| binding.proves(cookie, end, proof))
            })
            .fold(false, |proven, proves| proven | proves);
        if proven {
            Ok((hello, agreed))
        } else {
            Err(Refusal::local(Reason::WrongCookie, format!("{certificate} doesn't know the cookie")))
        }
    }

    fn matches(&self, certificate: &Identity) -> Result<(), Refusal> {
        if self.node != certificate.node {
            let detail = format!("peer claims to be {}, its certificate names {}", self.node, certificate.node);
            return Err(Refusal::local(Reason::NodeIdMismatch, detail));
        }
        if self.role != certificate.role {
            let detail = format!("peer claims role {}, its certificate says {}", self.role, certificate.role);
            return Err(Refusal::local(Reason::RoleForbids, detail));
        }
        if self.cluster != certificate.cluster {
            let detail = format!("peer claims cluster {:?}, its certificate {:?}", self.cluster, certificate.cluster);
            return Err(Refusal::local(Reason::WrongCluster, detail));
        }
        Ok(())
    }
}

/// Splits the supported versions and features from the rest of the message.
fn read_support(message: &[u8], layout: HelloLayout) -> Result<(ProtocolSupport, &[u8]), Refusal> {
    let protocol = |detail: &str| Refusal::local(Reason::Protocol, detail);
    match layout {
        HelloLayout::One => {
            // This byte is the hello's own first one, which its codec still needs.
            let found = *message.first().ok_or_else(|| protocol("hello is truncated"))?;
            let versions = Versions::new(found, found).ok_or_else(|| protocol("version 0 is invalid"))?;
            Ok((ProtocolSupport { versions, features: Features::NONE }, message))
        }
        HelloLayout::Range => {
            let (support, rest) =
                message.split_first_chunk::<SUPPORT_BYTES>().ok_or_else(|| protocol("hello is truncated"))?;
            let [min, max, features @ ..] = *support;
            let versions = Versions::new(min, max).ok_or_else(|| protocol("range of versions is empty"))?;
            Ok((ProtocolSupport { versions, features: Features(u64::from_be_bytes(features)) }, rest))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cookie(secret: &str) -> Cookie {
        Cookie::new(secret).unwrap()
    }

    fn hello() -> Hello {
        Hello {
            node: NodeId(2),
            role: Role::Edge,
            incarnation: Incarnation(300),
            address: "127.0.0.1:4400".parse().unwrap(),
            cluster: "skies".into(),
        }
    }

    fn certificate() -> Identity {
        Identity { node: NodeId(2), name: "bob".into(), role: Role::Edge, cluster: "skies".into() }
    }

    fn binding() -> Binding {
        Binding { dialler: NodeId(2), acceptor: NodeId(1), exporter: [7; 32] }
    }

    const OURS: (HelloLayout, ProtocolSupport) = (HelloLayout::Range, ProtocolSupport::OURS);
    const OLD: (HelloLayout, ProtocolSupport) =
        (HelloLayout::One, ProtocolSupport { features: Features::NONE, ..ProtocolSupport::OURS });

    fn check(
        message: &[u8],
        certificate: &Identity,
        binding: &Binding,
        end: ConnectionEnd,
        secret: &str,
    ) -> Option<Reason> {
        let decoded = Hello::decode(&message[2..], OURS, certificate, binding, end, [&cookie(secret)]);
        decoded.err().map(|refusal| refusal.reason)
    }

    const SECRET: &str = "sixteen bytes at least";

    /// These bytes are the wire format: a change would exclude new nodes from a cluster of old ones.
    #[test]
    fn bytes_of_version_1_are_golden() {
        let message = hello().encode(OLD, &binding(), ConnectionEnd::Dialler, [&cookie(SECRET)]);
        expect_test::expect!["0035010201fb2c01007f000001fb301105736b696573221c5853a2002409c72a8b9bd5385927a96720656f5a8f5706423b711e92ff5201"].assert_eq(&hex::encode(&message));
        let decoded =
            Hello::decode(&message[2..], OLD, &certificate(), &binding(), ConnectionEnd::Dialler, [&cookie(SECRET)]);
        assert_eq!(decoded.unwrap(), (hello(), AgreedProtocol { version: 1, features: Features::NONE }));
    }

    #[test]
    fn bytes_of_version_2_are_golden() {
        // These are the features of the first build with this version. Another feature is one more bit, not another
        // layout.
        let first = (HelloLayout::Range, ProtocolSupport { features: Features::RENEWAL, ..ProtocolSupport::OURS });
        let message = hello().encode(first, &binding(), ConnectionEnd::Dialler, [&cookie(SECRET)]);
        expect_test::expect!["003f01020000000000000001010201fb2c01007f000001fb301105736b696573221c5853a2002409c72a8b9bd5385927a96720656f5a8f5706423b711e92ff5201"].assert_eq(&hex::encode(&message));
        let decoded =
            Hello::decode(&message[2..], OURS, &certificate(), &binding(), ConnectionEnd::Dialler, [&cookie(SECRET)]);
        assert_eq!(decoded.unwrap(), (hello(), AgreedProtocol { version: 2, features: Features::RENEWAL }));
    }

    #[test]
    fn hello_is_accepted_with_the_current_or_the_previous_cookie_of_either_side() {
        let old = cookie("the former cookie");
        let new = cookie("the later cookie");
        let is_accepted = |sends: &[&Cookie], accepts: &[&Cookie]| {
            let message = hello().encode(OURS, &binding(), ConnectionEnd::Dialler, sends.iter().copied());
            Hello::decode(
                &message[2..],
                OURS,
                &certificate(),
                &binding(),
                ConnectionEnd::Dialler,
                accepts.iter().copied(),
            )
            .is_ok()
        };
        assert!(is_accepted(&[&new], &[&new]));
        assert!(is_accepted(&[&new, &old], &[&old]), "a node with the new cookie reaches one with the old cookie");
        assert!(is_accepted(&[&old], &[&new, &old]), "and the other way round");
        assert!(!is_accepted(&[&old], &[&new]));
        assert!(!is_accepted(&[], &[&new]), "a hello without a proof is refused");
    }

    #[test]
    fn mismatching_hello_is_refused_with_the_reason() {
        let message = hello().encode(OURS, &binding(), ConnectionEnd::Dialler, [&cookie(SECRET)]);
        let refused =
            |certificate: &Identity, binding: &Binding, end| check(&message, certificate, binding, end, SECRET);
        let c = certificate();
        let b = binding();
        assert_eq!(refused(&c, &b, ConnectionEnd::Dialler), None);
        // A proof that is returned to its sender, or used on another connection or between other nodes.
        assert_eq!(refused(&c, &b, ConnectionEnd::Acceptor), Some(Reason::WrongCookie));
        assert_eq!(
            refused(&c, &Binding { exporter: [8; 32], ..b.clone() }, ConnectionEnd::Dialler),
            Some(Reason::WrongCookie)
        );
        assert_eq!(
            refused(&c, &Binding { acceptor: NodeId(3), ..b.clone() }, ConnectionEnd::Dialler),
            Some(Reason::WrongCookie)
        );
        let other = |change: fn(&mut Identity)| {
            let mut c = certificate();
            change(&mut c);
            refused(&c, &b, ConnectionEnd::Dialler)
        };
        assert_eq!(other(|c| c.node = NodeId(9)), Some(Reason::NodeIdMismatch));
        assert_eq!(other(|c| c.role = Role::Core), Some(Reason::RoleForbids));
        assert_eq!(other(|c| c.cluster = "seas".into()), Some(Reason::WrongCluster));
    }

    /// The text of the refusal is all that the refused side learns.
    #[test]
    fn refusal_without_a_common_version_names_both_ranges() {
        let refused = |versions: [u8; 2]| {
            let mut message = hello().encode(OURS, &binding(), ConnectionEnd::Dialler, [&cookie(SECRET)]);
            message[2..4].copy_from_slice(&versions);
            let refusal = Hello::decode(
                &message[2..],
                OURS,
                &certificate(),
                &binding(),
                ConnectionEnd::Dialler,
                [&cookie(SECRET)],
            );
            let refusal = refusal.unwrap_err();
            (refusal.reason, refusal.detail)
        };
        assert_eq!(refused([3, 4]), (Reason::VersionMismatch, "n2 speaks versions 3 to 4, n1 1 to 2".to_owned()));
        assert_eq!(refused([0, 2]).0, Reason::Protocol);
        assert_eq!(refused([2, 1]).0, Reason::Protocol);
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_are_refused_without_a_panic(bytes: Vec<u8>) {
            for support in [OURS, OLD] {
                let end = ConnectionEnd::Dialler;
                let decoded = Hello::decode(&bytes, support, &certificate(), &binding(), end, [&cookie(SECRET)]);
                proptest::prop_assert!(decoded.is_err());
            }
        }
    }
}
