//! Tests how browsers reach durable actors at the ingress.

use std::net::SocketAddr;
use std::time::Duration;

use tiebeam::Node;
use tiebeam::durable::{ActorToken, DurableError};
use tiebeam_testkit::{Wait, http_body, http_request_async, http_status};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;

use super::Account;
use super::followers::Board;

const WRITE: &str = r#"{"from": 0, "count": 1}"#;

struct Site {
    node: Node,
    ingress: SocketAddr,
}

/// The lines of an answer with server-sent events.
struct Events(Lines<BufReader<TcpStream>>);

impl Site {
    async fn start() -> Self {
        let ingress = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let builder = Node::builder().in_memory().set("services.listen", ingress.to_string());
        let node = builder.app(Board::APP.exposed()).app(Account::APP).start().await.unwrap();
        Self { node, ingress }
    }

    fn token(&self, key: &str, caller: &str) -> ActorToken {
        self.node.handle().actor_token::<Board>(key, caller)
    }

    async fn ask(&self, request: &str, token: &str, headers: &str, body: &str) -> (u16, String) {
        let (method, path) = request.split_once(' ').unwrap();
        let request = format!("{method} /.tiebeam/actors/{path}");
        let answer =
            http_request_async(self.ingress, &request, &format!("Authorization: Bearer {token}\r\n{headers}"), body)
                .await;
        assert!(answer.contains("access-control-allow-origin: *"), "{answer}");
        (http_status(&answer), http_body(&answer).to_owned())
    }

    async fn follow(&self, query: &str, headers: &str) -> Events {
        Events::open(self.ingress, &format!("/.tiebeam/actors/board/a%2Fb?{query}"), headers).await
    }
}

impl Events {
    async fn open(address: SocketAddr, target: &str, headers: &str) -> Self {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream
            .write_all(
                format!("GET {target} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}\r\n").as_bytes(),
            )
            .await
            .unwrap();
        let mut lines = BufReader::new(stream).lines();
        let status = lines.next_line().await.unwrap().unwrap();
        assert!(status.contains(" 200 "), "{status}");
        Self(lines)
    }

    /// Returns the next event as its name and data, with its id; `None` at the end.
    async fn next(&mut self) -> Option<(String, String)> {
        let mut name = String::new();
        let mut id = String::new();
        loop {
            let line = tokio::time::timeout(Duration::from_secs(60), self.0.next_line()).await.unwrap().ok()??;
            match line.split_once(": ") {
                Some(("event", value)) => name = format!("{value} "),
                Some(("id", value)) => id = value.to_owned(),
                Some(("data", value)) => return Some((format!("{name}{value}"), id)),
                _ => {}
            }
        }
    }

