//! Tests the files of models against a stand-in for the Hugging Face Hub.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use serde_json::json;
use tiebeam_testkit::poll_until;

use super::spec;
use crate::cluster::Cluster;
use crate::outgoing_proxy::start_behind_proxy;

const COMMIT: &str = "751bff37182d3f1213fa05d7196b954e230abad9";

/// The SHA-256 of `hello`, and Git's name for a file with it.
const SHA256: &str = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
const BLOB: &str = "b6fc4c620b67d95f953a5c1c1230aaab5db5a1b0";

/// The path of each request, and whether it had the token.
type Requests = Arc<Mutex<Vec<(String, bool)>>>;

/// Serves HTTP. `answer` returns the status with further headers, and the body.
fn serve(answer: impl Fn(SocketAddr, &str) -> (String, String) + Send + 'static) -> (SocketAddr, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let requests = Requests::default();
    let noted = Arc::clone(&requests);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let head: Vec<_> =
                BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let path = head[0].split(' ').nth(1).unwrap();
            noted
                .lock()
                .unwrap()
                .push((path.to_owned(), head.iter().any(|line| line == "authorization: Bearer hf_secret")));
            let (status, body) = answer(address, path);
            let head = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
            stream.write_all((head + &body).as_bytes()).unwrap();
        }
    });
    (address, requests)
}

/// Lists the repository `a/b` on two pages. Its large file is on another server, and `damaged` isn't what its checksum says.
fn hub(storage: SocketAddr) -> (SocketAddr, Requests) {
    serve(move |own, path| {
        let small = |path: &str| json!({ "type": "file", "path": path, "oid": BLOB, "size": 5 });
        let large =
            json!({ "type": "file", "path": "in folder/large", "oid": COMMIT, "size": 5, "lfs": { "oid": SHA256 } });
        let ok = "200 OK".to_owned();
        match path.replace(COMMIT, "COMMIT").as_str() {
            "/api/models/a/b/revision/main" => (ok, json!({ "sha": COMMIT }).to_string()),
            "/api/models/a/b/tree/COMMIT?recursive=true" => (
                format!("{ok}\r\nlink: <http://{own}/next>; rel=\"next\""),
                json!([small("small"), small("damaged")]).to_string(),
            ),
            "/next" => (ok, json!([large]).to_string()),
            "/a/b/resolve/COMMIT/small" => ("307 Moved\r\nlocation: /cache".to_owned(), String::new()),
            "/cache" => (ok, "hello".to_owned()),
            "/a/b/resolve/COMMIT/damaged" => (ok, "hullo".to_owned()),
            "/a/b/resolve/COMMIT/in%20folder/large" => {
                (format!("302 Found\r\nlocation: http://{storage}/signed"), String::new())
            }
            _ => ("401 Unauthorized".to_owned(), String::new()),
        }
    })
}

#[test]
fn files_are_verified_cached_and_deleted_and_only_the_hub_gets_the_token() {
    let (storage, downloads) = serve(|_, _| ("200 OK".to_owned(), "hello".to_owned()));
    let (hub, requests) = hub(storage);
    let cluster = Cluster::for_models(1, &format!("hub = 'http://{hub}'"));
    let client = &cluster.client();
    let folder = cluster.site.path("edge-2/models").join(COMMIT);
    client.expect(&["config", "set", "tiebeam/secrets/huggingface", "hf_secret"], 0, "");
    let model = |repository: &str, include: &[&str]| {
        spec("m", "${FILES}/in folder/large", json!({ "files": { "repository": repository, "include": include } }))
    };
    cluster.add_model(&model("a/c", &["small"]), 1, "check its name");
    cluster.add_model(&model("a/b", &["missing"]), 1, "a/b has no file missing");
    cluster.add_model(&model("a/b", &["damaged"]), 1, "don't have the checksum");
    assert!(!folder.join("damaged").exists() && !folder.join("damaged.partial").exists());

    cluster.add_model(&model("a/b", &["small", "in folder/large"]), 0, "is stored");
    client.expect(&["model", "unload", "m"], 0, "");
    assert_eq!(client.answerer("m", "a").0, "hello");
    assert_eq!(*downloads.lock().unwrap(), [("/signed".to_owned(), false)]);
    assert!(requests.lock().unwrap().iter().all(|(_, has_token)| *has_token));

    client.expect(&["model", "unload", "m"], 0, "");
    std::fs::write(folder.join("in folder/large"), "hullo").unwrap();
    assert_eq!(client.answerer("m", "a").0, "hello");
    let asked = requests.lock().unwrap().len();
    let mut pinned = model("a/b", &["small", "in folder/large"]);
    pinned["pinned"] = true.into();
    cluster.add_model(&pinned, 0, "is stored");
    assert_eq!(requests.lock().unwrap().len(), asked, "a version keeps its commit");
    client.expect(&["model", "remove", "m"], 0, "");
    poll_until(|| folder.exists(), |exists| !exists);
}

