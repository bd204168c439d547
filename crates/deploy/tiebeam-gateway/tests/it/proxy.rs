//! The reverse proxy, on the instance's node and through another one.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::routing::any;
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use http::{HeaderMap, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tiebeam_gateway::{BODY_BYTES_MAX, Backend, DeploymentCallError as Error, DeploymentClient, Endpoint, ProxyBody};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tower::ServiceExt as _;

use crate::host::{Host, SERVICE, http_server};

const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n";
const EMPTY: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/// An edge with an instance, and a core without one.
struct Pair {
    core: Host,
    edge: Host,
    instance: Endpoint,
}

impl Pair {
    async fn start(backend: Backend) -> Self {
        let core = Host::core().await;
        let edge = core.edge(2).await;
        let instance = edge.serve("0", backend);
        core.gateway.client(SERVICE).wait_for_instance().await.unwrap();
        Self { core, edge, instance }
    }

    /// Returns a pair whose HTTP instance the test plays itself.
    async fn with_socket() -> (Self, TcpListener) {
        let (server, address) = listen().await;
        (Self::start(Backend::http(address)).await, server)
    }

    fn clients(&self) -> [DeploymentClient; 2] {
        [&self.edge, &self.core].map(|host| host.gateway.client(SERVICE))
    }
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

async fn http2_server(router: Router) -> Backend {
    http2_server_with_window(router, None).await
}

async fn http2_server_with_window(router: Router, window_bytes: Option<u32>) -> Backend {
    let (listener, address) = listen().await;
    drop(tiebeam_world::spawn("test.server", async move {
        while let Ok((socket, _)) = listener.accept().await {
            socket.set_nodelay(true).unwrap();
            let router = router.clone();
            let service = hyper::service::service_fn(move |request: Request<Incoming>| router.clone().oneshot(request));
            let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            builder.initial_stream_window_size(window_bytes);
            drop(tiebeam_world::spawn("test.connection", builder.serve_connection(TokioIo::new(socket), service)));
        }
    }));
    Backend::http2(address)
}

fn request(method: &str, target: &str, body: impl Into<Body>) -> Request {
    Request::builder().method(method).uri(target).body(body.into()).unwrap()
}

fn endless(produced: Arc<AtomicUsize>) -> Body {
    Body::from_stream(stream::repeat_with(move || {
        produced.fetch_add(16_384, Ordering::Relaxed);
        Ok::<_, Infallible>(vec![0_u8; 16_384])
    }))
}

async fn read_until(socket: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(socket.read_u8().await.unwrap().into());
    }
    text
}

async fn read_rest(socket: &mut TcpStream) -> String {
    let mut text = String::new();
    socket.read_to_string(&mut text).await.unwrap();
    text
}

/// Accepts a connection, reads the head of a request, and sends `text`.
async fn answer(server: &TcpListener, text: &str) -> (TcpStream, String) {
    let (mut socket, _) = server.accept().await.unwrap();
    let head = read_until(&mut socket, "\r\n\r\n").await;
    socket.write_all(text.as_bytes()).await.unwrap();
    (socket, head)
}

/// Returns the body of an answer of which one piece has arrived, and the instance's socket.
async fn begin_answer(client: &DeploymentClient, server: &TcpListener) -> (ProxyBody, TcpStream) {
    let (response, (socket, _)) = tokio::join!(client.proxy(request("GET", "/", ())), answer(server, CHUNKED));
    let mut body = response.unwrap().into_body();
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "a");
    (body, socket)
}

async fn bytes(response: Result<Response<ProxyBody>, Error>) -> Bytes {
    to_bytes(Body::new(response.unwrap().into_body()), usize::MAX).await.unwrap()
}

#[tokio::test]
async fn large_bodies_stream_in_both_directions() {
    let pair = Pair::start(http_server(Router::new().fallback(async |body: Body| body)).await).await;
    let sent = Bytes::from("0123456789a".repeat(BODY_BYTES_MAX / 10));
    for client in pair.clients() {
        assert!(bytes(client.proxy(request("POST", "/", sent.clone())).await).await == sent);
    }
}

