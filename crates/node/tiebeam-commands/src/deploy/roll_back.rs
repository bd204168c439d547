//! `tiebeam rollback`, which is short for `tiebeam deploy roll-back`.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;

use super::wait::WaitArgs;
use super::{DeployArgs, DeployCommand};
use crate::http;
use crate::output::Output;

/// The arguments of `tiebeam rollback`.
#[derive(Debug, Args)]
pub struct RollBackArgs {
    /// The deployment's name, as `tiebeam deploy list` prints it.
    name: String,
    /// The version. Default: the last one before that was healthy.
    version: Option<u64>,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Runs `tiebeam rollback`.
pub fn roll_back(RollBackArgs { name, version, wait, node, output }: RollBackArgs) -> Result<ExitCode> {
    super::run(DeployArgs { node, output, command: DeployCommand::RollBack { name, version, wait } })
}
