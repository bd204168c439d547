use std::fmt;

use serde::{Deserialize, Serialize};
use tiebeam_wire::{NodeId, Role};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::service::Service;
use crate::trust::Trust;

/// The maximum size of the name of a node or cluster in bytes. Gossip repeats names in every digest.
pub const NAME_BYTES_MAX: usize = 16;

/// The identity of a node, as its certificate proves.
///
/// The certificate contains it as one DNS name, `<name>.<id>.<role>.<cluster>.tiebeam`.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Identity {
    /// The node's id, from 1. An administrator is not a node and may have 0.
    pub node: NodeId,
    /// The node's name, for people: 1 to 16 characters of `a-z`, `0-9` and `-`, without `-` at either end.
    pub name: String,
    /// The node's role.
    pub role: Role,
    /// The node's cluster; with the same characters as `name`.
    pub cluster: String,
}

/// Describes why an identity was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// A name is empty, too long, or contains a character that DNS labels can't have.
    #[error("{what} {name:?} is not 1 to {NAME_BYTES_MAX} of a-z, 0-9 and -, without - at either end")]
    Name {
        /// `node name` or `cluster name`.
        what: &'static str,
        /// The name that was refused.
        name: String,
    },
    /// The node id is 0, which no node can have.
    #[error("node id is 0; ids start at 1")]
    Zero,
    /// The DNS name in the certificate doesn't have the form of an identity.
    #[error("certificate names {0:?}, expected <name>.<id>.<role>.<cluster>.tiebeam")]
    Form(String),
    /// The certificate has more or fewer than one subject alternative name.
    #[error("certificate has {0} alternative names, expected 1")]
    Names(usize),
    /// The bytes are not a certificate.
    #[error("certificate can't be parsed")]
    Certificate,
    /// A core or an administrator was to be confined.
    #[error("only an edge can be confined, and the role is {0}")]
    ConfinedRole(Role),
}

impl Identity {
    /// The id that limits a certificate with [`Role::Admin`] to the rights of the user with its name.
    pub const USER: NodeId = NodeId(u64::MAX);

    /// Returns whether this is a user, who has only the rights that the cluster has stored for the name.
    #[must_use]
    pub fn is_user(&self) -> bool {
        self.role == Role::Admin && self.node == Self::USER
    }

    /// Returns whether the bearer may use `service`. A user may only use the admin API, since no other service checks
    /// rights.
    #[must_use]
    pub fn may_use(&self, service: Service) -> bool {
        let is_for_users = [Service::ADMIN, Service::REQUEST, Service::ANSWER, Service::TRACED].contains(&service);
        service.admits(self.role) && (is_for_users || !self.is_user())
    }

    /// Checks both names and the node id.
    ///
    /// # Errors
    /// [`IdentityError`] with the first invalid part.
    pub fn check(&self) -> Result<(), IdentityError> {
        check_name("node name", &self.name)?;
        check_name("cluster name", &self.cluster)?;
        if self.node == NodeId(0) && self.role != Role::Admin { Err(IdentityError::Zero) } else { Ok(()) }
    }

    /// Returns the DNS name that represents this identity in a certificate.
    #[must_use]
    pub fn dns_name(&self) -> String {
        format!("{}.{}.{}.{}.tiebeam", self.name, self.node.0, self.role, self.cluster)
    }

    /// Parses the result of [`Identity::dns_name`]. Only the canonical spelling is accepted, so that no two names
    /// represent the same node.
    ///
    /// # Errors
    /// [`IdentityError::Form`], or an error of [`Identity::check`].
    pub fn parse(dns_name: &str) -> Result<Self, IdentityError> {
        let form = || IdentityError::Form(dns_name.to_owned());
        let parts: Vec<&str> = dns_name.split('.').collect();
        let [name, node, role, cluster, "tiebeam"] = parts[..] else { return Err(form()) };
        let identity = Self {
            node: NodeId(node.parse().map_err(|_| form())?),
            name: name.to_owned(),
            role: role.parse().map_err(|_| form())?,
            cluster: cluster.to_owned(),
        };
        identity.check()?;
        if identity.dns_name() == dns_name { Ok(identity) } else { Err(form()) }
    }

