//! `tiebeam backup`: makes, lists, verifies and restores backups.

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use tiebeam_api::operations::{
    CreateBackup, EndDrill, ListBackupJobs, ListBackups, OpenCluster, RestoreBackup, VerifyBackup,
};
use tiebeam_api::{BackupJobStatus, BackupJobView, BackupView};

use crate::http::{self, Node};
use crate::output::{Output, printable, show, time};

/// How often the progress of a job is asked for.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often it is printed if standard error is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How many backups are asked for at once.
const PAGE: u32 = 200;

/// The arguments of `tiebeam backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up the running cluster to the repository of the asked core, and wait until that is done.
    #[command(after_help = "Example: tiebeam backup create")]
    Create {
        /// Read and send everything, also what the previous backup has.
        #[arg(long)]
        full: bool,
    },
    /// Print the backups in the repository, the newest first.
    #[command(after_help = "Example: tiebeam backup list")]
    List,
    /// Read every byte of a backup, and check it.
    #[command(after_help = "Example: tiebeam backup verify 20270115-020000-9f3c2a1b")]
    Verify {
        /// The backup. Default: the newest of this cluster, or of any if this one has none.
        id: Option<String>,
    },
    /// Restore a backup into an empty cluster, or one topic into any cluster. Run it again if it was interrupted.
    #[command(after_help = "Example: tiebeam backup restore 20270115-020000-9f3c2a1b --topic orders --as orders-old")]
    Restore {
        /// The backup's id, as `tiebeam backup list` prints it.
        id: String,
        /// Restore only this topic, with its groups.
        #[arg(long)]
        topic: Option<String>,
        /// The name that this topic gets. Under another name it has no limit of age.
        #[arg(long = "as", value_name = "NAME", requires = "topic")]
        target: Option<String>,
        /// Leave routes, bridges, schedules, deployments, workflows and backups paused, so that the copy calls nobody.
        #[arg(long, conflicts_with = "topic")]
        drill: bool,
    },
    /// End a drill, so that the restored cluster does the work of the original. Bridges are resumed one by one.
    #[command(after_help = "Example: tiebeam backup resume")]
    Resume,
    /// Open a cluster that backup.closed_until_restored holds closed, without a restore.
    #[command(after_help = "Example: tiebeam backup open")]
    Open,
    /// Print the cluster's last backups, verifications and restores, with their progress or outcome.
    #[command(after_help = "Example: tiebeam backup jobs")]
    Jobs,
    /// Print a new key for backup.encryption_key in the configuration. No node is asked.
    #[command(after_help = "Example: tiebeam backup keygen > backup.key")]
    Keygen,
}

/// Runs `tiebeam backup`.
pub fn run(args: BackupArgs) -> Result<ExitCode> {
    if matches!(args.command, BackupCommand::Keygen) {
        return http::exit_code(print_new_key());
    }
    http::exit_code(execute(&args.node.node()?, args.command, args.output))
}

fn execute(node: &Node, command: BackupCommand, output: Output) -> Result<()> {
    let job = match command {
        BackupCommand::Keygen => return print_new_key(),
        BackupCommand::List => return show_backups(output, &list(node)?),
        BackupCommand::Jobs => return show_jobs(output, &node.send(ListBackupJobs::new())?),
        BackupCommand::Create { full } => node.send(CreateBackup::new().full(full))?,
        BackupCommand::Verify { id: Some(id) } => node.send(VerifyBackup::new(id))?,
        BackupCommand::Verify { id: None } => {
            // Clusters may share a repository. A backup that can't be read may be of this one.
            let all = list(node)?;
            let newest = all.iter().find(|backup| backup.is_own || !backup.error.is_empty()).or_else(|| all.first());
            let newest = newest.context("there is no backup; hint: tiebeam backup create")?;
            node.send(VerifyBackup::new(newest.id.clone()))?
        }
        BackupCommand::Resume => {
            node.send(EndDrill::new())?;
            writeln!(std::io::stderr(), "drill has ended; bridges stay paused until `tiebeam bridge resume NAME`")?;
            return Ok(());
        }
        BackupCommand::Open => {
            node.send(OpenCluster::new())?;
            writeln!(std::io::stderr(), "cluster is open to clients")?;
            return Ok(());
        }
        BackupCommand::Restore { id, topic, target, drill } => {
            // Earlier releases don't know the parameter.
            node.send(RestoreBackup::new(id).topic(topic).target(target).drill(drill.then_some(true)))?
        }
    };

    let job = wait(node, job.id).with_context(|| {
        format!("outcome of job {} is unknown, and `tiebeam backup jobs` at any node will show it", job.id)
    })?;
    if !job.warning.is_empty() {
        writeln!(std::io::stderr(), "warning: {}", printable(&job.warning))?;
    }

    let BackupJobView { kind, backup, status, error, .. } = &job;
    ensure!(*status == BackupJobStatus::Succeeded, "{kind} {backup} {status}: {error}");
    show_jobs(output, &[job])
}

