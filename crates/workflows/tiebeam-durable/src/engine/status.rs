//! The numbers of a partition, for operators and for metrics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tiebeam_metrics::Scrape;
use tiebeam_views::durable::{KindView, OutboxView, Overview};
use tiebeam_world::lock;

use super::{Engine, Engines};
use crate::database::Database;
use crate::effects::Destination;
use crate::host::SCOPE;
use crate::overlay::Overlay;
use crate::replica::Replica;
use crate::services::{OUTCOMES, Shared};
use crate::stream_actor::STREAM_KIND;
use crate::tables::Counts;

impl Engine {
    pub(super) fn overview(&self) -> Overview {
        let mut overview = overview(&self.database, &self.shared, Duration::ZERO);
        let offered = self.shared.cluster.iter().flat_map(|cluster| cluster.groups().scope(SCOPE).groups());
        let offered = offered.map(|kind| {
            let nodes = nodes_with(&self.shared, &kind);
            KindView { kind, nodes, ..KindView::default() }
        });
        overview.add(Overview { kinds: offered.collect(), outboxes: Vec::new() });
        overview
    }
}

impl Engines {
    /// Sums up the partitions that this node leads. An outbox has a problem once it has failed for `patience`.
    #[must_use]
    #[doc(hidden)]
    pub fn overview(&self, patience: Duration) -> Overview {
        let led = BTreeMap::clone(&lock(&self.0.led));
        let mut sum = Overview::default();
        for (partition, group) in led {
            let database =
                Database::open(Overlay::new(Replica::Raft(group)), partition, self.0.client.partition_count());
            sum.add(overview(&database, &self.0, patience));
        }
        for kind in &mut sum.kinds {
            kind.nodes = nodes_with(&self.0, &kind.kind);
        }
        sum
    }

    /// Writes the metrics of the partitions that this node leads.
    pub fn measure(&self, scrape: &mut Scrape) {
        let sum = self.overview(Duration::ZERO);
        let mut by_kind = |name, help, count: fn(&KindView) -> u64| {
            scrape.gauges(name, help, ["kind"], sum.kinds.iter().map(|view| ([&*view.kind], count(view))));
        };
        by_kind("tiebeam_durable_actors", "Durable actors that have stored something.", |kind| kind.actors);
        by_kind("tiebeam_durable_messages", "Messages that wait in the mailboxes of durable actors.", |kind| {
            kind.messages
        });
        by_kind("tiebeam_durable_timers", "Timers of durable actors.", |kind| kind.timers);
        by_kind("tiebeam_durable_dead_letters", "Dead letters of durable actors.", |kind| kind.dead_letters);

        let help = "Committed effects that wait to be sent to `actors`, a topic or a workflow.";
        let waiting = sum.outboxes.iter().map(|outbox| ([&*outbox.to], outbox.waiting));
        scrape.gauges("tiebeam_durable_outbox_rows", help, ["to"], waiting);
        let blocked = sum.outboxes.iter().map(|outbox| ([&*outbox.to], u64::from(outbox.problem.is_some())));
        scrape.gauges(
            "tiebeam_durable_outbox_blocked",
            "1 if the last attempt to send effects to this destination has failed.",
            ["to"],
            blocked,
        );

        let help = "Calls and delivery attempts for which no code could read the actor's stored data.";
        scrape.counter("tiebeam_durable_unreadable_total", help, self.0.unreadable.load(Ordering::Relaxed));
        let help = "Commits that waited up to 25 ms for others, because this core was saturated.";
        scrape.counter("tiebeam_durable_commit_waits_total", help, self.0.commit_limit.waits());

        let counted = OUTCOMES
            .into_iter()
            .zip(&self.0.counters.0)
            .map(|(outcome, count)| ([outcome], count.load(Ordering::Relaxed)));
        scrape.counters(
            "tiebeam_durable_calls_total",
            "Methods that have run for calls, messages and timers: `ok`, `refused` or `failed`.",
            ["outcome"],
            counted,
        );
    }
}

fn nodes_with(shared: &Shared, kind: &str) -> Vec<u64> {
    shared.hosts_of(kind).iter().map(|host| host.pid().node.0).collect()
}

fn overview(database: &Database, shared: &Shared, patience: Duration) -> Overview {
    let problem = |to: &Destination| {
        let problems = lock(&shared.problems);
        let blockage = problems.get(&(database.partition, to.clone()))?;
        (tiebeam_world::now().since(blockage.since) >= patience).then(|| blockage.error.clone())
    };
    // The streams of workflows belong to their instances.
    let kinds = database.kinds.iter().filter(|(kind, _)| *kind != STREAM_KIND);
    let kinds = kinds.map(|(kind, kind_state)| {
        let Counts { actors, messages, timers, dead_letters } = kind_state.counts;
        KindView { kind: kind.clone(), actors, messages, timers, dead_letters, nodes: Vec::new() }
    });
    let outboxes = database.outboxes.iter().filter(|(_, outbox)| outbox.first < outbox.end);
    let outboxes = outboxes.map(|(to, outbox)| OutboxView {
        to: to.to_string(),
        waiting: outbox.end - outbox.first,
        problem: problem(to),
    });
    let mut overview = Overview::default();
    overview.add(Overview { kinds: kinds.collect(), outboxes: outboxes.collect() });
    overview
}
