//! Records the node's start and stop.
//!
//! An empty file in the data directory is named `running` from the start until the stop is complete, and `stopped`
//! afterwards. So the next start can tell a clean stop from a crash. Renaming works on a full disk too.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::json;
use tiebeam_events::Event;
use tiebeam_subsystem::Context;
use tiebeam_world::TaskGuard;

use crate::data_dir::{Claim, RUNNING_FILE, STOPPED_FILE};

/// The node has started.
///
/// Data: `role`, `version`, `incarnation`; `last_stop`: `clean`, `unclean` after a kill, crash or power loss, `none` in
/// a new data directory, or `unknown`.
const NODE_STARTED_EVENT: &str = "node.started";

/// A node with a new data directory has reached a majority.
///
/// Data: `role`.
const NODE_JOINED_EVENT: &str = "node.joined";

/// The node begins to drain.
///
/// Data: none.
const NODE_STOPPING_EVENT: &str = "node.stopping";

/// The node's applications have stopped.
///
/// Data: none.
const NODE_STOPPED_EVENT: &str = "node.stopped";

/// The way in which the previous run of the node has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum LastStop {
    /// The data directory is new.
    None,
    Clean,
    /// The process was killed or has crashed, or its machine has lost power.
    Unclean,
    /// An earlier release ran before.
    Unknown,
}

/// One run of a node.
pub(crate) struct LifeCycle {
    context: Context,
    /// The data directory; `None` in a simulation.
    dir: Option<PathBuf>,
    /// Records that a new node has joined.
    _joining: Option<TaskGuard>,
}

impl LifeCycle {
    /// Records the start.
    pub(crate) fn start(context: &Context, claim: Option<&Claim>) -> Self {
        let last_stop = match claim {
            Some(claim) => {
                let marked = mark_running(&claim.dir);
                if claim.is_new { LastStop::None } else { marked }
            }
            None => LastStop::Unknown,
        };

        tracing::debug!(?last_stop, "read how the previous run has ended");

        let role = context.cluster.role().to_string();
        let incarnation = context.cluster.incarnation().0;
        let version = env!("CARGO_PKG_VERSION");
        let data = json!({ "role": role, "version": version, "incarnation": incarnation, "last_stop": last_stop });
        context.events.record_system(Event::new(NODE_STARTED_EVENT).data(&data));

        let joining = (last_stop == LastStop::None).then(|| {
            let cluster = context.cluster.clone();
            let events = context.events.clone();
            let record = async move {
                cluster.wait_for_majority().await;
                events.record_system(Event::new(NODE_JOINED_EVENT).data(&json!({ "role": role })));
            };
            tiebeam_world::spawn("node.joining", record).into_guard()
        });

        Self { context: context.clone(), dir: claim.map(|claim| claim.dir.clone()), _joining: joining }
    }

    /// Records that the node begins to drain.
    pub(crate) fn record_stopping(&self) {
        self.context.events.record_system(Event::new(NODE_STOPPING_EVENT));
    }

    /// Records the stop, after all events that were still being gathered.
    pub(crate) fn record_stopped(&self) {
        self.context.aggregator.flush();
        self.context.events.record_system(Event::new(NODE_STOPPED_EVENT));
    }

    /// Marks the stop as clean. This is the node's last step.
    pub(crate) fn finish(&self) {
        if let Some(dir) = &self.dir {
            mark(dir, RUNNING_FILE, STOPPED_FILE);
        }
    }
}

fn mark_running(dir: &Path) -> LastStop {
    let last_stop = match [RUNNING_FILE, STOPPED_FILE].map(|name| dir.join(name).exists()) {
        [true, _] => LastStop::Unclean,
        [false, true] => LastStop::Clean,
        [false, false] => LastStop::Unknown,
    };
    mark(dir, STOPPED_FILE, RUNNING_FILE);
    last_stop
}

/// Renames the marker, or creates it. A failure is only logged, since the node works without the marker.
fn mark(dir: &Path, from: &str, to: &str) {
    let marked = match fs::rename(dir.join(from), dir.join(to)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => File::create(dir.join(to)).map(drop),
        renamed => renamed,
    };
    if let Err(error) = marked.and_then(|()| File::open(dir)?.sync_all()) {
        let file = dir.join(to);
        tracing::warn!(file = %file.display(), %error, "marker can't be written; the next start may misreport this stop");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_is_clean_only_if_it_was_finished() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(mark_running(dir.path()), LastStop::Unknown);
        assert_eq!(mark_running(dir.path()), LastStop::Unclean);
        mark(dir.path(), RUNNING_FILE, STOPPED_FILE);
        assert_eq!(mark_running(dir.path()), LastStop::Clean);
        assert_eq!(mark_running(dir.path()), LastStop::Unclean);
    }
}
