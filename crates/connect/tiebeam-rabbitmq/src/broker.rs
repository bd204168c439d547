//! The address of a broker, and the credentials for it.

use std::fmt;
use std::time::Duration;

use lapin::uri::{AMQPScheme, AMQPUri, AMQPUserInfo};
use tiebeam_bridge::InvalidBridge;

use crate::tls::Tls;

/// How long the broker may take to answer, unless another limit is set. Then the operation fails.
const TIMEOUT: Duration = Duration::from_secs(30);

/// How to connect to a virtual host of RabbitMQ.
#[derive(Clone)]
pub struct Broker {
    pub(crate) uri: AMQPUri,
    pub(crate) login: Option<AMQPUserInfo>,
    pub(crate) tls: Tls,
    pub(crate) timeout: Duration,
}

impl Broker {
    /// Takes a URL such as `amqp://mq.example` or `amqps://mq.example:5671/shop`, whose path is the virtual host.
    ///
    /// Without a [login](Self::with_login), the user is that of the [client's certificate](Self::with_certificate), or
    /// else `guest`.
    ///
    /// # Errors
    /// If it is no such URL, or has credentials or a query. The error doesn't quote the URL.
    pub fn new(url: &str) -> Result<Self, InvalidBridge> {
        if url.contains('@') {
            return Err(InvalidBridge("URL has credentials; hint: set the user and the password separately".into()));
        }
        if url.contains('?') {
            return Err(InvalidBridge("URL has a query, which would have no effect".into()));
        }

        let invalid = |reason| InvalidBridge(format!("expected amqp[s]://HOST[:PORT][/VHOST]: {reason}"));
        let mut uri: AMQPUri = url.parse().map_err(invalid)?;
        // By the specification a trailing slash names the empty virtual host, which nobody means.
        if uri.vhost.is_empty() {
            uri.vhost.push('/');
        }
        Ok(Self { uri, login: None, tls: Tls::default(), timeout: TIMEOUT })
    }

    /// Logs in with a name and a password.
    #[must_use]
    pub fn with_login(self, user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { login: Some(AMQPUserInfo { username: user.into(), password: password.into() }), ..self }
    }

    /// Trusts only the authorities in this PEM text, instead of those of the system. Needs `amqps`.
    #[must_use]
    pub fn with_ca(mut self, pem: impl Into<String>) -> Self {
        self.tls.ca = Some(pem.into());
        self
    }

    /// Presents a client's certificate chain and its key, both as PEM text. Needs `amqps`.
    #[must_use]
    pub fn with_certificate(mut self, chain: impl Into<String>, key: impl Into<String>) -> Self {
        self.tls.identity = Some((chain.into(), key.into()));
        self
    }

    /// Sets how long the broker may take to answer, or stay silent. The default is 30 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns the name of the user, unless the broker takes it from a certificate.
    pub(crate) fn user(&self) -> Option<&str> {
        let guest = self.tls.identity.is_none().then_some(&self.uri.authority.userinfo);
        self.login.as_ref().or(guest).map(|login| login.username.as_str())
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.uri.scheme == AMQPScheme::AMQPS
    }
}

/// Writes the host, the port, and the virtual host unless it is the default one.
impl fmt::Display for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AMQPUri { authority, vhost, .. } = &self.uri;
        if authority.host.contains(':') {
            write!(f, "[{}]:{}", authority.host, authority.port)?
        } else {
            write!(f, "{}:{}", authority.host, authority.port)?
        }
        if vhost == "/" { Ok(()) } else { write!(f, "/{vhost}") }
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Broker({self})")
    }
}
