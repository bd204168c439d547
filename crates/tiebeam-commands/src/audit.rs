//! `tiebeam audit`: finds what is wrong with workflow definitions before they run.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgGroup, ValueEnum};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value as Json, json};
use tiebeam_net::input;
use tiebeam_states::audit::{Finding, RULES, Strictness, audit};
use tiebeam_states::definition::{Location, Severity};
use tiebeam_states::source::{Document, Position};

use crate::arguments::read_file;
use crate::output::{printable, stdout};

/// Exit status if an error was found.
const FOUND: u8 = 1;
/// Exit status if a file can't be read. The same as for invalid arguments.
const USAGE: u8 = 2;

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
    let mut reports = Vec::with_capacity(args.files.len());
    for path in &args.files {
        match read_file(path) {
            Ok(bytes) => reports.push(report(path, &bytes, strictness)),
            Err(error) => {
                writeln!(std::io::stderr(), "error: {error:#}")?;
                return Ok(ExitCode::from(USAGE));
            }
        }
    }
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

fn report(path: &Path, bytes: &[u8], strictness: Strictness) -> Report {
    let file = if path == Path::new("-") { "stdin".to_owned() } else { path.display().to_string() };
    let unreadable = |position, message| {
        vec![(position, Finding { rule: "syntax", severity: Severity::Error, location: Location::default(), message })]
    };
    let findings = match input::text(bytes).map(|text| Document::parse(&text)) {
        Ok(Ok(document)) => {
            let findings = audit(&document.value, strictness).into_iter();
            findings.map(|finding| (Some(document.position(&finding.location)), finding)).collect()
        }
        Ok(Err(error)) => unreadable(error.position, error.message),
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
