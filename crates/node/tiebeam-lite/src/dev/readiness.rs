//! Waits for the nodes of `tiebeam dev`, so that a command right after its banner is served.

use std::time::Duration;

use tiebeam_commands::health::is_ready;
use tiebeam_node::local::LocalNode;
use tiebeam_node::world::{now, sleep};

use super::POLL_INTERVAL;

/// How long the nodes may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until all nodes are ready. Returns those that aren't after [`READY_TIMEOUT`].
pub(super) async fn wait(nodes: Vec<LocalNode>) -> Vec<LocalNode> {
    let began = now();
    let mut unready = Vec::new();
    for node in nodes {
        while !is_ready(node.http).await {
            if now().since(began) > READY_TIMEOUT {
                unready.push(node);
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    unready
}
