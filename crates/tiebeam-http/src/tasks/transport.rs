//! Connects tasks to their hosts, directly or through the proxy that the environment of the node names.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::PROXY_AUTHORIZATION;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{Request, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::dns::GaiResolver;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::TokioIo;
use tiebeam_admin_client::proxy::{ForwardProxy, ProxyVariables};
use tokio::net::TcpStream;
use tower::{Service, ServiceExt as _};

use super::resolver::Resolver;
use crate::client::{client_over, tcp_connector};

type Cause = Box<dyn Error + Send + Sync>;

/// The HTTP client of tasks. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    client: Client<HttpsConnector<Connector>, Full<Bytes>>,
    connector: Connector,
}

impl Transport {
    pub(super) fn new(proxies: ProxyVariables) -> Self {
        let connector = Connector(Arc::new(proxies));
        Self { client: client_over(connector.clone()), connector }
    }

    pub(crate) fn request(&self, mut request: Request<Full<Bytes>>) -> ResponseFuture {
        // Within a tunnel, the header would reach the host instead of the proxy.
        if !is_https(request.uri())
            && let Ok(Some(ForwardProxy { authorization: Some(authorization), .. })) =
                self.connector.proxy(request.uri())
        {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization);
        }
        self.client.request(request)
    }
}

fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

#[derive(Clone, Debug)]
struct Connector(Arc<ProxyVariables>);

impl Connector {
    fn proxy(&self, url: &Uri) -> Result<Option<ForwardProxy>, &'static str> {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let Some(proxy) = self.0.for_host(url.scheme_str().unwrap_or_default(), host) else { return Ok(None) };
        let malformed = "the proxy variable of the node is not of the form http://[USER:PASSWORD@]HOST[:PORT]";
        ForwardProxy::parse(proxy).map(Some).ok_or(malformed)
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = Cause;
    type Future = BoxFuture<'static, Result<Stream, Cause>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Cause>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let proxy = self.proxy(&url);
        Box::pin(async move {
            let Some(ForwardProxy { name, url: proxy, authorization }) = proxy? else {
                return Ok(Stream { tcp: tcp_connector(Resolver).oneshot(url).await?, is_proxy: false });
            };
            // The operator has chosen the proxy, so it may have any address.
            let (tcp, is_proxy) = (tcp_connector(GaiResolver::new()), !is_https(&url));
            let connected: Result<_, Cause> = match authorization {
                _ if is_proxy => tcp.oneshot(proxy).await.map_err(Into::into),
                Some(credentials) => {
                    Tunnel::new(proxy, tcp).with_auth(credentials).oneshot(url).await.map_err(Into::into)
                }
                None => Tunnel::new(proxy, tcp).oneshot(url).await.map_err(Into::into),
            };
            let failed = |error: Cause| format!("through the proxy {name}: {}", tiebeam_world::error_chain(&*error));
            Ok(Stream { tcp: connected.map_err(failed)?, is_proxy })
        })
    }
}

/// A connection that knows whether its requests need whole URLs, as those to a proxy do.
struct Stream {
    tcp: TokioIo<TcpStream>,
    is_proxy: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.tcp.connected().proxy(self.is_proxy)
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
