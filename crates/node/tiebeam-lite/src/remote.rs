//! The options that say how a command reaches its node: with a token over HTTP, or with an administrator's certificate
//! over the node-to-node port.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use tiebeam_commands::global::GlobalArgs;
use tiebeam_commands::http::{self, Connection, HttpOptions, NotReachable};
use tiebeam_commands::{address, context};
use tiebeam_node::cluster::NODE_PORT;
use tiebeam_node::input::{self, HostPort};
use tiebeam_node::{AdminClient, AdminConnector, Cookie, Credentials};

const DEFAULT_IDENTITY: &str = "ca/admin.pem";

/// How the tokens of `tiebeam node join` and `start` begin. These commands read `TIEBEAM_TOKEN` too.
const JOIN_TOKEN_PREFIXES: [&str; 2] = ["tiebeam1-", "tiebeam2-"];

/// The values of the options, wherever they stand on the command line.
pub(crate) struct ConnectionArgs {
    context: Option<String>,
    /// Whether `--node` names the node to ask.
    has_address: bool,
    to: Option<HostPort>,
    identity: Option<PathBuf>,
    http: HttpOptions,
}

impl ConnectionArgs {
    /// Adds the options to the root and to each command that asks a node.
    ///
    /// They can't be global options of clap, because some commands have another option of the same name, which stays.
    pub(crate) fn add_to(root: Command) -> Command {
        add_options(root.mut_subcommands(add_where_node_is_named))
    }

    /// Reads the options. The last of several values counts.
    pub(crate) fn read(matches: &ArgMatches) -> Self {
        let http = HttpOptions {
            token: value(matches, "connection-token"),
            allows_token_without_tls: levels(matches)
                .any(|level| matches!(level.try_get_one("connection-token-without-tls"), Ok(Some(true)))),
            ca_file: value(matches, "connection-ca"),
            tls_server_name: value(matches, "connection-tls-server-name"),
        };
        Self {
            context: value(matches, "connection-context"),
            has_address: GlobalArgs::has_address(matches),
            to: value(matches, "connection-to"),
            identity: value(matches, "connection-identity"),
            http,
        }
    }

    /// Returns why the options would have no effect.
    pub(crate) fn conflict(&self, asks_node: bool) -> Option<String> {
        let for_http = self.option_for_http();
        if !asks_node {
            let to = self.to.as_ref().map(|_| "to");
            let context = self.context.as_ref().map(|_| "context");
            let name = to.or(for_http).or(context)?;
            return Some(format!("--{name} is for commands that ask a running node, and this one doesn't"));
        }
        let name = for_http.filter(|_| self.to.is_some())?;
        Some(format!("--{name} can't be used with --to, which signs in with a certificate"))
    }

    /// Returns the name of a given option that only a connection over HTTP has.
    fn option_for_http(&self) -> Option<&'static str> {
        let HttpOptions { token, allows_token_without_tls, ca_file, tls_server_name } = &self.http;
        let for_http = [
            ("token", token.is_some()),
            ("token-without-tls", *allows_token_without_tls),
            ("ca", ca_file.is_some()),
            ("tls-server-name", tls_server_name.is_some()),
        ];
        for_http.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }

    /// Selects the current context, unless the command line names a cluster. So the credentials of a context reach
    /// another address only together with `--context`.
    pub(crate) fn or_current_context(mut self) -> Result<Self> {
        if self.context.is_none() && !self.has_address && self.to.is_none() {
            self.context = context::current()?;
        }
        Ok(self)
    }

    /// Makes all commands use this connection.
    pub(crate) fn apply(self) -> Result<()> {
        let needs_http = self.has_address || self.option_for_http().is_some();
        let Self { context, has_address, to, mut identity, mut http } = self;
        let mut to = Vec::from_iter(to);

        let is_node_of_environment = context.is_none() && !has_address;
        if let Some(name) = context {
            let context = context::named(&name)?;
            if let Some(certificate) = context.identity() {
                ensure!(!needs_http, "context {name} signs in with a certificate, so it takes no option for HTTP");
                identity = identity.or_else(|| Some(certificate.to_owned()));
                if to.is_empty() {
                    to = context.quic_addresses()?;
                }
                ensure!(!to.is_empty(), "context {name} has no address");
            } else {
                ensure!(to.is_empty(), "context {name} has no certificate for --to; hint: name a node with --node");
                // The variable may hold another cluster's token, which this context's permission doesn't cover.
                let is_allowed = http.allows_token_without_tls;
                http = context.complete(http);
                if http.token.is_none() {
                    http.allows_token_without_tls = is_allowed;
                }
                if !has_address {
                    http::use_addresses(context.http_addresses()?);
                }
            }
        }

        if http.token.is_none() {
            http.token = token_of_environment();
            // The node that has made the token of an instance has also set the address, which is on the same machine.
            http.allows_token_without_tls |= is_node_of_environment && http.has_instance_token();
        }

        http::use_connection(if to.is_empty() {
            Connection::Http(http)
        } else {
            remote(&to, identity.as_deref().unwrap_or_else(|| Path::new(DEFAULT_IDENTITY)))?
        });
        Ok(())
    }
}

