//! Runs the program, and a node of its own that the pages can ask.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::Value;
use tempfile::TempDir;

const LOG: &str = "node.log";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Two minutes, because an unoptimised node starts slowly on a busy machine.
const POLLS_MAX: u32 = 2_400;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs `program` in `folder`, and returns what it prints.
pub(super) fn output_of(program: &Path, folder: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let output = command(program, folder).args(arguments).output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`tiebeam {}` has failed: {errors}", arguments.join(" "));
    Ok(String::from_utf8(output.stdout)?)
}

/// Clears the environment, because variables such as `TIEBEAM_NODE` would change the help and the node.
fn command(program: &Path, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().current_dir(folder);
    command
}

/// A cluster of one core on loopback. Dropping it kills the node and deletes its data.
pub(super) struct TemporaryNode {
    http: SocketAddr,
    _process: Process,
}

impl TemporaryNode {
    /// Starts the node, and waits until it is ready.
    pub(super) fn start(program: &Path) -> anyhow::Result<Self> {
        let mut process = Process::start(program)?;
        let http = process.wait_for("log its address", |process| http_address(&process.log()))?;
        process.wait_for("become ready", |_| request(http, "GET", "/api/health", "").ok())?;
        Ok(Self { http, _process: process })
    }

    pub(super) fn get(&self, path: &str) -> anyhow::Result<Value> {
        request(self.http, "GET", path, "")
    }

    pub(super) fn put(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        request(self.http, "PUT", path, &body.to_string())
    }
}

struct Process {
    child: Child,
    folder: TempDir,
}

impl Process {
    fn start(program: &Path) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let quic = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.to_string();
        let cores = format!("1={quic}");
        let init = ["cluster", "init", "--name", "reference", "--cores", &cores, "--dir", "nodes", "--ca", "ca"];
        output_of(program, folder.path(), &init)?;

        let mut node = command(program, folder.path());
        // The node ends with its input, so it can't outlive this process.
        node.args(["node", "run", "--exit-with-stdin", "--config", "nodes/core-1/node.toml"]);
        node.env("TIEBEAM_LISTEN_QUIC", quic).env("TIEBEAM_LISTEN_HTTP", "127.0.0.1:0");
        node.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(File::create(folder.path().join(LOG))?);

        let child = node.spawn().context("cannot start a node")?;
        Ok(Self { child, folder })
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join(LOG)).unwrap_or_default()
    }

    #[expect(clippy::disallowed_methods, reason = "this waits for a real process, outside any simulation")]
    fn wait_for<T>(&mut self, goal: &str, probe: impl Fn(&Self) -> Option<T>) -> anyhow::Result<T> {
        for _ in 0..POLLS_MAX {
            if let Some(found) = probe(self) {
                return Ok(found);
            }
            if self.child.try_wait()?.is_some() {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        bail!("the node didn't {goal}; its log is:\n{}", self.log())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if the node has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Finds the port that the system has chosen in the log of the node.
fn http_address(log: &str) -> Option<SocketAddr> {
    let line = log.split_inclusive('\n').find(|line| line.contains("node started") && line.ends_with('\n'))?;
    line.split_whitespace().find_map(|field| field.strip_prefix("http=")?.parse().ok())
}

/// Sends one request on a connection of its own. The node sends JSON without chunks, so the body is all that follows.
fn request(node: SocketAddr, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
    let mut stream = TcpStream::connect(node)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    let headers = format!("Host: {node}\r\nConnection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response).with_context(|| format!("{method} {path} got no response"))?;
    let (head, body) = response.split_once("\r\n\r\n").with_context(|| format!("{method} {path} got no body"))?;
    ensure!(head.split(' ').nth(1) == Some("200"), "{method} {path} has failed: {body}");
    Ok(serde_json::from_str(body)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_read_only_from_a_whole_line() {
        let log = "INFO other http=127.0.0.1:1\nINFO node started quic=127.0.0.1:2 http=127.0.0.1:34";
        assert_eq!(http_address(log), None);
        assert_eq!(http_address(&format!("{log}56 url=a\n")), "127.0.0.1:3456".parse().ok());
    }
}