#[test]
fn downloads_go_through_the_proxy_with_a_token_that_was_saved_on_windows() {
    let (proxy, requests) = serve(|_, target| {
        let file = |path: &str| json!({ "type": "file", "path": path, "oid": BLOB, "size": 5 });
        let ok = "200 OK".to_owned();
        match target.replace(COMMIT, "COMMIT").strip_prefix("http://hub.invalid") {
            Some("/api/models/a/b/revision/main") => (ok, json!({ "sha": COMMIT }).to_string()),
            Some("/api/models/a/b/tree/COMMIT?recursive=true") => (ok, json!([file("near"), file("far")]).to_string()),
            Some("/a/b/resolve/COMMIT/near") => (ok, "hello".to_owned()),
            Some(_) => ("302 Found\r\nlocation: https://files.invalid/".to_owned(), String::new()),
            None => ("403 Forbidden".to_owned(), String::new()),
        }
    });
    let cluster =
        Cluster::for_models_with(1, "hub = 'http://hub.invalid'", |site, text| start_behind_proxy(site, text, proxy));
    cluster.client().expect(&["config", "set", "tiebeam/secrets/huggingface", r#""\ufeffhf_secret\r\n""#], 0, "");
    let model = |file: &str| spec("m", "${FILES}/near", json!({ "files": { "repository": "a/b", "include": [file] } }));
    cluster.add_model(&model("far"), 1, &format!("through the proxy {proxy}"));
    cluster.add_model(&model("near"), 0, "is stored");
    assert_eq!(cluster.client().answerer("m", "a").0, "hello");

    let requests = requests.lock().unwrap();
    assert!(requests.contains(&("files.invalid:443".to_owned(), false)), "{requests:?}");
    for (target, has_token) in requests.iter() {
        assert_eq!(*has_token, target.starts_with("http://hub.invalid/"), "{target}");
    }
}

#[test]
fn download_outlasts_refusals_and_continues_where_it_was_cut() {
    let ok = |body: String| format!("200 OK\r\n\r\n{body}");
    // The range that each request must ask for, and its answer.
    let script = [
        ("", "429 Busy\r\nretry-after: 0\r\n\r\n".to_owned()),
        ("", ok(json!({ "sha": COMMIT }).to_string())),
        ("", ok(json!([{ "type": "file", "path": "f", "oid": BLOB, "size": 5 }]).to_string())),
        ("", "200 OK\r\ncontent-length: 5\r\n\r\nhe".to_owned()),
        ("2-", "503 Busy\r\n\r\n".to_owned()),
        ("2-", ok("hel".to_owned())),
        ("3-", "302 Found\r\nlocation: /signed\r\n\r\n".to_owned()),
        ("3-", "206 Partial\r\ncontent-range: bytes 3-4/5\r\n\r\nlo".to_owned()),
    ];
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster = Cluster::for_models(1, &format!("hub = 'http://{}'", listener.local_addr().unwrap()));
    std::thread::spawn(move || {
        for (range, answer) in script {
            let mut stream = listener.accept().unwrap().0;
            let head: Vec<String> =
                BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            assert_eq!(head.iter().find_map(|line| line.strip_prefix("range: bytes=")).unwrap_or_default(), range);
            stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).unwrap();
        }
    });
    let files = json!({ "files": { "repository": "a/b", "include": ["f"] } });
    cluster.add_model(&spec("m", "${FILES}/f", files), 0, "is stored");
    assert_eq!(cluster.client().answerer("m", "a").0, "hello");
}
