//! Tests the certificates that a host signs for its hosted nodes.

use std::sync::Arc;

use tiebeam_net::ca::Authority;
use tiebeam_net::{Config, Credentials, DenyListEntry, Endpoint, Identity, Reason, hosted};
use tiebeam_wire::{NodeId, Role};

use crate::pair::{Echo, authority, config, connect, credentials, endpoint, identity};
use crate::victim::WAIT;

const END: &str = "-----END CERTIFICATE-----\n";

fn signed(host: &Credentials, identity: Identity) -> Credentials {
    let issued = host.issue_hosted(identity).unwrap();
    Credentials::from_pem(host.authorities_pem().as_bytes(), issued.certificate.as_bytes(), issued.key.as_bytes())
        .unwrap()
}

fn hosted_by(host: &Credentials) -> Credentials {
    signed(host, hosted::identity(host.identity(), 1).unwrap())
}

fn bind(authority: &Authority, credentials: Credentials) -> Endpoint {
    Endpoint::bind(Config { credentials, ..config(authority, 9, Role::Edge) }).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn hosted_node_connects_in_both_directions_and_follows_the_renewal_of_its_host() {
    let authority = authority();
    let core = endpoint(&authority, 1, Role::Core);
    let node = bind(&authority, hosted_by(&credentials(&authority, 4, Role::Edge)));
    let (_dialler, acceptor) = connect(&node, &core, None).await;
    assert_eq!(acceptor.unwrap().identity().dns_name(), "app-4-1.900000000401.edge.skies.tiebeam");

    let (peer, acceptor) = connect(&core, &node, Some(NodeId(900_000_000_401))).await;
    let peer = peer.unwrap();
    let acceptor = acceptor.unwrap();
    for side in [&peer, &acceptor] {
        side.serve(Arc::new(Echo::default()));
    }
    let renewed = credentials(&authority, 4, Role::Edge);
    node.rotate(hosted_by(&renewed)).unwrap();
    WAIT.until_true("the renewal", || peer.certificate() == *renewed.serial()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hosted_node_is_revoked_with_its_host() {
    let authority = authority();
    let host = credentials(&authority, 4, Role::Edge);
    for entry in [DenyListEntry::Node(NodeId(4)), DenyListEntry::Serial(host.serial().clone())] {
        let core = endpoint(&authority, 1, Role::Core);
        core.revoke(entry).unwrap();
        let (_, acceptor) = connect(&bind(&authority, hosted_by(&host)), &core, None).await;
        assert_eq!(acceptor.unwrap_err().reason, Reason::Revoked);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn host_can_sign_for_no_other_role_or_node() {
    let authority = authority();
    let host = credentials(&authority, 4, Role::Edge);
    let own = hosted::identity(host.identity(), 1).unwrap();
    for refused in [
        signed(&host, Identity { role: Role::Core, ..own.clone() }),
        signed(&host, identity(&authority, 5, Role::Edge)),
        signed(&credentials(&authority, 5, Role::Edge), own.clone()),
        signed(&credentials(&authority, 4, Role::Admin), own.clone()),
        signed(&hosted_by(&host), own.clone()),
    ] {
        assert!(refused.check_authority().is_err(), "{refused:?}");
        let (_, acceptor) = connect(&bind(&authority, refused), &endpoint(&authority, 1, Role::Core), None).await;
        assert!(acceptor.is_err());
    }
}

#[test]
fn certificate_needs_the_signature_of_a_host_that_the_authority_has_signed() {
    let ours = authority();
    let host = credentials(&ours, 4, Role::Edge);
    let own = hosted::identity(host.identity(), 1).unwrap();
    let is_accepted = |chain: &str, key: &str| {
        Credentials::from_pem(ours.pem().as_bytes(), chain.as_bytes(), key.as_bytes())
            .unwrap()
            .check_authority()
            .is_ok()
    };
    let good = host.issue_hosted(own.clone()).unwrap();
    assert!(is_accepted(&good.certificate, &good.key));

    let foreign = credentials(&authority(), 4, Role::Edge).issue_hosted(own.clone()).unwrap();
    assert!(!is_accepted(&foreign.certificate, &foreign.key));

    // This one has the right identity, serial number and validity, but another key has signed it.
    let other = hosted_by(&host).issue_hosted(own).unwrap();
    let chain =
        [other.certificate.split_once(END).unwrap().0, END, good.certificate.split_once(END).unwrap().1].concat();
    assert!(!is_accepted(&chain, &other.key));
}
