//! Connections with certificates from settings.

use std::sync::Arc;

use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tiebeam_graph::{GraphError, Graphs};

use crate::mock::{HELLO, Mock};
use crate::settings::Memory;

const KEY: &str = "tiebeam/secrets/key";

fn identity() -> CertifiedKey<KeyPair> {
    generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap()
}

#[tokio::test]
async fn both_sides_check_the_certificate_of_the_other() {
    let server = identity();
    let client = identity();
    let other = identity();
    let mut clients = RootCertStore::empty();
    clients.add(client.cert.der().clone()).unwrap();
    let key = PrivateKeyDer::Pkcs8(server.signing_key.serialize_der().into());
    let verifier = WebPkiClientVerifier::builder_with_provider(clients.into(), tiebeam_http::crypto_provider());
    let config = ServerConfig::builder_with_provider(tiebeam_http::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![server.cert.der().clone()], key);
    let mock = Mock::start([], Some(Arc::new(config.unwrap()).into())).await;
    let ping = async |tls: Value, key: String| {
        let settings = Memory::with_database(json!({ "url": format!("bolt+s://127.0.0.1:{}", mock.port), "tls": tls }));
        for (path, identity) in [("server", &server), ("client", &client), ("other", &other)] {
            settings.set(path, identity.cert.pem());
        }
        settings.set(KEY, key);
        Graphs::new(settings).get("db").ping().await
    };
    let mutual = |ca| json!({ "ca": ca, "certificate": "client", "key": KEY });
    let key = client.signing_key.serialize_pem();

    for (tls, key, problem) in [
        (mutual("other"), key.clone(), "invalid peer certificate"),
        (json!({ "ca": "server" }), key.clone(), "unavailable"),
        (mutual("server"), other.signing_key.serialize_pem(), "tls.key doesn't belong to tls.certificate"),
        (mutual("server"), "not a key".to_owned(), "the setting that tls.key names has no PEM"),
    ] {
        let error = ping(tls, key).await.unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
    assert_eq!(mock.requests(HELLO).len(), 0);
    assert_eq!(ping(mutual("server"), key).await, Ok::<(), GraphError>(()));
}
