//! HTTP/2 connections without TLS to an instance.

use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use http::header::HOST;
use http::uri::{Authority, Scheme};
use http::{Request, Uri};
use http_body_util::BodyExt as _;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tiebeam_world::error_chain;
use tiebeam_world::shards::spawn_here;
use tokio::sync::Mutex;

use super::socket::connect;
use crate::exchange::{Answer, Content, OnConnected};
use crate::http2_body::Http2Body;
use crate::message::Failure;
use crate::upload::Upload;

/// The maximum number of requests on one connection; further ones open another. Servers should permit at least so many
/// (RFC 9113, section 6.5.2).
const STREAMS_MAX: u32 = 100;

/// The window of one answer. That of a connection holds all of them, so that stalled clients don't stop the others.
const WINDOW_BYTES: u32 = 256 * 1024;

/// The connections of one thread to an instance. Each running request holds a reference to its own.
#[derive(Default)]
pub(super) struct Http2Pool(Mutex<Vec<Arc<SendRequest<Upload>>>>);

impl Http2Pool {
    /// Sends a request, and waits for the head of its answer.
    pub(super) async fn send(
        &self,
        address: SocketAddr,
        mut request: Request<Upload>,
        on_connected: OnConnected<'_>,
    ) -> Result<Answer, Failure> {
        move_host_to_uri(&mut request).ok_or_else(|| Failure::Invalid("its header Host is invalid".to_owned()))?;
        let connection = self.connection(address).await?;
        on_connected();

        let mut sender = SendRequest::clone(&connection);
        let mut error = match sender.try_send_request(request.map(|body| body.begin())).await {
            Ok(response) => {
                let (head, body) = response.into_parts();
                let body = Http2Body(Body::new(body)).map_err(move |error| {
                    let _held_by_the_body = &connection;
                    error
                });
                return Ok(Answer::new(head.status, head.headers, Content::Body(Body::new(body))));
            }
            Err(error) => error,
        };

        // The server may be closing the connection. Requests that run on it continue.
        self.0.lock().await.retain(|other| !Arc::ptr_eq(other, &connection));
        let was_sent = error.take_message().is_none();
        let error = error.into_error();
        let reason = format!("its stream ended: {}", error_chain(&error));
        Err(if was_sent && !is_refusal(&error) { Failure::Lost(reason) } else { Failure::Busy(reason) })
    }

    async fn connection(&self, address: SocketAddr) -> Result<Arc<SendRequest<Upload>>, Failure> {
        let mut connections = self.0.lock().await;
        connections.retain(|connection| !connection.is_closed());
        if let Some(free) = connections.iter().find(|connection| Arc::strong_count(connection) <= STREAMS_MAX as usize)
        {
            return Ok(Arc::clone(free));
        }
        let mut builder = Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(WINDOW_BYTES).initial_connection_window_size(STREAMS_MAX * WINDOW_BYTES);
        let socket = TokioIo::new(connect(address).await?);
        let (sender, driver) = builder.handshake::<_, Upload>(socket).await.map_err(|error| {
            Failure::Unreachable(format!("{address} can't be connected with HTTP/2: {}", error_chain(&error)))
        })?;
        drop(spawn_here("gateway.http2", Box::pin(driver)));
        let connection = Arc::new(sender);
        connections.push(Arc::clone(&connection));
        Ok(connection)
    }
}

fn move_host_to_uri(request: &mut Request<Upload>) -> Option<()> {
    let host = request.headers_mut().remove(HOST)?;
    let mut parts = request.uri().clone().into_parts();
    parts.scheme = Some(Scheme::HTTP);
    parts.authority = Some(Authority::try_from(host.as_bytes()).ok()?);
    *request.uri_mut() = Uri::from_parts(parts).ok()?;
    Some(())
}

/// Returns whether the server says that it hasn't handled the request (RFC 9113, section 8.7).
fn is_refusal(error: &hyper::Error) -> bool {
    let Some(error) = error.source().and_then(|source| source.downcast_ref::<h2::Error>()) else { return false };
    let refusal = if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
    error.is_remote() && error.reason() == Some(refusal)
}
