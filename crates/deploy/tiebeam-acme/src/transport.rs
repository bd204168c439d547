//! Sends the requests of the ACME library with the node's own client, which knows its proxy and its authorities.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::Request;
use http_body_util::{BodyExt as _, Full, Limited};
use instant_acme::{BodyWrapper, BytesResponse, Error};
use tiebeam_http::HttpClient;
use tiebeam_world::lock;

/// The largest answer of an authority. A larger one fails the order. Chains have a few kilobytes.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// The connection to the authority during one order. Clones share it.
#[derive(Clone)]
pub(crate) struct Transport {
    client: HttpClient,
    /// The library's errors lack the header `Retry-After`.
    requested_pause: Arc<Mutex<Option<Duration>>>,
}

impl Transport {
    pub(crate) fn new(client: HttpClient) -> Self {
        Self { client, requested_pause: Arc::default() }
    }

    /// Returns the pause that the last answer has asked for.
    pub(crate) fn requested_pause(&self) -> Option<Duration> {
        *lock(&self.requested_pause)
    }
}

impl instant_acme::HttpClient for Transport {
    fn request(&self, request: Request<BodyWrapper<Bytes>>) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let transport = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let request = Request::from_parts(head, Full::new(body.to_bytes()));

            let response = transport.client.request(request).await.map_err(|error| Error::Other(error.into()))?;
            *lock(&transport.requested_pause) = tiebeam_http::retry_after(&response);
            Ok(response.map(|body| Limited::new(body, ANSWER_BYTES_MAX)).into())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use instant_acme::HttpClient as _;

    use super::*;

    #[tokio::test]
    async fn pause_of_a_rate_limit_is_remembered() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let authority = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            stream.write_all(b"HTTP/1.1 429 Slow\r\nretry-after: 3600\r\ncontent-length: 0\r\n\r\n").unwrap();
        });

        let transport = Transport::new(HttpClient::for_local_instance(Duration::from_secs(1)));
        transport.request(Request::get(url).body(BodyWrapper::default()).unwrap()).await.unwrap();
        authority.join().unwrap();
        assert_eq!(transport.requested_pause(), Some(Duration::from_hours(1)));
    }
}
