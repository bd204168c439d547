//! Identities of hosted nodes: edges that another node, their host, runs as the instances of a deployment.
//!
//! No node needs the authority's key for that. The host signs the certificate with its own key, as for the proxy
//! certificates of RFC 3820, and peers accept only those that give it no new right:
//!
//! - The role is edge, and id and name follow from the host's id. So a host can't act as any other node.
//! - Serial number and validity are those of the host's certificate. So both expire and are revoked together.
//! - A hosted node can't be a host.
//! - Nor can a confined edge.

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::{CertificateError, Error};
use rustls_pki_types::CertificateDer;
use tiebeam_wire::{NodeId, Role};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::certificate::LeafCertificate;
use crate::identity::Identity;
use crate::trust::Trust;

/// The most nodes that one node hosts at a time. Each has a slot, from 1. A further instance fails.
pub const SLOTS_MAX: u64 = 99;

/// The highest id of a host. It is part of a name, which has 16 bytes. Hosted nodes fail on a host with a higher id.
pub const HOST_ID_MAX: u64 = 999_999_999;

/// The digits of a hosted node's id are a 9, the host's id, and the slot.
const FIRST_ID: u64 = 900_000_000_000;

/// Returns the identity of the node in a slot of `host`; none if there can be no such node.
#[must_use]
pub fn identity(host: &Identity, slot: u64) -> Option<Identity> {
    let is_possible = host.role != Role::Admin && host.node.0 <= HOST_ID_MAX && (1..=SLOTS_MAX).contains(&slot);
    is_possible.then(|| Identity {
        node: NodeId(FIRST_ID + host.node.0 * (SLOTS_MAX + 1) + slot),
        name: name_of(host.node, slot),
        role: Role::Edge,
        cluster: host.cluster.clone(),
    })
}

/// Returns the host of the node with this id and name; none for an ordinary node.
#[must_use]
pub fn host_of(node: NodeId, name: &str) -> Option<NodeId> {
    let host = NodeId(node.0.checked_sub(FIRST_ID)? / (SLOTS_MAX + 1));
    (name == name_of(host, slot_of(node))).then_some(host)
}

/// Returns the certificate that the authority must have signed, with its intermediate authorities. For a hosted node,
/// that is the next one in the chain, which must entitle it.
pub(crate) fn authority_chain<'a>(
    certificate: &'a CertificateDer<'a>,
    intermediates: &'a [CertificateDer<'a>],
    algorithms: WebPkiSupportedAlgorithms,
) -> Result<(&'a CertificateDer<'a>, &'a [CertificateDer<'a>]), Error> {
    let Some((issuer, rest)) = intermediates.split_first() else { return Ok((certificate, intermediates)) };
    let is_hosted = |leaf: &LeafCertificate| host_of(leaf.identity.node, &leaf.identity.name).is_some();
    let Some(leaf) = LeafCertificate::parse(certificate).ok().filter(is_hosted) else {
        return Ok((certificate, intermediates));
    };
    let host = LeafCertificate::parse(issuer).map_err(|_| CertificateError::UnknownIssuer)?;
    let identity = identity(&host.identity, slot_of(leaf.identity.node)).ok_or(CertificateError::UnknownIssuer)?;
    let entitled = LeafCertificate { identity, ..host };
    if entitled.trust != Trust::Full || leaf != entitled || !is_signed_by(certificate, issuer, algorithms) {
        return Err(CertificateError::UnknownIssuer.into());
    }
    Ok((issuer, rest))
}

fn is_signed_by(certificate: &[u8], issuer: &CertificateDer<'_>, algorithms: WebPkiSupportedAlgorithms) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return false };
    let Ok(issuer) = webpki::EndEntityCert::try_from(issuer) else { return false };
    let signed = certificate.tbs_certificate.as_ref();
    let signature = &certificate.signature_value.data;
    algorithms.all.iter().any(|algorithm| issuer.verify_signature(*algorithm, signed, signature).is_ok())
}

fn name_of(host: NodeId, slot: u64) -> String {
    format!("app-{}-{slot}", host.0)
}

const fn slot_of(node: NodeId) -> u64 {
    node.0 % (SLOTS_MAX + 1)
}
