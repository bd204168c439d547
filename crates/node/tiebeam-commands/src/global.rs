//! Options that work before a command as well as after it.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command};
use tiebeam_admin_client::NodeAddress;

use crate::http::bare_name;
use crate::output::Output;

/// The options before the command. Clap passes each value on to the command's global option of the same name and type,
/// so nothing reads these fields.
#[derive(Debug, Args)]
pub struct GlobalArgs {
    /// HTTP address of a node: HOST:PORT, or a URL. A HOST alone is tried at port 80 and then at 4000. Default:
    /// TIEBEAM_NODE, then the context, then 127.0.0.1:4000.
    #[arg(long)]
    node: Option<NodeAddress>,
    /// A table for people, or JSON, one object a line.
    #[arg(long, value_enum)]
    output: Option<Output>,
}

impl GlobalArgs {
    /// Returns whether the command line names the node to ask with `--node`.
    pub fn has_address(root: &ArgMatches) -> bool {
        let takes_filter = matches!(root.subcommand_name(), Some("events" | "logs" | "metrics"));
        std::iter::successors(Some(root), |matches| Some(matches.subcommand()?.1)).any(|matches| {
            let Ok(Some(node)) = matches.try_get_one::<NodeAddress>("node") else { return false };
            let is_filter = takes_filter && bare_name(node).is_some();
            matches.value_source("node") == Some(ValueSource::CommandLine) && !is_filter
        })
    }

    /// Returns the name of an option that was given before a command that doesn't have it.
    pub fn unused(root: &Command, matches: &ArgMatches) -> Option<&'static str> {
        let is_given = |name: &&str| matches.value_source(name) == Some(ValueSource::CommandLine);
        ["node", "output"].into_iter().filter(is_given).find(|name| !subcommand_has(root, matches, name))
    }
}

fn subcommand_has(parent: &Command, matches: &ArgMatches, option: &str) -> bool {
    let Some((name, matches)) = matches.subcommand() else { return false };
    parent.find_subcommand(name).is_some_and(|command| {
        command.get_arguments().any(|arg| arg.is_global_set() && arg.get_id() == option)
            || subcommand_has(command, matches, option)
    })
}
