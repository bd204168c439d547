//! Tells systemd when the node is ready, and why it isn't (sd_notify(3)).
//!
//! `systemctl start` returns with `READY=1`. A node that waits for other nodes sends that too, with its reasons as the
//! unit's status: whoever starts the first core may start the second only afterwards.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use futures::FutureExt as _;
use tiebeam_api::Health;
use tiebeam_cluster::quorum::QuorumStatus;
use tiebeam_wire::Role;

use crate::node::Node;

/// How long a start waits for what only other nodes or an operator can do. A running cluster is reached sooner.
const WAIT_FOR_OTHERS: Duration = Duration::from_secs(10);

/// How long a start waits for the node itself, as for replicas that catch up. After that it ends, so that a node that
/// never becomes ready doesn't hold up the boot of its host.
const WAIT_FOR_NODE: Duration = Duration::from_mins(5);

/// How often the health is read during the start, and afterwards.
const START_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_INTERVAL: Duration = Duration::from_secs(2);

/// The size at which the status is cut. systemd ignores a message of more than 4,096 bytes.
const STATUS_BYTES_MAX: usize = 1000;

/// The service manager that has started this process, if one has.
pub(crate) struct ServiceManager {
    /// Each message is addressed, since systemd binds its socket anew when it is upgraded.
    socket: Option<(UnixDatagram, SocketAddr)>,
}

/// What keeps a node from being ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    Nothing,
    /// Other cores, a founding or a restore.
    Others,
    Node,
}

impl ServiceManager {
    pub(crate) fn from_environment() -> Self {
        let socket = std::env::var_os("NOTIFY_SOCKET").and_then(|path| {
            let warn =
                |error: &io::Error| tracing::warn!(?path, %error, "systemd can't be told when the node is ready");
            open(&path).inspect_err(warn).ok()
        });
        Self { socket }
    }

    /// Reports the end of the start, and each change of the node's health.
    pub(crate) async fn follow(&self, node: &Node) -> Infallible {
        if self.socket.is_none() {
            std::future::pending::<Infallible>().await;
        }

        let began = tiebeam_world::now();
        let mut has_started = false;
        let mut sent = String::new();
        loop {
            let health = node.health();
            has_started = has_started || ends_start(awaited(node, &health), tiebeam_world::now().since(began));

            // systemd ignores a repeated `READY=1`, so a message that can't be sent is simply sent again.
            let ready = if has_started { "READY=1\n" } else { "" };
            let message = format!("{ready}STATUS={}", status(&health.reasons));
            if message != sent && self.send(&message) {
                sent = message;
            }
            tiebeam_world::tick(if has_started { STATUS_INTERVAL } else { START_INTERVAL }).await;
        }
    }

    pub(crate) fn report_stop(&self) {
        self.send("STOPPING=1\nSTATUS=stopping");
    }

    /// Returns whether the message was sent.
    fn send(&self, message: &str) -> bool {
        let Some((socket, address)) = &self.socket else { return false };
        let result = socket.send_to_addr(message.as_bytes(), address);
        tracing::debug!(notification = message, ?result, "notifying systemd");
        result.is_ok()
    }
}

fn open(path: &OsStr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;

    #[cfg(target_os = "linux")]
    if let Some(name) = path.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt as _;
        return Ok((socket, SocketAddr::from_abstract_name(name)?));
    }
    Ok((socket, SocketAddr::from_pathname(path)?))
}

fn awaited(node: &Node, health: &Health) -> Awaited {
    if health.ready {
        return Awaited::Nothing;
    }

    // Two of three new cores are a majority, but the founding needs the third.
    let context = &node.handle().context;
    let is_founded = context.layout.changed_from(None).now_or_never().is_some();
    let has_majority = matches!(context.cluster.quorum_status(), QuorumStatus::Majority);
    let has_cluster = has_majority && is_founded && context.client_gate.refusal().is_none();
    // An edge has no replicas that could catch up.
    if has_cluster && context.cluster.role() == Role::Core { Awaited::Node } else { Awaited::Others }
}

fn ends_start(awaited: Awaited, waited: Duration) -> bool {
    match awaited {
        Awaited::Nothing => true,
        Awaited::Others => waited >= WAIT_FOR_OTHERS,
        Awaited::Node => waited >= WAIT_FOR_NODE,
    }
}

fn status(reasons: &[String]) -> String {
    if reasons.is_empty() {
        return "ready".to_owned();
    }
    // Each line of a message is an instruction.
    let mut status = format!("not ready: {}", reasons.join("; ")).replace(char::is_control, " ");
    status.truncate(status.floor_char_boundary(STATUS_BYTES_MAX));
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_waits_briefly_for_others_and_long_for_the_node() {
        let end = |awaited| (0..1000).find(|seconds| ends_start(awaited, Duration::from_secs(*seconds)));
        assert_eq!([Awaited::Nothing, Awaited::Others, Awaited::Node].map(end), [Some(0), Some(10), Some(300)]);
    }

    #[test]
    fn status_is_one_short_line() {
        let status = status(&["a\nREADY=1".to_owned(), "é".repeat(5000)]);
        assert!(status.starts_with("not ready: a READY=1; é") && status.len() <= STATUS_BYTES_MAX, "{status}");
    }
}
