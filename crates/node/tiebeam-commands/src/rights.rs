//! `tiebeam user`, `tiebeam acl` and `tiebeam quota`: who may do what, and how much.

mod acl;
mod quota;
mod user;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};

use self::acl::AclCommand;
use self::quota::QuotaCommand;
use self::user::UserCommand;
use crate::http;
use crate::output::Output;

/// The commands about rights.
#[derive(Debug, Subcommand)]
pub enum RightsCommands {
    /// Manage the users that are stored in the cluster, with their roles, passwords and tokens.
    User(UserArgs),
    /// Allow and deny users actions on topics, groups, keys, workflow definitions, services and models.
    Acl(AclArgs),
    /// Limit the bytes a second that users and Kafka's clients write and read.
    Quota(QuotaArgs),
}

/// The arguments of `tiebeam user`.
#[derive(Debug, Args)]
pub struct UserArgs {
    #[command(flatten)]
    options: Options,
    #[command(subcommand)]
    command: UserCommand,
}

/// The arguments of `tiebeam acl`.
#[derive(Debug, Args)]
pub struct AclArgs {
    #[command(flatten)]
    options: Options,
    #[command(subcommand)]
    command: AclCommand,
}

/// The arguments of `tiebeam quota`.
#[derive(Debug, Args)]
pub struct QuotaArgs {
    #[command(flatten)]
    options: Options,
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Debug, Args)]
struct Options {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Runs one of the commands.
pub fn run(command: RightsCommands) -> Result<ExitCode> {
    http::exit_code(match command {
        RightsCommands::User(UserArgs { options, command }) => command.run(&options.node.node()?, options.output),
        RightsCommands::Acl(AclArgs { options, command }) => command.run(&options.node.node()?, options.output),
        RightsCommands::Quota(QuotaArgs { options, command }) => command.run(&options.node.node()?, options.output),
    })
}