#[tokio::test]
async fn instance_gets_host_and_credentials_and_the_length_of_a_head_request_returns() {
    let (pair, server) = Pair::with_socket().await;
    for client in pair.clients() {
        let asked = Request::head("https://shop.example/a?b").header("cookie", "a=1").header("cookie", "b=2");
        let asked = asked.header("authorization", "own").header("expect", "100-continue").body(Body::empty()).unwrap();
        let text = "HTTP/1.0 200 OK\r\ncontent-length: 7\r\nset-cookie: a=1\r\nset-cookie: b=2\r\n\r\n";
        let (response, (_socket, head)) = tokio::join!(client.proxy(asked), answer(&server, text));
        let mut lines: Vec<_> = head.trim().lines().collect();
        lines.sort_unstable();
        assert_eq!(
            lines,
            ["HEAD /a?b HTTP/1.1", "authorization: own", "cookie: a=1; b=2", "host: shop.example", "via: 1.1 tiebeam"]
        );
        let response = response.unwrap();
        assert_eq!(response.version(), http::Version::HTTP_11);
        assert_eq!(response.headers()["content-length"], "7");
        assert_eq!(response.headers().get_all("set-cookie").iter().count(), 2);
        assert_eq!(bytes(Ok(response)).await, "");
    }
}

#[tokio::test]
async fn answer_fails_if_its_instance_or_node_ends_early() {
    let (pair, server) = Pair::with_socket().await;
    for client in pair.clients() {
        let (mut body, socket) = begin_answer(&client, &server).await;
        drop(socket);
        assert!(body.frame().await.unwrap().is_err());
    }
    let (mut body, _socket) = begin_answer(&pair.core.gateway.client(SERVICE), &server).await;
    pair.edge.cluster.shutdown().await;
    assert!(body.frame().await.unwrap().is_err());
}

#[tokio::test]
async fn silent_answer_fails_after_the_idle_timeout() {
    let (pair, server) = Pair::with_socket().await;
    let client = pair.edge.gateway.client(SERVICE).idle_timeout(Duration::from_millis(10));
    let text = "HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n";
    let (response, _socket) = tokio::join!(client.proxy(request("GET", "/", ())), answer(&server, text));
    let error = response.unwrap().into_body().frame().await.unwrap().unwrap_err();
    assert_eq!(error.to_string(), "the instance sent nothing for 10ms");
}

#[tokio::test]
async fn draining_waits_for_an_answer_until_its_client_leaves() {
    let (mut pair, server) = Pair::with_socket().await;
    let mut answers = Vec::new();
    for client in pair.clients() {
        answers.push(begin_answer(&client, &server).await);
    }
    assert_eq!((pair.instance.unanswered(), pair.instance.answered(), pair.instance.load().in_flight), (0, 4, 2));
    for (body, mut socket) in answers {
        assert!(pair.instance.drain().now_or_never().is_none());
        drop(body);
        assert_eq!(read_rest(&mut socket).await, "");
    }
    pair.instance.drain().await;
}

