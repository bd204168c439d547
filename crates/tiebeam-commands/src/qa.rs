//! `tiebeam qa`: checks each part of a running cluster, and says what to do.

mod checks;

use std::io::{IsTerminal as _, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde::Serialize;
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::ClusterHealth;
use tiebeam_api::operations::{
    GetCaller, GetChaos, GetCluster, GetKey, GetMetrics, GetTopic, GetTopicSettings, GetUpgrade, GrantLease,
    ListAlerts, ListBackupJobs, ListBridges, ListDeadLetters, ListGroups, ListModels, ListPipelines, ListQueues,
    ListRoutes, ListServices, ListTopicTransactions, ListTopics, PutKey, RevokeLease,
};

use self::checks::{Finding, Outage, Severity};
use crate::exit::FAILED;
use crate::http::{self, Node};
use crate::output::{Output, printable, stdout};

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

/// A part of the cluster, in the order in which they are checked: what comes first explains what comes later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Section {
    /// Whether all nodes are up and ready, run one version, and agree on the time.
    Nodes,
    /// Files, disk and certificate of the node that is asked.
    Machine,
    /// Whether each Raft group has a leader and all of its replicas, in several zones.
    Groups,
    /// Whether a key can be written, read and deleted, and how long that takes.
    Keys,
    /// Offline, unread or halted partitions, groups and queues that fall behind, failing routes, dead letters, and long transactions.
    Topics,
    /// Workflows that are stuck or have failed.
    Workflows,
    /// Backups that have failed, are damaged or are overdue.
    Backups,
    /// Services without a healthy instance, and models that fail or have no node.
    Services,
    /// Stages that fail, on the node that is asked.
    Pipelines,
    /// Alerts that fire, and rules that can't be evaluated.
    Alerts,
    /// Whether the dashboard is served, and whether chaos mode is on.
    Dashboard,
}

#[derive(Serialize)]
struct Line<'a> {
    section: Section,
    #[serde(flatten)]
    finding: &'a Finding,
}

/// Runs `tiebeam qa`. The exit status is 1 if there is a problem; warnings don't count.
pub fn run(args: QaArgs) -> Result<ExitCode> {
    let QaArgs { node, output, section, verbose } = args;
    let node = node.node()?;
    let sections =
        Section::value_variants().iter().copied().filter(|one| section.is_none_or(|section| section == *one));
    let outage = match node.wait_for_starts().and_then(|()| node.cluster_health()) {
        Err(error) if http::is_not_reachable(&error) => return http::exit_code(Err(error)),
        health => health.map(|health| Outage::of(&health)).unwrap_or_default(),
    };
    let (mut problems, mut warnings) = (0, 0);
    for section in sections {
        let findings = match node.check(section, outage) {
            Ok(findings) => findings,
            // If the node can't be reached, no other check can succeed.
            Err(error) if http::is_not_reachable(&error) => return http::exit_code(Err(error)),
            Err(error) => vec![Finding::unchecked(&error)],
        };
        let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
        (problems, warnings) = (problems + count(Severity::Problem), warnings + count(Severity::Warning));
        let is_shown = |finding: &&Finding| verbose || finding.severity > Severity::Good;
        let shown: Vec<&Finding> = findings.iter().filter(is_shown).collect();
        match output {
            Output::Json => print_json(section, &shown)?,
            Output::Table => print(section, &shown)?,
        }
    }
    if output == Output::Table {
        let count = |count: usize, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
        let end = if problems + warnings == 0 {
            "all is well".to_owned()
        } else {
            format!("{}, {}", count(problems, "problem"), count(warnings, "warning"))
        };
        writeln!(std::io::stdout(), "{end}")?;
    }
    Ok(if problems == 0 { ExitCode::SUCCESS } else { ExitCode::from(FAILED) })
}

fn print_json(section: Section, findings: &[&Finding]) -> Result<()> {
    let mut out = stdout();
    for finding in findings {
        writeln!(out, "{}", serde_json::to_string(&Line { section, finding })?)?;
    }
    Ok(())
}

fn print(section: Section, findings: &[&Finding]) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let name = section.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
    if findings.is_empty() {
        writeln!(out, "{name:10} {}", severity_label(Severity::Good))?;
    }
    for Finding { severity, what, hint } in findings {
        writeln!(out, "{name:10} {} {}", severity_label(*severity), printable(what))?;
        if !hint.is_empty() {
            writeln!(out, "{:18} hint: {}", "", printable(hint))?;
        }
    }
    Ok(())
}

/// Returns the name of a severity, in colour on a terminal unless `NO_COLOR` is set.
fn severity_label(severity: Severity) -> String {
    let (word, colour) = match severity {
        Severity::Good => ("good   ", 32),
        Severity::Warning => ("warning", 33),
        Severity::Problem => ("problem", 31),
    };
    let is_coloured = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    if is_coloured { format!("\x1b[{colour}m{word}\x1b[0m") } else { word.to_owned() }
}

/// Returns an empty list if the node runs the previous release, which has no routes, queues or schedules.
fn or_none<T: Default>(listed: Result<T, (ErrorKind, anyhow::Error)>) -> Result<T> {
    match listed {
        Err((ErrorKind::NotFound, _)) => Ok(T::default()),
        listed => listed.map_err(|(_, error)| error),
    }
}

