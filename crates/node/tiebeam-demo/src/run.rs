//! Runs the demo: starts the nodes, interrupts them, and compares the results.

mod chaos;
mod expected;
mod gaps;
mod table;
mod watch;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tiebeam_node::local::{self, EndedNode, LocalCluster, Ports};
use tiebeam_node::wire::{Instant, Role};

use self::chaos::{Chaos, Interruption, Move, PlannedInterruption};
use self::expected::Expected;
use self::gaps::{Gap, Gaps};
use self::watch::{Progress, Watch};
use crate::app::{self, Hosting, Report};
use crate::flights;

const CORES: usize = 3;
const EDGES: usize = 2;

/// How often to check the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a run may go without progress before it fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// How many lines of a node's log are printed when it ended.
const LOG_LINES: usize = 3;

/// The arguments of `tiebeam demo`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The flights to stream: CSV, plain or compressed with zstd. Default: those that the binary carries.
    #[arg(long)]
    file: Option<PathBuf>,
    /// Where the five nodes keep their data; emptied first.
    #[arg(long, default_value = ".tiebeam/demo")]
    dir: PathBuf,
    /// The seed for the times and the order of the kills; the same seed gives the same kills. Default: random.
    #[arg(long, env = "CHAOS_SEED")]
    seed: Option<u64>,
    /// What to kill on the way.
    #[arg(long, value_enum, default_value = "one-by-one")]
    chaos: Chaos,
    /// Instead of kills, start the nodes with this program of another release, replace it by this one, go back, and
    /// forward again, one node at a time.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "chaos")]
    upgrade_from: Option<PathBuf>,
    /// Take another loopback address than 127.0.0.1, so that several runs can go on at once.
    #[arg(long)]
    free_ports: bool,
    /// Exit when done instead of leaving the dashboard open (also: DEMO_EXIT=1).
    #[arg(long)]
    exit: bool,
}

/// Runs the demo; returns whether every total was exact.
///
/// Starts nodes with the program that this process runs, which must take `node run --exit-with-stdin --config FILE` and
/// carry [`applications`](crate::applications).
///
/// # Errors
/// If the flights can't be read, a node can't be started or ends by itself, or nothing moves for two minutes.
pub fn run(args: &Args) -> Result<bool> {
    let seed = args.seed.unwrap_or_else(|| u64::from(std::process::id()) ^ tiebeam_node::world::random());
    let file = args
        .file
        .as_ref()
        .map(|file| file.canonicalize().with_context(|| format!("file {} can't be read", file.display())));
    let file = file.transpose()?;
    clear_dir(&args.dir)?;
    let file = file.map_or_else(|| write_flights(&args.dir), Ok)?;
    let ports = if args.free_ports { Ports::Free } else { Ports::Default };
    let hosting = if args.upgrade_from.is_some() { Hosting::Configured } else { Hosting::Deployed };
    let nodes = local::lay_out(&args.dir, CORES, EDGES, ports, |name| app::config_sections(name, &file, hosting))?;
    let program = std::env::current_exe().context("own executable can't be found")?;
    let (first, mut kills) = match &args.upgrade_from {
        Some(old) => (old.clone(), chaos::upgrades(nodes.len(), old, &program)),
        None => (program, args.chaos.plan(seed)),
    };
    let mut cluster = LocalCluster::new(&args.dir, nodes, first)?;

    print_note(&format!("reading {} to compute the expected results", file.display()));
    let expected = Expected::compute(&file)?;
    print_note(&format!("starting {CORES} core and {EDGES} edge nodes in {}, chaos seed {seed}", args.dir.display()));
    let start = tiebeam_node::world::now();
    cluster.start_all()?;
    if hosting == Hosting::Deployed {
        deploy(&mut cluster)?;
    }
    let outcome = stream(&mut cluster, &expected, &mut kills)?;
    let took = tiebeam_node::world::now().since(start);
    let exact = table::print(&outcome.report, &expected, &outcome.gaps, &outcome.moves, took, seed);
    if args.exit || std::env::var("DEMO_EXIT").is_ok_and(|v| v == "1") {
        // An edge needs the cores to hand its work over.
        stop_in_order(&mut cluster, Role::Edge)?;
        stop_in_order(&mut cluster, Role::Core)?;
        return Ok(exact);
    }
    print_note(&format!("the dashboard stays at http://{}/ until Ctrl-C", cluster.nodes()[0].http));
    wait_for_ctrl_c()?;
    Ok(exact)
}

