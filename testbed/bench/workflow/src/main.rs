//! Measures workflows of five steps that do nothing, started over HTTP and waited for.
//!
//! One process is a node with a disk log; callers are tasks of this process, each with a connection of its own. A
//! request starts a workflow and is answered when it has ended, so every result covers whole workflows. Each round
//! starts the node anew, then a core and an edge that runs the code, and then PostgreSQL.
//!
//! `kills`, `scale` and `store` show what three nodes do when one of them is killed, and with very many workflows.

mod http;
mod kills;
mod load;
mod postgres;
mod receiver;
mod scale;
mod steps;
mod store;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bench::{Better, Limit, Limits, Row, Samples};
use clap::{Parser, Subcommand};
use comfy_table::{CellAlignment, Table, presets};
use tiebeam_testkit::nodes::{self, Nodes, Signal};
use tokio::runtime::{Builder, Runtime};

/// The same allocator as in the `tiebeam` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Debug, Parser)]
#[command(about = "Measure workflows of five steps that are started over HTTP")]
struct Options {
    /// How often each measurement is taken; the median is reported.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// How long each measurement lasts; the results file is written only if this is 3,000.
    #[arg(long, default_value_t = DURATION_MS, value_name = "MILLISECONDS")]
    lasts: u64,
    /// Run as the node, with this configuration, until SIGTERM.
    #[arg(long, hide = true, value_name = "FILE")]
    node: Option<PathBuf>,
    #[command(subcommand)]
    show: Option<Show>,
}

/// Further scenarios, on three nodes.
#[derive(Clone, Copy, Debug, Subcommand)]
enum Show {
    /// Kill the node that runs most workflows, again and again, under load.
    Kills {
        /// How often.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
        count: u32,
    },
    /// Have many workflows run at the same time, and very many wait.
    Scale {
        /// Workflows that run at the same time.
        #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=12_000))]
        running: u64,
        /// Workflows that wait at the same time.
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=1_500_000))]
        waiting: u64,
        /// After how many seconds the waiting workflows wake up; by then all must have been started.
        #[arg(long, default_value_t = 600, value_name = "SECONDS")]
        start_within: u64,
    },
    /// Keep very many finished and waiting workflows, restart the nodes, and read the oldest.
    Store {
        /// Workflows that finish.
        #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(100..))]
        finished: u64,
        /// Workflows that wait for a signal.
        #[arg(long, default_value_t = 1_000_000)]
        waiting: u64,
    },
}

/// The node that has the code of the workflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CodeOn {
    Core,
    Edge,
}

/// How many callers there are at once. The names of rows are fixed, so that results can be tracked over time.
const CALLERS: [u32; 3] = [1, 32, 256];

/// Workflows per second of Restate 1.7.12 with as many callers: one node, five journaled steps of a Rust handler, on a
/// machine with two cores. Ours are to be three times as many.
const RESTATE: [f64; 3] = [126.0, 683.0, 1_079.0];
const RATIO_MIN: f64 = 3.0;

/// The suffixes of the rows' names, their units, and which direction is better.
const METRICS: [(&str, &str, Better); 3] =
    [("", "workflows/s", Better::Higher), ("_p50", "ms", Better::Lower), ("_p99", "ms", Better::Lower)];

const DURATION_MS: u64 = 3_000;

/// Worker threads of the callers. A node has one for each processor, as in the command.
const WORKERS: usize = 1;

