//! The HTTP client and its builder.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::PROXY_AUTHORIZATION;
use hyper::{Request, Uri};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::pki_types::ServerName;

use crate::connector::{Connector, Proxies};
use crate::proxy::{ForwardProxy, ProxyVariables};
use crate::resolver::Resolver;
use crate::trust::Trust;

/// How long an unused connection is kept by default.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// A client for `http://` and `https://` that reuses its connections. Cheap to clone.
#[derive(Clone, Debug)]
pub struct HttpClient {
    pool: Arc<Client<HttpsConnector<Connector>, Full<Bytes>>>,
    proxies: Arc<Proxies>,
}

/// The options of an [`HttpClient`].
#[derive(Debug)]
#[must_use]
pub struct HttpClientBuilder {
    proxies: Proxies,
    resolver: Resolver,
    trust: Option<Trust>,
    server_name: Option<ServerName<'static>>,
    idle_timeout: Duration,
}

impl HttpClient {
    /// Begins a client. By default it uses the proxy variables of this process and the authorities of this machine.
    pub fn builder() -> HttpClientBuilder {
        HttpClientBuilder {
            proxies: Proxies::Variables(ProxyVariables::from_environment()),
            resolver: Resolver::AllAddresses,
            trust: None,
            server_name: None,
            idle_timeout: IDLE_TIMEOUT,
        }
    }

    /// Creates a client with the default options. Blocks while it reads the machine's certificate authorities.
    #[must_use]
    pub fn from_environment() -> Self {
        Self::builder().build()
    }

    /// Creates a client for plain HTTP to a program or a container of this node. It uses no proxy, whatever address the
    /// instance has, and reads no file.
    #[must_use]
    pub fn for_local_instance(idle_timeout: Duration) -> Self {
        Self::builder().direct().trust(Trust::nobody()).idle_timeout(idle_timeout).build()
    }

    /// Sends a request. The caller limits how long it may take.
    pub fn request(&self, mut request: Request<Full<Bytes>>) -> ResponseFuture {
        if let Some(authorization) = self.proxies.request_authorization(request.uri()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization);
        }
        self.pool.request(request)
    }

    /// Sends a `GET` request without further headers.
    pub fn get(&self, url: Uri) -> ResponseFuture {
        let mut request = Request::new(Full::new(Bytes::new()));
        *request.uri_mut() = url;
        self.request(request)
    }
}

impl HttpClientBuilder {
    /// Chooses the proxy of each request by these variables.
    pub fn proxies(self, variables: ProxyVariables) -> Self {
        Self { proxies: Proxies::Variables(variables), ..self }
    }

    /// Uses no proxy.
    pub fn direct(self) -> Self {
        self.proxies(ProxyVariables::default())
    }

    /// Opens every connection with `CONNECT` at this proxy, also for plain HTTP and for loopback.
    pub fn tunnel(self, proxy: ForwardProxy) -> Self {
        Self { proxies: Proxies::Tunnel(proxy), ..self }
    }

    /// Trusts these authorities instead of the machine's.
    pub fn trust(self, trust: Trust) -> Self {
        Self { trust: Some(trust), ..self }
    }

    /// Expects this name in the certificates of servers, instead of the host of the URL.
    pub fn server_name(self, name: ServerName<'static>) -> Self {
        Self { server_name: Some(name), ..self }
    }

    /// Closes a connection that wasn't used for this long. The default is 90 s.
    pub fn idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { idle_timeout, ..self }
    }

    pub(crate) fn resolver(self, resolver: Resolver) -> Self {
        Self { resolver, ..self }
    }

    /// Creates the client. Without [`trust`](Self::trust), this blocks while it reads the machine's authorities.
    #[must_use]
    pub fn build(self) -> HttpClient {
        let trust = self.trust.unwrap_or_else(Trust::system_only);
        let mut tls = HttpsConnectorBuilder::new().with_tls_config(trust.into_config()).https_or_http();
        if let Some(name) = self.server_name {
            tls = tls.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let proxies = Arc::new(self.proxies);
        let connector = Connector { proxies: Arc::clone(&proxies), resolver: self.resolver };
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(self.idle_timeout)
            .build(tls.enable_http1().wrap_connector(connector));
        HttpClient { pool: Arc::new(pool), proxies }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Read, Write};
    use std::net::TcpListener;

    use rustls::pki_types::PrivatePkcs8KeyDer;
    use rustls::{ServerConfig, ServerConnection, StreamOwned};

    use super::*;

    /// Answers one request, and returns its head.
    fn answer(stream: impl Read + Write) -> String {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).unwrap() > 2 {}
        stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
        stream.get_mut().flush().unwrap();
        head
    }

    fn behind_proxy(url: &str) -> HttpClientBuilder {
        HttpClient::builder().proxies(ProxyVariables::new(|name| (name == "https_proxy").then(|| url.to_owned())))
    }

    #[tokio::test]
    async fn tls_passes_through_the_proxy_which_alone_gets_its_password() {
        let issued = rcgen::generate_simple_self_signed(["shop.invalid".to_owned()]).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), issued.cert.pem()).unwrap();
        let mut trust = Trust::nobody();
        trust.add_file(file.path()).unwrap();
        let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
        let config = ServerConfig::builder_with_provider(crate::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![issued.cert.der().clone()], key.into())
            .unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://ada:a%20b@{}", listener.local_addr().unwrap());
        let proxy = std::thread::spawn(move || {
            let stream = listener.accept().unwrap().0;
            let connect = answer(&stream);
            let session = ServerConnection::new(Arc::new(config)).unwrap();
            [connect, answer(StreamOwned::new(session, stream))]
        });
        let client = behind_proxy(&url).trust(trust).build();
        assert_eq!(client.get(Uri::from_static("https://shop.invalid/pay")).await.unwrap().status(), 200);
        let [connect, request] = proxy.join().unwrap();
        assert!(
            connect.starts_with("CONNECT shop.invalid:443 ") && connect.contains("Basic YWRhOmEgYg=="),
            "{connect}"
        );
        assert_eq!(request, "GET /pay HTTP/1.1\r\nhost: shop.invalid\r\n\r\n");
    }

    #[tokio::test]
    async fn proxy_of_another_kind_is_not_bypassed_and_its_password_is_not_shown() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("socks5://ada:sesame@{}", listener.local_addr().unwrap());
        let client = behind_proxy(&url).trust(Trust::nobody()).build();
        let error = client.get(Uri::from_static("https://shop.invalid/")).await.unwrap_err();
        let shown = format!("{} {client:?}", tiebeam_world::error_chain(&error));
        assert!(shown.contains("is not of the form http://") && !shown.contains("sesame"), "{shown}");
    }
}