fn options() -> [Arg; 7] {
    let option = |id: &'static str| Arg::new(id).long(id.trim_start_matches("connection-")).help_heading("Connection");
    [
        option("connection-context")
            .value_name("NAME")
            .help("Use the addresses and credentials of this context. Default: TIEBEAM_CONTEXT, then the current one"),
        option("connection-token").value_name("TOKEN").help(
            "Sign in with this token of tiebeam access token. Default: TIEBEAM_TOKEN, which other users can't see",
        ),
        option("connection-token-without-tls")
            .action(ArgAction::SetTrue)
            .help("Allow sending the token unencrypted to another machine"),
        option("connection-ca")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("For an https:// address, trust the certificate authorities in this file beside those of the system"),
        option("connection-tls-server-name")
            .value_name("NAME")
            .help("For an https:// address, expect this name in the node's certificate instead of the address's host"),
        option("connection-to").value_name("ADDRESS").value_parser(address::with_port(NODE_PORT)).help(
            "Ask this node from any machine, with an administrator's certificate: ADDRESS:PORT or NAME:PORT, where it \
             listens for other nodes; without a port 4400. Takes the place of --node",
        ),
        option("connection-identity").value_name("FILE").value_parser(value_parser!(PathBuf)).help(
            "The administrator's certificate for --to. Its key and ca.pem are in the same directory; so is the file \
             cookie, unless TIEBEAM_CLUSTER_COOKIE has the cluster's cookie. Default: ca/admin.pem",
        ),
    ]
}

fn add_where_node_is_named(command: Command) -> Command {
    let names_node = command.get_arguments().any(|arg| arg.get_id() == "node" && arg.is_global_set());
    if names_node { add_at_and_below(command) } else { command.mut_subcommands(add_where_node_is_named) }
}

fn add_at_and_below(command: Command) -> Command {
    add_options(command.mut_subcommands(add_at_and_below))
}

fn add_options(command: Command) -> Command {
    let is_free = |new: &Arg| command.get_arguments().all(|old| old.get_long() != new.get_long());
    let free: Vec<Arg> = options().into_iter().filter(is_free).collect();
    command.args(free)
}

/// Returns the matches of the root, of its command, and so on.
fn levels(root: &ArgMatches) -> impl Iterator<Item = &ArgMatches> {
    std::iter::successors(Some(root), |matches| Some(matches.subcommand()?.1))
}

fn value<T: Clone + Send + Sync + 'static>(root: &ArgMatches, id: &str) -> Option<T> {
    levels(root).filter_map(|matches| matches.try_get_one(id).ok()?).last().cloned()
}

fn token_of_environment() -> Option<String> {
    let token = input::value(&std::env::var("TIEBEAM_TOKEN").ok()?).to_owned();
    let is_for_joining = JOIN_TOKEN_PREFIXES.iter().any(|prefix| token.starts_with(prefix));
    (!token.is_empty() && !is_for_joining).then_some(token)
}

/// Reads the certificate and looks the nodes up; connects at the first request.
fn remote(nodes: &[HostPort], identity: &Path) -> Result<Connection> {
    let dir = identity.parent().unwrap_or_else(|| Path::new(""));
    let credentials = Credentials::load(&dir.join("ca.pem"), identity, &identity.with_extension("key"))
        .context("--to needs an administrator's certificate; hint: name it with --identity")?;
    let cookie = Cookie::new(cookie(dir)?)?;
    http::runtime()?.block_on(async {
        let name = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ");
        let addresses =
            resolve_any(nodes).await.with_context(|| NotReachable(format!("node {name} can't be reached")))?;
        let client = AdminClient::new(AdminConnector::new(credentials, cookie, addresses)?);
        Ok(Connection::Remote(client.typed(&name)))
    })
}

/// Returns the addresses of the nodes whose names resolve. In Kubernetes, the name of a stopped node doesn't.
async fn resolve_any(nodes: &[HostPort]) -> std::io::Result<Vec<SocketAddr>> {
    let mut addresses = Vec::new();
    let mut failure = None;
    for node in nodes {
        match address::resolve(node).await {
            Ok(found) => addresses.extend(found),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        Some(error) if addresses.is_empty() => Err(error),
        _ => Ok(addresses),
    }
}

/// Returns the cluster's cookie, from the environment or from the file beside the certificate.
pub(crate) fn cookie(dir: &Path) -> Result<String> {
    let text = match std::env::var("TIEBEAM_CLUSTER_COOKIE") {
        Ok(text) if !text.trim().is_empty() => text,
        _ => {
            let path = dir.join("cookie");
            input::read_file(&path).with_context(|| {
                format!("the cluster's cookie is neither in TIEBEAM_CLUSTER_COOKIE nor in {}", path.display())
            })?
        }
    };
    Ok(input::value(&text).to_owned())
}
