//! Runs one seed in this process, or many seeds in processes of their own.

use std::io::Write as _;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Parser, Subcommand, ValueEnum as _};
use tiebeam_history::reports::{Coverage, Verdict};
use tiebeam_sim::chains::{self, LinkKind, Script, Step};
use tiebeam_sim::log::Log;
use tiebeam_sim::network::Bottleneck;
use tiebeam_sim::run::{Outcome, Plan, run};
use tiebeam_sim::workload::{INTENDED_PANIC, WorkloadSet};
use tiebeam_sim::{machines, membership, reports};
use tiebeam_world::lock;
use tracing::Level;

/// The real time after which a seed counts as stuck. It is far longer than a seed takes on a busy machine.
const SEED_TIME_MAX: Duration = Duration::from_mins(15);

/// After how many seeds to report progress.
const SEEDS_PER_REPORT: u64 = 100;

/// The first panic that no workload intended.
static PANIC: OnceLock<String> = OnceLock::new();

/// Runs whole nodes in one process, on virtual time, reproducibly from a seed.
#[derive(Debug, Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    scenario: Option<Scenario>,
    /// Run only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Run this many seeds, each in a process of its own.
    #[arg(long, conflicts_with = "seed")]
    seeds: Option<u64>,
    /// The seed with which `--seeds` begins.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// How many seeds to run at the same time.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Number of nodes. By default the seed determines the nodes and their roles.
    #[arg(long)]
    nodes: Option<u64>,
    /// Number of cores among the nodes. By default all given nodes are cores, or the seed determines the number.
    #[arg(long)]
    cores: Option<u64>,
    /// Time of the last fault, in virtual seconds. A time without faults follows.
    #[arg(long)]
    faults: Option<u64>,
    /// The workloads to run. By default `--seed` runs `cluster`, and `--seeds` runs each seed with `cluster`,
    /// `nodes` and `durable`.
    #[arg(long)]
    workloads: Option<WorkloadSet>,
    /// Short for `--workloads keys`.
    #[arg(long, conflicts_with = "workloads")]
    keys: bool,
    /// Limit each direction of each link to this many kilobytes a second. By default the bandwidth is unlimited.
    #[arg(long, conflicts_with_all = ["chains", "reports", "machines"])]
    bandwidth_kb: Option<NonZeroU64>,
    /// Drop a datagram that would wait longer than this for a limited link.
    #[arg(long, requires = "bandwidth_kb", default_value_t = 20)]
    buffer_ms: u32,
    /// How many TCP flows compete for each limited link.
    #[arg(long, requires = "bandwidth_kb", default_value_t = 0)]
    flows: u8,
    /// Instead of workloads, run a chain of features between faults and operations, and follow each item to its end.
    #[arg(long, conflicts_with_all = ["workloads", "keys", "nodes", "faults"])]
    chains: bool,
    /// The links of the chain, separated by commas. By default the seed draws them.
    #[arg(long, requires = "chains", value_delimiter = ',')]
    links: Option<Vec<LinkKind>>,
    /// The faults and operations of the chain, such as `pause:0,crash:1,restore`. By default the seed draws them.
    #[arg(long, requires = "chains", value_delimiter = ',')]
    steps: Option<Vec<Step>>,
    /// Instead of workloads, hang disks and cut links for long, and check the listed problems and `can-stop`.
    #[arg(long, conflicts_with_all = ["workloads", "keys", "nodes", "cores", "faults", "chains"])]
    reports: bool,
    /// Instead of workloads, restore, erase or copy the disks of nodes, and look for all acknowledged data.
    #[arg(long, conflicts_with_all = ["workloads", "keys", "nodes", "cores", "faults", "chains", "reports"])]
    machines: bool,
    /// What happens to the machines. By default the seeds have each fault in turn.
    #[arg(long, requires = "machines")]
    only: Option<machines::Fault>,
    /// Log events of this level and above.
    #[arg(long, default_value = "info")]
    level: Level,
    /// Always write the log to this file. By default it is written only after a failure, to `sim-WORKLOADS-SEED.log`
    /// in the directory for temporary files.
    #[arg(long)]
    log: Option<PathBuf>,
}

impl Cli {
    /// Returns the workloads that the arguments select.
    fn workloads(&self) -> Option<WorkloadSet> {
        self.workloads.or_else(|| self.keys.then_some(WorkloadSet::Keys))
    }

