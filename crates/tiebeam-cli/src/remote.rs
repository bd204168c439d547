//! Sends requests over the node-to-node port, with an administrator's certificate.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use tiebeam_commands::address;
use tiebeam_commands::http::{self, ANSWER_TIMEOUT};
use tiebeam_node::cluster::NODE_PORT;
use tiebeam_node::input::{self, HostPort};
use tiebeam_node::{AdminClient, AdminConnector, AnswerBody, Cookie, Credentials};
use tokio::runtime::Runtime;
use ureq::http::{Request, Response};
use ureq::{Body, SendBody, Timeout};

/// Which node the commands ask, if that isn't one on this machine. Given before the command, as in
/// `tiebeam --to core-1 kv list`.
#[derive(Debug, clap::Args)]
pub(crate) struct RemoteArgs {
    /// Ask this node from any machine, with an administrator's certificate: ADDRESS:PORT or NAME:PORT, where it listens
    /// for other nodes; without a port 4400. Takes the place of --node.
    #[arg(long, value_name = "ADDRESS", value_parser = address::with_port(NODE_PORT))]
    pub(crate) to: Option<HostPort>,
    /// The administrator's certificate for --to. Its key and ca.pem are in the same directory; so is the file cookie,
    /// unless TIEBEAM_CLUSTER_COOKIE has the cluster's cookie.
    #[arg(long, value_name = "FILE", default_value = "ca/admin.pem")]
    identity: PathBuf,
}

impl RemoteArgs {
    /// Sends the requests of all commands to the node that `--to` names, if it is given.
    pub(crate) fn apply(&self) -> Result<()> {
        if let Some(to) = &self.to {
            http::use_remote_node(Box::new(RemoteNode::new(to, &self.identity)?));
        }
        Ok(())
    }
}

/// A node on another machine, and the certificate to ask it with.
struct RemoteNode {
    name: String,
    connection: Arc<Connection>,
}

struct Connection {
    client: AdminClient,
    /// Drives the connection, also while a command does something else.
    runtime: Runtime,
}

impl RemoteNode {
    /// Reads the certificate and looks the node up; connects at the first request.
    fn new(to: &HostPort, identity: &Path) -> Result<Self> {
        let dir = identity.parent().unwrap_or_else(|| Path::new(""));
        let credentials = Credentials::load(&dir.join("ca.pem"), identity, &identity.with_extension("key"))
            .context("--to needs an administrator's certificate; hint: name it with --identity")?;
        let cookie = Cookie::new(cookie(dir)?)?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let client = runtime.block_on(async {
            let addresses = address::resolve(to).await.map_err(ureq::Error::Io);
            let addresses = addresses.with_context(|| format!("node {to} can't be reached"))?;
            anyhow::Ok(AdminClient::new(AdminConnector::new(credentials, cookie, addresses)?))
        })?;
        Ok(Self { name: to.to_string(), connection: Arc::new(Connection { client, runtime }) })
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

impl http::RemoteNode for RemoteNode {
    fn name(&self) -> &str {
        &self.name
    }

    fn request(&self, request: Request<SendBody<'_>>) -> Result<Response<Body>, ureq::Error> {
        let Connection { client, runtime } = &*self.connection;
        let (head, body) = request.into_parts();
        let mut bytes = Vec::new();
        body.into_reader().read_to_end(&mut bytes)?;
        let answer = runtime.block_on(async {
            let request = client.request(Request::from_parts(head, bytes.into()));
            tiebeam_node::world::timeout(ANSWER_TIMEOUT, request).await
        });
        let answer = answer.map_err(|_| ureq::Error::Timeout(Timeout::RecvResponse))?;
        let (head, body) = answer.map_err(|error| ureq::Error::Other(Box::new(error)))?.into_parts();
        let body = Body::builder().reader(Reader {
            connection: Arc::clone(&self.connection),
            body,
            bytes: io::Cursor::default(),
        });
        Ok(Response::from_parts(head, body))
    }
}

/// Reads the body of an answer in blocking code.
struct Reader {
    connection: Arc<Connection>,
    body: AnswerBody,
    bytes: io::Cursor<Vec<u8>>,
}

impl Read for Reader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.bytes.read(into)?;
            if count > 0 || into.is_empty() {
                return Ok(count);
            }
            match self.connection.runtime.block_on(self.body.next()).map_err(io::Error::other)? {
                Some(bytes) => self.bytes = io::Cursor::new(bytes.into()),
                None => return Ok(0),
            }
        }
    }
}
