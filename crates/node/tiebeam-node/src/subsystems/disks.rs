//! Reports disks that take no writes, and replicas that lag.

use std::future::ready;

use futures::future::BoxFuture;
use tiebeam_api::LOG_HANGS;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_cluster::{Cluster, Member, Readiness};
use tiebeam_log::{Groups, REPLICA_LAG_MAX};
use tiebeam_subsystem::{Check, CheckError, Context, Replicas, Subsystem, Tree};
use tiebeam_wire::NodeId;

/// A core's log has completed no write for 10 s, or a write to another file has taken 20 s.
const DISK_HUNG: ProblemType = ProblemType::critical("disk_hung", "node", Area::Machine);
/// A core's log waits for disk space, file handles or memory.
const DISK_FULL: ProblemType = ProblemType::critical("disk_full", "node", Area::Machine);
/// A voter on the node hasn't applied an entry that was committed 10 s ago.
const REPLICA_LAGGING: ProblemType = ProblemType::warning("replica_lagging", "node", Area::Groups);

/// The subsystem that checks the disks of the cores.
pub(crate) struct Disks {
    context: Context,
    /// `None` on an edge.
    replicas: Option<Replicas>,
}

impl Disks {
    pub(crate) fn new(context: &Context, replicas: Option<Replicas>) -> Self {
        Self { context: context.clone(), replicas }
    }
}

impl Subsystem for Disks {
    fn supervise(&mut self, _: &Tree) {}

    fn checks(&self) -> Vec<Check> {
        let name = self.context.name.clone();
        let replicas = self.replicas.clone();
        vec![Check::of_node("disks", &[DISK_HUNG, DISK_FULL, REPLICA_LAGGING], move || {
            // A blocked disk explains the lag.
            let find = |replicas: &Replicas| {
                blocked_disk(&name, replicas.groups()).or_else(|| lagging_replica(&name, replicas))
            };
            ready(Ok(Vec::from_iter(replicas.as_ref().and_then(find))))
        })]
    }

    /// Probes the disks, because replicas count as in sync for the first seconds of a hang.
    fn stop_obstacles(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, CheckError>> {
        Box::pin(async move {
            let manager = &self.context.layout;
            let layout = manager.layout();
            let mut cores = &(&layout.cores | &layout.leaving) & &manager.cores_up();
            if !cores.remove(&node) {
                return Ok(Vec::new());
            }
            let failed = manager.probe_disks(cores).await;
            let describe = |core| format!("the disk of {} doesn't complete a write", name(&self.context.cluster, core));
            Ok(failed.into_iter().map(describe).collect())
        })
    }
}

/// Returns whether `member` counts for the majorities of its groups: it is up, and its log doesn't hang.
pub(crate) fn can_commit(member: &Member) -> bool {
    member.live && !reports_hung_log(&member.info.readiness)
}

fn reports_hung_log(readiness: &Readiness) -> bool {
    matches!(readiness, Readiness::NotReady(why) if why.starts_with(LOG_HANGS))
}

/// Returns whether this core keeps serving although a volume hangs: its log works, and the controller doesn't avoid it.
/// If all cores share that volume, clients have nowhere else to go.
pub(crate) fn serves_despite_hang(context: &Context, groups: &Groups) -> bool {
    groups.hangs_beside_log() && !context.layout.layout().placement.hung.contains(&context.cluster.node())
}

fn blocked_disk(name: &str, groups: &Groups) -> Option<ClusterProblem> {
    if let Some(hang) = groups.hung_disk() {
        let remedy = "check its volume, and stop no other core; it continues by itself when the disk answers";
        return Some(DISK_HUNG.of(name, format!("the disk of {name} doesn't answer"), remedy).because(hang));
    }
    let shortage = groups.blocked()?;
    let remedy = "free space in node.dir; it then continues by itself";
    Some(DISK_FULL.of(name, format!("{name} can't write to its disk"), remedy).because(shortage))
}

fn lagging_replica(name: &str, replicas: &Replicas) -> Option<ClusterProblem> {
    let (lag, group) = replicas.groups().largest_lag().filter(|(lag, _)| *lag >= REPLICA_LAG_MAX)?;
    let group = replicas.name(group).unwrap_or_else(|| group.to_string());
    let what = format!("the replica of {group} on {name} is {} s behind its leader", lag.as_secs());
    let remedy = "if it doesn't catch up, look at that node's disk and load, and at tiebeam cluster links";
    Some(REPLICA_LAGGING.of(name, what, remedy))
}

fn name(cluster: &Cluster, node: NodeId) -> String {
    let member = cluster.members().into_iter().find(|member| member.node == node);
    member.map_or_else(|| format!("core {}", node.0), |member| member.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of consecutive versions exchange these words.
    #[test]
    fn only_a_hung_log_takes_an_unready_core_out_of_majorities() {
        let reports = |why: &str| reports_hung_log(&Readiness::NotReady(why.to_owned()));
        assert!(reports("replicas take no entries; disk hangs: the write of /data/wal doesn't return"));
        assert!(!reports("disk hangs: the write of /mnt/cold doesn't return"));
    }
}