struct Outcome {
    report: Report,
    gaps: Vec<Gap>,
    moves: Vec<Move>,
}

/// Gives the nodes of a role some time to end by themselves, so that an instrumented program writes its profile.
/// Dropping the cluster kills those that are left.
fn stop_in_order(cluster: &mut LocalCluster, role: Role) -> Result<()> {
    const PATIENCE: Duration = Duration::from_secs(10);

    let mut running: Vec<usize> = (0..cluster.nodes().len()).collect();
    running.retain(|index| cluster.nodes()[*index].role == role);
    for index in &running {
        cluster.stop(*index);
    }

    let start = tiebeam_node::world::now();
    loop {
        cluster.take_ended()?;
        running.retain(|index| cluster.pid(*index).is_some());
        let Some(late) = running.first() else { return Ok(()) };

        let now = tiebeam_node::world::now();
        if now.since(start) > PATIENCE {
            print_note(&format!("{} hasn't stopped within {PATIENCE:?}, so it is killed", cluster.nodes()[*late].name));
            return Ok(());
        }
        pause(now);
    }
}

/// Applies the deployment of the inventory as soon as the cores take it.
fn deploy(cluster: &mut LocalCluster) -> Result<()> {
    let watch = Watch::new(cluster);
    let start = tiebeam_node::world::now();
    while !watch.deploy_inventory()? {
        ensure_nodes_run(cluster)?;
        let now = tiebeam_node::world::now();
        if now.since(start) > STALL_TIMEOUT {
            bail!("the inventory isn't deployed after {STALL_TIMEOUT:?}; the logs are in {}", cluster.logs().display());
        }
        pause(now);
    }
    print_note(&format!("deployed the inventory; tiebeam deploy status {} shows where it runs", app::INVENTORY));
    Ok(())
}

fn stream(cluster: &mut LocalCluster, expected: &Expected, kills: &mut Vec<PlannedInterruption>) -> Result<Outcome> {
    let bars = Bars::new(expected);
    let watch = Watch::new(cluster);
    let mut gaps = Gaps::default();
    let mut moves = Vec::new();
    let mut progress = Progress::default();
    let mut last_step = tiebeam_node::world::now();
    let mut interruption: Option<Interruption> = None;

    loop {
        ensure_nodes_run(cluster)?;

        let now = tiebeam_node::world::now();
        let moved = progress.merge(watch.progress());
        if !moved.is_empty() {
            last_step = now;
            gaps.record_progress(moved, now);
        }
        bars.show(&progress);

        if let Some(report) = watch.report()
            && report.done
            && kills.is_empty()
            && interruption.is_none()
        {
            bars.finish();
            return Ok(Outcome { report, gaps: gaps.finish(), moves });
        }
        if now.since(last_step) > STALL_TIMEOUT {
            bail!("no progress for {STALL_TIMEOUT:?}; the nodes' logs are in {}", cluster.logs().display());
        }

        let done = progress.fraction(expected);
        if let Some(last) = &mut interruption {
            moves.extend(last.take_move(&watch, now).inspect(|moved| bars.note(&moved.what)));
            if last.restart_if_due(cluster, now)? {
                interruption = None;
            }
        } else if kills.first().is_some_and(|kill| done >= kill.at)
            && watch.all_ready(cluster)
            && let Some(started) = kills[0].start(cluster, &watch)?
        {
            kills.remove(0);
            bars.note(&format!("{} at {:.0} % of the work", started.what, done * 100.0));
            gaps.record_interruption(started.what.clone(), started.at);
            interruption = Some(started);
        }

        pause(now);
    }
}

/// Returns an error with the last lines of a node's log if the node ended by itself.
fn ensure_nodes_run(cluster: &mut LocalCluster) -> Result<()> {
    if let Some(EndedNode { index, status }) = cluster.take_ended()?.first().copied() {
        let name = &cluster.nodes()[index].name;
        let log = cluster.log(index);
        let last = cluster.last_lines(index, LOG_LINES);
        bail!("node {name} ended by itself ({status}); {} ends with:\n{last}", log.display());
    }
    Ok(())
}

/// Sleeps until the next check is due.
fn pause(last_poll: Instant) {
    let left = POLL_INTERVAL.saturating_sub(tiebeam_node::world::now().since(last_poll));
    #[expect(clippy::disallowed_methods, reason = "the demo's own loop is a plain thread, outside every runtime")]
    std::thread::sleep(left);
}

