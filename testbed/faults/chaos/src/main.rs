//! Injects faults into the testbed's nodes under load, and checks what clients saw.
//!
//! The faults and their times follow from a seed; `scripts/partition.sh` makes and undoes them. Each [`Workload`] uses
//! one service of the cluster as its users would, and records a history. Its clients run in this process and reach
//! every node all the time. In the end a checker for each workload compares its history with what the service
//! guarantees. An [`Operator`] asks all nodes for their problems meanwhile, and [`problems`] checks the answers.
//!
//! A directory for each seed has the histories and the report. `chaos --check DIR` checks them again.

#![expect(clippy::disallowed_methods, reason = "a test of real processes runs on real time")]
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "it prints its progress and its verdicts")]

// Generated code names the public crate, which has the same items.
extern crate tiebeam_node as tiebeam;

mod clock;
mod history;
mod operator;
mod problems;
mod report;
mod schedule;
mod testbed;
mod workload;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{Parser, Subcommand, ValueEnum};
use tiebeam_history::reports;
use tokio::signal::unix::{SignalKind, signal};

use crate::operator::Operator;
use crate::problems::Observations;
use crate::report::Run;
use crate::schedule::Nodes;
use crate::testbed::Testbed;
use crate::workload::{Findings, HOSTS, Load, RatedWorkload, Setup, Workload};

/// How long the cluster has to notice a fault before `can-stop` is asked.
const NOTICE: Duration = Duration::from_secs(15);

#[derive(Debug, Parser)]
#[command(about = "Inject faults into the testbed under load, and check what clients saw")]
struct Options {
    /// The seed for the faults, their times and the clients' choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// For how long there are faults.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=600))]
    minutes: u64,
    /// Inject only faults of this kind.
    #[arg(long)]
    only: Option<schedule::Kind>,
    /// Cut each link among the cores and the two edges of the workload `actors` in turn, and print a table.
    #[arg(long, conflicts_with_all = ["only", "minutes"])]
    links: bool,
    /// Inject no fault, so that any listed problem fails the run.
    #[arg(long, conflicts_with_all = ["only", "links"])]
    healthy: bool,
    /// Accept problems of these kinds, such as resource_low on a busy machine. The verdict counts them.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    ignore: Vec<String>,
    /// Run only these workloads, with so many operations a second: keys=100,topics. Default: all.
    #[arg(long, value_name = "NAME[=RATE]", value_delimiter = ',')]
    load: Vec<RatedWorkload>,
    /// Where the histories and the report go.
    #[arg(long, default_value = "target/chaos")]
    dir: PathBuf,
    /// Check the recorded histories in this directory, and do nothing else.
    #[arg(long, value_name = "DIR")]
    check: Option<PathBuf>,
    #[command(subcommand)]
    role: Option<Role>,
}

/// What this program does in a container of the testbed. The arguments are those of `tiebeam`.
#[derive(Debug, Subcommand)]
enum Role {
    #[command(subcommand, hide = true)]
    Node(NodeCommand),
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    Run {
        #[arg(long)]
        config: PathBuf,
    },
}

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    if let Some(dir) = &options.check {
        return check(dir, &options.ignore);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    if let Some(Role::Node(NodeCommand::Run { config })) = &options.role {
        return runtime.block_on(workload::host(config));
    }
    let dir = options.dir.join(options.seed.to_string());
    runtime.block_on(run_and_heal(&options, &dir))?;
    check(&dir, &options.ignore)
}

/// Leaves no fault behind, also after an error or a signal.
async fn run_and_heal(options: &Options, dir: &Path) -> anyhow::Result<()> {
    let testbed = Arc::new(Testbed::find().await?);
    let result = tokio::select! {
        result = run(options, &testbed, dir) => result,
        result = interruption() => result,
    };
    testbed.heal().await?;
    result
}

async fn interruption() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
    bail!("the run was interrupted")
}

