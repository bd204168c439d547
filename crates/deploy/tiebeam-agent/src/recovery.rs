//! Deals with what outlasts the node's process: the output of instances, and the daemons of a node that was killed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_world::{blocking, blocking_io, lock, tick};

use crate::cgroup::ParentGroup;
use crate::host::Host;

const SAVE_INTERVAL: Duration = Duration::from_millis(500);

/// Cleans up after the node's previous process, and reads its logs. Only the first call does anything, and no instance
/// may start before that has returned.
pub(crate) async fn recover(host: &Arc<Host>) {
    let once = || async {
        if tiebeam_ports::kill_marked(host.marks.all()).await {
            tracing::warn!("killed processes that programs had left behind before this node's restart");
        }

        let host = Arc::clone(host);
        let read = blocking(move || {
            if let Ok(parent) = ParentGroup::own() {
                parent.remove_groups(&host.marks.all());
            }
            lock(&host.log_files).load(&host.logs);
        });
        // Instances can run without their earlier output.
        let _ = read.await;
    };
    host.recovered.get_or_init(once).await;
}

/// Saves new output from time to time. Never returns.
pub(crate) async fn keep_saving_logs(host: Arc<Host>) {
    let mut saved = None;
    let mut has_warned = false;
    loop {
        tick(SAVE_INTERVAL).await;
        let newest = Some(lock(&host.logs).sequence());
        if newest == saved {
            continue;
        }

        let result = save_logs(&host).await;
        match &result {
            Ok(()) => saved = newest,
            Err(_) if has_warned => {}
            Err(error) => tracing::warn!(%error, "can't save the output of instances: a restart would lose it"),
        }
        has_warned = result.is_err();
    }
}

pub(crate) async fn save_logs(host: &Arc<Host>) -> io::Result<()> {
    let host = Arc::clone(host);
    blocking_io(move || lock(&host.log_files).save(&host.logs)).await
}
