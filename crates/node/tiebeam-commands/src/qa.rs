//! `tiebeam qa`: prints the cluster's problems by section, and says what to do.

mod earlier_release;
mod finding;
mod probes;
mod report;
mod section;

use std::io::{IsTerminal as _, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde::Serialize;
use tiebeam_api::operations::GetCluster;

use self::finding::{Finding, Severity, summary};
use self::report::Report;
use self::section::Section;
use crate::exit::FAILED;
use crate::http::{self, Node};
use crate::output::{Output, printable, stdout, time};

/// How long the checks wait for nodes that have just started, and how often they ask meanwhile.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The arguments of `tiebeam qa`.
#[derive(Debug, Args)]
pub struct QaArgs {
    #[command(flatten)]
    node: http::Address,
    /// Lines for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    /// Check this part alone.
    #[arg(long, value_enum)]
    section: Option<Section>,
    /// Also print the checks that pass.
    #[arg(long)]
    verbose: bool,
}

#[derive(Serialize)]
struct Line<'a> {
    section: Section,
    #[serde(flatten)]
    finding: &'a Finding,
}

/// Runs `tiebeam qa`. The exit status is 1 if there is a problem or something is unknown; warnings don't count.
pub fn run(args: QaArgs) -> Result<ExitCode> {
    match print_report(args) {
        Ok(Severity::Good | Severity::Warning) => Ok(ExitCode::SUCCESS),
        Ok(Severity::Unknown | Severity::Problem) => Ok(ExitCode::from(FAILED)),
        Err(error) => http::exit_code(Err(error)),
    }
}

/// Returns the worst severity that it has printed.
fn print_report(QaArgs { node, output, section: only, verbose }: QaArgs) -> Result<Severity> {
    let node = node.node()?;
    if let Err(error) = node.wait_for_starts()
        && http::is_not_reachable(&error)
    {
        return Err(error);
    }

    let report = Report::of(&node)?;
    let mut severities = Vec::new();
    for &section in Section::value_variants().iter().filter(|section| only.is_none_or(|only| only == **section)) {
        let mut findings = report.findings(section);
        if only.is_some_and(|only| only != Section::Nodes) {
            findings.extend(report.gaps());
        }
        if report.needs_own_checks() {
            findings.extend(earlier_release::problems(&node, section));
        }
        findings.extend(probe(&node, section)?);
        if findings.is_empty() {
            findings.push(Finding::good(section.when_good()));
        }

        findings.retain(|finding| verbose || finding.severity > Severity::Good);
        severities.extend(findings.iter().map(|finding| finding.severity));
        match output {
            Output::Json => print_json(section, &findings)?,
            Output::Table => print(section, &findings)?,
        }
    }

    if output == Output::Table {
        writeln!(stdout(), "{}", summary(&severities))?;
    }
    Ok(severities.into_iter().max().unwrap_or(Severity::Good))
}

/// Runs the probe of a section that has one. Fails only if the node can't be reached.
fn probe(node: &Node, section: Section) -> Result<Option<Finding>> {
    let probed = match section {
        Section::Keys => probes::keys(node).map(Some),
        Section::Dashboard => probes::dashboard(node),
        _ => Ok(None),
    };
    match probed {
        Err(error) if !http::is_not_reachable(&error) => Ok(Some(Finding::unknown(&error))),
        probed => probed,
    }
}

fn print_json(section: Section, findings: &[Finding]) -> Result<()> {
    let mut out = stdout();
    for finding in findings {
        writeln!(out, "{}", serde_json::to_string(&Line { section, finding })?)?;
    }
    Ok(())
}

fn print(section: Section, findings: &[Finding]) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let name = section.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
    if findings.is_empty() {
        writeln!(out, "{name:10} {}", severity_label(Severity::Good))?;
    }
    for Finding { severity, what, hint, problem } in findings {
        writeln!(out, "{name:10} {} {}", severity_label(*severity), printable(what))?;
        if !hint.is_empty() {
            writeln!(out, "{:18} hint: {}", "", printable(hint))?;
        }
        if let Some(problem) = problem {
            writeln!(out, "{:18} since: {}", "", time(problem.since_ms.cast_signed()))?;
        }
    }
    Ok(())
}

/// Returns the name of a severity, in colour on a terminal unless `NO_COLOR` is set.
fn severity_label(severity: Severity) -> String {
    let (word, colour) = match severity {
        Severity::Good => ("good   ", 32),
        Severity::Warning => ("warning", 33),
        Severity::Unknown => ("unknown", 35),
        Severity::Problem => ("problem", 31),
    };
    let is_coloured = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    if is_coloured { format!("\x1b[{colour}m{word}\x1b[0m") } else { word.to_owned() }
}

impl Node {
    /// Waits a moment for the nodes that have just started and aren't ready, unless one is down: they may need that one.
    fn wait_for_starts(&self) -> Result<()> {
        let began = tiebeam_world::now();
        let mut should_tell = std::io::stderr().is_terminal();
        while tiebeam_world::now().since(began) < START_TIMEOUT {
            let members = self.send(GetCluster::new())?.members;
            let are_up = members.iter().all(|member| member.up);
            let Some(starting) = members.iter().find(|member| are_up && member.is_starting()) else { break };
            if std::mem::take(&mut should_tell) {
                let line = format!("waiting for {}, which has just started: {}", starting.name, starting.unready_why);
                writeln!(std::io::stderr(), "{}", printable(&line))?;
            }
            #[expect(clippy::disallowed_methods, reason = "a command is a plain thread, outside every runtime")]
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}
