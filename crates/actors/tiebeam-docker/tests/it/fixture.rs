//! An owner of its own for each test, and Docker's command line as an independent witness.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use tiebeam_actor::{Actor, Addr, ExitReason, Supervisor, SupervisorSpec, System};
use tiebeam_docker::{Container, ContainerHandle, ContainerSpec, Docker, Running};
use tiebeam_wait::Wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const PATIENCE: Duration = Duration::from_secs(120);

pub(crate) const WAIT: Wait = Wait::secs(PATIENCE.as_secs()).every_ms(50);

pub(crate) struct Fixture {
    /// Also the beginning of the names of all objects of the test.
    pub(crate) owner: String,
    pub(crate) docker: Docker,
    pub(crate) system: System,
    repository: String,
}

impl Fixture {
    pub(crate) fn new() -> Option<Self> {
        let Ok(repository) = std::env::var("TIEBEAM_TEST_IMAGE") else {
            println!("SKIPPED: this test needs a Docker Engine and an image; `make docker-integration` runs it");
            return None;
        };
        let owner = format!("tiebeam-test-{:016x}", tiebeam_world::random());
        Some(Self { docker: Docker::local(&owner), system: System::local(), owner, repository })
    }

    pub(crate) fn name(&self, name: &str) -> String {
        format!("{}-{name}", self.owner)
    }

    pub(crate) fn image(&self, tag: &str) -> String {
        format!("{}:{tag}", self.repository)
    }

    pub(crate) fn server(&self, name: &str) -> ContainerSpec {
        self.server_of(&self.docker, name)
    }

    pub(crate) fn server_of(&self, docker: &Docker, name: &str) -> ContainerSpec {
        docker.container(self.name(name), self.image("plain")).port(8080).init()
    }

    pub(crate) async fn start(&self, spec: ContainerSpec) -> (Addr<Container>, ContainerHandle) {
        let handle = spec.handle();
        (self.system.spawn::<Container>(spec).await.unwrap(), handle)
    }

    /// Starts a container as an earlier run of the program would have left it.
    pub(crate) async fn leave(&self, spec: ContainerSpec) -> Running {
        let (actor, handle) = self.start(spec).await;
        let running = handle.current().unwrap();
        handle.leave_running();
        stop(&actor).await;
        running
    }

    pub(crate) async fn supervise(&self, spec: SupervisorSpec) -> Addr<Supervisor> {
        self.system.spawn::<Supervisor>(spec).await.unwrap()
    }

    /// Lists the test's containers, networks or volumes, without the common beginning of their names.
    pub(crate) fn list(&self, kind: &str) -> Vec<String> {
        let all: &[&str] =
            if kind == "container" { &["--all", "--format={{.Names}}"] } else { &["--format={{.Name}}"] };
        let names = cli(&[&[kind, "ls", &format!("--filter=name={}", self.owner)], all].concat());
        let mut names: Vec<_> = names.lines().map(|name| name[self.owner.len() + 1..].to_owned()).collect();
        names.sort();
        names
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        for (kind, force) in [("container", Some("--force")), ("network", None), ("volume", None)] {
            for name in self.list(kind) {
                let _ = command().args([kind, "rm"]).args(force).arg(self.name(&name)).output();
            }
        }
    }
}

pub(crate) async fn stop<A: Actor>(actor: &Addr<A>) {
    assert_eq!(soon(actor.stop(ExitReason::Shutdown)).await, Ok(ExitReason::Shutdown));
}

fn command() -> Command {
    let mut command = Command::new("docker");
    command.args(["--host", &format!("unix://{}", Docker::SOCKET)]);
    command
}

pub(crate) fn cli(arguments: &[&str]) -> String {
    let output = command().args(arguments).output().unwrap();
    assert!(output.status.success(), "docker {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

pub(crate) fn inspect(id: &str, template: &str) -> String {
    cli(&["container", "inspect", "--format", template, id])
}

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tiebeam_world::timeout(PATIENCE, future).await.unwrap()
}

pub(crate) async fn successor(handle: &ContainerHandle, of: &Running) -> Running {
    WAIT.until_some("the next container", async || handle.current().filter(|running| running.id != of.id)).await
}

pub(crate) async fn try_get(address: SocketAddr, path: &str) -> Option<String> {
    let mut connection = TcpStream::connect(address).await.ok()?;
    connection.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).await.ok()?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await.ok()?;
    Some(answer.split_once("\r\n\r\n")?.1.to_owned())
}

/// Repeats the request until the server listens.
pub(crate) async fn get(running: &Running, path: &str) -> String {
    WAIT.until_some("the server answers", async || try_get(running.address.unwrap(), path).await).await
}

pub(crate) fn texts(handle: &ContainerHandle) -> Vec<String> {
    handle.logs().into_iter().map(|line| line.text).collect()
}
