//! The cluster in containers that `make testbed-up` started, and the scripts that change and break it.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use tiebeam_node::{AdminClient, AdminConnector, Client, Cookie, Credentials, input};
use tokio::process::Command;

const NODE_PORT: u16 = 4400;

pub(crate) struct Testbed {
    /// Where the core nodes listen.
    addresses: Vec<SocketAddr>,
    /// This machine's address in the nodes' network.
    gateway: IpAddr,
    credentials: Credentials,
    cookie: Cookie,
    scripts: PathBuf,
}

/// A node of the testbed.
struct Container {
    name: String,
    address: String,
    gateway: String,
}

impl Container {
    fn socket(&self) -> anyhow::Result<SocketAddr> {
        let address = self.address.parse().with_context(|| format!("node {} of the testbed is down", self.name))?;
        Ok(SocketAddr::new(address, NODE_PORT))
    }
}

impl Testbed {
    pub(crate) async fn find() -> anyhow::Result<Self> {
        let nodes = containers().await?;
        let cores = nodes.iter().filter(|node| node.name.starts_with("core"));
        let addresses = cores.map(Container::socket).collect::<anyhow::Result<_>>()?;
        let gateway = nodes.first().context("the testbed doesn't run; hint: make testbed-up")?.gateway.parse()?;
        let file = |name: &str| state_dir().join("ca").join(name);
        let credentials = Credentials::load(&file("ca.pem"), &file("admin.pem"), &file("admin.key"));
        let credentials =
            credentials.context("the testbed's certificates can't be read; hint: they are for root alone")?;
        Ok(Self {
            addresses,
            gateway,
            credentials,
            cookie: Cookie::new(input::value(&input::read_file(&file("cookie"))?))?,
            scripts: Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../scripts").canonicalize()?,
        })
    }

    /// The names of all nodes, in order.
    pub(crate) async fn nodes(&self) -> anyhow::Result<Vec<String>> {
        Ok(containers().await?.into_iter().map(|node| node.name).collect())
    }

    /// This machine's address in the nodes' network. Faults don't concern it.
    pub(crate) const fn gateway(&self) -> IpAddr {
        self.gateway
    }

    /// A client that connects to core node `first` first, modulo their number, and to the others when that one is down.
    pub(crate) fn client(&self, first: u64) -> anyhow::Result<Client> {
        let mut addresses = self.addresses.clone();
        let first = usize::try_from(first)? % addresses.len();
        addresses.rotate_left(first);
        Ok(Client::new(self.credentials.clone(), self.cookie.clone(), addresses)?)
    }

    /// Clients that each use one node and no other, with the names of their nodes.
    pub(crate) async fn pinned_clients(&self) -> anyhow::Result<Vec<(String, Client)>> {
        let mut clients = Vec::new();
        for node in containers().await? {
            let client = Client::new(self.credentials.clone(), self.cookie.clone(), vec![node.socket()?])?;
            clients.push((node.name, client));
        }
        Ok(clients)
    }

    /// An administrator's client of each node.
    pub(crate) async fn admins(&self) -> anyhow::Result<Vec<tiebeam_admin_client::Client>> {
        let mut admins = Vec::new();
        for node in containers().await? {
            let connector = AdminConnector::new(self.credentials.clone(), self.cookie.clone(), vec![node.socket()?])?;
            admins.push(AdminClient::new(connector).typed(&node.name));
        }
        Ok(admins)
    }

    /// Runs `scripts/partition.sh` with a command; returns its output.
    pub(crate) async fn inject_fault(&self, command: &[String]) -> anyhow::Result<String> {
        let command = command.iter().map(String::as_str);
        let project = project();
        let arguments: Vec<&str> = ["--project", project.as_str()].into_iter().chain(command).collect();
        output(&self.scripts.join("partition.sh"), &arguments).await
    }

    pub(crate) async fn heal(&self) -> anyhow::Result<()> {
        self.inject_fault(&["heal".to_owned()]).await.map(drop)
    }

    /// Returns when all nodes are ready. Their replicas have then caught up, and vote.
    pub(crate) async fn wait_until_ready(&self) -> anyhow::Result<()> {
        self.manage(&["wait"]).await
    }

    /// Adds a node that runs `program`, a static binary, in place of tiebeam. Returns when it is ready.
    pub(crate) async fn add(&self, id: u64, name: &str, program: &Path) -> anyhow::Result<()> {
        let program = program.to_str().context("the path of this program is not UTF-8")?;
        self.manage(&["add", &format!("{id}={name}"), program]).await
    }

    /// Stops nodes gracefully. Their data stays.
    pub(crate) async fn stop(&self, names: &[&str]) -> anyhow::Result<()> {
        self.manage(&[&["compose", "stop"], names].concat()).await
    }

    /// Removes a node with its data.
    pub(crate) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        self.manage(&["remove", name]).await
    }

    /// Where a node's data is on this machine.
    pub(crate) fn data_of(&self, name: &str) -> PathBuf {
        state_dir().join("disks").join(name).join("data")
    }

    async fn manage(&self, arguments: &[&str]) -> anyhow::Result<()> {
        output(&self.scripts.join("testbed.sh"), arguments).await.map(drop)
    }
}

/// The name that `scripts/testbed.sh` gives to docker-compose.
fn project() -> String {
    std::env::var("TIEBEAM_PROJECT").unwrap_or_else(|_| "tiebeam-testbed".to_owned())
}

/// Where that script keeps the nodes' disks and the administrator's certificate.
fn state_dir() -> PathBuf {
    Path::new("/run").join(project())
}

async fn containers() -> anyhow::Result<Vec<Container>> {
    let docker = Path::new("docker");
    let filter = format!("label=com.docker.compose.project={}", project());
    let ids =
        output(docker, &["ps", "--all", "--quiet", "--filter", &filter, "--filter", "label=tiebeam.role"]).await?;
    let ids: Vec<&str> = ids.lines().collect();
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let format = "{{index .Config.Labels \"com.docker.compose.service\"}} {{range .NetworkSettings.Networks}}{{.IPAddress}} {{.Gateway}}{{end}}";
    let nodes = output(docker, &[&["inspect", "--format", format], &ids[..]].concat()).await?;
    let parse = |line: &str| {
        let mut parts = line.split(' ').map(str::to_owned);
        Some(Container { name: parts.next()?, address: parts.next()?, gateway: parts.next()? })
    };
    let mut nodes: Vec<Container> = nodes.lines().filter_map(parse).collect();
    nodes.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    Ok(nodes)
}

async fn output(program: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program).args(arguments).kill_on_drop(true).output().await;
    let output = output.with_context(|| format!("{} can't be run", program.display()))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{} {} failed: {}", program.display(), arguments.join(" "), error.trim());
    Ok(String::from_utf8(output.stdout)?)
}
