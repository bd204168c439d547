//! `tiebeam route`: applies, shows, tests and deletes routes.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use tiebeam_api::RecordPosition;
use tiebeam_api::operations::{
    ApplyRoute, DeleteRoute, DiscardRouteDeadLetters, GetRoute, GetRouteSpec, ListRoutes, PauseRoute, RedriveRoute,
    ResumeRoute, SkipRouteRecord, TestRoute,
};
use tiebeam_api::route::{RouteOutcome, RouteSpec, RouteTest, RouteView};

use crate::application::{apply_file, declares};
use crate::arguments::text_or_file;
use crate::http::{self, Node};
use crate::output::{
    Output, count, loss, printable, report, report_discard, report_redrive, report_skip, report_spec, report_state,
    show, time, warn_of_all, warn_of_unanswered,
};
use crate::spec_file;

/// The arguments of `tiebeam route`.
#[derive(Debug, Args)]
pub struct RouteArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: RouteCommand,
}

#[derive(Debug, Subcommand)]
enum RouteCommand {
    /// Create or change a route, and wait until its former version has stopped. It keeps its offsets.
    #[command(after_help = "Example: tiebeam route apply big-orders.toml")]
    Apply {
        /// The route's file in TOML or JSON; - for standard input.
        file: PathBuf,
    },
    /// Print all routes with their lag and their last error.
    #[command(after_help = "Example: tiebeam route list")]
    List,
    /// Print a route's state, lag, dead letters and last error.
    #[command(after_help = "Example: tiebeam route show big-orders")]
    Show {
        /// The route's name, as `tiebeam route list` prints it.
        name: String,
        /// Print its spec instead, as JSON that `apply` takes.
        #[arg(long)]
        spec: bool,
    },
    /// Print what a route would send, and send nothing. Status 1 if an expression fails.
    #[command(after_help = "Example: tiebeam route test big-orders.toml --value '{\"total\": 120}'")]
    Test {
        /// The route's file in TOML or JSON; - for standard input.
        file: PathBuf,
        /// The value of a record, or @FILE; may be repeated. Default: recent records of the route's source.
        #[arg(long)]
        value: Vec<String>,
        /// The number of recent records, at most 100. Default: 10.
        #[arg(long, conflicts_with = "value")]
        last: Option<u32>,
    },
    /// Stop a route, and wait until it has stopped. It keeps its offsets.
    #[command(after_help = "Example: tiebeam route pause big-orders")]
    Pause {
        /// The route's name, as `tiebeam route list` prints it.
        name: String,
    },
    /// Let a paused route continue.
    #[command(after_help = "Example: tiebeam route resume big-orders")]
    Resume {
        /// The route's name, as `tiebeam route list` prints it.
        name: String,
    },
    /// Let a route send its dead letters again.
    #[command(after_help = "Example: tiebeam route redrive big-orders")]
    Redrive {
        /// The route's name, as `tiebeam route list` prints it.
        name: String,
    },
    /// Give up the dead letters of a route, so that no redrive sends them and `tiebeam qa` stops warning. They stay in
    /// their topic until its retention deletes them.
    #[command(after_help = "Example: tiebeam route discard big-orders")]
    Discard {
        /// The route's name, as `tiebeam route list` prints it.
        name: String,
    },
    /// Make a dead letter of a record that waits, so that the later records of its key continue.
    #[command(after_help = "Example: tiebeam route skip big-orders --partition 0 --offset 17")]
    Skip {
        /// The route's name, as `tiebeam route list` prints it.
        name: String,
        /// The partition of the record.
        #[arg(long)]
        partition: u32,
        /// The offset of the record. The route's last error names both.
        #[arg(long)]
        offset: u64,
        /// The topic of the record. Only a route that reads two topics of events needs it.
        #[arg(long)]
        topic: Option<String>,
    },
    /// Delete a route with its offsets, and wait until it has stopped. Its dead letters stay.
    #[command(after_help = "Example: tiebeam route delete big-orders")]
    Delete {
        /// The route's name, as `tiebeam route list` prints it.
        name: String,
    },
}

/// Runs `tiebeam route`.
pub fn run(args: RouteArgs) -> Result<ExitCode> {
    http::exit_code(execute(&args.node.node()?, args.command, args.output))
}