    /// Reads the identity from a certificate in DER. Doesn't check who signed it.
    ///
    /// # Errors
    /// [`IdentityError`] if the certificate doesn't name exactly one node.
    pub fn from_certificate(der: &[u8]) -> Result<Self, IdentityError> {
        Ok(Self::with_trust_from_certificate(der)?.0)
    }

    pub(crate) fn with_trust_from_certificate(der: &[u8]) -> Result<(Self, Trust), IdentityError> {
        let (rest, certificate) = X509Certificate::from_der(der).map_err(|_| IdentityError::Certificate)?;
        if !rest.is_empty() {
            return Err(IdentityError::Certificate);
        }
        let extension = certificate.subject_alternative_name().map_err(|_| IdentityError::Certificate)?;
        let names = extension.map_or(&[][..], |e| &e.value.general_names[..]);
        match names {
            [GeneralName::DNSName(name)] => Trust::parse(name),
            [other] => Err(IdentityError::Form(other.to_string())),
            names => Err(IdentityError::Names(names.len())),
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} {}, cluster {})", self.node, self.role, self.name, self.cluster)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

pub(crate) fn check_name(what: &'static str, name: &str) -> Result<(), IdentityError> {
    let alphabet = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    let ends = name.starts_with('-') || name.ends_with('-');
    if alphabet && !ends && (1..=NAME_BYTES_MAX).contains(&name.len()) {
        Ok(())
    } else {
        Err(IdentityError::Name { what, name: name.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a user could read keys or records past the check of the admin API.
    #[test]
    fn user_may_only_use_the_admin_api() {
        let user = Identity::parse("ada.18446744073709551615.admin.skies.tiebeam").unwrap();
        let administrator = Identity { node: NodeId(0), ..user.clone() };
        assert!(user.is_user() && user.may_use(Service::ADMIN) && !administrator.is_user());
        for service in [Service::GROUP, Service::TOPICS, Service::WORKFLOW, Service::PASS, Service::INSPECT] {
            assert!(administrator.may_use(service) && !user.may_use(service), "{service}");
        }
        assert!(!user.may_use(Service::APPLICATION));
    }

    #[test]
    fn identity_round_trips_through_its_dns_name() {
        let identity = Identity { node: NodeId(12), name: "ada-1".into(), role: Role::Edge, cluster: "skies".into() };
        assert_eq!(identity.dns_name(), "ada-1.12.edge.skies.tiebeam");
        assert_eq!(Identity::parse(&identity.dns_name()), Ok(identity));
    }

    #[test]
    fn administrators_may_have_node_id_zero() {
        let ada = Identity { node: NodeId(0), name: "ada".into(), role: Role::Admin, cluster: "skies".into() };
        assert_eq!(Identity::parse(&ada.dns_name()), Ok(ada));
    }

    /// Otherwise one certificate could represent two nodes, or two certificates one node.
    #[test]
    fn names_that_are_not_canonical_are_refused() {
        for name in [
            "",
            "tiebeam",
            "ada.012.core.skies.tiebeam",
            "ada.+12.core.skies.tiebeam",
            "ada.0.core.skies.tiebeam",
            "Ada.1.core.skies.tiebeam",
            "ada.1.king.skies.tiebeam",
            "ada.1.core.skies.tiebeam.",
            "x.ada.1.core.skies.tiebeam",
            "ada.1.core.skies.example",
            "*.1.core.skies.tiebeam",
            "-ada.1.core.skies.tiebeam",
            "seventeen-letters.1.core.skies.tiebeam",
            ".1.core.skies.tiebeam",
        ] {
            assert!(Identity::parse(name).is_err(), "{name}");
        }
    }
}
