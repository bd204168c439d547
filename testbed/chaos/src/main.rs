//! Injects faults into the testbed's nodes under load, and checks what clients saw.
//!
//! The faults and their times follow from a seed; `scripts/partition.sh` makes and undoes them. Each [`Workload`] uses
//! one service of the cluster as its users would, and records a history. Its clients run in this process and reach
//! every node all the time. In the end a checker for each workload compares its history with what the service
//! guarantees.
//!
//! A directory for each seed has the histories and the report. `chaos --check DIR` checks them again.

#![expect(clippy::disallowed_methods, reason = "a test of real processes runs on real time")]

// Generated code names the public crate, which has the same items.
extern crate tiebeam_node as tiebeam;

mod clock;
mod history;
mod report;
mod schedule;
mod testbed;
mod workload;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Parser, Subcommand, ValueEnum};

use crate::report::Run;
use crate::schedule::Nodes;
use crate::testbed::Testbed;
use crate::workload::{Findings, HOSTS, RatedWorkload, Setup, Workload};

/// How long the load goes on after the last fault. By its end every service must be back.
const RECOVERY: Duration = Duration::from_secs(30);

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
        return check(dir);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    if let Some(Role::Node(NodeCommand::Run { config })) = &options.role {
        return runtime.block_on(workload::host(config));
    }
    let dir = options.dir.join(options.seed.to_string());
    runtime.block_on(run(&options, &dir))?;
    check(&dir)
}

/// Runs the workloads and the faults, and leaves the histories in `dir`.
async fn run(options: &Options, dir: &Path) -> anyhow::Result<()> {
    let testbed = Arc::new(Testbed::find().await?);
    std::fs::create_dir_all(dir).with_context(|| format!("directory {} can't be made", dir.display()))?;
    for file in Workload::value_variants().iter().map(|workload| history(dir, *workload)).chain([dir.join(RUN_FILE)]) {
        // Remove the files of an earlier run, which may have had more workloads. An error means that there is no such
        // file.
        let _ = std::fs::remove_file(file);
    }
    let mut loads = Vec::new();
    let workloads = if options.load.is_empty() { RatedWorkload::all() } else { options.load.clone() };
    let position = |workload| workloads.iter().position(|of| of.workload == workload);
    let has_hosts = position(Workload::Durable) < position(Workload::Actors) || position(Workload::Durable).is_none();
    ensure!(has_hosts, "the workload durable runs on the edges of the workload actors, which must follow it");
    for RatedWorkload { workload, rate } in workloads {
        let (testbed, history) = (Arc::clone(&testbed), history(dir, workload));
        loads.push((workload, workload.start(Setup { testbed, seed: options.seed, rate, history }).await?));
    }

    let (cores, edges) = testbed.nodes().await?.into_iter().partition(|name: &String| name.starts_with("core"));
    let edges: Vec<String> = edges;
    let hosts = edges.iter().filter(|name| HOSTS.iter().any(|(_, host)| host == name)).cloned().collect();
    let lasts = Duration::from_secs(60 * options.minutes);
    let schedule = schedule::draw(options.seed, lasts, &Nodes { cores, edges, hosts }, options.only);
    println!("{} faults in {} min from seed {}", schedule.len(), options.minutes, options.seed);
    let mut run =
        Run { seed: options.seed, began: clock::now(), ended: 0, faults: Vec::new(), workloads: BTreeMap::new() };
    let injected = inject(&testbed, &schedule, &mut run).await;
    testbed.heal().await?;
    injected?;
    tokio::time::sleep(RECOVERY).await;
    run.ended = clock::now();
    for (workload, load) in loads {
        let failed = load.finish().await.err().map(|error| format!("{error:#}"));
        run.workloads.insert(workload.name().to_owned(), failed);
    }
    Ok(std::fs::write(dir.join(RUN_FILE), serde_json::to_vec(&run)?)?)
}

/// Makes each fault at its time, and undoes it when its time is over.
async fn inject(testbed: &Testbed, schedule: &[schedule::Fault], run: &mut Run) -> anyhow::Result<()> {
    let began = tokio::time::Instant::now();
    for fault in schedule {
        tokio::time::sleep_until(began + fault.at).await;
        let from = clock::now();
        let output = testbed.inject_fault(&fault.command).await?;
        println!(
            "{:>4} s  {}",
            fault.at.as_secs(),
            output.lines().next().unwrap_or_default().split(';').next().unwrap_or_default()
        );
        tokio::time::sleep_until(began + fault.at + fault.lasts).await;
        testbed.heal().await?;
        run.faults.push(report::Fault { from, to: clock::now(), what: fault.command.join(" ") });
    }
    Ok(())
}

/// Checks the histories in a directory, and writes the report beside them.
fn check(dir: &Path) -> anyhow::Result<()> {
    let run = std::fs::read(dir.join(RUN_FILE)).with_context(|| format!("{} has no complete run", dir.display()))?;
    let run: Run = serde_json::from_slice(&run)?;
    let mut checked = Vec::new();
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
        checked.push((workload.name(), findings));
    }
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
