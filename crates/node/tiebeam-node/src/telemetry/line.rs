//! Makes log lines that name their node, actor and trace.

use std::sync::RwLock;

use tiebeam_api::{LogLevel, LogLine};
use tiebeam_wire::NodeId;
use tiebeam_world::{read_lock, spans, write_lock};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

/// The nodes that this process has started, the latest last. Only tests and simulations start several.
static NODES: RwLock<Vec<(NodeId, String)>> = RwLock::new(Vec::new());

pub(super) fn add_node(node: NodeId, name: &str) {
    let mut nodes = write_lock(&NODES);
    nodes.retain(|(known, _)| *known != node);
    nodes.push((node, name.to_owned()));
}

/// Returns whether the node `name` answers for the lines that name no node.
pub(super) fn is_latest_node(name: &str) -> bool {
    read_lock(&NODES).last().is_some_and(|(_, latest)| latest == name)
}

/// Makes a line that the calling code writes now.
pub(super) fn new(level: LogLevel, target: &str, message: String) -> LogLine {
    let mut line = LogLine::default();
    // Writing into a string never fails.
    let _ = SystemTime.format_time(&mut Writer::new(&mut line.time));
    line.level = level;
    line.target = target.to_owned();
    line.message = message;

    let actor = tiebeam_actor::current_actor();
    line.node = match read_lock(&NODES).as_slice() {
        [(_, only)] => Some(only.clone()),
        nodes => {
            actor.and_then(|(pid, _)| nodes.iter().find(|(node, _)| *node == pid.node)).map(|(_, name)| name.clone())
        }
    };
    if let Some((pid, kind)) = actor {
        line.actor = Some(pid.to_string());
        line.actor_type = Some(kind.to_owned());
    }
    line.trace = spans::current().map(|context| format!("{:032x}", context.trace));
    line
}

pub(super) fn to_json(line: &LogLine) -> String {
    serde_json::to_string(line).expect("the keys of a line are text")
}