#[tokio::test]
async fn call_counts_as_an_upload_until_its_request_is_complete() {
    let (pair, server) = Pair::with_socket().await;
    let client = pair.core.gateway.client(SERVICE);
    let (finish, rest) = tokio::sync::oneshot::channel::<Bytes>();
    let instance = async {
        let (mut socket, _) = answer(&server, "").await;
        assert_eq!(pair.instance.uploads(), 1);
        finish.send("a".into()).unwrap();
        while pair.instance.uploads() > 0 {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(pair.instance.unanswered(), 1);
        socket.write_all(EMPTY.as_bytes()).await.unwrap();
        socket
    };
    let asked = client.proxy(request("POST", "/", Body::from_stream(stream::once(rest))));
    assert_eq!(tokio::join!(asked, instance).0.unwrap().status(), 200);
}

#[tokio::test]
async fn cut_upload_does_not_look_complete_to_the_instance() {
    let (pair, server) = Pair::with_socket().await;
    for client in pair.clients() {
        let body = Body::from_stream(stream::iter([Ok("a"), Err("the client left")]));
        let received = async { read_rest(&mut server.accept().await.unwrap().0).await };
        let (response, received) = tokio::join!(client.proxy(request("PUT", "/", body)), received);
        assert!(response.unwrap_err().to_string().contains("its body was cut: the client left"));
        assert!(!received.ends_with("\r\n0\r\n\r\n"), "{received}");
    }
}

#[tokio::test]
async fn refusal_of_an_upload_reaches_the_client() {
    let (pair, server) = Pair::with_socket().await;
    for client in pair.clients() {
        let refuse = answer(&server, "HTTP/1.1 413 Too Large\r\ncontent-length: 2\r\n\r\nno").map(drop);
        let (response, ()) = tokio::join!(client.proxy(request("POST", "/", endless(Arc::default()))), refuse);
        assert_eq!(bytes(response).await, "no");
    }
}

#[tokio::test]
async fn early_answer_reaches_a_client_that_first_sends_all_of_its_request() {
    let (pair, server) = Pair::with_socket().await;
    let (front, address) = listen().await;
    let router: Router = tiebeam_gateway::router(pair.edge.gateway.clone());
    drop(tiebeam_world::spawn("test.front", async { axum::serve(front, router).await }));
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(b"PUT /services/shop HTTP/1.1\r\nhost: a\r\ncontent-length: 20000000\r\n\r\n").await.unwrap();
    drop(answer(&server, "HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n").await);
    client.write_all(&vec![0; 20_000_000]).await.unwrap();
    assert!(read_until(&mut client, "\r\n\r\n").await.starts_with("HTTP/1.1 413"));
}

#[tokio::test]
async fn streaming_request_that_was_not_handled_goes_whole_to_another_instance() {
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let pair = Pair::start(Backend::http(closed.local_addr().unwrap())).await;
    let _good = pair.edge.serve("1", http_server(Router::new().fallback(async |body: Bytes| body)).await);
    for client in pair.clients() {
        let refused = pair.instance.load().calls;
        while pair.instance.load().calls == refused {
            let body = Body::from_stream(stream::iter(["a", "b"].map(Ok::<_, Infallible>)));
            assert_eq!(bytes(client.proxy(request("POST", "/", body)).await).await, "ab");
        }
    }
}

#[tokio::test]
async fn connection_that_the_instance_has_closed_fails_no_request() {
    let (pair, server) = Pair::with_socket().await;
    let client = pair.edge.gateway.client(SERVICE);
    for method in ["GET", "POST", "GET", "POST"] {
        let asked = async { bytes(client.proxy(request(method, "/", ())).await).await };
        let (_, (socket, _)) = tokio::join!(asked, answer(&server, EMPTY));
        // With this option, closing returns when the other side has the FIN. The runtime hasn't seen it by then.
        socket2::SockRef::from(&socket).set_linger(Some(Duration::from_secs(10))).unwrap();
        drop(socket);
    }
    assert_eq!(pair.instance.load().calls, 4);
}

#[tokio::test]
async fn path_that_fails_is_not_repeated_and_opens_no_breaker() {
    let (pair, server) = Pair::with_socket().await;
    let client = pair.edge.gateway.client(SERVICE);
    for _ in 0..30 {
        let (response, ()) = tokio::join!(client.proxy(request("POST", "/", ())), answer(&server, "").map(drop));
        assert!(matches!(response, Err(Error::Lost { .. })), "{response:?}");
    }
    assert_eq!((pair.instance.load().calls, *pair.edge.wakes.borrow()), (30, 0));
}

#[tokio::test]
async fn trailers_pass_in_both_directions_of_http2() {
    let pair = Pair::start(http2_server(Router::new().fallback(async |body: Body| body)).await).await;
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 0_u16.into());
    for client in pair.clients() {
        let frames = [Frame::data(Bytes::from("a")), Frame::trailers(trailers.clone())];
        let body = Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>))));
        let echoed = client.proxy(request("POST", "/", body)).await.unwrap().into_body().collect().await.unwrap();
        assert_eq!(echoed.trailers(), Some(&trailers));
        assert_eq!(echoed.to_bytes(), "a");
    }
}