    fn bottleneck(&self) -> Option<Bottleneck> {
        let kb_per_s = self.bandwidth_kb?;
        Some(Bottleneck { kb_per_s, buffer_ms: self.buffer_ms, competing_flows: self.flows })
    }

    /// Returns the script of a seed, with the parts that the arguments replace.
    fn script(&self, seed: u64) -> Script {
        let mut script = Script::draw(seed);
        script.cores = self.cores.unwrap_or(script.cores);
        script.links = self.links.clone().unwrap_or(script.links);
        script.steps = self.steps.clone().unwrap_or(script.steps);
        script
    }

    /// Returns what happens to the machines with a seed.
    fn machine_fault(&self, seed: u64) -> machines::Fault {
        self.only.unwrap_or_else(|| machines::Fault::of_seed(seed))
    }

    /// Returns the arguments of each run that `--seeds` makes with a seed.
    fn runs(&self, seed: u64) -> Vec<String> {
        if self.chains {
            return vec![format!("--chains {}", self.script(seed))];
        }
        if self.reports {
            return vec!["--reports".to_owned()];
        }
        if self.machines {
            return vec![format!("--machines --only {}", self.machine_fault(seed))];
        }
        let sets = match self.workloads() {
            Some(set) => vec![set],
            None => vec![WorkloadSet::Cluster, WorkloadSet::Nodes, WorkloadSet::Durable],
        };
        sets.into_iter().map(|set| arguments(self, set)).collect()
    }
}

/// Other scenarios.
#[derive(Debug, Subcommand)]
enum Scenario {
    /// Measure membership with many nodes, and print a row of a table.
    Members {
        /// Number of nodes.
        #[arg(long, default_value_t = 50)]
        nodes: u64,
        /// Number of cores among the nodes; the others are edges.
        #[arg(long, default_value_t = 5)]
        cores: u64,
        /// Seed of the run.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Number of nodes that crash and restart.
        #[arg(long, default_value_t = 5)]
        rounds: u64,
        /// How long to count false alarms in a bad network, in virtual seconds.
        #[arg(long, default_value_t = 120)]
        bad: u64,
    },
}

fn main() -> anyhow::Result<ExitCode> {
    let cli = Cli::parse();
    if let Some(Scenario::Members { nodes, cores, seed, rounds, bad }) = cli.scenario {
        return members(membership::Plan { seed, nodes, cores, rounds, bad_s: bad });
    }
    match (cli.seed, cli.seeds) {
        (Some(seed), _) if cli.chains => run_chain(&cli, seed),
        (Some(seed), _) if cli.reports => run_reports(&cli, seed),
        (Some(seed), _) if cli.machines => run_machines(&cli, seed),
        (Some(seed), _) => run_seed(&cli, seed),
        (None, Some(count)) => run_seeds(&cli, count),
        (None, None) => anyhow::bail!("pass --seed N or --seeds COUNT"),
    }
}

/// Measures membership in this process.
fn members(plan: membership::Plan) -> anyhow::Result<ExitCode> {
    let report = membership::measure(plan)?;
    let mut out = std::io::stdout().lock();
    writeln!(out, "{}\n{report}", membership::TABLE_HEAD)?;
    Ok(ExitCode::SUCCESS)
}

/// Runs one seed in this process.
fn run_seed(cli: &Cli, seed: u64) -> anyhow::Result<ExitCode> {
    let set = cli.workloads().unwrap_or(WorkloadSet::Cluster);
    watch_panics();
    let command = repro_command(seed, &arguments(cli, set));
    start_watchdog(command.clone());

    let default = plan(set, seed);
    let nodes = cli.nodes.unwrap_or(default.nodes);
    let cores = cli.cores.or(cli.nodes).unwrap_or(default.cores);
    // The faults erase disks, which only a cluster with three voters survives.
    let spares = default.spares.min(cores.saturating_sub(3) as usize);
    let plan = Plan {
        nodes,
        cores,
        spares,
        faults_until_s: cli.faults.unwrap_or(default.faults_until_s),
        level: cli.level,
        bottleneck: cli.bottleneck(),
        ..default
    };

    let Outcome { failure, log, joined_after, overflows } = run(plan);
    // The supervisors of a whole node would hide a panic.
    let failure = failure.or_else(|| PANIC.get().filter(|_| set.has_whole_nodes()).cloned());

    let mut out = std::io::stdout().lock();
    if let Some(path) = &cli.log {
        write_log(&log, path)?;
    }

    let Some(failure) = failure else {
        let joined_ms = joined_after.unwrap_or(0) / 1_000_000;
        write!(out, "seed {seed}: {:016x}, {} events, joined after {joined_ms} ms", log.hash(), log.count())?;
        if plan.bottleneck.is_some() {
            write!(out, ", {overflows} datagrams dropped by full buffers")?;
        }
        writeln!(out)?;
        return Ok(ExitCode::SUCCESS);
    };

    let path = cli.log.clone().unwrap_or_else(|| std::env::temp_dir().join(format!("sim-{}-{seed}.log", name(set))));
    write_log(&log, &path)?;
    writeln!(out, "{command}   # {failure} (log: {})", path.display())?;
    Ok(ExitCode::FAILURE)
}

