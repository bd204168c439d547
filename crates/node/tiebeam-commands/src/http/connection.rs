//! How the commands of this process reach their node and sign in.

use std::fmt;
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::{Context as _, Result, anyhow};
use tiebeam_admin_client::{BuildError, Client, NodeAddress};
use tiebeam_api::rights::INSTANCE_TOKEN_PREFIX;

use super::forward_proxy;

/// The options may stand anywhere on the command line, so they are set for the process and no command has to handle them.
pub(super) static CONNECTION: OnceLock<Connection> = OnceLock::new();

/// The addresses of the context in use, which take the place of `--node`.
static CONTEXT_ADDRESSES: OnceLock<Vec<NodeAddress>> = OnceLock::new();

/// The port at which nodes serve HTTP by default.
const HTTP_PORT: u16 = 4000;

/// How commands reach their node.
#[derive(Debug)]
pub enum Connection {
    /// By the HTTP address that `--node` names.
    Http(HttpOptions),
    /// By this client, which has an administrator's certificate.
    Remote(Client),
}

/// Sets the connection of all commands. Called at most once, before the command runs.
pub fn use_connection(connection: Connection) {
    CONNECTION.get_or_init(|| connection);
}

/// Makes all commands ask one of these nodes. Called at most once, before the command runs.
pub fn use_addresses(nodes: Vec<NodeAddress>) {
    CONTEXT_ADDRESSES.get_or_init(|| nodes);
}

/// The options of a connection over HTTP.
#[derive(Default)]
pub struct HttpOptions {
    /// The token with which the user signs in.
    pub token: Option<String>,
    /// Whether the token may be sent unencrypted to another machine.
    pub allows_token_without_tls: bool,
    /// A file of certificate authorities to trust.
    pub ca_file: Option<PathBuf>,
    /// The name that the node's certificate must have, instead of the host of its address.
    pub tls_server_name: Option<String>,
}

/// Doesn't show the token.
impl fmt::Debug for HttpOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpOptions").field("ca_file", &self.ca_file).finish_non_exhaustive()
    }
}

impl HttpOptions {
    /// Returns whether the token is that of an instance of a deployment.
    #[must_use]
    pub fn has_instance_token(&self) -> bool {
        self.token.as_ref().is_some_and(|token| token.starts_with(INSTANCE_TOKEN_PREFIX))
    }

    /// Returns a client of the context's nodes or else of `node`, and whether it uses a proxy of the environment.
    pub(super) fn client(&self, node: NodeAddress) -> Result<(Client, bool)> {
        let nodes = CONTEXT_ADDRESSES.get().cloned().unwrap_or_else(|| vec![node]);
        let mut clients = nodes.into_iter().flat_map(candidates).map(|node| self.single_client(node));
        let (first, uses_proxy) = clients.next().context("the context has no address")??;
        let others = clients.map(|result| result.map(|(client, _)| client)).collect::<Result<_>>()?;
        Ok((first.with_fallbacks(others), uses_proxy))
    }

    /// Returns a client of exactly this address, and whether it uses a proxy of the environment.
    pub(crate) fn single_client(&self, node: NodeAddress) -> Result<(Client, bool)> {
        // Without TLS, the token of an instance is meant to stay on its machine.
        let is_own_node = self.has_instance_token() && !node.is_https();
        let proxy = forward_proxy::of_environment(&node).filter(|_| !is_own_node);

        let mut builder = Client::builder(node);
        if let Some(proxy) = &proxy {
            builder = builder.proxy(proxy);
        }
        if let Some(token) = &self.token {
            builder = builder.token(token);
        }
        if self.allows_token_without_tls {
            builder = builder.allow_token_without_tls();
        }
        if let Some(path) = &self.ca_file {
            builder = builder.ca_file(path);
        }
        if let Some(name) = &self.tls_server_name {
            builder = builder.tls_server_name(name);
        }

        let client = builder.build().map_err(|error| match error {
            BuildError::TokenWithoutTls { .. } => {
                anyhow!("{error}; hint: use an https:// address, or --token-without-tls in a network that you trust")
            }
            BuildError::Proxy => anyhow!("{error}; hint: correct http_proxy, https_proxy or all_proxy"),
            _ => error.into(),
        })?;
        Ok((client, proxy.is_some()))
    }
}

/// Returns the addresses that `node` can mean. A host alone means port 80 first, where a reverse proxy may serve a node.
fn candidates(node: NodeAddress) -> impl Iterator<Item = NodeAddress> {
    let with_port = node.bare_host_with_port(HTTP_PORT);
    std::iter::once(node).chain(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_alone_is_also_tried_at_the_default_port() {
        let ports = |text: &str| candidates(text.parse().unwrap()).map(|node| node.port()).collect::<Vec<_>>();
        assert_eq!(ports("localhost"), [80, 4000]);
        assert_eq!(ports("localhost:80"), [80]);
        assert_eq!(ports("ops.example/tiebeam"), [80]);
        assert_eq!(ports("https://ops.example"), [443]);
    }
}
