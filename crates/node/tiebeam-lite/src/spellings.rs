//! Lets all commands take the spellings that people know from other tools.

use clap::{Arg, Command};

/// The name of a command with another word for it. The help doesn't show these.
const ALIASES: [(&str, &str); 4] =
    [("roll-back", "rollback"), ("show", "status"), ("describe", "status"), ("health", "status")];

/// Adds `-o` for `--output`, and the aliases, to `command` and all commands below it.
pub(crate) fn add_to(command: Command) -> Command {
    let mut command = command.mut_args(with_short_output).mut_subcommands(add_to);
    for (name, alias) in ALIASES {
        let has_command = command.get_subcommands().any(|subcommand| subcommand.get_name() == name);
        if has_command && command.find_subcommand(alias).is_none() {
            command = command.mut_subcommands(|it| if it.get_name() == name { it.alias(alias) } else { it });
        }
    }
    command
}

fn with_short_output(arg: Arg) -> Arg {
    if arg.get_long() == Some("output") { arg.short('o') } else { arg }
}
