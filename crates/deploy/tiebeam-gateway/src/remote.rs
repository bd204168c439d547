//! Both ends of a proxied request or a TCP connection whose instance is on another node.
//!
//! ```text
//! entry node                         node of the instance
//!     | -- Open ------------------------------> |   with the body, if that is short
//!     | <--------------------------- Continue - |   only for a longer body, or for TCP
//!     | -- Data .. Trailers, End -------------> |
//!     | <-------- Head, Data .. Trailers, End - |   or Failed
//!     | -- Close -----------------------------> |
//! ```
//!
//! The receiver of a body sends `Credit` together with `Open` or `Continue`, so that the sender needn't wait for it.
//!
//! The call counts as running until `Close`. So a node that has drained its instances has no answer left to deliver.

use axum::body::Body;
use http::StatusCode;
use hyper::body::Body as _;
use tiebeam_net::Trust;

use crate::byte_stream::ByteStream;
use crate::endpoint::{Endpoints, Name};
use crate::exchange::{Answer, Content, ProxyRequest};
use crate::message::Failure;
use crate::meter::RunningCall;
use crate::subscription::may_stay_open;
use crate::tunnel::{HeaderBlock, Message, Open, RequestHead, Tunnel, TunnelBody, send_body};
use crate::upload::Upload;

pub(crate) fn encode_head(request: &ProxyRequest) -> RequestHead {
    RequestHead {
        method: request.method.as_str().to_owned(),
        target: request.target.as_str().to_owned(),
        headers: HeaderBlock::new(&request.headers),
        body: request.body.whole().cloned(),
    }
}

/// Waits for the head of the answer, and sends `body` once the other node asks for it.
pub(crate) async fn receive_answer(tunnel: Tunnel, body: &Upload) -> Result<Answer, Failure> {
    let mut message = tunnel.receive().await?;
    let mut upload = None;
    if message == Message::Continue {
        let sender = tunnel.clone();
        let body = Body::new(body.begin());
        let send = async move {
            // The reader of the answer gets the same error.
            let _ = send_body(&sender, body, None).await;
        };
        upload = Some(tiebeam_world::shards::spawn_here("gateway.upload", Box::pin(send)).into_guard());
        message = tunnel.receive().await?;
    }

    let Message::Head { status, headers, has_body } = message else { return Err(message.into_failure()) };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    let content = if status == StatusCode::SWITCHING_PROTOCOLS {
        Content::Upgraded(ByteStream::Tunnel(tunnel))
    } else if has_body {
        Content::Body(Body::new(TunnelBody::new(tunnel, upload)))
    } else {
        Content::Body(Body::empty())
    };
    Ok(Answer::new(status, headers.parse()?, content))
}

/// Waits until the instance has taken a TCP connection. The client has sent nothing yet, so another instance may get
/// it.
pub(crate) async fn receive_connection(tunnel: Tunnel) -> Result<ByteStream, Failure> {
    match tunnel.receive().await {
        Ok(Message::Continue) => Ok(ByteStream::Tunnel(tunnel)),
        Ok(other) => Err(other.into_failure()),
        Err(error) => Err(Failure::Unreachable(error.to_string())),
    }
}

/// Serves a tunnel that another node has opened. That node applies the timeouts.
pub(crate) async fn serve(endpoints: Endpoints, tunnel: Tunnel, open: Open, trust: Trust) {
    let name = (open.service, open.instance);
    let permitted = match (trust, &open.request) {
        (Trust::Full, _) => Ok(()),
        (_, Some(_)) => endpoints.check_exposed(&name, |exposure| exposure.takes_requests),
        (_, None) => endpoints.check_exposed(&name, |exposure| exposure.takes_connections),
    };

    let served = match (permitted, open.request) {
        (Err(refusal), _) => Err(refusal),
        (Ok(()), Some(head)) => serve_request(&endpoints, &tunnel, &name, head).await,
        (Ok(()), None) => serve_connection(&endpoints, &tunnel, &name).await,
    };
    if let Err(failure) = served {
        // The tunnel itself may be what has failed.
        let _ = tunnel.send(Message::Failed(failure)).await;
    }
    tunnel.close();
}

async fn serve_request(endpoints: &Endpoints, tunnel: &Tunnel, name: &Name, head: RequestHead) -> Result<(), Failure> {
    let request = decode_head(head, tunnel)?;
    let ask_for_body = || {
        if request.body.whole().is_none() {
            if !may_stay_open(&request.headers) {
                tunnel.expect_body();
            }
            // If the connection is lost, the body fails.
            let _ = tunnel.send_continue();
        }
    };

    let Answer { status, headers, content, running } = tokio::select! {
        biased;
        error = tunnel.closed() => return Err(error.into()),
        answer = Box::pin(endpoints.exchange(name, &request, &ask_for_body)) => answer?,
    };

    let has_body = matches!(&content, Content::Body(body) if !body.is_end_stream());
    let head = Message::Head { status: status.as_u16(), headers: HeaderBlock::new(&headers), has_body };
    // The headers refer to whole read buffers, which an open stream shouldn't keep.
    drop((request, headers));
    tunnel.send(head).await?;

    match content {
        Content::Upgraded(instance) => relay(tunnel, instance, running.as_ref()).await?,
        Content::Body(body) if has_body => tokio::select! {
            biased;
            sent = send_body(tunnel, body, running.as_ref()) => sent?,
            _ = tunnel.closed() => {}
        },
        Content::Body(body) => drop(body),
    }

    tunnel.closed().await;
    Ok(())
}

async fn serve_connection(endpoints: &Endpoints, tunnel: &Tunnel, name: &Name) -> Result<(), Failure> {
    let (instance, running) = endpoints.connect(name).await?;
    tunnel.send_continue()?;
    relay(tunnel, instance, Some(&running)).await?;
    tunnel.closed().await;
    Ok(())
}

async fn relay(tunnel: &Tunnel, instance: ByteStream, running: Option<&RunningCall>) -> Result<(), Failure> {
    let client = ByteStream::Tunnel(tunnel.clone());
    Box::pin(client.relay(&instance, running, None)).await.map_err(|error| Failure::Lost(error.to_string()))
}

fn decode_head(head: RequestHead, tunnel: &Tunnel) -> Result<ProxyRequest, Failure> {
    let body = match head.body {
        Some(whole) => Upload::Whole(whole),
        None => Upload::stream(Body::new(TunnelBody::new(tunnel.clone(), None))),
    };
    ProxyRequest::parse(&head.method, head.target, head.headers.parse()?, body)
}
