//! A socket in front of the engine, by which a test causes outages without touching the engine.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_docker::Docker;
use tiebeam_world::{TaskGuard, lock};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

/// The fate of a request. The client uses a new connection for each.
pub(crate) enum Treatment {
    /// Sends the engine this request line instead.
    Forward(String),
    /// As `Forward`, after a second.
    Delay(String),
    /// Answers with this status and JSON.
    Answer(u16, &'static str),
    /// Never answers.
    Ignore,
}

type Treat = Arc<dyn Fn(String) -> Treatment + Send + Sync>;

pub(crate) struct Proxy {
    directory: tempfile::TempDir,
    treat: Treat,
    /// Owns all connections.
    listener: Option<TaskGuard>,
    pub(crate) requests: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    pub(crate) fn new(treat: impl Fn(String) -> Treatment + Send + Sync + 'static) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut proxy = Self { directory, treat: Arc::new(treat), listener: None, requests: Arc::default() };
        proxy.start();
        proxy
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.directory.path().join("docker.sock")
    }

    pub(crate) fn count(&self, part: &str) -> usize {
        lock(&self.requests).iter().filter(|line| line.contains(part)).count()
    }

    pub(crate) fn start(&mut self) {
        let listener = UnixListener::bind(self.socket()).unwrap();
        let treat = Arc::clone(&self.treat);
        let requests = Arc::clone(&self.requests);
        let accept = async move {
            let mut connections = Vec::new();
            while let Ok((client, _)) = listener.accept().await {
                let relay = relay(client, Arc::clone(&treat), Arc::clone(&requests));
                connections.push(tiebeam_world::spawn("test.relay", relay).into_guard());
            }
        };
        self.listener = Some(tiebeam_world::spawn("test.proxy", accept).into_guard());
    }

    /// Closes all connections and removes the socket, as an engine does when it stops.
    pub(crate) async fn stop(&mut self) {
        self.listener.take().unwrap().stop().await;
        std::fs::remove_file(self.socket()).unwrap();
    }
}

async fn relay(client: UnixStream, treat: Treat, requests: Arc<Mutex<Vec<String>>>) -> std::io::Result<()> {
    let mut client = BufReader::new(client);
    let mut line = String::new();
    client.read_line(&mut line).await?;
    let mut headers = String::new();
    while client.read_line(&mut headers).await? > "\r\n".len() {}
    lock(&requests).push(format!("{line}{headers}"));

    let treatment = treat(line);
    if matches!(treatment, Treatment::Delay(_)) {
        tiebeam_world::sleep(Duration::from_secs(1)).await;
    }
    match treatment {
        Treatment::Forward(line) | Treatment::Delay(line) => {
            let mut engine = UnixStream::connect(Docker::SOCKET).await?;
            engine.write_all(format!("{line}{headers}").as_bytes()).await?;
            return tokio::io::copy_bidirectional(&mut client, &mut engine).await.map(drop);
        }
        Treatment::Answer(status, body) => {
            let answer = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            client.write_all(answer.as_bytes()).await?;
        }
        Treatment::Ignore => {}
    }
    client.read_to_end(&mut Vec::new()).await.map(drop)
}