fn main() -> anyhow::Result<()> {
    // As `tiebeam node run` does.
    tiebeam_node::disable_huge_pages();
    let options = Options::parse();
    if let Some(config) = &options.node {
        return Runtime::new()?.block_on(nodes::be(config, vec![Arc::new(steps::Steps)]));
    }
    let runtime = Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build()?;
    let folder = std::env::current_exe()?.with_file_name("bench-workflow-data");
    std::fs::create_dir_all(&folder)?;
    match options.show {
        Some(Show::Kills { count }) => return runtime.block_on(kills::show(&folder, count)),
        Some(Show::Scale { running, waiting, start_within }) => {
            return runtime.block_on(scale::show(&folder, running, waiting, Duration::from_secs(start_within)));
        }
        Some(Show::Store { finished, waiting }) => return runtime.block_on(store::show(&folder, finished, waiting)),
        None => {}
    }
    let has_postgres = postgres::is_installed();
    let lasts = Duration::from_millis(options.lasts);
    let names = if has_postgres { &["tiebeam", "postgres"][..] } else { &["tiebeam"] };
    let (mut rows, mut edge_rows) = (empty_rows(CodeOn::Core, names), empty_rows(CodeOn::Edge, names));
    let mut machine = Limits::new(&folder, &[Limit::Sync]);
    for round in 1..=options.rounds {
        machine.add_round()?;
        eprintln!("round {round}/{}", options.rounds);
        add_round(&mut rows, 0, &runtime.block_on(measure(&folder, CodeOn::Core, lasts))?);
        add_round(&mut edge_rows, 0, &runtime.block_on(measure(&folder, CodeOn::Edge, lasts))?);
        if has_postgres {
            let results = postgres::measure(&CALLERS, lasts)?;
            add_round(&mut rows, 1, &results);
            add_round(&mut edge_rows, 1, &results);
        }
    }
    rows.extend(edge_rows.into_iter().chain(machine.into_rows()));
    let peer = if has_postgres { postgres::CONDITIONS } else { "PostgreSQL is not installed (make bench-peers)" };
    let common = format!(
        "one core on loopback, every record synced before the next step; a request over HTTP starts a workflow \
         and is answered when it has ended; {} ms each, median of {} rounds; {peer}",
        options.lasts, options.rounds
    );
    println!("{}\n{}\n\n{}", bench::table(&rows), bench::notes(&rows, &common), targets(&rows));
    if options.lasts == DURATION_MS {
        let path = bench::write("workflow.json", &rows, &common).context("cannot write the results")?;
        println!("written to {}", path.display());
    }
    Ok(())
}

/// Returns a table of the results beside their targets.
fn targets(rows: &[Row]) -> Table {
    let mut table = Table::new();
    let header = ["callers", "workflows/s", "target", "Restate 1.7.12", "times Restate", "reached"];
    table.load_style(presets::ASCII_MARKDOWN).set_header(header);
    for ((callers, restate), rows) in CALLERS.into_iter().zip(RESTATE).zip(rows.chunks(METRICS.len())) {
        let ours = rows.first().and_then(|row| row.of("tiebeam")).unwrap_or_default();
        let reached = if ours >= restate * RATIO_MIN { "yes" } else { "no" };
        let numbers = [ours, restate * RATIO_MIN, restate].map(|number| format!("{number:.0}"));
        let numbers = numbers.into_iter().chain([format!("{:.1}", ours / restate), reached.to_owned()]);
        table.add_row([callers.to_string()].into_iter().chain(numbers));
    }
    for column in table.column_iter_mut() {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// Returns a row for each number of callers and each metric, with a column for each of `names`.
fn empty_rows(code_on: CodeOn, names: &[&str]) -> Vec<Row> {
    let (prefix, condition) = match code_on {
        CodeOn::Core => ("steps5", None),
        CodeOn::Edge => ("steps5_edge", Some("the code runs on an edge, in another process")),
    };
    let row = |callers: u32, (suffix, unit, better): (&str, _, _)| Row {
        name: format!("{prefix}_{callers}{suffix}"),
        unit,
        better,
        condition,
        columns: names.iter().map(|name| ((*name).to_owned(), Samples::default())).collect(),
    };
    CALLERS.into_iter().flat_map(|callers| METRICS.into_iter().map(move |metric| row(callers, metric))).collect()
}

fn add_round(rows: &mut [Row], column: usize, results: &[f64]) {
    for (row, result) in rows.iter_mut().zip(results) {
        let (name, samples) = &mut row.columns[column];
        eprintln!("  {} {name} {result:.2} {}", row.name, row.unit);
        samples.push(*result);
    }
}

/// Starts the nodes, and returns all their results in the order of the rows.
async fn measure(folder: &Path, code_on: CodeOn, lasts: Duration) -> anyhow::Result<Vec<f64>> {
    let mut nodes = Nodes::lay_out(folder, 1, usize::from(code_on == CodeOn::Edge), "")?;
    let with_code = nodes.config(nodes.count() - 1);
    std::fs::write(&with_code, std::fs::read_to_string(&with_code)? + steps::SECTION)?;
    nodes.start_all()?;
    for node in 0..nodes.count() {
        http::until_ready(nodes.page(node)).await?;
    }
    let mut results = Vec::new();
    for callers in CALLERS {
        load::run(nodes.page(0), callers, lasts / 5).await?;
        results.extend(load::run(nodes.page(0), callers, lasts).await?);
    }
    for node in (0..nodes.count()).rev() {
        nodes.end(node, Signal::SIGTERM).await?;
    }
    Ok(results)
}