/// Runs the chain of one seed in this process.
fn run_chain(cli: &Cli, seed: u64) -> anyhow::Result<ExitCode> {
    let script = cli.script(seed);
    let command = repro_command(seed, &format!("--chains {script}"));
    watch_panics();
    start_watchdog(command.clone());
    let chains::Outcome { result, log, .. } = chains::run(seed, script, cli.level)?;
    print_result(cli, "chains", seed, &command, result.map_err(|error| error.to_string()), &log)
}

/// Checks the reports of one seed in this process. After a success, the last line has the coverage as JSON.
fn run_reports(cli: &Cli, seed: u64) -> anyhow::Result<ExitCode> {
    let script = reports::Script::draw(seed);
    let failures = format!("{:?}", script.failures);
    let command = repro_command(seed, "--reports");
    watch_panics();
    start_watchdog(command.clone());
    let reports::Outcome { history, log, .. } = reports::run(seed, script, cli.level);
    let result = match history.map(|history| history.check()) {
        Ok(Verdict { coverage, violations }) if violations.is_empty() => {
            Ok(format!("{failures}\n{}", serde_json::to_string(&coverage)?))
        }
        Ok(Verdict { violations, .. }) => Err(format!("{failures}\n{}", violations.join("\n"))),
        Err(error) => Err(format!("{failures}\n{error:#}")),
    };
    print_result(cli, "reports", seed, &command, result, &log)
}

/// Changes the machines of one seed in this process.
fn run_machines(cli: &Cli, seed: u64) -> anyhow::Result<ExitCode> {
    let fault = cli.machine_fault(seed);
    let command = repro_command(seed, &format!("--machines --only {fault}"));
    watch_panics();
    start_watchdog(command.clone());

    let machines::Outcome { result, log, .. } = machines::run(seed, machines::Script::draw(seed, fault), cli.level);
    let result = result.map(|summary| format!("{fault}, {summary}")).map_err(|error| error.to_string());
    print_result(cli, "machines", seed, &command, result, &log)
}

