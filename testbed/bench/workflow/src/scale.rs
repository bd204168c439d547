//! Has many workflows run at once, and very many wait; shows what they cost, and that all of them end.

#![expect(clippy::disallowed_methods, reason = "a measurement of real processes runs on real time")]

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use comfy_table::{CellAlignment, Table, presets};
use tiebeam_node::workflow::{Counts, NewInstance, Workflows};
use tiebeam_testkit::nodes::{self, Nodes, Signal};

use crate::http::until_ready;
use crate::steps;

const CORES: usize = 3;

/// How long the one step of each running workflow takes.
pub(crate) const STEP: Duration = Duration::from_secs(30);

/// Workflows that are started with one call.
const STARTED_AT_ONCE: u64 = 16 * 1024;

/// How long it may take until all workflows have ended after they could.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1_200);

/// Memory of the nodes at some time.
struct Phase {
    what: String,
    took: Duration,
    megabytes: Vec<u64>,
}

pub(crate) async fn show(folder: &Path, running: u64, waiting: u64, start_within: Duration) -> anyhow::Result<()> {
    let mut nodes = Nodes::lay_out(folder, CORES, 0, steps::SECTION)?;
    nodes.start_all()?;
    for i in 0..CORES {
        until_ready(nodes.page(i)).await?;
    }
    let local_node = nodes::start(&nodes.observer(), Vec::new()).await?;
    let workflows = local_node.handle().workflows().clone();
    let mut phases = Vec::new();
    let mut record = |nodes: &Nodes, what: String, began: Instant| -> anyhow::Result<()> {
        let megabytes = (0..CORES).map(|i| resident(nodes.process(i)?)).collect::<anyhow::Result<Vec<_>>>()?;
        eprintln!("{what}: {:.1} s, {megabytes:?} MB", began.elapsed().as_secs_f64());
        phases.push(Phase { what, took: began.elapsed(), megabytes });
        Ok(())
    };
    record(&nodes, "no workflows".to_owned(), Instant::now())?;

    let began = Instant::now();
    start(&workflows, "running", "r", running, Vec::new).await?;
    record(&nodes, format!("{running} started, each with a step of {} s", STEP.as_secs()), began)?;
    tokio::time::sleep(STEP / 2).await;
    record(&nodes, format!("{running} run"), began)?;
    until_completed(&workflows, running).await?;
    record(&nodes, format!("{running} have ended"), began)?;

    let began = Instant::now();
    let left_ms = || u64::try_from(start_within.saturating_sub(began.elapsed()).as_millis()).unwrap_or(u64::MAX);
    start(&workflows, "waiting", "w", waiting, || left_ms().to_le_bytes().to_vec()).await?;
    record(&nodes, format!("{waiting} started, which wait for a time"), began)?;
    for last in waiting.saturating_sub(100)..waiting {
        until_asleep(&workflows, &format!("w{last}")).await?;
    }
    let missed = "the first workflows woke before the last one slept; use a larger --start-within";
    ensure!(began.elapsed() < start_within, missed);
    record(&nodes, format!("{waiting} wait"), began)?;

    let restart = Instant::now();
    nodes.end(CORES - 1, Signal::SIGKILL).await?;
    nodes.start(CORES - 1)?;
    until_ready(nodes.page(CORES - 1)).await?;
    record(&nodes, format!("{} was killed and is ready again", nodes.name(CORES - 1)), restart)?;
    ensure!(began.elapsed() < start_within, missed);

    tokio::time::sleep(start_within.saturating_sub(began.elapsed())).await;
    let woken = Instant::now();
    let counts = until_completed(&workflows, running + waiting).await?;
    record(&nodes, format!("{waiting} woke at the same time and have ended"), woken)?;
    local_node.stop().await;
    println!("{}", table(&phases));
    println!(
        "started {}, completed {}, failed {}, stuck {}",
        counts.started, counts.completed, counts.failed, counts.stuck
    );
    let (empty, full) = (sum(phases.first()), sum(phases.iter().find(|phase| phase.what.ends_with(" wait"))));
    let bytes = full.saturating_sub(empty) * 1_000_000 / waiting.max(1) / CORES as u64;
    println!("a waiting workflow takes about {bytes} bytes on each of {CORES} nodes");
    Ok(())
}

fn sum(phase: Option<&Phase>) -> u64 {
    phase.map_or(0, |phase| phase.megabytes.iter().sum())
}

fn table(phases: &[Phase]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header([
        "workflows",
        "after s",
        "core-1 MB",
        "core-2 MB",
        "core-3 MB",
    ]);
    for Phase { what, took, megabytes } in phases {
        let numbers = megabytes.iter().map(u64::to_string);
        table.add_row([what.clone(), format!("{:.1}", took.as_secs_f64())].into_iter().chain(numbers));
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// Resident memory of a process in megabytes.
pub(crate) fn resident(process: u32) -> anyhow::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("the process status has no VmRSS")?;
    let kilobytes: u64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kilobytes * 1_024 / 1_000_000)
}

async fn start(
    workflows: &Workflows,
    code: &str,
    prefix: &str,
    count: u64,
    input: impl Fn() -> Vec<u8>,
) -> anyhow::Result<()> {
    let mut next = 0;
    while next < count {
        let end = count.min(next + STARTED_AT_ONCE);
        let new = |number| NewInstance {
            id: format!("{prefix}{number}"),
            definition: code.to_owned(),
            input: input().into(),
        };
        for started in workflows.start_many((next..end).map(new).collect()).await {
            started?;
        }
        next = end;
    }
    Ok(())
}

/// Waits until no node runs an instance any more, because it waits.
async fn until_asleep(workflows: &Workflows, id: &str) -> anyhow::Result<()> {
    loop {
        let details = workflows.details(id).await?.with_context(|| format!("{id} was started"))?;
        if details.sleeps_until_ms.is_some() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn until_completed(workflows: &Workflows, count: u64) -> anyhow::Result<Counts> {
    let began = Instant::now();
    loop {
        let counts = workflows.counts().await?;
        if counts.completed == count {
            return Ok(counts);
        }
        ensure!(
            began.elapsed() < WAIT_TIMEOUT,
            "after {WAIT_TIMEOUT:?}, only {} of {count} have ended: {counts:?}",
            counts.completed
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
