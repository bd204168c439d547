//! Tests certificate chains with intermediate authorities between the root and the nodes.

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};
use tiebeam_net::ca::{self, valid_for};
use tiebeam_net::{Config, Cookie, Credentials, DenyListEntry, Endpoint, Identity, Reason, Service};
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::pair::{COOKIE, Echo, authority, connect};
use crate::victim::{WAIT, expect_soon};

struct Signer {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Signer {
    fn root(name: &str) -> Self {
        let (params, key) = Self::params(name);
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    /// Creates an intermediate authority that this one has signed.
    fn issuing(&self, name: &str) -> Self {
        let (params, key) = Self::params(name);
        let pem = params.signed_by(&key, &self.issuer).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    fn params(name: &str) -> (CertificateParams, KeyPair) {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        (params, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap())
    }

    /// Creates the certificate and key of a node.
    fn node(&self, id: u64, role: Role) -> (String, String) {
        let identity = Identity { node: NodeId(id), name: format!("node-{id}"), role, cluster: "skies".into() };
        let mut params = CertificateParams::new(vec![identity.dns_name()]).unwrap();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }
}

fn credentials(trusted: &[&Signer], (certificate, key): &(String, String), chain: &[&Signer]) -> Credentials {
    let texts = |signers: &[&Signer]| signers.iter().map(|signer| &*signer.pem).collect::<String>();
    let certificate = certificate.clone() + &texts(chain);
    Credentials::from_pem(texts(trusted).as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap()
}

fn endpoint(credentials: Credentials) -> Endpoint {
    let listen = "127.0.0.1:0".parse().unwrap();
    Endpoint::bind(Config::new(listen, Incarnation(1), credentials, Cookie::new(COOKIE).unwrap())).unwrap()
}

async fn assert_connect_both_ways(one: &Endpoint, two: &Endpoint) {
    for (dialler, acceptor) in [(one, two), (two, one)] {
        let (dialled, accepted) = connect(dialler, acceptor, None).await;
        assert!(dialled.is_ok() && accepted.is_ok(), "{dialled:?} {accepted:?}");
    }
}

/// Nodes accept the same chains as openssl, with the root as `-CAfile` and the others as `-untrusted`.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_intermediate_authorities_connect() {
    let root = Signer::root("root");
    let first = root.issuing("first");
    let other = root.issuing("other");
    let second = first.issuing("second");
    let one = first.node(1, Role::Core);
    let two = second.node(2, Role::Edge);
    let three = other.node(3, Role::Core);
    let one = endpoint(credentials(&[&root], &one, &[&first]));
    let two = endpoint(credentials(&[&root], &two, &[&second, &first]));
    // This node has the issuer in `tls.ca`, besides the root. The other nodes don't.
    let three = endpoint(credentials(&[&root, &other], &three, &[]));
    assert_connect_both_ways(&one, &two).await;
    assert_connect_both_ways(&two, &three).await;
    assert_connect_both_ways(&three, &one).await;
    let foreign = Signer::root("root").issuing("first");
    let four = endpoint(credentials(&[&root], &foreign.node(4, Role::Core), &[&foreign]));
    assert_eq!(connect(&four, &one, None).await.1.unwrap_err().reason, Reason::WrongAuthority);
}

/// A node's certificate can't sign other certificates.
#[tokio::test(flavor = "multi_thread")]
async fn node_certificate_cannot_act_as_an_authority() {
    let root = Signer::root("root");
    let one = endpoint(credentials(&[&root], &root.node(1, Role::Core), &[]));
    let (pem, key) = root.node(2, Role::Edge);
    let params = Signer::params("node-2").0;
    let edge = Signer { pem, issuer: Issuer::new(params, KeyPair::from_pem(&key).unwrap()) };
    let liar = endpoint(credentials(&[&root], &edge.node(3, Role::Core), &[&edge]));
    assert_eq!(connect(&liar, &one, None).await.1.unwrap_err().reason, Reason::WrongAuthority);
}

/// The root and the intermediate authority are replaced while a connection is in use. Revocations remain effective.
#[tokio::test(flavor = "multi_thread")]
async fn connection_survives_replacing_the_authorities() {
    let old_root = Signer::root("old");
    let new_root = Signer::root("new");
    let old = old_root.issuing("issuing");
    let new = new_root.issuing("issuing");
    let one = old.node(1, Role::Core);
    let two = old.node(2, Role::Core);
    let one = endpoint(credentials(&[&old_root], &one, &[&old]));
    let two = endpoint(credentials(&[&old_root], &two, &[&old]));
    let (dialled, accepted) = connect(&one, &two, None).await;
    let dialled = dialled.unwrap();
    let accepted = accepted.unwrap();
    accepted.serve(Arc::new(Echo::default()));
    dialled.serve(Arc::new(Echo::default()));
    let both = [&old_root, &new_root];
    two.rotate(credentials(&both, &old.node(2, Role::Core), &[&old])).unwrap();
    let former = accepted.certificate();
    one.rotate(credentials(&both, &new.node(1, Role::Core), &[&new])).unwrap();
    WAIT.until_true("the renewal", || accepted.certificate() != former).await;
    assert_eq!(dialled.request(Service::GROUP, "still".into()).await.unwrap(), "still");
    two.revoke(DenyListEntry::Serial(former)).unwrap();
    assert_eq!(dialled.request(Service::GROUP, "here".into()).await.unwrap(), "here");
    two.revoke(DenyListEntry::Serial(accepted.certificate())).unwrap();
    assert_eq!(expect_soon("the end", dialled.closed()).await.reason, Reason::Revoked);
}

/// Keys in the formats that openssl writes. They were created for this test.
#[test]
fn keys_are_read_in_all_forms() {
    let authority = authority();
    for key in [
        include_str!("keys/ed25519.key"),
        include_str!("keys/p256-pkcs8.key"),
        include_str!("keys/p256-sec1-with-parameters.key"),
        include_str!("keys/p384-sec1.key"),
        include_str!("keys/rsa-pkcs1.key"),
        include_str!("keys/rsa-pkcs8.key"),
    ] {
        let label = key.lines().next().unwrap();
        let identity = crate::pair::identity(&authority, 1, Role::Core);
        let request = ca::request_for(key).unwrap_or_else(|error| panic!("{label}: {error:?}"));
        let certificate = authority.sign(identity, &request, valid_for(std::time::Duration::from_secs(60))).unwrap();
        let saved = format!("\u{feff}the key:\n\n{key}").replace('\n', " \r\n");
        let read = Credentials::from_pem(authority.pem().as_bytes(), certificate.as_bytes(), saved.as_bytes());
        assert!(read.is_ok_and(|credentials| credentials.check_authority().is_ok()), "{label}");
    }
}