/// Writes the flights that the binary carries to where the nodes read them.
fn write_flights(dir: &Path) -> Result<PathBuf> {
    let write = || -> std::io::Result<PathBuf> {
        std::fs::create_dir_all(dir)?;
        let file = dir.canonicalize()?.join("flights.csv.zst");
        std::fs::write(&file, flights::DATA)?;
        Ok(file)
    };
    write().with_context(|| format!("the flights can't be written to {}", dir.display()))
}

/// Removes the directory of an earlier demo. Refuses any other, so that a wrong `--dir` deletes nothing.
fn clear_dir(dir: &Path) -> Result<()> {
    let entries = dir.read_dir().into_iter().flatten().flatten();
    let names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let is_marked = names.iter().any(|name| name == "cookie" || name == "flights.csv.zst");
    if !is_marked || !names.iter().all(|name| is_written_by_demo(name)) {
        bail!("directory {} is not empty and not from an earlier demo; name another with --dir", dir.display());
    }
    std::fs::remove_dir_all(dir).with_context(|| format!("directory {} can't be emptied", dir.display()))
}

/// Returns whether the demo creates a file or directory of this name in its directory.
fn is_written_by_demo(name: &str) -> bool {
    let node = name.strip_suffix(".toml").unwrap_or(name).split_once('-');
    matches!(name, "ca" | "certs" | "cookie" | "flights.csv.zst" | "logs")
        || matches!(node, Some(("core" | "edge", number)) if number.parse::<u8>().is_ok())
}

fn wait_for_ctrl_c() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(tokio::signal::ctrl_c())?;
    Ok(())
}

#[expect(clippy::print_stderr, reason = "the demo talks to a person")]
fn print_note(text: &str) {
    eprintln!("{text}");
}

/// Progress bars for publishing, consuming and workflows. Prints lines instead if there is no terminal.
struct Bars {
    bars: Vec<ProgressBar>,
    _all: indicatif::MultiProgress,
}

impl Bars {
    fn new(expected: &Expected) -> Self {
        let all = indicatif::MultiProgress::with_draw_target(ProgressDrawTarget::stderr());
        let reference = &expected.reference;
        let rows = reference.rows + reference.bad_rows();
        let lengths = [("published", rows), ("consumed", reference.rows), ("workflows", expected.workflows)];
        let style = ProgressStyle::with_template("{prefix:>10} {bar:40} {human_pos:>8} of {human_len} ({elapsed})");
        let style = style.expect("the template is a constant");
        let bar = |(name, length): (&'static str, u64)| {
            all.add(ProgressBar::new(length).with_style(style.clone()).with_prefix(name))
        };
        let bars = lengths.into_iter().map(bar).collect();
        Self { bars, _all: all }
    }

    fn show(&self, progress: &Progress) {
        for (bar, value) in self.bars.iter().zip([progress.published(), progress.consumed(), progress.ended()]) {
            bar.set_position(value);
        }
    }

    fn note(&self, text: &str) {
        match self.bars.first() {
            Some(bar) if !bar.is_hidden() => bar.println(text),
            _ => print_note(text),
        }
    }

    fn finish(&self) {
        for bar in &self.bars {
            bar.abandon();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_with_other_files_is_not_cleared() {
        for names in [&["logs"][..], &["ca", "notes.txt"], &["cookie", "core-1", "core-dump"]] {
            let dir = tempfile::tempdir().unwrap();
            names.iter().for_each(|name| std::fs::write(dir.path().join(name), "").unwrap());
            assert!(clear_dir(dir.path()).unwrap_err().to_string().contains("not from an earlier demo"));
            assert_eq!(dir.path().read_dir().unwrap().count(), names.len());
        }
    }

    #[test]
    fn directory_of_an_earlier_demo_is_cleared() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("demo");
        write_flights(&dir).unwrap();
        let nodes = local::lay_out(&dir, CORES, EDGES, Ports::Free, |_| String::new()).unwrap();
        for node in &nodes {
            std::fs::create_dir_all(tiebeam_node::Config::load(&node.config, []).unwrap().node.dir).unwrap();
        }
        LocalCluster::new(&dir, nodes, PathBuf::new()).unwrap();
        clear_dir(&dir).unwrap();
        assert!(!dir.exists());
    }
}
