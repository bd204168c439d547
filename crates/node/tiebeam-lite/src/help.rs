//! Groups the commands of `tiebeam --help` by subject, which clap can't do by itself.

use clap::Command;

/// The subjects with their commands. A command that is missing here is missing in the help, which a test notices.
const SUBJECTS: [(&str, &[&str]); 9] = [
    ("Getting started", &["new", "dev", "demo", "context", "completions", "version"]),
    ("Applications", &["apply", "diff", "export", "resource", "test-kit"]),
    ("Topics", &["topic", "group", "queue", "schema", "transaction", "route", "bridge", "pipeline"]),
    ("Workflows", &["workflow", "definition", "binding", "schedule", "dead-letter", "audit"]),
    ("Services and actors", &["deploy", "rollback", "service", "certificate", "model", "durable", "actor", "task"]),
    ("Keys and settings", &["kv", "config", "secret", "cache", "shared-data"]),
    ("Monitoring", &["status", "qa", "alerts", "events", "logs", "metrics"]),
    ("Access", &["user", "acl", "quota", "access", "ca", "proxy"]),
    ("Operations", &["node", "cluster", "backup", "upgrade", "storage", "bench", "chaos"]),
];

/// Replaces the list of commands in the help of `root`. It stays one section, from which scripts read the names.
pub(crate) fn grouped(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let mut lines = vec!["{about}\n\n{usage-heading} {usage}\n".to_owned(), format!("{header}Commands:{header:#}")];
    for (subject, names) in SUBJECTS {
        lines.push(format!(" {header}{subject}:{header:#}"));
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let first_sentence = about.split(". ").next().unwrap_or_default();
            lines.push(format!("  {literal}{:12}{literal:#} {first_sentence}", command.get_name()));
        }
    }
    lines.push(format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}"));
    root.help_template(lines.join("\n"))
}
