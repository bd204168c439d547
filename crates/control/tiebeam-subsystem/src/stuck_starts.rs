//! Ends an `init` that hangs while other children wait for their restart.
//!
//! A supervisor starts one child at a time, as in OTP. A slow start may take as long as it needs while it delays
//! nobody.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_actor::{ChildState, ChildStatus, ExitReason, Pid, Restart, System};
use tiebeam_wire::Instant;
use tiebeam_world::now;

use crate::subtree::Subtree;

/// How long the start of one child may delay the restart of another.
const DELAY_MAX: Duration = Duration::from_secs(60);

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Kills each starting process that has delayed a sibling for [`DELAY_MAX`]. Its supervisor counts that as a failed
/// start, and restarts the sibling before it tries again. Never returns.
pub(crate) async fn interrupt(root: Subtree, system: System) {
    let mut delaying_since = BTreeMap::<Pid, Instant>::new();
    loop {
        tiebeam_world::tick(CHECK_INTERVAL).await;

        let earlier = std::mem::take(&mut delaying_since);
        for (path, subtree) in root.descendants() {
            let Some((child, pid)) = delaying_start(&subtree, &system) else { continue };
            let since = earlier.get(&pid).copied().unwrap_or_else(now);
            delaying_since.insert(pid, since);

            if now().since(since) >= DELAY_MAX {
                tracing::warn!(
                    path,
                    child,
                    "child is stuck in its start, and others wait for their restart: killing it"
                );
                system.exit(pid, ExitReason::Kill);
            }
        }
    }
}

/// Returns the id and the process of the child that is stuck in its start, if another child waits for that.
fn delaying_start(subtree: &Subtree, system: &System) -> Option<(String, Pid)> {
    let supervisor = subtree.pid()?;
    let children = subtree.children(system);
    let stuck = children.iter().find(|child| child.is_stuck())?;
    if !children.iter().any(|child| !child.is_stuck() && may_need_restart(child, system)) {
        return None;
    }
    let has_started = |pid| children.iter().any(|child| child.info.state == ChildState::Running(pid));
    let mut processes = system.processes().into_iter();
    let starting = processes.find(|process| process.parent == Some(supervisor) && !has_started(process.pid))?;
    Some((stuck.info.id.clone(), starting.pid))
}

fn may_need_restart(child: &ChildStatus, system: &System) -> bool {
    match child.info.state {
        // The supervisor hasn't seen the end yet.
        ChildState::Running(pid) => child.info.restart != Restart::Temporary && !system.is_alive(pid),
        ChildState::Restarting => true,
        ChildState::Stopped => false,
    }
}
