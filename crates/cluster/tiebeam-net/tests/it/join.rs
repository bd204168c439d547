//! Tests joining a cluster with a token.

use std::net::SocketAddr;
use std::time::Duration;

use tiebeam_net::ca::Authority;
use tiebeam_net::join::{JoinError, JoinServerConfig, Token, Tokens, join};
use tiebeam_net::{Config, Cookie, Credentials, Endpoint, Identity, Reason};
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::pair::{COOKIE, config, connect, endpoint, identity};
use crate::victim::expect_soon;

/// An authority in a directory, and a core node with a join server.
struct Fixture {
    authority: Authority,
    dir: tempfile::TempDir,
    core: Endpoint,
    server: SocketAddr,
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::create(dir.path(), "skies").unwrap();
    let core = endpoint(&authority, 1, Role::Core);
    let server = open(&core, &dir);
    Fixture { authority, dir, core, server }
}

fn open(core: &Endpoint, dir: &tempfile::TempDir) -> SocketAddr {
    let authority = Authority::load(dir.path()).unwrap();
    let tokens = Tokens::of(dir.path());
    let lifetime = Duration::from_secs(24 * 3600);
    let config = JoinServerConfig { authority, tokens, lifetime, settings: Box::new(|| "cookie and so on".to_owned()) };
    let server = core.open_join_server("127.0.0.1:0".parse().unwrap(), config).unwrap();
    let address = server.local_addr().unwrap();
    drop(tiebeam_world::spawn("test.join_server", server.run()));
    address
}

impl Fixture {
    fn token(&self, node: u64) -> Token {
        let identity: Identity = identity(&self.authority, node, Role::Edge);
        Tokens::of(self.dir.path()).create(&self.authority, identity, Duration::from_secs(900)).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn token_becomes_a_certificate_once() {
    let fixture = fixture();
    let token = fixture.token(7);
    let joined = join(fixture.server, &token).await.unwrap();
    assert_eq!(joined.identity, identity(&fixture.authority, 7, Role::Edge));
    assert_eq!((&joined.authority[..], &joined.settings[..]), (fixture.authority.pem(), "cookie and so on"));
    let certificate = joined.certificate.as_bytes();
    let key = joined.key.as_bytes();
    let credentials = Credentials::from_pem(joined.authority.as_bytes(), certificate, key).unwrap();
    assert_eq!(credentials.validity().span().as_secs(), 25 * 3600, "a day, from an hour ago");
    let listen = "127.0.0.1:0".parse().unwrap();
    let newcomer = Config::new(listen, Incarnation(1), credentials, Cookie::new(COOKIE).unwrap());
    let (dialler, acceptor) = connect(&Endpoint::bind(newcomer).unwrap(), &fixture.core, Some(NodeId(1))).await;
    assert_eq!((dialler.unwrap().node(), acceptor.unwrap().node()), (NodeId(1), NodeId(7)));
    let again = join(fixture.server, &token).await.unwrap_err();
    assert!(matches!(&again, JoinError::Refused { source, .. } if source.reason == Reason::BadToken), "{again:?}");
}

/// The secret is only sent to a core node with a certificate of the authority that the token names: neither to a core
/// node of another authority, nor to an edge.
#[tokio::test(flavor = "multi_thread")]
async fn secret_is_not_sent_to_an_impostor() {
    let ours = fixture();
    let theirs = fixture();
    let token = ours.token(7);
    let error = join(theirs.server, &token).await.unwrap_err();
    assert!(matches!(error, JoinError::Impostor { .. }), "{error:?}");
    let edge = endpoint(&ours.authority, 9, Role::Edge);
    let error = join(open(&edge, &ours.dir), &token).await.unwrap_err();
    assert!(matches!(error, JoinError::Impostor { .. }), "{error:?}");
    join(ours.server, &token).await.unwrap();
}

/// After five wrong secrets, the token is invalid.
#[tokio::test(flavor = "multi_thread")]
async fn repeated_wrong_secrets_invalidate_the_token() {
    let fixture = fixture();
    let token = fixture.token(7);
    let text = token.to_string();
    let mut parts: Vec<&str> = text.split('-').collect();
    parts[2] = "00000000000000000000000000000000";
    let guess: Token = parts.join("-").parse().unwrap();
    for token in [&guess, &guess, &guess, &guess, &guess, &token] {
        let error = join(fixture.server, token).await.unwrap_err();
        // All attempts fail with the same error.
        let JoinError::Refused { source, .. } = error else { panic!("{error:?}") };
        assert_eq!((source.reason, &source.detail[..]), (Reason::BadToken, "token refused"));
    }
}

/// Fails if the end of the stream can overtake the refusal. That needs another thread at the right moment, so the
/// clients compete for the processors.
#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn refusal_always_arrives_with_its_reason() {
    let fixture = fixture();
    let token = fixture.token(7);
    join(fixture.server, &token).await.unwrap();
    let client = async || {
        for _ in 0..100 {
            let error = join(fixture.server, &token).await.unwrap_err();
            assert!(matches!(error, JoinError::Refused { .. }), "{error:?}");
        }
    };
    tokio::join!(client(), client(), client(), client());
}

/// The join server only accepts joining nodes, and the node's regular socket only accepts nodes with a certificate.
#[tokio::test(flavor = "multi_thread")]
async fn join_server_and_node_endpoint_refuse_each_others_clients() {
    let fixture = fixture();
    let node = Endpoint::bind(config(&fixture.authority, 2, Role::Core)).unwrap();
    let refusal = expect_soon("a refusal", node.dial(fixture.server, None)).await.unwrap_err();
    assert_eq!(refusal.reason, Reason::VersionMismatch, "{refusal}");
    let token = fixture.token(7);
    let accept = async {
        // Accept with and without a retry packet. The joining node has no certificate and uses another protocol.
        fixture.core.accept().await.unwrap().authenticate().await.map(drop)
    };
    let (joined, accepted) = tokio::join!(join(fixture.core.address(), &token), accept);
    assert!(matches!(joined, Err(JoinError::Unreachable { .. })), "{joined:?}");
    assert_eq!(accepted.unwrap_err().reason, Reason::VersionMismatch);
    join(fixture.server, &token).await.unwrap();
}

/// The join server uses the node's current certificate.
#[tokio::test(flavor = "multi_thread")]
async fn join_server_works_after_certificate_rotation() {
    let fixture = fixture();
    fixture.core.rotate(crate::pair::credentials(&fixture.authority, 1, Role::Core)).unwrap();
    join(fixture.server, &fixture.token(7)).await.unwrap();
}
