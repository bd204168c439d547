//! `tiebeam schedule`: applies, shows, pauses, triggers and deletes schedules.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use tiebeam_api::operations::{
    ApplySchedule, BackfillSchedule, DeleteSchedule, GetSchedule, ListSchedules, PauseSchedule, ResumeSchedule,
    TriggerSchedule,
};
use tiebeam_api::schedule::{ScheduleRun, ScheduleSpec, ScheduleView};

use crate::application::{apply_file, declares};
use crate::http::{self, Node};
use crate::output::{Output, cells, printable, report, report_spec, report_state, show, table, time, warn_of_all};
use crate::spec_file;

/// The arguments of `tiebeam schedule`.
#[derive(Debug, Args)]
pub struct ScheduleArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: ScheduleCommand,
}

#[derive(Debug, Subcommand)]
enum ScheduleCommand {
    /// Create or change a schedule. Its times count from now.
    #[command(after_help = "Example: tiebeam schedule apply nightly.toml")]
    Apply {
        /// The schedule's file in TOML or JSON; - for standard input.
        file: PathBuf,
    },
    /// Print all schedules with their next and their last run.
    #[command(after_help = "Example: tiebeam schedule list")]
    List,
    /// Print a schedule with its next and its recent runs, and why a run hasn't started.
    #[command(after_help = "Example: tiebeam schedule show nightly")]
    Show {
        /// The schedule's name, as `tiebeam schedule list` prints it.
        name: String,
        /// Print its spec instead, as JSON that `apply` takes.
        #[arg(long)]
        spec: bool,
    },
    /// Pause a schedule, and skip its waiting runs and its backfill. Workflows that it has started continue.
    #[command(after_help = "Example: tiebeam schedule pause nightly --note 'the database is being moved'")]
    Pause {
        /// The schedule's name, as `tiebeam schedule list` prints it.
        name: String,
        /// The reason, for others.
        #[arg(long)]
        note: Option<String>,
    },
    /// Resume a schedule with its next time. The runs of the pause aren't made up for.
    #[command(after_help = "Example: tiebeam schedule resume nightly")]
    Resume {
        /// The schedule's name, as `tiebeam schedule list` prints it.
        name: String,
    },
    /// Add a run that is due now. Status 1 if the overlap policy would skip it, or its start is refused.
    #[command(after_help = "Example: tiebeam schedule trigger nightly")]
    Trigger {
        /// The schedule's name, as `tiebeam schedule list` prints it.
        name: String,
    },
    /// Add the runs that were due in a past period. A time whose workflow exists is skipped.
    #[command(after_help = "Example: tiebeam schedule backfill nightly --from 2026-12-01 --until 2027-01-01")]
    Backfill {
        /// The schedule's name, as `tiebeam schedule list` prints it.
        name: String,
        /// The earliest time of a run, such as 2026-12-01 or 2026-12-01T08:00:00+01:00. Without an offset it is in the
        /// schedule's time zone.
        #[arg(long, value_name = "TIME")]
        from: String,
        /// The time before which the period ends; without it, now.
        #[arg(long, value_name = "TIME")]
        until: Option<String>,
    },
    /// Delete a schedule with its waiting runs. Workflows that it has started continue.
    #[command(after_help = "Example: tiebeam schedule delete nightly")]
    Delete {
        /// The schedule's name, as `tiebeam schedule list` prints it.
        name: String,
    },
}

/// Runs `tiebeam schedule`.
pub fn run(args: ScheduleArgs) -> Result<ExitCode> {
    http::exit_code(execute(&args.node.node()?, args.command, args.output))
}

fn execute(node: &Node, command: ScheduleCommand, output: Output) -> Result<()> {
    match command {
        ScheduleCommand::List => list(node, output),
        ScheduleCommand::Apply { file } if declares(&file, "schedules") => apply_file(node, "schedules", file, output),
        ScheduleCommand::Apply { file } => apply(node, &file, output),
        ScheduleCommand::Show { name, spec: true } => report_spec(output, &node.send(GetSchedule::new(name))?.spec),
        ScheduleCommand::Show { name, spec: false } => {
            let schedule = node.send(GetSchedule::new(name))?;
            report(output, &schedule, &describe(&schedule))
        }

        ScheduleCommand::Pause { name, note } => {
            let schedule = node.send(PauseSchedule::new(name).note(note))?;
            report(output, &schedule, &summary(&schedule))
        }
        ScheduleCommand::Resume { name } => {
            let schedule = node.send(ResumeSchedule::new(name))?;
            report(output, &schedule, &summary(&schedule))
        }
        ScheduleCommand::Trigger { name } => {
            let run = node.send(TriggerSchedule::new(name))?;
            ensure!(run.reason.is_none(), "{} isn't started: {}", run.id, run.reason.unwrap_or_default());
            report(output, &run, &format!("{} is {}", run.id, run.outcome))
        }
        ScheduleCommand::Backfill { name, from, until } => {
            let schedule = node.send(BackfillSchedule::new(&name, from).until(until))?;
            report(output, &schedule, &format!("runs of {name} to backfill: {}", schedule.backfill_runs))
        }
        ScheduleCommand::Delete { name } => {
            node.send_and_warn(DeleteSchedule::new(&name))?;
            report_state(output, &name, "deleted")
        }
    }
}

