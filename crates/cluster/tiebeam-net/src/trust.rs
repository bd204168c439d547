//! How far the cluster trusts the bearer of a certificate.

use tiebeam_wire::Role;

use crate::identity::{Identity, IdentityError};
use crate::service::Service;

/// Takes the place of `edge` in the certificate of a confined edge. Releases without confinement can't read such a
/// name, so they refuse the node instead of trusting it.
const CONFINED_ROLE: &str = "confined-edge";

/// How far the cluster trusts a node. Its certificate says so, and no setting changes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trust {
    /// The node may do all that its role allows.
    Full,
    /// The node is an edge that gets only the work that is assigned to it.
    Confined,
}

impl Trust {
    /// Returns whether a peer with this trust may open streams of `service`, if its role allows that too.
    pub(crate) const fn may_use(self, service: Service) -> bool {
        matches!(self, Self::Full) || service.admits_confined()
    }

    /// Returns whether a peer with this trust may be sent requests and frames of `service`.
    #[must_use]
    #[doc(hidden)]
    pub const fn may_receive(self, service: Service) -> bool {
        matches!(self, Self::Full) || service.reaches_confined()
    }

    /// Returns the DNS name of a certificate for `identity` with this trust.
    pub(crate) fn dns_name(self, identity: &Identity) -> Result<String, IdentityError> {
        let Identity { node, name, role, cluster } = identity;
        match (self, role) {
            (Self::Full, _) => Ok(identity.dns_name()),
            (Self::Confined, Role::Edge) => Ok(format!("{name}.{}.{CONFINED_ROLE}.{cluster}.tiebeam", node.0)),
            (Self::Confined, _) => Err(IdentityError::ConfinedRole(*role)),
        }
    }

    /// Parses the result of [`Trust::dns_name`].
    pub(crate) fn parse(dns_name: &str) -> Result<(Identity, Self), IdentityError> {
        let labels: Vec<&str> = dns_name.split('.').collect();
        match labels[..] {
            [name, node, CONFINED_ROLE, cluster, domain] => {
                let identity = Identity::parse(&format!("{name}.{node}.{}.{cluster}.{domain}", Role::Edge))?;
                Ok((identity, Self::Confined))
            }
            _ => Ok((Identity::parse(dns_name)?, Self::Full)),
        }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::NodeId;

    use super::*;

    fn identity(role: Role) -> Identity {
        Identity { node: NodeId(7), name: "confined-edge".into(), role, cluster: "confined-edge".into() }
    }

    #[test]
    fn only_the_role_in_the_name_confines() {
        let edge = identity(Role::Edge);
        let confined = Trust::Confined.dns_name(&edge).unwrap();

        assert_eq!(confined, "confined-edge.7.confined-edge.confined-edge.tiebeam");
        assert_eq!(Trust::parse(&confined), Ok((edge.clone(), Trust::Confined)));
        assert_eq!(Trust::parse(&edge.dns_name()), Ok((edge, Trust::Full)));
    }

    /// Earlier releases have only this parser.
    #[test]
    fn parser_without_trust_refuses_a_confined_edge() {
        let confined = Trust::Confined.dns_name(&identity(Role::Edge)).unwrap();
        assert_eq!(Identity::parse(&confined), Err(IdentityError::Form(confined)));
    }

    #[test]
    fn only_edges_can_be_confined() {
        for role in [Role::Core, Role::Admin] {
            assert_eq!(Trust::Confined.dns_name(&identity(role)), Err(IdentityError::ConfinedRole(role)));
        }
    }
}
