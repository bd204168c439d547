//! Tests the client against servers on loopback that give prepared answers.

#![allow(clippy::unwrap_used, reason = "helpers of tests may panic")]

use std::sync::Arc;
use std::time::Duration;

use tiebeam_admin_client::operations::{GetHealth, GetKey, PutKey, StepDown, TraceActor};
use tiebeam_admin_client::{BuildError, Client, ClientBuilder, ErrorKind};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;

const DONE: &str = "HTTP/1.1 204 No Content\r\n\r\n";

fn builder(address: &str) -> ClientBuilder {
    Client::builder(address.parse().unwrap())
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Answers one request without a body, and returns its head.
async fn answer(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), answer: &str) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    stream.write_all(answer.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    String::from_utf8(head).unwrap()
}

/// Runs `ask` against a server that gives one answer and closes the connection.
async fn against<T>(status: &str, headers: &str, body: &str, ask: impl AsyncFnOnce(Client) -> T) -> T {
    let (listener, address) = listen().await;
    let text = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Type: {headers}\r\n\r\n{body}");
    let serve = async { answer(&mut listener.accept().await.unwrap().0, &text).await };
    tokio::join!(ask(builder(&address).build().unwrap()), serve).0
}

#[tokio::test]
async fn refusals_have_a_kind_and_say_whether_a_retry_can_help() {
    for (status, kind, is_retryable, may_have_been_applied) in [
        ("400 x", ErrorKind::Invalid, false, false),
        ("401 x", ErrorKind::Unauthenticated, false, false),
        ("403 x", ErrorKind::Forbidden, false, false),
        ("404 x", ErrorKind::NotFound, false, false),
        ("409 x", ErrorKind::Conflict, false, false),
        ("413 x", ErrorKind::TooLarge, false, false),
        ("429 x", ErrorKind::RateLimited, true, false),
        ("503 x", ErrorKind::Unavailable, true, true),
    ] {
        let put = async |client: Client| client.send(PutKey::new("a", "")).await.unwrap_err();
        let error = against(status, "application/problem+json\r\nRetry-After: 7", r#"{"error":"why"}"#, put).await;
        assert_eq!(
            (error.kind(), error.is_retryable(), error.may_have_been_applied()),
            (kind, is_retryable, may_have_been_applied)
        );
        assert_eq!((&*error.to_string(), error.retry_after()), ("why", Some(Duration::from_secs(7))));
    }
}

#[tokio::test]
async fn node_that_is_not_ready_is_an_answer_and_a_page_is_not() {
    let health = async |client: Client| client.send(GetHealth::new()).await.map_err(|error| error.kind());
    let not_ready = r#"{"ready":false,"node":1,"reasons":["disk is full"]}"#;
    assert_eq!(against("503 x", "application/json", not_ready, health).await.unwrap().reasons, ["disk is full"]);
    assert_eq!(against("200 OK", "text/html", "hi", health).await, Err(ErrorKind::UnexpectedAnswer));
    assert_eq!(against("502 x", "text/html", "hi", health).await, Err(ErrorKind::Unavailable));
}

/// Fails if a caller can't tell a request that was never sent from one that may have been applied.
#[tokio::test]
async fn missing_connection_is_distinguished_from_a_missing_answer() {
    let (listener, address) = listen().await;
    let client = builder(&address).build().unwrap();
    let impatient = client.clone().timeout(Duration::from_millis(50));
    assert_eq!(impatient.send(GetKey::new("a")).await.unwrap_err().kind(), ErrorKind::NoAnswer);
    drop(listener);
    let error = builder(&address).build().unwrap().send(GetKey::new("a")).await.unwrap_err();
    assert_eq!((error.kind(), error.may_have_been_applied()), (ErrorKind::Unreachable, false));
}

#[tokio::test]
async fn streams_end_completely_or_with_the_reason() {
    let first = ": heartbeat\n\ndata: {\"after_us\":1,\"event\":\"handles\",\"what\":\"Ping\"}\n\n";
    for (last, end) in [
        ("event: over\ndata: 0\n\n", Ok(None)),
        ("event: over\ndata: 3\n\n", Err(ErrorKind::Interrupted)),
        ("event: unavailable\ndata: why\n\n", Err(ErrorKind::Unavailable)),
        ("event: error\ndata: why\n\n", Err(ErrorKind::Interrupted)),
        ("data: {\"after", Err(ErrorKind::NoAnswer)),
    ] {
        let trace = async |client: Client| {
            let mut events = client.send(TraceActor::new("n1.i1.1")).await.unwrap();
            assert_eq!(events.next().await.unwrap().unwrap().what, "Ping");
            events.next().await.map_err(|error| error.kind())
        };
        assert_eq!(against("200 OK", "text/event-stream", &format!("{first}{last}"), trace).await, end);
    }
}

/// Fails if a token can leave this machine unencrypted by mistake, or appears in debug output.
#[test]
fn token_needs_tls_or_loopback() {
    let with_token = |address| builder(address).token("secret");
    assert!(matches!(with_token("core-1:4000").build(), Err(BuildError::TokenWithoutTls { .. })));
    assert!(matches!(with_token("localhost:1").proxy("proxy:1").build(), Err(BuildError::TokenWithoutTls { .. })));
    assert!(matches!(builder("localhost:1").token("a b").build(), Err(BuildError::Token)));
    let allowed = with_token("core-1:4000").allow_token_without_tls();
    for builder in [with_token("https://core-1"), with_token("[::1]:4000"), with_token("localhost:1"), allowed] {
        assert!(!format!("{builder:?} {:?}", builder.clone().build().unwrap()).contains("secret"));
    }
}

#[tokio::test]
async fn token_is_sent_only_to_a_server_with_a_trusted_certificate() {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(tiebeam_http::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], issued.signing_key.serialize_der().try_into().unwrap());
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let (listener, address) = listen().await;
    let serve = async || Some(answer(&mut acceptor.accept(listener.accept().await.unwrap().0).await.ok()?, DONE).await);
    let options = builder(&format!("https://{address}/below")).token("secret");

    let client = options.clone().build().unwrap();
    let (refused, request) = tokio::join!(client.send(StepDown::new()), serve());
    assert_eq!((refused.unwrap_err().kind(), request), (ErrorKind::Tls, None));

    let file = tempfile::NamedTempFile::new().unwrap();
    assert!(matches!(options.clone().ca_file(file.path()).build(), Err(BuildError::CaFile { .. })));
    std::fs::write(file.path(), issued.cert.pem()).unwrap();
    assert!(matches!(builder(&address).ca_file(file.path()).build(), Err(BuildError::OptionsWithoutTls { .. })));
    let client = options.ca_file(file.path()).build().unwrap();
    let (done, request) = tokio::join!(client.send(StepDown::new()), serve());
    done.unwrap();
    let request = request.unwrap();
    assert!(request.starts_with("POST /below/api/hand-over ") && request.contains("authorization: Bearer secret\r\n"));
}

#[tokio::test]
async fn proxy_gets_its_credentials_and_tunnels_the_request() {
    let (listener, address) = listen().await;
    let client = builder("localhost").proxy(format!("http://ada:a%20b@{address}")).build().unwrap();
    let serve = async {
        let mut stream = listener.accept().await.unwrap().0;
        [answer(&mut stream, "HTTP/1.1 200 OK\r\n\r\n").await, answer(&mut stream, DONE).await]
    };
    let (done, [connect, request]) = tokio::join!(client.send(StepDown::new()), serve);
    done.unwrap();
    assert!(connect.starts_with("CONNECT localhost:80 ") && connect.contains("Basic YWRhOmEgYg=="), "{connect}");
    assert!(request.starts_with("POST /api/hand-over ") && !request.contains("Basic"), "{request}");
}
