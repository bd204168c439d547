//! `tiebeam audit`: finds what is wrong with workflow definitions before they run.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgGroup, ValueEnum};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value as Json, json};
use tiebeam_admin_client::NodeAddress;
use tiebeam_api::binding::Bindings;
use tiebeam_net::input;
use tiebeam_states::audit::{Finding, RULES, Strictness, audit};
use tiebeam_states::definition::{Location, Severity, StateMachine};
use tiebeam_states::source::{Document, Position};
use tiebeam_workflow::binding::substitute;
use tiebeam_workflow::{check_definition, placeholder_warnings, uses_bindings};

use crate::arguments::read_file;
use crate::exit::USAGE;
use crate::http::{Address, exit_code};
use crate::output::{printable, stdout};
use crate::workflow::binding::{self, Substitutions, bindings_of};

/// Exit status if an error was found.
const FOUND: u8 = 1;

/// Files in Amazon States Language, and how strictly to look at them.
#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("level"))]
pub struct Args {
    /// Definitions, JSON or YAML; `-` is standard input.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Tasks need a timeout and a retry, choices have at most 4 options.
    #[arg(long, group = "level")]
    strict: bool,
    /// Errors must be caught, executions end in time, choices have at most 3 options; and all of --strict.
    #[arg(long, group = "level")]
    paranoid: bool,
    /// A choice without a default is an error; and all of --paranoid.
    #[arg(long, group = "level")]
    pedantic: bool,
    /// How to print what is found.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Exit with 1 for warnings and notes too, not only for errors.
    #[arg(long)]
    fail_on_warnings: bool,
    /// Check tasks against the bindings in this file, as `tiebeam workflow bind` takes it.
    #[arg(long, value_name = "FILE")]
    bindings: Option<PathBuf>,
    /// Check tasks against the bindings of this node's cluster, and then those of --bindings. It is asked only if a
    /// definition needs bindings.
    #[arg(long, env = "TIEBEAM_NODE")]
    node: Option<NodeAddress>,
    #[command(flatten)]
    substitutions: Substitutions,
}

impl Args {
    /// Returns whether the audit may ask a running node.
    #[must_use]
    pub const fn asks_node(&self) -> bool {
        self.node.is_some()
    }
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Format {
    /// A line for each finding.
    #[default]
    Text,
    /// One JSON object.
    Json,
    /// SARIF 2.1.0, which code hosts show beside the lines.
    Sarif,
}

/// The findings of one file.
struct Report {
    file: String,
    findings: Vec<(Option<Position>, Finding)>,
}

/// Audits all files, prints the findings, and returns 1 if there is an error among them, 2 if a file can't be
/// read, and otherwise 0.
///
/// # Errors
/// Standard output can't be written.
pub fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let strictness = match (args.strict, args.paranoid, args.pedantic) {
        (.., true) => Strictness::Pedantic,
        (_, true, _) => Strictness::Paranoid,
        (true, ..) => Strictness::Strict,
        _ => Strictness::Normal,
    };

    let (files, own) = match read_files(args) {
        Ok(read) => read,
        Err(error) => {
            writeln!(std::io::stderr(), "error: {error:#}")?;
            return Ok(ExitCode::from(USAGE));
        }
    };

    let mut bindings = match args.node.clone().filter(|_| files.iter().flatten().any(|text| uses_bindings(text))) {
        Some(node) => match Address::new(node).node().and_then(|node| bindings_of(&node)) {
            Ok(bindings) => bindings,
            Err(error) => return exit_code(Err(error)),
        },
        None => Bindings::default(),
    };
    bindings.merge(own);
    bindings.substitutions.extend(args.substitutions.values());

    let reports: Vec<Report> =
        args.files.iter().zip(files).map(|(path, text)| report(path, text, &bindings, strictness)).collect();

    let mut output = stdout();
    match args.format {
        Format::Text => output.write_all(printable(&text(&reports)).as_bytes())?,
        Format::Json => writeln!(output, "{:#}", as_json(&reports))?,
        Format::Sarif => writeln!(output, "{:#}", sarif(&reports))?,
    }

    let mut findings = reports.iter().flat_map(|report| &report.findings);
    let fails = findings.any(|(_, finding)| args.fail_on_warnings || matches!(finding.severity, Severity::Error));
    Ok(if fails { ExitCode::from(FOUND) } else { ExitCode::SUCCESS })
}

/// The text of a definition, or why the file is no text.
type Text = Result<String, input::TextError>;

