use std::fmt;
use std::path::PathBuf;

use http::HeaderValue;
use rustls::pki_types::ServerName;
use tiebeam_http::{ForwardProxy, HttpClient, Trust};

use crate::address::{NodeAddress, ParseAddressError};
use crate::client::Client;
use crate::http_transport::HttpTransport;

/// The options of a [`Client`] that uses HTTP or HTTPS.
#[derive(Clone)]
#[must_use]
pub struct ClientBuilder {
    node: NodeAddress,
    token: Option<String>,
    allows_token_without_tls: bool,
    ca_file: Option<PathBuf>,
    tls_server_name: Option<String>,
    proxy: Option<String>,
}

/// Shows neither the token nor the proxy, which may have a password.
impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("node", &self.node)
            .field("ca_file", &self.ca_file)
            .finish_non_exhaustive()
    }
}

/// The options of a client can't be used. No error shows the token.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The token can't be one that `tiebeam access token` printed.
    #[error("token is empty, or has blanks or characters outside ASCII")]
    Token,
    /// Others could read the token on its way.
    #[error("token would be sent to {node} without encryption")]
    TokenWithoutTls {
        /// The node's address.
        node: String,
    },
    /// A CA file or a server name is given for an address without TLS.
    #[error("options for TLS are given, but address {node} doesn't begin with https://")]
    OptionsWithoutTls {
        /// The node's address.
        node: String,
    },
    /// The CA file can't be read, or has no valid certificate.
    #[error("CA file {} can't be used", path.display())]
    CaFile {
        /// The path of the file, as it was given.
        path: PathBuf,
        /// Why no certificate authority could be read from the file.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The server name is neither a DNS name nor an IP address.
    #[error("TLS server name is {name:?}, expected a DNS name or an IP address")]
    ServerName {
        /// The text that is neither a host name nor an IP address.
        name: String,
    },
    /// The address of the proxy is invalid.
    #[error("proxy is not of the form http://[USER:PASSWORD@]HOST[:PORT]")]
    Proxy,
    /// The variable that [`Client::from_env`] reads has no address.
    #[error("TIEBEAM_NODE is not the address of a node")]
    NodeVariable(#[source] ParseAddressError),
}

impl Client {
    /// Begins a client of the node at this HTTP address. It connects with its first request.
    pub const fn builder(node: NodeAddress) -> ClientBuilder {
        ClientBuilder {
            node,
            token: None,
            allows_token_without_tls: false,
            ca_file: None,
            tls_server_name: None,
            proxy: None,
        }
    }
}

impl ClientBuilder {
    /// Signs in with a token of `tiebeam access token`. Programs on the node's machine need none.
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// Allows sending the token unencrypted to another machine, for networks that encrypt all traffic themselves.
    pub fn allow_token_without_tls(self) -> Self {
        Self { allows_token_without_tls: true, ..self }
    }

    /// Trusts the certificate authorities in this PEM file, beside those of the system. It may hold the node's
    /// self-signed certificate.
    pub fn ca_file(self, path: impl Into<PathBuf>) -> Self {
        Self { ca_file: Some(path.into()), ..self }
    }

    /// Expects this name in the node's certificate, instead of the host of its address. A node's own certificate has
    /// only the name `<name>.<id>.<role>.<cluster>.tiebeam`.
    pub fn tls_server_name(self, name: impl Into<String>) -> Self {
        Self { tls_server_name: Some(name.into()), ..self }
    }

    /// Connects through the HTTP proxy at this URL, with `CONNECT`. By default the client uses no proxy.
    pub fn proxy(self, url: impl Into<String>) -> Self {
        Self { proxy: Some(url.into()), ..self }
    }

    /// Creates the client. For an `https://` address, this reads the certificate authorities.
    ///
    /// # Errors
    /// Returns [`BuildError`] for the first option that can't be used.
    pub fn build(self) -> Result<Client, BuildError> {
        let Self { node, token, allows_token_without_tls, ca_file, tls_server_name, proxy } = self;
        let authorization = token.as_deref().map(bearer).transpose()?;
        let stays_private = node.is_https() || node.is_loopback() && proxy.is_none();
        if authorization.is_some() && !stays_private && !allows_token_without_tls {
            return Err(BuildError::TokenWithoutTls { node: node.to_string() });
        }

        let mut trust = Trust::nobody();
        if node.is_https() {
            trust.add_system();
        } else if ca_file.is_some() || tls_server_name.is_some() {
            return Err(BuildError::OptionsWithoutTls { node: node.to_string() });
        }
        if let Some(path) = ca_file {
            trust.add_file(&path).map_err(|error| BuildError::CaFile { path, source: error.into() })?;
        }

        let mut options = HttpClient::builder().trust(trust);
        if let Some(name) = tls_server_name {
            let parsed = ServerName::try_from(name.clone()).map_err(|_| BuildError::ServerName { name })?;
            options = options.server_name(parsed);
        }

        let proxy = proxy.map(|url| ForwardProxy::parse(&url).ok_or(BuildError::Proxy)).transpose()?;
        Ok(Client::with_transport(&node.to_string(), HttpTransport::new(node, options, proxy, authorization)))
    }
}

fn bearer(token: &str) -> Result<HeaderValue, BuildError> {
    let token = token.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(BuildError::Token);
    }
    let mut header = HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| BuildError::Token)?;
    header.set_sensitive(true);
    Ok(header)
}
