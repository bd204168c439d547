//! Counts signals in an instance that continues as new.
//!
//! By default there are 500 signals and one node. `make endless-workflow` sends 100,000 across 1,000 continuations, and
//! ten times kills the core that runs the instance.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tiebeam::workflow::{Query, Signal, Wf, WorkflowError, WorkflowHandle};
use tiebeam::{Node, workflow};
use tiebeam_testkit::{Process, lay_out, load_config};

const SENDERS: usize = 50;
const ROUNDS: u64 = 200;
const KILLS: u64 = 10;
/// The signals of one sender in one round.
const BURST: u64 = 10;
const PAUSE: Duration = Duration::from_millis(50);

/// The variable that selects the full size.
const FULL_SIZE: &str = "ENDLESS_WORKFLOW_FULL";

/// The variable that makes the test's process a core, with the path of its configuration.
const CORE_CONFIG: &str = "ENDLESS_WORKFLOW_CORE";

/// A sender, and the number of signals that it has sent before.
const TICK: Signal<(usize, u64)> = Signal::new("tick");
const TOTAL: Query<u64> = Query::new("total");

/// Counts 100 signals in each run, by sender. Fails if one is missing or repeated.
#[workflow]
async fn tally(wf: Wf, (goal, mut counts): (u64, Vec<u64>)) -> Result<u64, WorkflowError> {
    let total: u64 = counts.iter().sum();
    wf.answer(&TOTAL, &total).await;
    if total == goal {
        return Ok(total);
    }
    for _ in 0..10 {
        let waits: Vec<_> = (0..10).map(|_| wf.receive(&TICK)).collect();
        let mut ticks = join_all(waits).await;
        ticks.sort_unstable();
        for (sender, number) in ticks {
            if number != counts[sender] {
                return Err(WorkflowError::abort(format!(
                    "sender {sender}: got {number}, expected {}",
                    counts[sender]
                )));
            }
            counts[sender] += 1;
        }
    }
    wf.continue_as_new(&(goal, counts)).await
}

fn start_core(config: &Path) -> Process {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.arg("endless_workflow::").env(CORE_CONFIG, config).stdout(Stdio::null());
    Process::run(&mut command)
}

async fn start_node(config: &Path) -> Node {
    Box::pin(tiebeam_node::start_with_config(load_config(config), vec![Arc::new(TALLY)])).await.unwrap()
}

async fn send_burst(instance: &WorkflowHandle<u64>, sender: usize, round: u64) {
    for number in round * BURST..(round + 1) * BURST {
        while let Err(error) = instance.signal_once(&TICK, &(sender, number), &format!("{sender}/{number}")).await {
            assert!(error.is_retryable(), "{error}: {:?}", instance.result().await);
            tiebeam_world::sleep(PAUSE).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_signal_counts_once() {
    if let Some(config) = std::env::var_os(CORE_CONFIG) {
        let _core = start_node(Path::new(&config)).await;
        // The input ends with the parent.
        drop(tiebeam_world::blocking(|| std::io::read_to_string(std::io::stdin())).await);
    } else if std::env::var_os(FULL_SIZE).is_some() {
        Box::pin(count_while_cores_are_killed()).await;
    } else {
        let node = Box::pin(Node::builder().app(TALLY).in_memory().start()).await.unwrap();
        let instance =
            node.handle().workflows().start(&TALLY, "tally", &(500_u64, vec![0_u64; SENDERS])).await.unwrap();
        join_all((0..SENDERS).map(|sender| send_burst(&instance, sender, 0))).await;
        assert_eq!(instance.result().await.unwrap(), 500);
        node.stop().await;
    }
}

async fn count_while_cores_are_killed() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = lay_out(dir.path(), 3, 1, "[apps.tally]\n");
    let mut cores: Vec<Process> = nodes[..3].iter().map(|core| start_core(&core.config)).collect();
    let edge = start_node(&nodes[3].config).await;
    let workflows = edge.handle().workflows();
    let instance = workflows.start(&TALLY, "tally", &(100_000_u64, vec![0_u64; SENDERS])).await.unwrap();

    for round in 0..ROUNDS {
        let bursts = join_all((0..SENDERS).map(|sender| send_burst(&instance, sender, round)));
        let kill = async {
            if round % (ROUNDS / KILLS) == 10 {
                let node = workflows.history("tally").await.unwrap().last().unwrap().node;
                let index = usize::try_from(node - 1).unwrap();
                drop(cores.remove(index));
                cores.insert(index, start_core(&nodes[index].config));
                let counted = instance.query(&TOTAL).await;
                writeln!(std::io::stdout().lock(), "killed core {node}; counted: {counted:?}").unwrap();
            }
        };
        futures::join!(bursts, kill);
    }

    assert_eq!(instance.result().await.unwrap(), 100_000);
    assert!(workflows.unread_signals("tally").await.unwrap().is_empty());
    assert_eq!(workflows.attributes("tally").await.unwrap().unwrap()["tiebeam.run"], "1001");
    edge.stop().await;
}