/// Returns the definitions with the values of `--set`, and the bindings of `--bindings`.
fn read_files(args: &Args) -> anyhow::Result<(Vec<Text>, Bindings)> {
    let values = args.substitutions.values();
    let text = |bytes: Vec<u8>| input::text(&bytes).map(|text| substitute(&text, &values));
    let files = args.files.iter().map(|path| read_file(path).map(text)).collect::<anyhow::Result<_>>()?;
    Ok((files, args.bindings.as_deref().map(binding::read).transpose()?.unwrap_or_default()))
}

/// Returns the reasons for which a deployment refuses a definition that is valid in itself, or else its warnings.
fn deployment_findings(source: &str, bindings: &Bindings) -> impl Iterator<Item = Finding> {
    let (rule, severity, problems) = match check_definition(source, bindings) {
        Ok(_) => ("placeholder", Severity::Warning, placeholder_warnings(source)),
        Err(problems) => ("resource", Severity::Error, problems),
    };
    problems.into_iter().map(move |problem| Finding {
        rule,
        severity,
        location: problem.location,
        message: problem.message,
    })
}

fn report(path: &Path, text: Text, bindings: &Bindings, strictness: Strictness) -> Report {
    let file = if path == Path::new("-") { "stdin".to_owned() } else { path.display().to_string() };
    let unreadable = |position, message| {
        vec![(position, Finding { rule: "syntax", severity: Severity::Error, location: Location::default(), message })]
    };
    let source = text.map(|text| substitute(&text, &bindings.substitutions));
    let findings = match source.map(|source| (Document::parse(&source), source)) {
        Ok((Ok(document), source)) => {
            let mut findings = audit(&document.value, strictness);
            if StateMachine::new(&document.value).is_ok() {
                findings.extend(deployment_findings(&source, bindings));
            }
            findings.into_iter().map(|finding| (Some(document.position(&finding.location)), finding)).collect()
        }
        Ok((Err(error), _)) => unreadable(error.position, error.message),
        Err(error) => unreadable(None, error.to_string()),
    };
    Report { file, findings }
}

const fn name(severity: Severity) -> &'static str {
    match severity {
        Severity::Error => "error",
        Severity::Warning => "warning",
        Severity::Note => "note",
    }
}

fn text(reports: &[Report]) -> String {
    let mut text = String::new();
    for Report { file, findings } in reports {
        for (position, Finding { rule, severity, location, message }) in findings {
            let position = position.map(|position| format!(":{position}")).unwrap_or_default();
            text.push_str(&format!("{file}{position}: {}: {location}: {message} [{rule}]\n", name(*severity)));
        }
    }
    text
}

fn as_json(reports: &[Report]) -> Json {
    let finding = |(position, finding): &(Option<Position>, Finding)| {
        json!({
            "rule": finding.rule,
            "severity": name(finding.severity),
            "location": finding.location.to_string(),
            "line": position.map(|position| position.line),
            "column": position.map(|position| position.column),
            "message": finding.message,
        })
    };
    let file = |report: &Report| {
        let findings: Vec<_> = report.findings.iter().map(finding).collect();
        json!({ "file": report.file, "findings": findings })
    };
    json!({ "files": reports.iter().map(file).collect::<Vec<_>>() })
}

fn sarif(reports: &[Report]) -> Json {
    let results = reports.iter().flat_map(|report| report.findings.iter().map(|finding| result(&report.file, finding)));
    let rules = RULES.iter().map(|(id, found)| json!({ "id": id, "shortDescription": { "text": found } }));
    json!({
        "$schema": "https://json.schemastore.org/sarif-2.1.0.json",
        "version": "2.1.0",
        "runs": [{
            "tool": { "driver": { "name": "tiebeam audit", "rules": rules.collect::<Vec<_>>() } },
            "columnKind": "unicodeCodePoints",
            "results": results.collect::<Vec<_>>(),
        }],
    })
}

fn result(file: &str, (position, finding): &(Option<Position>, Finding)) -> Json {
    let mut physical = json!({ "artifactLocation": { "uri": uri(file) } });
    if let Some(Position { line, column }) = position {
        physical["region"] = json!({ "startLine": line, "startColumn": column });
    }
    json!({
        "ruleId": finding.rule,
        "ruleIndex": RULES.iter().position(|(id, _)| *id == finding.rule),
        "level": name(finding.severity),
        "message": { "text": finding.message },
        "locations": [{
            "physicalLocation": physical,
            "logicalLocations": [{ "fullyQualifiedName": finding.location.to_string() }],
        }],
    })
}

/// Converts a path to a reference of RFC 3986, which is relative unless the path is absolute.
fn uri(path: &str) -> String {
    let scheme = if path.starts_with('/') { "file://" } else { "" };
    format!("{scheme}{}", percent_encode(path))
}

/// Percent-encodes a path for a URI (RFC 3986, 2.1).
fn percent_encode(path: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
    utf8_percent_encode(path, ENCODED).to_string()
}
