//! Runs a node in a separate process, so that tests can measure its memory and read its log.
//!
//! The process is this test binary, which runs only the test below.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_net::ca::Authority;
use tiebeam_net::{
    Config, Cookie, Credentials, Declined, DenyListEntry, Endpoint, FRAME_BYTES_MAX, Handler, Lane, Peer, RequestError,
    Service,
};
use tiebeam_wait::Wait;
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::pair::{COOKIE, config, identity};

/// The directory with the files of the process. If the variable isn't set, the test below does nothing.
const DIR: &str = "TIEBEAM_TEST_VICTIM";
/// How long tests wait for an expected event. It is much longer than necessary.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) const WAIT: Wait = Wait::secs(WAIT_TIMEOUT.as_secs()).every_ms(5);

pub(crate) async fn expect_soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    tiebeam_world::timeout(WAIT_TIMEOUT, future).await.unwrap_or_else(|_| panic!("timed out waiting for {what}"))
}

/// The node under attack, a core with id 1. Dropping it kills the process.
pub(crate) struct Victim {
    pub(crate) address: SocketAddr,
    child: Child,
    stdin: ChildStdin,
    lines: Arc<Mutex<Vec<String>>>,
    _dir: tempfile::TempDir,
}

impl Victim {
    pub(crate) async fn start(authority: &Authority) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("ca.pem"), authority.pem()).unwrap();
        authority.issue(identity(authority, 1, Role::Core)).unwrap().write(dir.path()).unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["victim::process", "--exact", "--nocapture"])
            .env(DIR, dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdin = child.stdin.take().unwrap();
        let stdout = child.stdout.take().unwrap();
        let lines = Arc::<Mutex<Vec<String>>>::default();
        let collected = Arc::clone(&lines);
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                collected.lock().unwrap().push(line);
            }
        });
        let address = expect_soon("the victim's address", async {
            loop {
                let found = lines.lock().unwrap().iter().find_map(|line| line.strip_prefix("address ")?.parse().ok());
                match found {
                    Some(address) => break address,
                    None => tiebeam_world::sleep(Duration::from_millis(5)).await,
                }
            }
        })
        .await;
        Self { address, child, stdin, lines, _dir: dir }
    }

    /// Makes the victim deny a node.
    pub(crate) fn revoke(&mut self, node: u64) {
        writeln!(self.stdin, "{node}").unwrap();
    }

    /// Returns all log lines that contain all of `texts`.
    pub(crate) fn log_lines(&self, texts: &[&str]) -> Vec<String> {
        let lines = self.lines.lock().unwrap();
        lines.iter().filter(|line| texts.iter().all(|text| line.contains(text))).cloned().collect()
    }

    /// Waits until the victim has logged a line that contains all of `texts`.
    pub(crate) async fn wait_for_log(&self, texts: &[&str]) {
        WAIT.until_true(&format!("{texts:?}"), || !self.log_lines(texts).is_empty()).await;
    }

    /// Returns the peak memory use of the process in MiB.
    pub(crate) fn memory_max_mib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
    }
}

impl Drop for Victim {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Another node of the cluster, which calls the victim continuously.
pub(crate) struct HonestNode {
    pub(crate) endpoint: Endpoint,
    pub(crate) peer: Peer,
    answered: Arc<AtomicU64>,
    failed: Arc<Mutex<Option<RequestError>>>,
}

impl HonestNode {
    pub(crate) async fn start(authority: &Authority, victim: &Victim) -> Self {
        let endpoint = Endpoint::bind(with_long_timeouts(config(authority, 2, Role::Core))).unwrap();
        let peer = endpoint.dial(victim.address, Some(NodeId(1))).await.unwrap().settle().await.unwrap();
        let answered = Arc::<AtomicU64>::default();
        let failed = Arc::<Mutex<Option<RequestError>>>::default();
        let client = peer.clone();
        let count = Arc::clone(&answered);
        let error = Arc::clone(&failed);
        drop(tiebeam_world::spawn("test.honest", async move {
            loop {
                match client.request(Service::GROUP, "still there?".into()).await {
                    Ok(answer) => assert_eq!(answer, "still there?"),
                    Err(failure) => return *error.lock().unwrap() = Some(failure),
                }
                count.fetch_add(1, Ordering::Relaxed);
                tiebeam_world::sleep(Duration::from_millis(1)).await;
            }
        }));
        Self { endpoint, peer, answered, failed }
    }

    /// Returns the number of successful calls so far.
    pub(crate) fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    /// Asserts that calls succeeded during the attack, that none failed, and that further calls succeed.
    pub(crate) async fn assert_served(&self, before: u64) {
        let now = self.answered();
        assert!(now > before, "no call was answered meanwhile");
        WAIT.until_true("ten more answers", || self.answered() >= now + 10 || self.failed.lock().unwrap().is_some())
            .await;
        assert_eq!(*self.failed.lock().unwrap(), None);
    }
}

/// Increases timeouts, so that connections survive the load of the attack.
pub(crate) fn with_long_timeouts(mut config: Config) -> Config {
    config.idle_timeout = Duration::from_secs(30);
    config.handshake_timeout = Duration::from_secs(20);
    config
}

/// Echoes requests, answers `big` with a response of the maximum size, and ignores frames.
struct VictimHandler;

impl Handler for VictimHandler {
    fn request(&self, _service: Service, body: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
        async move { if body == "big" { Ok(Bytes::from(vec![1; FRAME_BYTES_MAX])) } else { Ok(body) } }.boxed()
    }

    fn frame(&self, _lane: Lane, _frame: Bytes) {}
}

/// Runs the victim in its own process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process() {
    let Some(dir) = std::env::var_os(DIR).map(PathBuf::from) else { return };
    tracing_subscriber::fmt().with_ansi(false).with_max_level(tracing::Level::INFO).init();
    let file = |name: &str| dir.join(name);
    let credentials = Credentials::load(&file("ca.pem"), &file("node-1.pem"), &file("node-1.key")).unwrap();
    let listen = "127.0.0.1:0".parse().unwrap();
    let config = Config::new(listen, Incarnation(1), credentials, Cookie::new(COOKIE).unwrap());
    // Longer than a test, so that incomplete handshakes keep their slots.
    let mut config = with_long_timeouts(config);
    config.handshake_timeout = Duration::from_secs(600);
    let endpoint = Endpoint::bind(config).unwrap();
    println!("\naddress {}", endpoint.address());
    let acceptor = endpoint.clone();
    drop(tiebeam_world::spawn("test.accept", async move {
        while let Some(incoming) = acceptor.accept().await {
            drop(tiebeam_world::spawn("test.incoming", async move {
                let Ok(candidate) = incoming.authenticate().await else { return };
                let Ok(peer) = candidate.settle().await else { return };
                peer.serve(Arc::new(VictimHandler));
                peer.closed().await;
            }));
        }
    }));
    let commands = tiebeam_world::blocking(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            endpoint.revoke(DenyListEntry::Node(NodeId(line.parse().unwrap()))).unwrap();
        }
    });
    commands.await.unwrap();
}