    async fn expect(&mut self, expected: &[&str]) {
        for expected in expected {
            assert_eq!(self.next().await.unwrap().0, *expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn token_gives_its_actor_and_methods_and_nothing_else() {
    let site = Site::start().await;
    let token = site.token("a", "ann").methods(["write"]).await.unwrap();
    assert_eq!(site.ask("POST board/a/write", &token, "", WRITE).await, (200, r#""ann""#.to_owned()));

    for (request, status) in [
        ("POST board/a/wave", 403),
        ("POST board/a/erase", 403),
        ("POST board/b/write", 403),
        ("POST board/a%2F/write", 403),
        ("POST account/a/write", 403),
        ("GET board/b", 403),
        ("GET board/a?after=x", 400),
        ("GET board/a?unknown=1", 400),
        ("DELETE board/a", 404),
    ] {
        assert_eq!(site.ask(request, &token, "", WRITE).await.0, status, "{request}");
    }
    let other_room = token.replace("226b6579223a226122", "226b6579223a226222");
    assert_eq!(site.ask("POST board/b/write", &other_room, "", WRITE).await.0, 401);
    assert_eq!(site.ask("GET board/a", "", "", "").await.0, 401);

    // Without the second header, the node trusts a request from its own machine.
    let bearer = format!("Authorization: Bearer {token}\r\nX-Forwarded-For: 192.0.2.1\r\n");
    for request in ["POST /api/durable/board/a/write", "GET /api/durable-events/board/a", "GET /api/kv"] {
        let answer = http_request_async(site.node.http(), request, &bearer, WRITE).await;
        assert!(matches!(http_status(&answer), 401 | 403), "{request}: {answer}");
    }

    let unexposed = site.node.handle().actor_token::<Account>("a", "ann").methods(["credit"]).await.unwrap();
    let (status, reason) = site.ask("POST account/a/credit", &unexposed, "", r#"{"cents": 1}"#).await;
    assert!(status == 403 && reason.contains("isn't exposed"), "{reason}");
    for refused in [
        site.token("a", "ann").methods(["erase"]),
        site.token("a", ""),
        site.token("..", "ann"),
        site.token("a", "ann").valid_for(Duration::MAX),
    ] {
        assert!(matches!(refused.await, Err(DurableError::Invalid(_))));
    }
    assert!(matches!(site.token(&"k".repeat(300), "ann").with_presence().await, Err(DurableError::Invalid(_))));
    site.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_of_an_actor_without_code_ends_so_that_a_browser_reconnects() {
    let site = Site::start().await;
    let issued =
        http_request_async(site.node.http(), "POST /api/durable-tokens/gone/a?caller=ann&methods=m", "", "").await;
    let issued: serde_json::Value = serde_json::from_str(http_body(&issued)).unwrap();
    let token = issued["token"].as_str().unwrap();

    assert_eq!(site.ask("POST gone/a/m", token, "", "").await.0, 503);
    let mut events = Events::open(site.ingress, &format!("/.tiebeam/actors/gone/a?token={token}"), "").await;
    events.expect(&["unavailable null"]).await;
    assert_eq!(events.next().await, None);
    site.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_have_their_own_idempotency_keys() {
    let site = Site::start().await;
    for caller in ["ann", "bob", "ann"] {
        let token = site.token("a", caller).methods(["write"]).await.unwrap();
        assert_eq!(
            site.ask("POST board/a/write", &token, "Idempotency-Key: k\r\n", WRITE).await.1,
            format!("{caller:?}")
        );
    }
    let board = site.node.handle().durable_actors().show("board", "a", None, None).await.unwrap().unwrap();
    assert_eq!(board.event_count, 2);
    site.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_resumes_by_its_last_id_shows_presence_and_ends_with_its_token() {
    let site = Site::start().await;
    let board = site.node.handle().durable::<Board>().get("a/b");
    board.write(0, 3).await.unwrap();

    let plain = site.token("a/b", "ann").await.unwrap();
    let mut first = site.follow(&format!("token={plain}&last=2"), "").await;
    let (event, id) = first.next().await.unwrap();
    assert_eq!(event, "1");
    let mut resumed = site.follow(&format!("token={plain}&last=2"), &format!("Last-Event-ID: {id}\r\n")).await;
    let mut by_role = Events::open(site.node.http(), "/api/durable-events/board/a%2Fb?after=2", "").await;
    board.wave("a\ndata: <b>".to_owned()).await.unwrap();
    for events in [&mut first, &mut resumed, &mut by_role] {
        events.expect(&["2", r#"notice "a\ndata: <b>""#]).await;
    }

    let ann = site.token("a/b", "ann").with_presence().await.unwrap();
    let mut present = site.follow(&format!("token={ann}"), "").await;
    present.expect(&[r#"joined "ann""#]).await;
    let bob = site.token("a/b", "bob").with_presence().valid_for(Duration::from_secs(3)).await.unwrap();
    let mut brief = site.follow(&format!("token={bob}"), "").await;
    while brief.next().await.is_some() {}
    present.expect(&[r#"joined "bob""#, r#"left "bob""#]).await;
    assert!(site.ask("GET board/a%2Fb", &bob, "", "").await.1.contains("expired"));

    assert_eq!(http_status(&http_request_async(site.node.http(), "DELETE /api/durable-tokens", "", "").await), 204);
    assert_eq!((first.next().await, present.next().await), (None, None));
    assert!(site.ask("GET board/a%2Fb", &ann, "", "").await.1.contains("revoked"));
    let topic = site.node.handle().cluster().presence().topic("board/a/b");
    Wait::secs(30).until_true("nobody is present", || topic.list().is_empty()).await;
    site.node.stop().await;
}
