//! A core that starts with a wrong clock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use tiebeam_node::{Bytes, Handle, WorkflowApp};
use tiebeam_sim::workload::Cores;
use tiebeam_sim::{NodeContext, SECOND, Simulation, run_simulated};
use tiebeam_topics::{Cursor, Offset, ReadOptions};
use tiebeam_wire::NodeId;
use tiebeam_workflow::Wf;
use tiebeam_world::lock;
use tracing::Level;

const WRONG: NodeId = NodeId(2);
const BEHIND_MS: i64 = 30 * 60 * 1_000;

/// How far the timestamps of a record and of a workflow's start are ahead of the wrong clock, in minutes.
type Leads = Arc<Mutex<Option<[i64; 2]>>>;

/// Runs a core. The wrong one publishes a record and starts a workflow as soon as it has started again.
async fn run_core(node_ctx: NodeContext, cores: Cores, leads: Leads) {
    let app = WorkflowApp::new("nothing", |_: Handle, _: Wf, _: Bytes| async { Ok(Bytes::new()) });
    let node = cores.start(&node_ctx, Arc::new(app)).await.unwrap();
    let topics = node.handle().topics();
    let workflows = node.handle().workflows();
    if node_ctx.node() == WRONG && node_ctx.incarnation().0 == 1 {
        while topics.create("orders", 1).await.is_err() {
            tiebeam_world::sleep(Duration::from_millis(100)).await;
        }
    } else if node_ctx.node() == WRONG {
        let own_ms = tiebeam_world::wall_clock_ms();
        let (published, started) =
            futures::join!(topics.publish("orders", "a"), workflows.start("first", "nothing", ""));
        published.unwrap();
        started.unwrap();
        let page = topics.read("orders", &Cursor([(0, Offset::ZERO)].into()), &ReadOptions::default()).await.unwrap();
        let instance = workflows.details("first").await.unwrap().unwrap();
        *lock(&leads) = Some([page.records[0].1.timestamp_ms, instance.started_ms].map(|ms| (ms - own_ms) / 60_000));
    }
    std::future::pending().await
}

/// Retention and deadlines count from these timestamps. Without the third core, the two clocks contradict each other.
#[test]
fn core_that_starts_with_a_clock_that_is_behind_writes_the_time_of_the_others() {
    for is_third_up in [true, false] {
        let leads = run_simulated(7, move || {
            let cores = Cores::default();
            let leads = Leads::default();
            let shared = Arc::clone(&leads);
            let work = move |node_ctx| run_core(node_ctx, cores.clone(), Arc::clone(&shared)).boxed();
            let mut simulation = Simulation::with_roles(7, 3, 3, Level::INFO, Arc::new(work)).unwrap();
            (1..=3).for_each(|node| simulation.start(NodeId(node)));
            simulation.run_until(6 * SECOND);
            simulation.crash(WRONG);
            if !is_third_up {
                simulation.crash(NodeId(3));
            }
            simulation.set_wall(WRONG, -BEHIND_MS * 1_000_000);
            simulation.start(WRONG);
            simulation.run_until(20 * SECOND);
            assert_eq!(simulation.env().failure(), None);
            *lock(&leads)
        });
        assert_eq!(leads, Some([BEHIND_MS / 60_000; 2]), "third core is up: {is_third_up}");
    }
}
