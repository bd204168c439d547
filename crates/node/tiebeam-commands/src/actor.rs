//! `tiebeam actor`: lists, inspects, traces and controls actors.

mod tree;

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use comfy_table::Table;
use tiebeam_api::operations::{
    ControlActor, GetActor, InspectActor, ListActors, ListCrashes, ListSupervised, TraceActor,
};
use tiebeam_api::{ActorControl, ActorDetail, ActorEvent, ActorRank, ActorView, CrashView};

use crate::http::{self, Node};
use crate::output::{Output, cells, stdout, table};

/// The arguments of `tiebeam actor`.
#[derive(Debug, Args)]
pub struct ActorArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: ActorCommand,
}

#[derive(Debug, Subcommand)]
enum ActorCommand {
    /// Print the supervision tree of a node and its other actors, with restarts, last failures, queues and busyness.
    #[command(after_help = "Example: tiebeam actor tree --of core-2")]
    Tree {
        /// The name or number of the node; without it the one that is asked.
        #[arg(long)]
        of: Option<String>,
    },
    /// Print the actors of a node that handle the most messages, or have the longest queues.
    #[command(after_help = "Example: tiebeam actor top --by queue --count 5")]
    Top {
        /// The name or number of the node; without it the one that is asked.
        #[arg(long)]
        of: Option<String>,
        /// How many, at most 1,000.
        #[arg(long, default_value_t = 20)]
        count: u32,
        /// For how many seconds they are watched, at most 10.
        #[arg(long, default_value_t = 1)]
        seconds: u64,
        /// Sort by queue length or by handled messages.
        #[arg(long, value_enum, default_value_t = By::Handled)]
        by: By,
    },
    /// Print the last actors of a node that ended with a panic or an error, and why.
    #[command(after_help = "Example: tiebeam actor crashes --of core-2")]
    Crashes {
        /// The name or number of the node; without it the one that is asked.
        #[arg(long)]
        of: Option<String>,
    },
    /// Print information about an actor of any node, without sending it a message.
    #[command(after_help = "Example: tiebeam actor info n2.i1.42")]
    #[command(visible_alias = "show")]
    Info { pid: String },
    /// Print the state that an actor reports.
    #[command(after_help = "Example: tiebeam actor state n2.i1.42")]
    State { pid: String },
    /// Print the messages and signals that an actor receives and handles, until Ctrl-C or until it ends.
    #[command(after_help = "Example: tiebeam actor trace n2.i1.42 --events 100")]
    Trace {
        pid: String,
        /// After how many events it ends.
        #[arg(long, default_value_t = 10_000)]
        events: u64,
    },
    /// Suspend an actor: it handles no messages until it is resumed.
    #[command(after_help = "Example: tiebeam actor suspend n2.i1.42")]
    #[command(visible_alias = "pause")]
    Suspend { pid: String },
    /// Resume a suspended actor.
    #[command(after_help = "Example: tiebeam actor resume n2.i1.42")]
    Resume { pid: String },
    /// End an actor at once; its supervisor decides what follows.
    #[command(after_help = "Example: tiebeam actor kill n2.i1.42")]
    Kill { pid: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum By {
    Handled,
    Queue,
}

/// Runs `tiebeam actor`.
pub fn run(args: ActorArgs) -> Result<ExitCode> {
    let ActorArgs { node, output, command } = args;
    http::exit_code(node.node()?.actor(command, output))
}

impl Node {
    fn actor(&self, command: ActorCommand, output: Output) -> Result<()> {
        match command {
            ActorCommand::Tree { of } => {
                // A node with an older program doesn't know this request, and its actors are shown without the sums.
                let children = self.send(ListSupervised::new().of(of.as_deref())).unwrap_or_default();
                tree::print(&self.actors(of.as_deref())?, &children, output)
            }
            ActorCommand::Top { of, count, seconds, by } => {
                let by = if by == By::Queue { ActorRank::Queue } else { ActorRank::Handled };
                let actors = self.send(ListActors::new().of(of).top(count).ms(seconds.saturating_mul(1000)).by(by))?;
                show(output, &actors)
            }
            ActorCommand::Crashes { of } => {
                let crashes = self.send(ListCrashes::new().of(of))?;

                match output {
                    Output::Json => crashes.iter().try_for_each(|crash| print_line(&serde_json::to_string(crash)?)),
                    Output::Table if crashes.is_empty() => print_line("no actor has crashed since the node started"),
                    Output::Table => print_line(&crash_table(crashes).to_string()),
                }
            }
            ActorCommand::Info { pid } => {
                let actor = self.send(GetActor::new(pid))?;

                match output {
                    Output::Json => print_line(&serde_json::to_string(&actor)?),
                    Output::Table => print_line(&details_table(actor).to_string()),
                }
            }
            ActorCommand::State { pid } => {
                let answer = self.send(InspectActor::new(&pid, ActorDetail::State))?;

                match (output, &answer.state) {
                    (Output::Json, _) => print_line(&serde_json::to_string(&answer)?),
                    (Output::Table, Some(state)) => print_line(state),
                    (Output::Table, None) => bail!("{pid} doesn't report its state; hint: implement its format_status"),
                }
            }
            ActorCommand::Trace { pid, events } => self.trace(&pid, events, output),
            ActorCommand::Suspend { pid } => self.send(ControlActor::new(pid, ActorControl::Suspend)),
            ActorCommand::Resume { pid } => self.send(ControlActor::new(pid, ActorControl::Resume)),
            ActorCommand::Kill { pid } => self.send(ControlActor::new(pid, ActorControl::Kill)),
        }
    }

    /// Returns all actors of a node, fetched in pages.
    fn actors(&self, member: Option<&str>) -> Result<Vec<ActorView>> {
        let mut all: Vec<ActorView> = Vec::new();
        loop {
            let page = self.send(ListActors::new().of(member).after(all.last().map(|last| &*last.pid)))?;
            if page.is_empty() {
                return Ok(all);
            }
            all.extend(page);
        }
    }

    fn trace(&self, pid: &str, events: u64, output: Output) -> Result<()> {
        let mut trace = self.send(TraceActor::new(pid).events(events))?;
        let mut out = stdout();
        while let Some(event) = self.next_event(&mut trace)? {
            match output {
                Output::Json => writeln!(out, "{}", serde_json::to_string(&event)?)?,
                Output::Table => {
                    let ActorEvent { after_us, event, what } = event;
                    writeln!(out, "{:>12.6} {event:8} {}", after_us as f64 / 1e6, strip_paths(&what))?;
                }
            }
            out.flush()?;
        }
        Ok(())
    }
}

fn print_line(text: &str) -> Result<()> {
    Ok(writeln!(stdout(), "{text}")?)
}

/// Prints actors as JSON, or as a table.
fn show(output: Output, actors: &[ActorView]) -> Result<()> {
    if output == Output::Json {
        return actors.iter().try_for_each(|actor| print_line(&serde_json::to_string(actor)?));
    }
    let mut table = table(&["actor", "name", "kind", "status", "queue", "handled", "handles"]);
    table.add_rows(actors.iter().map(|actor| cells(row(actor))));
    print_line(&table.to_string())
}

fn row(actor: &ActorView) -> [String; 7] {
    [
        actor.pid.clone(),
        actor.names.join(" "),
        strip_paths(&actor.kind),
        actor.status.clone(),
        actor.queue_len.to_string(),
        actor.handled.to_string(),
        actor.handling.as_deref().map(strip_paths).unwrap_or_default(),
    ]
}

fn crash_table(crashes: Vec<CrashView>) -> Table {
    let mut table = table(&["time (UTC)", "actor", "name", "kind", "reason", "handled", "queue"]);
    table.add_rows(crashes.into_iter().map(|crash| {
        let handled = crash.handling.as_deref().map(strip_paths).unwrap_or_default();
        let at = tiebeam_units::format_timestamp(crash.at_ms);
        let names = crash.names.join(" ");
        cells([at, crash.pid, names, strip_paths(&crash.kind), crash.reason, handled, crash.queue_len.to_string()])
    }));
    table
}

fn details_table(actor: ActorView) -> Table {
    let ties = actor.ties.unwrap_or_default();
    let children = ties.children.into_iter().map(|child| {
        let state = child.pid.unwrap_or_else(|| "doesn't run".to_owned());
        format!("{} ({}, {})", child.id, state, child.restart)
    });

    let mut table = table(&["", &actor.pid]);
    table.add_rows(
        [
            ["names", &actor.names.join(" ")],
            ["kind", &actor.kind],
            ["parent", actor.parent.as_deref().unwrap_or("none")],
            ["status", &actor.status],
            ["handles", actor.handling.as_deref().unwrap_or("nothing")],
            ["messages that wait", &actor.queue_len.to_string()],
            ["messages handled", &actor.handled.to_string()],
            ["messages refused", &actor.refused.to_string()],
            ["messages dropped", &actor.dropped.to_string()],
            ["traps exits", if ties.traps_exit { "yes" } else { "no" }],
            ["linked to", &ties.links.join("\n")],
            ["monitors", &ties.monitors.join("\n")],
            ["monitored by", &ties.monitored_by.join("\n")],
            ["children", &children.collect::<Vec<_>>().join("\n")],
        ]
        .map(cells),
    );

    table
}

/// Leaves out the paths of a type's names: `app::cart::Cart` is `Cart`.
fn strip_paths(kind: &str) -> String {
    let mut short = String::new();
    let mut word = 0;
    for letter in kind.chars() {
        if letter == ':' {
            short.truncate(word);
            continue;
        }
        short.push(letter);
        if !letter.is_alphanumeric() && letter != '_' {
            word = short.len();
        }
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_types_are_left_out() {
        let check = |kind: &str, expected: &str| assert_eq!(strip_paths(kind), expected);
        check("Cart", "Cart");
        check("app::cart::Cart", "Cart");
        check("tiebeam_actor::DynamicSupervisor<app::Cart, (u8, a::B)>", "DynamicSupervisor<Cart, (u8, B)>");
        check("Exit(<n1.i1.5>, killed, Link)", "Exit(<n1.i1.5>, killed, Link)");
    }
}
