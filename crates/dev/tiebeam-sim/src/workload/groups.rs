//! Actors on each node join process groups, register names, and end.
//!
//! Invariants at the end, when no actor joins any more: all nodes see the same members of each group. These are the
//! running ones, each as many times as it has joined. All nodes see the same holder of each name, and it is running.
//!
//! This fails, for example, if a change is lost together with its message, if a member of an earlier incarnation
//! reappears after a partition, or if both holders of a name keep it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::{Actor, Ctx, ExitReason, Pid};
use tiebeam_cluster::names::OnConflict;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::{FinalState, Workload};
use crate::node_context::{NodeContext, random_in};

const GROUPS: [&str; 3] = ["red", "green", "blue"];
const NAMES: [&str; 4] = ["north", "east", "south", "west"];
/// The largest number of members on a node.
const MEMBERS_MAX: usize = 8;

/// Checks process groups and names.
#[derive(Debug, Default)]
pub struct Groups {
    records: Arc<Mutex<Records>>,
}

#[derive(Debug, Default)]
struct Records {
    /// The latest incarnation of each node.
    nodes: BTreeMap<NodeId, NodeContext>,
    joined: u64,
    named: u64,
}

impl Workload for Groups {
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()> {
        let records = Arc::clone(&self.records);
        lock(&records).nodes.insert(node_ctx.node(), node_ctx.clone());
        async move {
            drop(tiebeam_world::spawn("sim.groups", change_members(node_ctx, records)));
        }
        .boxed()
    }

    fn check(&self, final_state: &FinalState) {
        let records = lock(&self.records);
        final_state.env.log(NodeId(0), format!("groups: {} joins, {} names registered", records.joined, records.named));
        if records.joined == 0 || records.named == 0 {
            final_state.env.fail("no actor joined a group, or none registered a name".to_owned());
        }

        for group in GROUPS {
            let mut running: Vec<Pid> =
                records.nodes.values().flat_map(|node_ctx| pids(node_ctx, group, Scope::Node)).collect();
            running.sort_unstable();
            for (node, node_ctx) in &records.nodes {
                let mut seen = pids(node_ctx, group, Scope::Cluster);
                seen.sort_unstable();
                if seen != running {
                    final_state
                        .env
                        .fail(format!("in the end {node} sees {seen:?} in {group}, but {running:?} are running"));
                }
            }
        }

        let mut lists = records.nodes.iter().map(|(node, node_ctx)| (node, node_ctx.cluster.names().list()));
        let Some((first, names)) = lists.next() else { return };
        for (node, list) in lists.filter(|(_, list)| *list != names) {
            final_state.env.fail(format!("in the end {node} sees the names {list:?}, {first} sees {names:?}"));
        }

        for (name, holder) in names {
            let is_running = records.nodes.get(&holder.node).is_some_and(|node_ctx| node_ctx.system.is_alive(holder));
            if !is_running || !final_state.is_latest(holder.node, holder.incarnation) {
                final_state.env.fail(format!("in the end {name} is held by {holder}, which has ended"));
            }
        }
    }
}

/// Which members of a group to return.
#[derive(Clone, Copy)]
enum Scope {
    Node,
    Cluster,
}

fn pids(node_ctx: &NodeContext, group: &str, scope: Scope) -> Vec<Pid> {
    let group = node_ctx.cluster.groups().group::<Member>(group);
    let members = match scope {
        Scope::Node => group.local_members(),
        Scope::Cluster => group.members(),
    };
    members.iter().map(tiebeam_actor::Addr::pid).collect()
}

/// Starts, stops and joins members until the network is healed.
async fn change_members(node_ctx: NodeContext, records: Arc<Mutex<Records>>) {
    let mut members: Vec<tiebeam_actor::Addr<Member>> = Vec::new();
    while !node_ctx.env.is_healed() {
        tiebeam_world::sleep(Duration::from_millis(random_in(200..3_000))).await;
        members.retain(|member| node_ctx.system.is_alive(member.pid()));
        if members.len() >= MEMBERS_MAX || (!members.is_empty() && random_in(0..4) == 0) {
            let index = usize::try_from(random_in(0..members.len() as u64)).unwrap_or(0);
            node_ctx.system.exit(members.swap_remove(index).pid(), ExitReason::Shutdown);
            continue;
        }

        let Ok(member) = node_ctx.system.spawn::<Member>(()).await else { continue };
        for _ in 0..random_in(1..3) {
            let group = GROUPS[usize::try_from(random_in(0..GROUPS.len() as u64)).unwrap_or(0)];
            if node_ctx.cluster.groups().group::<Member>(group).join(&member).is_ok() {
                lock(&records).joined += 1;
            }
        }

        let name = NAMES[usize::try_from(random_in(0..NAMES.len() as u64)).unwrap_or(0)];
        if node_ctx.cluster.names().register(name, &member, OnConflict::Exit).is_ok() {
            lock(&records).named += 1;
        }
        members.push(member);
    }
}

/// A member of groups, which also holds a name.
struct Member;

impl Actor for Member {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self)
    }
}
