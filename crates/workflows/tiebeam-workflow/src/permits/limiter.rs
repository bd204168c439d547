//! The actor that keeps the ledger of a cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, Info, MessageTable, Pid, TimerId};
use tiebeam_cluster::singletons::Singleton;
use tiebeam_wire::NodeId;

use super::agent::LimitAgent;
use super::ledger::{Demand, Ledger, Turns};
use super::limit::Subject;

pub(super) const LIMITER: Singleton<Limiter> = Singleton::new("tiebeam.workflow-limiter");

#[derive(Debug)]
pub(super) struct Limiter {
    ledger: Ledger,
    /// The agent of each node, and the number of its last report.
    agents: BTreeMap<NodeId, (Pid, u64)>,
    timer: Option<TimerId>,
}

/// All limited permits that a node holds and wants. The reply has those that it gets.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) agent: Pid,
    /// Counts the reports of the agent.
    pub(super) number: u64,
    pub(super) demands: Vec<Demand>,
}

/// Asks an agent to report, because permits are reserved for its node.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PermitsReserved;

impl Actor for Limiter {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { ledger: Ledger::new(tiebeam_world::now()), agents: BTreeMap::new(), timer: None })
    }

    async fn info(&mut self, _: Info, ctx: &mut Ctx<Self>) {
        self.reserve(ctx);
        self.wake_agents(ctx);
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Report>(1).unchecked()
    }
}

impl Handler<Report> for Limiter {
    type Reply = Vec<(Subject, Turns)>;

    async fn handle(&mut self, Report { agent, number, demands }: Report, ctx: &mut Ctx<Self>) -> Self::Reply {
        // A report whose call has timed out can arrive after the next one, and would hide the permits of that one.
        if self.agents.get(&agent.node).is_some_and(|(known, last)| *known == agent && *last >= number) {
            tracing::debug!(node = %agent.node, number, "report of permits is outdated, ignoring it");
            return Vec::new();
        }
        self.agents.insert(agent.node, (agent, number));
        self.ledger.report(tiebeam_world::now(), agent.node, demands);
        self.reserve(ctx);
        let granted = self.ledger.grant(agent.node);
        self.wake_agents(ctx);
        granted
    }
}

impl Limiter {
    fn reserve(&mut self, ctx: &mut Ctx<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_timer(timer);
        }
        self.timer = self.ledger.reserve(tiebeam_world::now()).map(|pause| ctx.send_after(pause, 0));
    }

    fn wake_agents(&self, ctx: &Ctx<Self>) {
        for (agent, _) in self.ledger.nodes_to_wake().iter().filter_map(|node| self.agents.get(node)) {
            // An agent that misses this gets its permits with its next periodic report.
            let _ = ctx.system().addr::<LimitAgent>(*agent).try_cast(PermitsReserved);
        }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, codec};

    use super::*;
    use crate::permits::Limit;

    #[test]
    fn report_and_its_reply_match_golden_bytes() {
        let subject = Subject::Endpoint("h".to_owned());
        let limit = Limit::new(Some(7), Some(2.0));
        assert_eq!(codec::encode(1, &vec![(subject.clone(), [1_u32, 2])]), [1, 1, 1, 1, b'h', 1, 2]);
        let agent = Pid { node: NodeId(2), incarnation: Incarnation(3), serial: 4 };
        let report = Report { agent, number: 5, demands: vec![Demand { subject, limit, held: 6, wanted: [8, 9] }] };
        let golden = [1, 2, 3, 4, 5, 1, 1, 1, b'h', 1, 7, 1, 0, 0, 0, 0, 0, 0, 0, 64, 0, 6, 8, 9];
        assert_eq!(codec::encode(1, &report), golden);
    }
}