#[tokio::test]
async fn answer_that_http2_resets_without_an_error_code_fails() {
    let reset = async |body: Body| {
        let error = to_bytes(body, 1).map(|_| Err::<Bytes, _>(h2::Error::from(h2::Reason::NO_ERROR)));
        Body::from_stream(stream::once(error))
    };
    let pair = Pair::start(http2_server(Router::new().fallback(reset)).await).await;
    for client in pair.clients() {
        let (finish, rest) = tokio::sync::oneshot::channel::<Bytes>();
        let response = client.proxy(request("POST", "/", Body::from_stream(stream::once(rest)))).await.unwrap();
        finish.send("a".into()).unwrap();
        assert!(response.into_body().collect().await.is_err());
    }
}

/// There are more streams than a connection has requests, and than an instance takes whole calls.
#[tokio::test]
async fn open_streams_and_a_stalled_reader_hold_up_no_other_call() {
    let produced = Arc::<AtomicUsize>::default();
    let counter = Arc::clone(&produced);
    let router = Router::new()
        .route("/silent", any(async || Body::from_stream(stream::pending::<Result<Bytes, Infallible>>())))
        .route("/endless", any(move || std::future::ready(endless(Arc::clone(&counter)))))
        .fallback(async |body: Body| body);
    let pair = Pair::start(http2_server(router).await).await;
    let client = pair.core.gateway.client(SERVICE);
    let _stalled = client.proxy(request("GET", "/endless", ())).await.unwrap();
    let opening = stream::repeat_with(|| client.proxy(request("GET", "/silent", ()))).take(1100);
    let _open: Vec<_> = opening.buffer_unordered(20).map(Result::unwrap).collect().await;
    assert_eq!(pair.instance.load().in_flight, 1101);

    assert_eq!(client.call(&1).await, Ok(1));
    assert_eq!(bytes(client.proxy(request("POST", "/", vec![0_u8; 4 << 20])).await).await.len(), 4 << 20);
    assert!(produced.load(Ordering::Relaxed) < 2 << 20, "{produced:?}");
}

/// Fails if the short answer waits behind all the credit of the downloads, which is 4 MiB.
#[tokio::test(flavor = "multi_thread")]
async fn short_answer_passes_downloads_on_a_slow_link() {
    let core = Host::core().await;
    let edge = core.slow_edge(2).await;
    let router = Router::new().route("/endless", any(async || endless(Arc::default()))).fallback(async || "short");
    let _instance = edge.serve("0", http_server(router).await);
    let client = core.gateway.client(SERVICE);
    client.wait_for_instance().await.unwrap();

    let received = AtomicUsize::new(0);
    let download = async |_| {
        let mut body = client.proxy(request("GET", "/endless", ())).await.unwrap().into_body();
        while let Some(frame) = body.frame().await {
            received.fetch_add(frame.unwrap().into_data().unwrap().len(), Ordering::Relaxed);
        }
    };
    let ask = async {
        until_produced(&received, 2 << 20).await;
        let before = received.load(Ordering::Relaxed);
        assert_eq!(bytes(client.proxy(request("GET", "/", ())).await).await, "short");
        received.load(Ordering::Relaxed) - before
    };

    tokio::select! {
        _ = futures::future::join_all((0..4).map(download)) => panic!("the downloads have ended"),
        ahead = ask => assert!(ahead < 2 << 20, "{ahead} bytes have come before the short answer"),
    }
}

