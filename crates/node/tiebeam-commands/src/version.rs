//! `tiebeam version`: prints the version of the command.

use anyhow::Result;
use clap::Args;
use serde_json::json;

use crate::output::{Output, report};

/// The arguments of `tiebeam version`.
#[derive(Debug, Args)]
pub struct VersionArgs {
    /// A line for people, or JSON.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Runs `tiebeam version`. `version` is a number, followed by the commit in parentheses if that is known.
pub fn run(args: &VersionArgs, version: &str) -> Result<()> {
    let answer = match version.split_once(' ') {
        Some((number, commit)) => json!({ "version": number, "commit": commit.trim_matches(['(', ')']) }),
        None => json!({ "version": version }),
    };
    report(args.output, &answer, &format!("tiebeam {version}"))
}
