use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use http::response::Parts;
use tiebeam_gateway::{BODY_BYTES_MAX, Backend, Failure};
use tower::ServiceExt as _;

use crate::host::{Host, echo, failing, http_server, silent};

async fn ask(host: &Host, request: http::request::Builder, body: impl Into<Body>) -> (Parts, String) {
    let router: Router = tiebeam_gateway::router(host.gateway.clone());
    let Ok(response) = router.oneshot(request.body(body.into()).unwrap()).await;
    let (head, body) = response.into_parts();
    (head, String::from_utf8(axum::body::to_bytes(body, usize::MAX).await.unwrap().into()).unwrap())
}

#[tokio::test]
async fn instance_gets_the_request_without_credentials_and_its_page_is_sandboxed() {
    let host = Host::core().await;
    let describe = async |request: Request| {
        let (head, body) = request.into_parts();
        let mut names: Vec<_> = head.headers.keys().map(|name| name.as_str()).collect();
        names.sort_unstable();
        let text = format!("{} {} {names:?} {:?}", head.method, head.uri, axum::body::to_bytes(body, 9).await.unwrap());
        let headers = [("set-cookie", "tiebeam-token=x"), ("tiebeam-error", "lost"), ("etag", "1")];
        (http::StatusCode::IM_A_TEAPOT, headers, text)
    };
    let _instance = host.serve("0", http_server(Router::new().fallback(describe)).await);
    let request = Request::put("/services/shop/a%2Fb/?q=1").header("authorization", "Bearer x").header("cookie", "a=b");
    let (head, text) = ask(&host, request.header("connection", "hop").header("hop", "1").header("own", "1"), "b").await;
    assert_eq!(text, r#"PUT /a%2Fb/?q=1 ["content-length", "host", "own", "via", "x-forwarded-prefix"] b"b""#);
    assert_eq!(head.status, 418);
    assert_eq!(head.headers["etag"], "1");
    assert_eq!(head.headers["content-security-policy"], "sandbox");
    assert!(!head.headers.contains_key("set-cookie") && !head.headers.contains_key("tiebeam-error"));
    assert!(ask(&host, Request::get("/services/shop"), "").await.1.starts_with("GET / "));
}

#[tokio::test]
async fn redirect_to_a_path_of_the_instance_stays_below_its_prefix() {
    let host = Host::core().await;
    let redirect = async |to: String| axum::response::Redirect::to(&to);
    let _instance = host.serve("0", http_server(Router::new().fallback(redirect)).await);
    let kept = ["/services/shop/a", "/services/shop?a", "a/", "//example.org/a", "https://example.org/a"];
    let changed = [("/a/?b", "/services/shop/a/?b"), ("/services/shops", "/services/shop/services/shops")];
    for (location, expected) in kept.map(|location| (location, location)).into_iter().chain(changed) {
        assert_eq!(ask(&host, Request::post("/services/shop"), location).await.0.headers["location"], expected);
    }
}

#[tokio::test]
async fn each_failure_has_its_status() {
    let host = Host::core().await;
    // Otherwise the brief timeout could pass before an instance is selected.
    tokio::time::pause();
    let post = |name: &str| Request::post(format!("/services/{name}"));
    let brief = |name| post(name).header("tiebeam-timeout-ms", "200");
    let worker = failing(Failure::Worker("no such item".into()));
    for (backend, request, status, kind, detail) in [
        (None, post("other"), 404, "unknown-service", "there is no deployment"),
        (None, post("stopped"), 503, "no-instance", "tiebeam deploy scale stopped 1"),
        (None, brief("shop"), 503, "no-instance", "none became healthy within 200ms"),
        (Some(silent()), brief("shop"), 504, "timeout", "didn't answer within 200ms"),
        (Some(failing(Failure::Lost("it exited".into()))), post("shop"), 502, "lost", "it exited"),
        (Some(worker), post("shop"), 500, "worker", "no such item"),
        (Some(echo()), Request::get("/services/shop/a"), 400, "invalid", "not GET /a"),
        (Some(echo()), post("shop").header("tiebeam-timeout-ms", "0"), 400, "invalid", "expected 1 to"),
    ] {
        let _instance = backend.map(|backend| host.serve("0", backend));
        let (head, text) = ask(&host, request, "1").await;
        assert_eq!((head.status.as_u16(), head.headers["tiebeam-error"].to_str().unwrap()), (status, kind), "{text}");
        assert!(text.contains(detail), "{text}");
    }
}

#[tokio::test]
async fn bodies_of_a_worker_beyond_the_limit_are_refused_in_both_directions() {
    let host = Host::core().await;
    let longer = Backend::calls(|body, _| std::future::ready(Ok("a".repeat(body.len() + 1).into())));
    let _instance = host.serve("0", longer);
    for (size, status) in [(BODY_BYTES_MAX - 1, 200), (BODY_BYTES_MAX, 500), (BODY_BYTES_MAX + 1, 413)] {
        let (head, text) = ask(&host, Request::post("/services/shop"), vec![0; size]).await;
        assert_eq!(head.status, status);
        assert!(text.len() == BODY_BYTES_MAX || text.contains(&BODY_BYTES_MAX.to_string()), "{text}");
    }
}

#[tokio::test]
async fn instance_gets_the_length_of_an_empty_body_and_each_proxy() {
    let host = Host::core().await;
    let describe = async |headers: http::HeaderMap| {
        format!("{:?} {:?}", headers.get("content-length"), Vec::from_iter(headers.get_all("via")))
    };
    let _instance = host.serve("0", http_server(Router::new().fallback(describe)).await);
    let (_, text) = ask(&host, Request::post("/services/shop").header("via", "1.1 front"), "").await;
    assert_eq!(text, r#"Some("0") ["1.1 front", "1.1 tiebeam"]"#);
}

#[tokio::test]
async fn chunked_request_gets_a_length_up_to_the_limit_and_streams_beyond_it() {
    let host = Host::core().await;
    let describe = async |headers: http::HeaderMap, body: Body| {
        let size = axum::body::to_bytes(body, usize::MAX).await.unwrap().len();
        format!("{} {size}", headers.contains_key("content-length"))
    };
    let _instance = host.serve("0", http_server(Router::new().fallback(describe)).await);
    for (size, has_length) in [(BODY_BYTES_MAX, true), (BODY_BYTES_MAX + 2, false)] {
        let pieces = [size - 2, 1, 1].map(|size| std::io::Result::Ok(vec![0_u8; size]));
        let body = Body::from_stream(futures::stream::iter(pieces));
        assert_eq!(ask(&host, Request::post("/services/shop"), body).await.1, format!("{has_length} {size}"));
    }
}

#[tokio::test]
async fn redirect_to_the_address_of_the_instance_stays_below_its_prefix() {
    let host = Host::core().await;
    let redirect = async |headers: http::HeaderMap, rest: String| {
        axum::response::Redirect::to(&format!("http://{}{rest}", headers["host"].to_str().unwrap()))
    };
    let _instance = host.serve("0", http_server(Router::new().fallback(redirect)).await);

    let (head, _) = ask(&host, Request::post("/services/shop"), "/items/?a").await;
    assert_eq!(head.headers["location"], "/services/shop/items/?a");
    for other in ["0/items", "//example.org/"] {
        let (head, _) = ask(&host, Request::post("/services/shop"), other).await;
        assert!(head.headers["location"].to_str().unwrap().starts_with("http://127.0.0.1:"));
    }
}