#[cfg(feature = "encryption")]
fn print_new_key() -> Result<()> {
    use age::secrecy::ExposeSecret as _;

    let key = age::pq::Identity::generate().to_string();
    writeln!(std::io::stdout(), "{}", key.expose_secret())?;
    Ok(())
}

#[cfg(not(feature = "encryption"))]
fn print_new_key() -> Result<()> {
    anyhow::bail!("this program was built without the feature `encryption`")
}

fn list(node: &Node) -> Result<Vec<BackupView>> {
    let mut backups: Vec<BackupView> = Vec::new();
    loop {
        let page = node.send(ListBackups::new().limit(PAGE).before(backups.last().map(|last| last.id.clone())))?;
        if page.is_empty() {
            return Ok(backups);
        }
        backups.extend(page);
    }
}

/// Shows the progress of the job `id` on standard error until it has ended.
fn wait(node: &Node, id: u64) -> Result<BackupJobView> {
    let mut stderr = std::io::stderr();
    let mut logged = tiebeam_world::now();
    loop {
        let job = node.send(ListBackupJobs::new())?.into_iter().find(|job| job.id == id);
        let job = job.context("the cluster no longer lists it")?;

        if stderr.is_terminal() {
            write!(stderr, "\r\x1b[K")?;
        }
        if job.status != BackupJobStatus::Running {
            return Ok(job);
        }

        let line = printable(&format!("{} {}: {}; {}", job.kind, job.backup, done(&job), job.activity));
        if stderr.is_terminal() {
            // Without wrapping, so that the next line replaces all of it.
            write!(stderr, "\x1b[?7l{line}\x1b[?7h")?;
        } else if tiebeam_world::now().since(logged) >= LOG_INTERVAL {
            writeln!(stderr, "{line}")?;
            logged = tiebeam_world::now();
        }

        http::runtime()?.block_on(tiebeam_world::sleep(POLL_INTERVAL));
    }
}

fn show_backups(output: Output, backups: &[BackupView]) -> Result<()> {
    show(output, &["backup", "cluster", "started", "size", "sent", "contents"], backups, |backup| {
        let cluster = if backup.is_own { "this".to_owned() } else { backup.cluster.clone() };
        let mut counts: Vec<String> = backup.counts.iter().map(|(unit, count)| format!("{unit}: {count}")).collect();
        if !backup.key_id.is_empty() {
            counts.push(format!("encrypted with key {}", backup.key_id));
        }
        let contents = if backup.error.is_empty() { counts.join(", ") } else { backup.error.clone() };
        [backup.id.clone(), cluster, time(backup.started_ms), size(backup.bytes), size(backup.sent_bytes), contents]
    })
}

fn show_jobs(output: Output, jobs: &[BackupJobView]) -> Result<()> {
    show(output, &["job", "kind", "backup", "node", "started", "status", "done", "sent", "note"], jobs, |job| {
        let note = [&job.error, &job.activity, &job.warning].into_iter().find(|note| !note.is_empty());
        [
            job.id.to_string(),
            job.kind.to_string(),
            job.backup.clone(),
            job.node.clone(),
            time(job.started_ms),
            job.status.to_string(),
            done(job),
            size(job.sent_bytes),
            note.cloned().unwrap_or_default(),
        ]
    })
}

fn done(job: &BackupJobView) -> String {
    if job.total_bytes > job.bytes && job.status != BackupJobStatus::Succeeded {
        format!("{} of {}", size(job.bytes), size(job.total_bytes))
    } else {
        size(job.bytes)
    }
}

fn size(bytes: u64) -> String {
    let units = [("TB", 1e12), ("GB", 1e9), ("MB", 1e6), ("kB", 1e3)];
    let unit = units.into_iter().find(|(_, factor)| bytes as f64 >= *factor);
    unit.map_or_else(|| format!("{bytes} B"), |(unit, factor)| format!("{:.1} {unit}", bytes as f64 / factor))
}
