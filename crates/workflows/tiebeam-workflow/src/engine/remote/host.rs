//! Offers the workflow code of a node to the leaders of all partitions.

use std::sync::Arc;

use tiebeam_actor::{Actor, ChildSpec, Ctx, ExitReason, Handler, MessageTable, Pid, System};
use tiebeam_cluster::Cluster;

use super::hosted::{HostedInstance, HostedInstanceArgs};
use super::message::RunInstance;
use crate::engine::parked::{PARTITION_BYTES_MAX, Parked, ParkedRuns};
use crate::limits::PARTITIONS;
use crate::partition::JournalSize;
use crate::registry::Registry;

/// Describes the actor that runs the workflows of `registry` for other nodes, as the child `id` of a supervisor.
/// Returns `None` if the registry has no code, or its dispatcher no cluster.
#[must_use]
pub fn code_host(id: &str, registry: Arc<Registry>) -> Option<ChildSpec> {
    registry.names().next()?;
    let cluster = registry.dispatcher().cluster()?.clone();
    Some(ChildSpec::actor::<CodeHost>(id, (cluster, registry)))
}

/// Starts such an actor without a supervisor, for code that lasts as long as the connection to another process.
///
/// # Errors
/// If the dispatcher of `registry` has no cluster, or the node stops.
pub async fn spawn_code_host(system: &System, registry: Arc<Registry>) -> Result<Pid, ExitReason> {
    let cluster = registry.dispatcher().cluster().ok_or(ExitReason::Ignore)?.clone();
    Ok(system.spawn::<CodeHost>((cluster, registry)).await?.pid())
}

pub(in crate::engine) struct CodeHost {
    cluster: Cluster,
    registry: Arc<Registry>,
    /// By term and id, since a run belongs to the term in which it began.
    parked: ParkedRuns,
    run_count: u64,
}

impl Actor for CodeHost {
    type Args = (Cluster, Arc<Registry>);

    async fn init((cluster, registry): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        // The end of one instance must not end the others.
        ctx.trap_exit();
        let addr = ctx.addr();
        let mut stopping = registry.dispatcher().watch_stopping();

        let scope = registry.dispatcher().hosts().ok_or(ExitReason::Ignore)?;
        let groups: Vec<_> = registry.names().map(|name| scope.group::<Self>(name)).collect();
        for group in &groups {
            if let Err(error) = group.join(&addr) {
                tracing::error!(workflow = group.name(), %error, "workflow can't be offered to other nodes");
            }
        }

        // An edge has no agent of limits that would announce these.
        ctx.spawn_task(registry.dispatcher().child_waits().clone().announce(cluster.clone(), addr.clone()));

        ctx.spawn_task(async move {
            // The sender lives as long as the registry.
            let _ = stopping.wait_for(|is_stopping| *is_stopping).await;
            tracing::debug!("node stops, withdrawing its workflow code");
            // A leader that still hands over an instance is refused.
            for group in &groups {
                _ = group.leave(&addr);
            }
        });

        Ok(Self { cluster, registry, parked: ParkedRuns::new(PARTITIONS as usize * PARTITION_BYTES_MAX), run_count: 0 })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<RunInstance>(1).unchecked()
    }
}

impl Handler<RunInstance> for CodeHost {
    type Reply = Option<Pid>;

    async fn handle(&mut self, instance: RunInstance, ctx: &mut Ctx<Self>) -> Option<Pid> {
        let key = format!("{}/{}", instance.term, instance.id);
        let (position, bytes) = instance.size;
        let code = if instance.journal.is_some() {
            None
        } else {
            let parked = self.parked.take(&key, &self.cluster.clock()).await?;
            match parked.run {
                Parked::Code(code) if parked.position == position => Some(code),
                _ => return None,
            }
        };

        self.run_count += 1;
        let size = JournalSize { events: position, bytes: usize::try_from(bytes).ok()? };
        let parking = self.parked.reserve(&key, self.run_count, size);
        let cluster = self.cluster.clone();
        let registry = Arc::clone(&self.registry);
        let args = HostedInstanceArgs { instance, code, parking, cluster, registry };
        ctx.spawn_link::<HostedInstance>(args).await.ok().map(|addr| addr.pid())
    }
}