/// Prints the summary of a run, or its failure with the command that repeats it.
fn print_result(
    cli: &Cli,
    kind: &str,
    seed: u64,
    command: &str,
    result: Result<String, String>,
    log: &Log,
) -> anyhow::Result<ExitCode> {
    let result = PANIC.get().cloned().map_or(result, Err);
    let path = cli.log.clone().unwrap_or_else(|| std::env::temp_dir().join(format!("sim-{kind}-{seed}.log")));
    if result.is_err() || cli.log.is_some() {
        write_log(log, &path)?;
    }
    let mut out = std::io::stdout().lock();
    match &result {
        Ok(summary) => writeln!(out, "seed {seed}: {:016x}, {summary}", log.hash())?,
        Err(failure) => writeln!(out, "seed {seed}: {failure}\n{command}   # log: {}", path.display())?,
    }
    Ok(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the command that repeats the run.
fn repro_command(seed: u64, arguments: &str) -> String {
    if arguments.is_empty() {
        format!("make sim SEED={seed}")
    } else {
        format!("make sim SEED={seed} ARGS=\"{arguments}\"")
    }
}

const fn plan(set: WorkloadSet, seed: u64) -> Plan {
    match set {
        WorkloadSet::Cluster => Plan::new(seed),
        WorkloadSet::Keys => Plan::keys(seed),
        WorkloadSet::Nodes => Plan::nodes(seed),
        WorkloadSet::Durable => Plan { workload_set: set, ..Plan::nodes(seed) },
    }
}

fn name(set: WorkloadSet) -> String {
    set.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Returns the arguments that differ from the defaults.
fn arguments(cli: &Cli, set: WorkloadSet) -> String {
    let nodes = cli.nodes.map(|nodes| format!("--nodes {nodes}"));
    let cores = cli.cores.map(|cores| format!("--cores {cores}"));
    let faults = cli.faults.map(|faults| format!("--faults {faults}"));
    let set = (set != WorkloadSet::Cluster).then(|| format!("--workloads {}", name(set)));
    let bottleneck = cli.bottleneck().map(|Bottleneck { kb_per_s, buffer_ms, competing_flows }| {
        format!("--bandwidth-kb {kb_per_s} --buffer-ms {buffer_ms} --flows {competing_flows}")
    });
    nodes.into_iter().chain(cores).chain(faults).chain(set).chain(bottleneck).collect::<Vec<_>>().join(" ")
}

/// Ends the process if the seed doesn't finish. Nodes may keep each other busy without any progress of virtual time.
#[expect(clippy::disallowed_methods, reason = "a thread beside the simulation, on the real clock")]
fn start_watchdog(repro_command: String) {
    let watchdog = move || {
        std::thread::sleep(SEED_TIME_MAX);
        let _ = writeln!(std::io::stdout(), "{repro_command}   # not done after {} s", SEED_TIME_MAX.as_secs());
        std::process::exit(1);
    };
    drop(std::thread::spawn(watchdog));
}

/// Runs seeds in processes of their own, as many at the same time as there are jobs.
fn run_seeds(cli: &Cli, count: u64) -> anyhow::Result<ExitCode> {
    let executable = std::env::current_exe().context("can't determine the path of this program")?;
    let next = AtomicU64::new(0);
    let failed = AtomicU64::new(0);
    let coverage = Mutex::new(Coverage::default());

    let work = || loop {
        let index = next.fetch_add(1, Ordering::Relaxed);
        if index >= count {
            return anyhow::Ok(());
        }

        let seed = cli.from + index;
        let mut fails = 0;
        for arguments in cli.runs(seed) {
            match run_process(cli, &executable, &arguments, seed)? {
                Some(output) if cli.reports => {
                    *lock(&coverage) += serde_json::from_str::<Coverage>(output.lines().last().unwrap_or_default())?;
                }
                Some(_) => {}
                None => fails = 1,
            }
        }

        let failures = failed.fetch_add(fails, Ordering::Relaxed) + fails;
        if (index + 1).is_multiple_of(SEEDS_PER_REPORT) {
            writeln!(std::io::stderr(), "at seed {seed}, {failures} failed so far")?;
        }
    };

    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..cli.jobs.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("workers don't panic"))
    })?;

    let failed = failed.into_inner();
    writeln!(std::io::stdout(), "{} of {count} seeds hold, from {}", count - failed, cli.from)?;
    if cli.reports {
        writeln!(std::io::stdout(), "they had {}", *lock(&coverage))?;
    }

    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs a seed. Returns its output if it succeeds, and prints it otherwise.
fn run_process(cli: &Cli, executable: &Path, arguments: &str, seed: u64) -> anyhow::Result<Option<String>> {
    let mut command = Command::new(executable);
    command.args(["--seed", &seed.to_string(), "--level", &cli.level.to_string()]);
    command.args(arguments.split_whitespace());
    let output = command.output().context("seed can't be run")?;

    if output.status.success() {
        return Ok(Some(String::from_utf8(output.stdout)?));
    }

    let mut out = std::io::stdout().lock();
    out.write_all(&output.stdout)?;
    if output.stdout.is_empty() {
        writeln!(out, "{}   # exited with {}", repro_command(seed, arguments), output.status)?;
    }
    Ok(None)
}

fn write_log(log: &Log, path: &Path) -> anyhow::Result<()> {
    let file = std::fs::File::create(path).with_context(|| format!("log {} can't be written", path.display()))?;
    let mut file = std::io::BufWriter::new(file);
    for entry in log.entries() {
        writeln!(file, "{entry}")?;
    }
    file.flush().context("log can't be written")
}

/// Suppresses the messages of intended panics, about which the log has everything relevant, and records the others.
fn watch_panics() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if panic.payload_as_str() != Some(INTENDED_PANIC) {
            PANIC.get_or_init(|| panic.to_string().replace('\n', " "));
            default(panic);
        }
    }));
}