/// Runs the workloads and the faults, and leaves the histories in `dir`.
async fn run(options: &Options, testbed: &Arc<Testbed>, dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("directory {} can't be made", dir.display()))?;
    for file in Workload::value_variants().iter().map(|workload| history(dir, *workload)).chain([dir.join(RUN_FILE)]) {
        // Remove the files of an earlier run, which may have had more workloads. An error means that there is no such
        // file.
        let _ = std::fs::remove_file(file);
    }
    let loads = start_loads(options, testbed, dir).await?;

    let (cores, edges) = testbed.nodes().await?.into_iter().partition(|name: &String| name.starts_with("core"));
    let edges: Vec<String> = edges;
    let hosts = edges.iter().filter(|name| HOSTS.iter().any(|(_, host)| host == name)).cloned().collect();
    let lasts = Duration::from_secs(60 * options.minutes);
    let nodes = Nodes { cores, edges, hosts };
    let (schedule, quiet) = if options.healthy {
        (Vec::new(), lasts)
    } else if options.links {
        (schedule::each_link(&nodes), schedule::QUIET)
    } else {
        (schedule::draw(options.seed, lasts, &nodes, options.only), schedule::QUIET)
    };
    println!("{} faults from seed {}, then {} s without any", schedule.len(), options.seed, quiet.as_secs());
    let began = clock::now();
    let operator = Operator::start(testbed.admins().await?);
    let injected = inject(testbed, &operator, &nodes, &schedule).await?;
    tokio::time::sleep(quiet).await;
    let ended = clock::now();

    let mut run = Run { seed: options.seed, began, ended, faults: Vec::new(), workloads: BTreeMap::new() };
    for (planned, fault) in schedule.iter().zip(&injected) {
        let stop = fault.stop.as_ref().map(|stop| format!(", then kill {}", stop.node)).unwrap_or_default();
        run.faults.push(report::Fault {
            from: fault.time.start,
            to: fault.time.end,
            what: planned.command.join(" ") + &stop,
        });
    }
    let history =
        reports::History { time: began..ended, faults: injected, reports: operator.finish(), clients: Vec::new() };
    let observations = Observations { history, cuts_each_link: options.links };
    std::fs::write(dir.join(PROBLEMS_FILE), serde_json::to_vec(&observations)?)?;
    for (workload, load) in loads {
        let failed = load.finish().await.err().map(|error| format!("{error:#}"));
        run.workloads.insert(workload.name().to_owned(), failed);
    }
    Ok(std::fs::write(dir.join(RUN_FILE), serde_json::to_vec(&run)?)?)
}

/// Starts the workloads, and returns them in the order in which they must finish.
async fn start_loads(
    options: &Options,
    testbed: &Arc<Testbed>,
    dir: &Path,
) -> anyhow::Result<Vec<(Workload, Box<dyn Load>)>> {
    let mut workloads = if options.load.is_empty() { RatedWorkload::all() } else { options.load.clone() };
    let has = |workload| workloads.iter().any(|rated| rated.workload == workload);
    let needs_hosts = has(Workload::Durable) || options.links;
    ensure!(
        has(Workload::Actors) || !needs_hosts,
        "--links and the workload durable need the edges of the workload actors"
    );
    // The workload actors adds edges and removes them in the end. Keys are written through those too.
    workloads.sort_by_key(|rated| rated.workload == Workload::Keys);
    let mut loads = Vec::new();
    for RatedWorkload { workload, rate } in workloads {
        let setup = Setup { testbed: Arc::clone(testbed), seed: options.seed, rate, history: history(dir, workload) };
        loads.push((workload, workload.start(setup).await?));
    }
    loads.sort_by_key(|(workload, _)| *workload == Workload::Actors);
    Ok(loads)
}

