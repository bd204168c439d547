//! `tiebeam alerts`: shows the alerts of all nodes, and changes their rules.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use tiebeam_api::operations::{
    DeleteAlertRule, DisableAlertRule, EnableAlertRule, ListAlertRules, ListAlerts, SetAlertRule,
};
use tiebeam_api::{AlertRule, AlertRuleView};

use crate::application::{KindArgs, apply_kind};
use crate::arguments::{duration, milliseconds};
use crate::http::{self, Node};
use crate::output::{Output, printable, show, time, warn_of_all, warn_of_unanswered};

/// The arguments of `tiebeam alerts`.
#[derive(Debug, Args)]
pub struct AlertsArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: Option<AlertsCommand>,
}

#[derive(Debug, Subcommand)]
enum AlertsCommand {
    /// Print the firing and pending alerts of all nodes. This is the default.
    #[command(after_help = "Example: tiebeam alerts list --output json")]
    List,
    /// Print the rules.
    #[command(after_help = "Example: tiebeam alerts rules")]
    Rules,
    /// Print one rule.
    #[command(after_help = "Example: tiebeam alerts show TiebeamSingleZone")]
    Show {
        /// The name of the rule.
        name: String,
    },
    /// Create or change the rules in a file, which has the format of tiebeam apply.
    #[command(after_help = "Example: tiebeam alerts apply rules.toml")]
    Apply(KindArgs),
    /// Add or replace a rule. Under the name of a built-in rule, the options that are left out keep their built-in
    /// values.
    #[command(
        after_help = "Example: tiebeam alerts set OrdersFail --expr 'rate(orders_failed_total[5m]) > 1' --for 2m"
    )]
    Set {
        /// The name of the rule.
        name: String,
        /// The condition, in a subset of PromQL.
        #[arg(long, allow_hyphen_values = true, required_unless_present_any = ["pending", "summary", "todo"])]
        expr: Option<String>,
        /// How long the condition must hold before the alert fires, such as 5m.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
        pending: Option<Duration>,
        /// The problem in a sentence, which may contain {{ $value }} and {{ $labels.NAME }}.
        #[arg(long)]
        summary: Option<String>,
        /// Advice for the operator.
        #[arg(long)]
        todo: Option<String>,
    },
    /// Delete a rule of your own, or undo your changes of a built-in one.
    #[command(after_help = "Example: tiebeam alerts delete OrdersFail")]
    Delete {
        /// The name of the rule.
        name: String,
    },
    /// Disable a rule, which resolves its alerts.
    #[command(after_help = "Example: tiebeam alerts disable TiebeamSingleZone")]
    #[command(visible_alias = "pause")]
    Disable {
        /// The name of the rule.
        name: String,
    },
    /// Enable a rule again.
    #[command(after_help = "Example: tiebeam alerts enable TiebeamSingleZone")]
    #[command(visible_alias = "resume")]
    Enable {
        /// The name of the rule.
        name: String,
    },
}

/// Runs `tiebeam alerts`.
pub fn run(args: AlertsArgs) -> Result<ExitCode> {
    let node = args.node.node()?;

    http::exit_code(match args.command.unwrap_or(AlertsCommand::List) {
        AlertsCommand::List => list(&node, args.output),
        AlertsCommand::Rules => list_rules(&node, args.output),
        AlertsCommand::Show { name } => show_rule(&node, args.output, &name),
        AlertsCommand::Apply(files) => apply_kind(&node, "alert-rules", files, args.output),
        AlertsCommand::Set { name, expr, pending, summary, todo } => {
            let mut rule = AlertRule::default();
            rule.expr = expr;
            rule.for_ms = pending.map(milliseconds);
            rule.summary = summary;
            rule.todo = todo;

            set(&node, args.output, SetAlertRule::new(name, rule))
        }
        AlertsCommand::Delete { name } => node.send(DeleteAlertRule::new(name)),
        AlertsCommand::Disable { name } => node.send(DisableAlertRule::new(name)),
        AlertsCommand::Enable { name } => node.send(EnableAlertRule::new(name)),
    })
}

fn list_rules(node: &Node, output: Output) -> Result<()> {
    show_rules(output, &node.send(ListAlertRules::new())?)?;
    // A node that is cut off knows its rules, but gets no answer from the key store.
    crate::resource::warn_of_unreadable(&node.clone().timeout(crate::config::MAJORITY_TIMEOUT), "alert-rules");
    Ok(())
}

fn show_rule(node: &Node, output: Output, name: &str) -> Result<()> {
    let rule = node.send(ListAlertRules::new())?.into_iter().find(|rule| rule.name == name);
    show_rules(output, &[rule.with_context(|| format!("there is no rule {name:?}; hint: tiebeam alerts rules"))?])
}

fn list(node: &Node, output: Output) -> Result<()> {
    let list = node.send(ListAlerts::new())?;
    show(output, &["state", "rule", "node", "labels", "since", "summary"], &list.alerts, |alert| {
        let state = if alert.firing { "firing" } else { "pending" };
        let labels: Vec<_> = alert.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        [state, &alert.rule, &alert.node, &labels.join(" "), &time(alert.since_ms), &alert.summary].map(str::to_owned)
    })?;
    if output == Output::Table {
        let firing: Vec<_> = list.alerts.iter().filter(|alert| alert.firing && !alert.todo.is_empty()).collect();
        for alerts in firing.chunk_by(|a, b| a.rule == b.rule) {
            print_remark("hint", &format!("{}: {}", alerts[0].rule, alerts[0].todo));
        }
    }
    warn_of_all(&list.warnings);
    warn_of_unanswered(&list.unanswered);
    Ok(())
}

fn set(node: &Node, output: Output, request: SetAlertRule) -> Result<()> {
    let rule = node.send(request)?;
    show_rules(output, std::slice::from_ref(&rule))?;
    for metric in &rule.absent_metrics {
        print_remark("note", &format!("this node has no series of {metric} now; tiebeam metrics lists the names"));
    }
    Ok(())
}

fn show_rules(output: Output, rules: &[AlertRuleView]) -> Result<()> {
    show(output, &["rule", "state", "origin", "for", "expr"], rules, |rule| {
        let state = match &rule.error {
            _ if rule.disabled => "disabled".to_owned(),
            Some(error) => format!("invalid: {error}"),
            None => "enabled".to_owned(),
        };
        let pending =
            if rule.for_ms == 0 { String::new() } else { tiebeam_units::format_duration_without_days(rule.for_ms) };
        [rule.name.clone(), state, rule.origin.to_string(), pending, rule.expr.clone()]
    })
}

#[expect(clippy::print_stderr, reason = "standard output has the list alone")]
fn print_remark(kind: &str, text: &str) {
    eprintln!("{kind}: {}", printable(text));
}
