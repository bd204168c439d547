//! `tiebeam proxy`: a node's dashboard and all commands, from another machine.

use std::fmt;
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, Result};
use tiebeam_commands::address;
use tiebeam_node::cluster::NODE_PORT;
use tiebeam_node::input::{self, HostPort};
use tiebeam_node::{AdminConnector, Cookie, Credentials, Proxy};
use tokio::net::TcpListener;

use crate::remote;

/// The arguments of `tiebeam proxy`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Where the node listens for other nodes, ADDRESS:PORT or NAME:PORT; without a port 4400.
    #[arg(long, value_parser = address::with_port(NODE_PORT))]
    to: HostPort,
    /// Directory of ca.pem, and of the certificate and the key that tiebeam ca issue --role admin wrote.
    #[arg(long, default_value = "ca")]
    dir: PathBuf,
    /// The name in the certificate.
    #[arg(long, default_value = "admin")]
    name: String,
    /// The cluster's cookie; without it, the content of the file cookie in --dir.
    #[arg(long, env = "TIEBEAM_CLUSTER_COOKIE", hide_env_values = true)]
    cookie: Option<Secret>,
    /// Where the node's HTTP is served on this machine.
    #[arg(long, default_value = "127.0.0.1:4000", value_parser = address::resolved(Some(4000)))]
    listen: SocketAddr,
}

/// A text that debug output hides.
#[derive(Clone)]
struct Secret(String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

impl From<&str> for Secret {
    fn from(typed: &str) -> Self {
        Self(input::value(typed).to_owned())
    }
}

/// Serves until Ctrl-C.
pub(crate) fn run(args: &Args) -> Result<()> {
    let file = |ending: &str| args.dir.join(format!("{}.{ending}", args.name));
    let credentials = Credentials::load(&args.dir.join("ca.pem"), &file("pem"), &file("key"))
        .context("proxy needs an administrator's certificate; hint: name it with --dir and --name")?;
    let cookie = match &args.cookie {
        // An empty environment variable counts as missing.
        Some(Secret(cookie)) if !cookie.is_empty() => Cookie::new(cookie.as_bytes())?,
        _ => Cookie::new(remote::cookie(&args.dir)?)?,
    };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let proxy = Proxy::new(AdminConnector::new(credentials, cookie, address::resolve(&args.to).await?)?);
        // Connects first, so that a refusal is reported here and not in the browser.
        let node = proxy.connect().await?.identity().to_string();

        let listener =
            TcpListener::bind(args.listen).await.with_context(|| format!("{} can't be used", args.listen))?;
        writeln!(std::io::stdout(), "http://{}/ is {node}; Ctrl-C ends it", listener.local_addr()?)?;

        let drain = proxy.drain();
        tokio::select! {
            served = proxy.serve(listener) => served?,
            signal = tokio::signal::ctrl_c() => signal?,
        }
        drain.finish_answers().await;
        Ok(())
    })
}