/// Makes each fault at its time, and undoes it when its time is over.
async fn inject(
    testbed: &Testbed,
    operator: &Operator,
    nodes: &Nodes,
    schedule: &[schedule::Fault],
) -> anyhow::Result<Vec<reports::Fault>> {
    let mut began = tokio::time::Instant::now();
    let mut injected = Vec::new();
    for fault in schedule {
        tokio::time::sleep_until(began + fault.at).await;
        if fault.replaces_disks() {
            testbed.wait_until_ready().await?;
        }

        let from = clock::now();
        let output = testbed.inject_fault(&fault.command).await?;
        if fault.replaces_disks() {
            // That has taken seconds, which must not shorten this fault or the later pauses.
            began = tokio::time::Instant::now() - fault.at;
        }
        println!("{:>4} s  {}", fault.at.as_secs(), output.split([';', '\n']).next().unwrap_or_default());
        let mut allowed: Vec<String> = Vec::new();
        if let Some(asked) = fault.stop_candidates.first() {
            tokio::time::sleep(NOTICE).await;
            allowed = operator.allowed_stops(asked, &fault.stop_candidates).await;
            println!("        can-stop allows {allowed:?} of {:?}", fault.stop_candidates);
        }
        let stop = allowed.first().map(|node| reports::Stop { node: node.clone(), at: clock::now() });
        if let Some(stop) = &stop {
            testbed.inject_fault(&["kill".to_owned(), stop.node.clone()]).await?;
            println!("        {} killed", stop.node);
        }
        tokio::time::sleep_until(began + fault.at + fault.lasts).await;
        testbed.heal().await?;
        if fault.replaces_disks() {
            testbed.wait_until_ready().await?;
            began = tokio::time::Instant::now() - fault.at - fault.lasts;
        }

        let refused_stops = fault.stop_candidates.len() - allowed.len();
        injected.push(reports::Fault { time: from..clock::now(), causes: fault.causes(nodes), stop, refused_stops });
    }
    Ok(injected)
}

/// Checks the histories in a directory, and writes the report beside them.
fn check(dir: &Path, ignored: &[String]) -> anyhow::Result<()> {
    let run = std::fs::read(dir.join(RUN_FILE)).with_context(|| format!("{} has no complete run", dir.display()))?;
    let run: Run = serde_json::from_slice(&run)?;
    let mut checked = Vec::new();
    let mut clients = Vec::new();
    for workload in Workload::value_variants() {
        if !run.workloads.contains_key(workload.name()) {
            continue;
        }
        let mut findings = workload.check(&history(dir, *workload)).unwrap_or_else(|error| Findings {
            summary: "nothing".to_owned(),
            violations: vec![format!("{error:#}")],
            ..Findings::default()
        });
        run.check_recovery(workload.name(), &mut findings);
        match workload.pinned_clients(&history(dir, *workload)) {
            Ok(pinned) => clients.extend(pinned),
            Err(error) => findings.violations.push(format!("{error:#}")),
        }
        for successes in findings.progress.iter().cloned() {
            clients.push(reports::Client { name: workload.name().to_owned(), needs: Vec::new(), successes });
        }
        checked.push((workload.name(), findings));
    }
    let mut observations: Observations = serde_json::from_slice(&std::fs::read(dir.join(PROBLEMS_FILE))?)?;
    observations.history.clients = clients;
    if observations.cuts_each_link {
        print!("\n{}", observations.link_table());
    }
    checked.push(("problems", observations.check(ignored)));
    let path = dir.join("report.html");
    std::fs::write(&path, run.page(&checked)).with_context(|| format!("file {} can't be written", path.display()))?;
    println!("\n{}\nreport: {}", run.text(&checked), path.display());
    let failed: Vec<_> = checked.iter().filter(|(_, findings)| !findings.violations.is_empty()).collect();
    ensure!(failed.is_empty(), "{} of {} workloads found violations", failed.len(), checked.len());
    Ok(())
}

fn history(dir: &Path, workload: Workload) -> PathBuf {
    dir.join(workload.name()).with_extension("jsonl")
}

/// Beside the histories: when the run had load and faults.
const RUN_FILE: &str = "run.json";
/// Beside the histories: the problems that the nodes listed.
const PROBLEMS_FILE: &str = "problems.json";