impl Node {
    /// Waits a moment for the nodes that have just started and aren't ready, unless one is down: they may need that one.
    fn wait_for_starts(&self) -> Result<()> {
        let (began, mut should_tell) = (tiebeam_world::now(), std::io::stderr().is_terminal());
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

    fn check(&self, section: Section, outage: Outage) -> Result<Vec<Finding>> {
        let hint = "tiebeam qa --section groups names the nodes to start";
        let skipped = || Finding::warning("not checked: this needs the keys, which are offline", hint);
        Ok(match section {
            Section::Keys if outage.keys => vec![Finding::problem("the keys are offline", hint)],
            Section::Workflows if outage.workflows => vec![Finding::problem("some or all workflows are offline", hint)],
            Section::Topics if outage.keys => [checks::partitions(&self.cluster_health()?), vec![skipped()]].concat(),
            Section::Backups | Section::Dashboard if outage.keys => vec![skipped()],
            Section::Nodes => {
                let mut findings = checks::nodes(&self.send(GetCluster::new())?);
                // Nodes of the previous release don't have this route.
                findings.extend(self.send(GetUpgrade::new()).iter().flat_map(checks::versions_and_clocks));
                findings
            }
            Section::Machine => checks::node_metrics(&self.send(GetMetrics::new())?),
            Section::Groups => checks::groups(&self.cluster_health()?),
            Section::Keys => vec![self.check_keys()?],
            Section::Topics => {
                let mut findings = checks::partitions(&self.cluster_health()?);
                // These need the key store, whose failure must not hide the partitions that are offline.
                let others = self.check_halts().and_then(|halts| Ok([halts, self.check_consumers()?].concat()));
                findings.extend(others.unwrap_or_else(|error| vec![Finding::unchecked(&error)]));
                checks::or_good(findings, "no partition is offline, and no group falls behind")
            }
            Section::Workflows => {
                let mut findings = checks::workflows(&self.send(ListDeadLetters::new().limit(1_000))?);
                let schedules = crate::schedule::all(|page| or_none(self.try_send(page)))?;
                findings.extend(schedules.iter().filter_map(checks::schedule));
                findings
            }
            Section::Backups => match self.try_send(ListBackupJobs::new()) {
                Ok(jobs) => checks::backups(&jobs, &self.cluster_health()?),
                // The node's program, or the cluster's version, has no backups.
                Err((ErrorKind::NotFound | ErrorKind::Conflict, _)) => checks::backups(&[], &ClusterHealth::default()),
                Err((_, error)) => return Err(error),
            },
            Section::Services => self.check_services(outage.keys)?,
            Section::Pipelines => checks::pipelines(&self.send(ListPipelines::new())?),
            Section::Alerts => match self.try_send(ListAlerts::new()) {
                Ok(list) => checks::alerts(&list),
                // Nodes of the previous release don't have this route.
                Err((ErrorKind::NotFound, _)) => Vec::new(),
                Err((_, error)) => return Err(error),
            },
            Section::Dashboard => checks::dashboard(&self.dashboard_page("/")?, &self.send(GetChaos::new())?),
        })
    }

    fn check_services(&self, are_keys_offline: bool) -> Result<Vec<Finding>> {
        let mut findings = checks::services(&self.send(ListServices::new())?);
        if !are_keys_offline {
            findings.extend(checks::models(&or_none(self.try_send(ListModels::new()))?));
        }
        Ok(findings)
    }

    /// Checks groups, queues, routes and bridges, their dead letters, and the transactions that they wait for.
    fn check_consumers(&self) -> Result<Vec<Finding>> {
        let routes = or_none(self.try_send(ListRoutes::new()))?;
        // One topic that is offline lets this fail, which must not hide the groups and routes.
        let (queues, unchecked) = match or_none(self.try_send(ListQueues::new())) {
            Ok(queues) => (queues, None),
            Err(error) => (Vec::new(), Some(Finding::unchecked(&error))),
        };
        let (cluster, groups) = (self.send(GetCluster::new())?, self.send(ListGroups::new())?);
        let bridges = or_none(self.try_send(ListBridges::new()))?;
        let mut findings = checks::topics(&cluster, &groups, (&routes, &bridges), &queues);
        findings.extend(bridges.iter().flat_map(checks::bridge));
        findings.extend(queues.iter().flat_map(checks::queue).chain(unchecked));
        findings.extend(routes.iter().flat_map(checks::route));
        match self.try_send(ListTopicTransactions::new()) {
            Ok(open) => findings.extend(open.iter().filter_map(checks::transaction)),
            // The node's program, or the cluster's version, can't list them.
            Err((ErrorKind::NotFound | ErrorKind::Conflict, _)) => {}
            Err((_, error)) => findings.push(Finding::unchecked(&error)),
        }
        Ok(findings)
    }

    /// Finds the partitions that have halted at their size limit.
    fn check_halts(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for topic in self.send(ListTopics::new())?.into_iter().filter(|topic| topic.retention.max_bytes.is_some()) {
            // Nodes of the previous release don't have this route.
            let settings = self.send(GetTopicSettings::new(&topic.topic)).unwrap_or_default();
            if settings.iter().any(|setting| setting.name == "when.full" && setting.value == "halt") {
                findings.extend(checks::halts(&self.send(GetTopic::new(topic.topic))?));
            }
        }
        Ok(findings)
    }

    /// Writes a key, reads it and deletes it. Its lease ends soon if this command is interrupted.
    fn check_keys(&self) -> Result<Finding> {
        // Nodes of the previous release don't have this route.
        if self.send(GetCaller::new()).is_ok_and(|caller| caller.role == "viewer") {
            return Ok(Finding::warning("not checked: a viewer may not write keys", "use the token of an operator"));
        }
        let began = tiebeam_world::now();
        let lease = self.send(GrantLease::new(10_000))?.lease;
        let key = format!("tiebeam-qa/{lease}");
        self.send(PutKey::new(&key, "qa").lease(lease))?;
        let read = self.send(GetKey::new(key))?;
        self.send(RevokeLease::new(lease))?;
        let took = tiebeam_world::now().since(began);
        Ok(checks::keys(read.value.as_deref() == Some("qa"), took))
    }
}
