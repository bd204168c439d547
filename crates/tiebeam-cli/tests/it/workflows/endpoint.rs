//! An HTTP endpoint that tasks and routes call.

use std::io::{BufRead, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;

/// A received request.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// With the query.
    pub(crate) path: String,
    /// Its idempotency key.
    pub(crate) key: String,
    pub(crate) authorization: String,
    pub(crate) body: Value,
}

/// Answers requests one after the other until the test ends.
pub(crate) struct Endpoint {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Endpoint {
    /// Starts an endpoint. `answer` is given the request and how many there were with its path, and returns status and
    /// body.
    pub(crate) fn start(answer: impl Fn(&Request, usize) -> (u16, String) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let seen = Arc::clone(&requests);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let stream = stream.unwrap();
                // A node that is killed may leave a connection without a request, or not read the response.
                let Some(request) = read(&stream) else { continue };
                let calls = {
                    let mut seen = seen.lock().unwrap();
                    seen.push(request.clone());
                    seen.iter().filter(|earlier| earlier.path == request.path).count()
                };
                let (status, body) = answer(&request, calls);
                let length = body.len();
                // Commands take a server for a node only if its answers have the declared types.
                let media_type = match request.path.as_str() {
                    "/metrics" => "content-type: text/plain\r\n",
                    path if path.starts_with("/api/") => "content-type: application/json\r\n",
                    _ => "",
                };
                let head =
                    format!("HTTP/1.1 {status} -\r\n{media_type}content-length: {length}\r\nconnection: close\r\n\r\n");
                let _ = (&stream).write_all((head + &body).as_bytes());
            }
        });
        Self { address, requests }
    }

    /// Host and port.
    pub(crate) fn address(&self) -> String {
        self.address.to_string()
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }
}

fn read(stream: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    let first = lines.next()?;
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let header = |wanted: &str| {
        let headers = head.iter().filter_map(|line| line.split_once(": "));
        let found = headers.filter(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.to_owned());
        found.take(1).collect::<String>()
    };
    let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    Some(Request {
        path: first.split(' ').nth(1).unwrap().to_owned(),
        key: header("idempotency-key"),
        authorization: header("authorization"),
        body: serde_json::from_slice(&body).unwrap_or_default(),
    })
}