fn execute(node: &Node, command: RouteCommand, output: Output) -> Result<()> {
    match command {
        RouteCommand::List => list(node, output),
        RouteCommand::Test { file, value, last } => test(node, &file, &value, last, output),
        RouteCommand::Apply { file } if declares(&file, "routes") => apply_file(node, "routes", file, output),
        RouteCommand::Apply { file } => apply(node, &file, output),
        RouteCommand::Show { name, spec: true } => report_spec(output, &node.send(GetRouteSpec::new(name))?),
        RouteCommand::Show { name, spec: false } => {
            let route = node.send(GetRoute::new(name))?;
            warn_of_unanswered(&route.unanswered);
            report(output, &route, &loss::below(describe(&route), &route.lost))
        }

        RouteCommand::Pause { name } => {
            let applied = node.send(PauseRoute::new(&name))?;
            report(output, &applied, &format!("{name} is paused"))
        }
        RouteCommand::Resume { name } => {
            let applied = node.send(ResumeRoute::new(&name))?;
            warn_of_all(&applied.warnings);
            report(output, &applied, &format!("{name} is resumed"))
        }
        RouteCommand::Redrive { name } => report_redrive(output, &name, &node.send(RedriveRoute::new(&name))?),
        RouteCommand::Discard { name } => report_discard(output, &node.send(DiscardRouteDeadLetters::new(name))?),
        RouteCommand::Skip { name, partition, offset, topic } => {
            let mut request = SkipRouteRecord::new(name, RecordPosition { partition, offset });
            request.topic = topic;
            node.send(request)?;
            report_skip(output, &RecordPosition { partition, offset })
        }
        RouteCommand::Delete { name } => {
            node.send_and_warn(DeleteRoute::new(&name))?;
            report_state(output, &name, "deleted")
        }
    }
}

fn apply(node: &Node, file: &Path, output: Output) -> Result<()> {
    let spec = read(file)?;
    let name = spec.name.clone();
    let applied = node.send(ApplyRoute::new(spec))?;
    warn_of_all(&applied.warnings);

    let state = if applied.changed { "is stored" } else { "is unchanged" };
    report(output, &applied, &format!("{name}: version {} {state}", applied.version))
}

fn read(file: &Path) -> Result<RouteSpec> {
    spec_file::read_spec(file, "route", RouteSpec::from_json)
}

fn list(node: &Node, output: Output) -> Result<()> {
    let routes = node.send(ListRoutes::new())?;
    crate::resource::warn_of_unreadable(node, "routes");
    warn_of_unanswered(routes.first().map_or(&[], |route| &route.unanswered));

    show(output, &["name", "from", "to", "state", "lag", "dead letters", "last error"], &routes, |route| {
        let state = route.state.as_str().to_owned();
        let error = last_error(route).unwrap_or_default();
        let lag = loss::beside(count(route.lag), &route.lost);
        [route.name.clone(), route.from.clone(), route.to.clone(), state, lag, count(route.dead_letters), error]
    })
}

fn describe(route: &RouteView) -> String {
    let RouteView { name, from, to, state, version, by, group, dead_letter_topic, .. } = route;
    let lines = [
        format!("{name} is {}: from {from} to {to}", state.as_str()),
        format!("version: {version}, applied at {} by {by}", time(route.at_ms)),
        format!("lag: {} in group {group}", count(route.lag)),
        format!("dead letters: {} in topic {dead_letter_topic}", count(route.dead_letters)),
        format!("last error: {}", last_error(route).as_deref().unwrap_or("none")),
    ];
    lines.map(|line| printable(&line)).join("\n")
}

fn last_error(route: &RouteView) -> Option<String> {
    route.last_error.as_ref().map(|failure| format!("{} on {}: {}", time(failure.at_ms), failure.node, failure.error))
}

fn test(node: &Node, file: &Path, values: &[String], last: Option<u32>, output: Output) -> Result<()> {
    let values = values.iter().map(|value| text_or_file(value)).collect::<Result<_>>()?;
    let results = node.send(TestRoute::new(RouteTest::new(read(file)?, values)).last(last))?;
    anyhow::ensure!(!results.is_empty(), "the route's source has no recent records; hint: give one with --value");
    show(output, &["partition", "offset", "outcome", "output"], &results, |result| {
        [
            result.partition.to_string(),
            result.offset.to_string(),
            result.outcome.as_str().to_owned(),
            result.output.clone(),
        ]
    })?;
    let failed = results.iter().filter(|result| result.outcome == RouteOutcome::Failed).count();
    anyhow::ensure!(failed == 0, "{failed} of {} records would become dead letters", results.len());
    Ok(())
}