async fn until_produced(produced: &AtomicUsize, bytes: usize) {
    let reached = async {
        while produced.load(Ordering::Relaxed) < bytes {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tiebeam_world::timeout(Duration::from_secs(20), reached).await.is_ok(), "{produced:?}");
}

/// Nobody reads the answer, so all credit was granted with the request.
#[tokio::test]
async fn mebibyte_of_an_answer_is_sent_without_a_further_round_trip() {
    let produced = Arc::<AtomicUsize>::default();
    let counter = Arc::clone(&produced);
    let router = Router::new().fallback(move || std::future::ready(endless(Arc::clone(&counter))));
    let pair = Pair::start(http2_server(router).await).await;
    let _unread = pair.core.gateway.client(SERVICE).proxy(request("GET", "/", ())).await.unwrap();
    until_produced(&produced, 1 << 20).await;
}

#[tokio::test]
async fn mebibyte_of_an_upload_is_sent_without_a_further_round_trip() {
    let router = Router::new().fallback(async |_unread: Body| std::future::pending::<()>().await);
    let pair = Pair::start(http2_server_with_window(router, Some(1024)).await).await;
    let client = pair.core.gateway.client(SERVICE);
    let produced = Arc::<AtomicUsize>::default();
    tokio::select! {
        response = client.proxy(request("POST", "/", endless(Arc::clone(&produced)))) => panic!("{response:?}"),
        () = until_produced(&produced, 1 << 20) => {}
    }
}

#[tokio::test]
async fn upgraded_connection_carries_bytes_that_came_with_the_head() {
    let (mut pair, server) = Pair::with_socket().await;
    for host in [&pair.edge, &pair.core] {
        let (front, address) = listen().await;
        let router: Router = tiebeam_gateway::router(host.gateway.clone());
        drop(tiebeam_world::spawn("test.front", async { axum::serve(front, router).await }));
        let mut client = TcpStream::connect(address).await.unwrap();
        let upgrade = "connection: Upgrade\r\nupgrade: websocket\r\n\r\n";
        client.write_all(format!("GET /services/shop HTTP/1.1\r\nhost: a\r\n{upgrade}").as_bytes()).await.unwrap();
        let (mut instance, asked) = answer(&server, &format!("HTTP/1.1 101 Switching\r\n{upgrade}hello")).await;
        for head in [asked, read_until(&mut client, "\r\n\r\nhello").await] {
            assert!(head.contains("connection: Upgrade") && head.contains("upgrade: websocket"), "{head}");
        }
        assert_each_direction_ends_alone(&mut client, &mut instance).await;
    }
    pair.instance.drain().await;
}

#[tokio::test]
async fn upgraded_connection_ends_when_the_rights_of_its_user_change() {
    let (pair, server) = Pair::with_socket().await;
    let (front, address) = listen().await;
    let change = tiebeam_admin::RightsChange(std::future::ready(()).boxed().shared());
    let router: Router = tiebeam_gateway::router(pair.edge.gateway.clone()).layer(axum::Extension(change));
    drop(tiebeam_world::spawn("test.front", async { axum::serve(front, router).await }));
    let mut client = TcpStream::connect(address).await.unwrap();
    let upgrade = "connection: Upgrade\r\nupgrade: websocket\r\n\r\n";
    client.write_all(format!("GET /services/shop HTTP/1.1\r\nhost: a\r\n{upgrade}").as_bytes()).await.unwrap();
    let _instance = answer(&server, &format!("HTTP/1.1 101 Switching\r\n{upgrade}")).await;
    assert!(read_rest(&mut client).await.starts_with("HTTP/1.1 101"));
}

async fn assert_each_direction_ends_alone(client: &mut TcpStream, instance: &mut TcpStream) {
    client.write_all(b"question").await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(read_rest(instance).await, "question");
    instance.write_all(b"answer").await.unwrap();
    instance.shutdown().await.unwrap();
    assert_eq!(read_rest(client).await, "answer");
}

/// Returns the sockets of a client and of the instance that it has reached.
async fn connect(client: &DeploymentClient, server: &TcpListener) -> (TcpStream, TcpStream) {
    let (front, address) = listen().await;
    let socket = TcpStream::connect(address).await.unwrap();
    let (accepted, _) = front.accept().await.unwrap();
    drop(tiebeam_world::spawn("test.relay", client.connect().await.unwrap().relay(accepted)));
    (socket, server.accept().await.unwrap().0)
}

#[tokio::test]
async fn tcp_connection_ends_in_order_unless_it_is_cut() {
    let (server, address) = listen().await;
    let pair = Pair::start(Backend::tcp(address)).await;
    for client in pair.clients() {
        let (mut socket, mut instance) = connect(&client, &server).await;
        let answered = pair.instance.answered();
        assert_each_direction_ends_alone(&mut socket, &mut instance).await;
        assert!(pair.instance.answered() > answered);

        let (mut idle, _instance) = connect(&client.idle_timeout(Duration::from_millis(10)), &server).await;
        assert_eq!(idle.read_u8().await.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    }
    let (mut socket, _instance) = connect(&pair.core.gateway.client(SERVICE), &server).await;
    pair.edge.cluster.shutdown().await;
    assert_eq!(socket.read_u8().await.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn answer_with_many_headers_a_space_before_a_colon_or_a_folded_line_is_passed_on() {
    let (pair, server) = Pair::with_socket().await;
    let text = format!("HTTP/1.0 200 OK\r\n{}spaced : 1\r\nfolded: 1\r\n 2\r\n\r\n", "many: 1\r\n".repeat(998));
    for client in pair.clients() {
        let (response, _socket) = tokio::join!(client.proxy(request("GET", "/", ())), answer(&server, &text));
        let response = response.unwrap();
        assert_eq!(response.headers().get_all("many").iter().count(), 998);
        assert_eq!([&response.headers()["spaced"], &response.headers()["folded"]], ["1", "1 2"]);
    }
}

#[tokio::test]
async fn request_with_an_invalid_answer_is_not_repeated() {
    let (pair, server) = Pair::with_socket().await;
    for client in pair.clients() {
        let (response, _socket) = tokio::join!(client.proxy(request("GET", "/", ())), answer(&server, "hello\r\n\r\n"));
        let error = response.unwrap_err();
        assert!(matches!(error, Error::Lost { .. }) && error.to_string().contains("isn't valid HTTP"), "{error}");
        assert!(server.accept().now_or_never().is_none());
    }
}

#[tokio::test]
async fn redirect_loses_the_port_of_the_instance() {
    let (pair, server) = Pair::with_socket().await;
    let port = server.local_addr().unwrap().port();
    let client = pair.edge.gateway.client(SERVICE);
    for (target, location, expected) in [
        ("http://shop.example/a", format!("http://shop.example:{port}/a/"), "/a/"),
        ("http://shop.example/a", "http://shop.example:1/a/".to_owned(), "http://shop.example:1/a/"),
        ("http://shop.example/a", "http://127.0.0.1/a/".to_owned(), "http://127.0.0.1/a/"),
        ("/a", format!("http://127.0.0.1:{port}?b"), "/?b"),
        ("/a", "http://127.0.0.1/a/".to_owned(), "/a/"),
    ] {
        let text = format!("HTTP/1.0 301 Moved\r\nlocation: {location}\r\n\r\n");
        let (response, _socket) = tokio::join!(client.proxy(request("GET", target, ())), answer(&server, &text));
        assert_eq!(response.unwrap().headers()["location"], expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_threads_keep_their_own_connections_and_a_thread_without_any_takes_an_idle_one() {
    let (pair, server) = Pair::with_socket().await;
    let [client, _] = pair.clients();
    let shards = tiebeam_world::shards::Shards::of_kind("proxy");
    let get = |shard, target: &'static str| {
        let client = client.clone();
        shards.spawn(
            shard,
            "test.request",
            Box::pin(async move { bytes(client.proxy(request("GET", target, ())).await).await }),
        )
    };
    let answer_on = async |socket: &mut TcpStream, target: &str| {
        assert!(read_until(socket, "\r\n\r\n").await.starts_with(&format!("GET {target} ")));
        socket.write_all(EMPTY.as_bytes()).await.unwrap();
    };

    // A server that takes one connection at a time is enough for one request at a time.
    let (answered, (mut first, _)) = tokio::join!(get(0, "/"), answer(&server, EMPTY));
    answered.unwrap();
    let (answered, ()) = tokio::join!(get(1, "/moved"), answer_on(&mut first, "/moved"));
    answered.unwrap();

    let running = get(1, "/running");
    read_until(&mut first, "\r\n\r\n").await;
    let (answered, (mut second, _)) = tokio::join!(get(0, "/"), answer(&server, EMPTY));
    answered.unwrap();
    first.write_all(EMPTY.as_bytes()).await.unwrap();
    running.await.unwrap();

    // One pool for all threads would take the connection that was used last.
    let (answered, ()) = tokio::join!(get(0, "/own"), answer_on(&mut second, "/own"));
    answered.unwrap();
}