fn apply(node: &Node, file: &Path, output: Output) -> Result<()> {
    let spec = spec_file::read_spec(file, "schedule", ScheduleSpec::from_json)?;
    let applied = node.send(ApplySchedule::new(spec))?;
    warn_of_all(&applied.warnings);

    let schedule = &applied.schedule;
    let state = if applied.changed { "stored" } else { "unchanged" };
    report(output, &applied, &format!("version {} is {state}; {}", schedule.version, summary(schedule)))
}

/// Reads all pages of the list of schedules.
pub(crate) fn all(node: &Node) -> Result<Vec<ScheduleView>> {
    let mut all: Vec<ScheduleView> = Vec::new();
    loop {
        let more = node.send(ListSchedules::new().after(all.last().map(|last| last.spec.name.clone())))?;
        if more.is_empty() {
            return Ok(all);
        }
        all.extend(more);
    }
}

fn list(node: &Node, output: Output) -> Result<()> {
    let head = ["name", "state", "workflow", "when", "next run", "last run"];
    let schedules = all(node)?;
    crate::resource::warn_of_unreadable(node, "schedules");
    show(output, &head, &schedules, |schedule| {
        let last = schedule.recent_runs.first().map(|run| format!("{} {}", time(run.due_ms), outcome(run)));
        let spec = &schedule.spec;
        let next = next_run(schedule).unwrap_or_default().to_owned();
        [
            spec.name.clone(),
            schedule.state.to_string(),
            spec.describe_target(),
            spec.timing(),
            next,
            last.unwrap_or_default(),
        ]
    })
}

fn next_run(schedule: &ScheduleView) -> Option<&str> {
    schedule.next_runs.first().filter(|_| schedule.pause.is_none()).map(|next| &*next.local)
}

fn summary(schedule: &ScheduleView) -> String {
    let next = next_run(schedule).map(|next| format!(", and its next run is at {next}"));
    format!("{} is {}{}", schedule.spec.name, schedule.state, next.unwrap_or_default())
}

fn describe(schedule: &ScheduleView) -> String {
    let ScheduleView { spec, state, version, by, pause, problem, waiting, .. } = schedule;
    let pinned = spec.version.map(|version| format!(" of version {version}"));
    let pinned = pinned.or_else(|| spec.alias.as_ref().map(|alias| format!(" of alias {alias}"))).unwrap_or_default();
    let within = spec.missed_within.map(|within| format!(" within {within}")).unwrap_or_default();
    let next: Vec<_> = schedule.next_runs.iter().map(|next| &*next.local).collect();
    let next = next.join(", ");
    let condition = if pause.is_some() { " if resumed" } else { "" };
    let kind = if spec.command.is_some() { "command" } else { "workflow" };

    let lines = [
        Some(format!("{} is {state}: {kind} {}{pinned}, {}", spec.name, spec.describe_target(), spec.timing())),
        problem.as_ref().map(|problem| format!("problem: {problem}")),
        pause.as_ref().map(|pause| format!("paused at {} by {}: {}", time(pause.at_ms), pause.by, pause.note)),
        Some(format!("version: {version}, applied at {} by {by}", time(schedule.at_ms))),
        Some(format!("overlap: {}; missed: {}{within}; waiting runs: {waiting}", spec.overlap, spec.missed)),
        (schedule.backfill_runs > 0).then(|| format!("runs to backfill: {}", schedule.backfill_runs)),
        Some(format!("next runs{condition}: {}", if next.is_empty() { "none" } else { &next })),
    ];
    let mut lines: Vec<_> = lines.iter().flatten().map(|line| printable(line.trim_end_matches([':', ' ']))).collect();

    if !schedule.recent_runs.is_empty() {
        let mut runs = table(&["due", "outcome", &format!("{kind} or reason"), "status"]);
        runs.add_rows(schedule.recent_runs.iter().map(|run| {
            let detail = run.reason.as_ref().unwrap_or(&run.id).clone();
            let waits_for = run.waits_for.as_ref().map(|cause| format!(", waits for {cause}")).unwrap_or_default();
            let cancel = if run.is_cancel_pending { ", to be cancelled" } else { "" };
            cells([
                time(run.due_ms),
                outcome(run),
                detail,
                run.status.clone().unwrap_or_default() + &waits_for + cancel,
            ])
        }));
        lines.push(runs.to_string());
    }
    lines.join("\n")
}

fn outcome(run: &ScheduleRun) -> String {
    match &run.triggered_by {
        Some(by) => format!("{}, triggered by {by}", run.outcome),
        None if run.count > 1 => format!("{} {}", run.count, run.outcome),
        None => run.outcome.to_string(),
    }
}
