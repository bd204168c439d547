//! `tiebeam node join`: gets a certificate with a token, and writes the directory of a node.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use tiebeam_commands::address;
use tiebeam_node::input::HostPort;
use tiebeam_node::join::{ClusterToken, JoinError, Joined, ParseTokenError, Token};

/// The arguments of `tiebeam node join`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The token that `tiebeam ca token` printed.
    #[arg(long, env = "TIEBEAM_TOKEN", hide_env_values = true, value_parser = TokenParser)]
    token: Token,
    /// The join address of a core node, ADDRESS:PORT or NAME:PORT; the default port is 4401.
    #[arg(long, value_parser = address::with_port(4401))]
    address: HostPort,
    /// Where the node keeps its configuration, its certificate and its data; new, or empty.
    #[arg(long)]
    dir: PathBuf,
    /// UDP address on which the node listens for other nodes.
    #[arg(long, default_value = "0.0.0.0:4400", value_parser = address::resolved(Some(4400)))]
    quic: SocketAddr,
    /// TCP address on which the node serves HTTP.
    #[arg(long, default_value = "127.0.0.1:4000", value_parser = address::resolved(Some(4000)))]
    http: SocketAddr,
}

/// Gets a certificate and writes the directory of a node. Returns the command that starts the node.
pub(crate) fn join(args: &Args) -> Result<String> {
    let config = args.dir.join("node.toml");
    // Checked first, since a token can be used only once.
    if config.exists() {
        bail!("directory {} has a node already; hint: choose another one with --dir", args.dir.display());
    }
    fs::create_dir_all(&args.dir).with_context(|| format!("directory {} can't be made", args.dir.display()))?;
    let dir = args.dir.canonicalize()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let joined = runtime.block_on(request_certificate(&args.address, &args.token))?;
    write(&dir, "node.key", &joined.key, 0o600)?;
    write(&dir, "node.pem", &joined.certificate, 0o644)?;
    write(&dir, "ca.pem", &joined.authority, 0o644)?;
    // Written last, so that a directory with this file is complete. The file contains the cookie.
    write(&dir, "node.toml", &config_text(&dir, args, &joined)?, 0o600)?;
    Ok(format!("tiebeam node run --config {}", config.display()))
}

/// Tries the addresses of a name until one answers. Only that attempt uses up the token.
async fn request_certificate(address: &HostPort, token: &Token) -> Result<Joined> {
    let mut last = None;
    for at in address::resolve(address).await? {
        match tiebeam_node::join::join(at, token).await {
            Err(error @ JoinError::Unreachable { .. }) => last = Some(error),
            answered => return Ok(answered?),
        }
    }
    Err(last.expect("a name that is looked up has an address").into())
}

/// Parses a token. Unlike clap's own errors, this one doesn't print the value, which may be a valid token with a typing
/// error.
#[derive(Clone)]
struct TokenParser;

impl TypedValueParser for TokenParser {
    type Value = Token;

    fn parse_ref(&self, command: &clap::Command, _: Option<&clap::Arg>, typed: &OsStr) -> Result<Token, clap::Error> {
        let typed = typed.to_string_lossy();
        let hint =
            if typed.parse::<ClusterToken>().is_ok() { "; hint: use this one with tiebeam node start" } else { "" };
        typed.parse().map_err(|error: ParseTokenError| {
            clap::Error::raw(ErrorKind::ValueValidation, format!("value of --token: {error}{hint}\n")).with_cmd(command)
        })
    }
}

fn config_text(dir: &Path, args: &Args, joined: &Joined) -> Result<String> {
    let identity = &joined.identity;
    let path = |name: &str| toml::Value::String(dir.join(name).display().to_string());
    let mut text = String::new();
    writeln!(text, "[node]\nid = {}\nname = \"{}\"", identity.node.0, identity.name)?;
    writeln!(text, "role = \"{}\"\ndir = {}\n", identity.role, path("data"))?;
    writeln!(text, "[listen]\nquic = \"{}\"\nhttp = \"{}\"\n", args.quic, args.http)?;
    writeln!(text, "[tls]\nca = {}\ncert = {}\nkey = {}\n", path("ca.pem"), path("node.pem"), path("node.key"))?;
    text.push_str(&joined.settings);
    Ok(text)
}

fn write(dir: &Path, name: &str, text: &str, mode: u32) -> Result<()> {
    let path = dir.join(name);
    let attempt = || {
        let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    attempt().with_context(|| format!("file {} can't be written", path.display()))
}
