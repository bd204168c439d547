//! `tiebeam durable`: calls, shows, lists and deletes durable actors, and resolves their dead letters.

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use tiebeam_api::durable::{ActorView, MessageView};
use tiebeam_api::operations::{
    CallDurableActor, DeleteDurableActor, DiscardDurableDeadLetter, GetDurableActor, GetDurableOverview,
    ListDurableActors, ListDurableDeadLetters, RetryDurableDeadLetter,
};

use crate::http::{self, Node};
use crate::output::{Output, cells, printable, report, show, table, time, warn};

/// The length of the pages in which lists are read.
const PAGE: u32 = 1_000;

/// The arguments of `tiebeam durable`.
#[derive(Debug, Args)]
pub struct DurableArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: DurableCommand,
}

#[derive(Debug, Args)]
struct Actor {
    /// The kind of the actor.
    kind: String,
    /// Its key within that kind, as `tiebeam durable list KIND` prints it.
    key: String,
}

#[derive(Debug, Args)]
struct DeadLetter {
    /// The kind of its actor.
    kind: String,
    /// Its id, as `dead-letters` prints it.
    id: u64,
}

#[derive(Debug, Subcommand)]
enum DurableCommand {
    /// Call a method that has #[call(http)], and print its reply. Status 1 if it returns an error.
    #[command(after_help = r#"Example: tiebeam durable call account ada credit '{"cents": 500}'"#)]
    Call {
        #[command(flatten)]
        actor: Actor,
        /// The name of a method that has #[call(http)] in the actor's code.
        method: String,
        /// A JSON object with its arguments by name.
        arguments: Option<String>,
        /// Calls with the same key take effect once, for 24 hours.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
    },
    /// Print an actor's state, waiting messages, timers, first rows and latest events.
    #[command(after_help = "Example: tiebeam durable show account ada")]
    Show {
        #[command(flatten)]
        actor: Actor,
        /// Print the events before this number.
        #[arg(long, value_name = "NUMBER")]
        events_before: Option<u64>,
        /// Print the rows after this key.
        #[arg(long, value_name = "KEY")]
        rows_after: Option<String>,
    },
    /// Print the kinds with their numbers, or the actors of one kind.
    #[command(after_help = "Example: tiebeam durable list account")]
    List {
        /// The kind whose actors are printed; without it, all kinds with their numbers.
        kind: Option<String>,
        /// Begin after this key.
        #[arg(long, value_name = "KEY", requires = "kind")]
        after: Option<String>,
        /// Print at most this many actors. Default: 1000.
        #[arg(long, requires = "kind", value_parser = clap::value_parser!(u32).range(1..))]
        limit: Option<u32>,
    },
    /// Delete an actor with its state, waiting messages, timers, rows and events.
    #[command(after_help = "Example: tiebeam durable delete account ada")]
    Delete(Actor),
    /// Print the messages and timers of a kind that have failed too often.
    #[command(after_help = "Example: tiebeam durable dead-letters account")]
    DeadLetters {
        /// The kind of the actors, as `tiebeam durable list` prints it.
        kind: String,
    },
    /// Send a dead letter again.
    #[command(after_help = "Example: tiebeam durable retry account 35")]
    #[command(visible_alias = "redrive")]
    Retry(DeadLetter),
    /// Remove a dead letter.
    #[command(after_help = "Example: tiebeam durable discard account 35")]
    Discard(DeadLetter),
}

/// Runs `tiebeam durable`.
pub fn run(args: DurableArgs) -> Result<ExitCode> {
    http::exit_code(execute(&args.node.node()?, args.command, args.output))
}

fn execute(node: &Node, command: DurableCommand, output: Output) -> Result<()> {
    match command {
        DurableCommand::List { kind: None, .. } => kinds(node, output),
        DurableCommand::List { kind: Some(kind), after, limit } => actors(node, &kind, after, limit, output),
        DurableCommand::DeadLetters { kind } => dead_letters(node, &kind, output),
        DurableCommand::Call { actor: Actor { kind, key }, method, arguments, idempotency_key } => {
            let call = CallDurableActor::new(kind, key, method, arguments.unwrap_or_default());
            let reply = node.send(call.idempotency_key(idempotency_key))?;
            report(output, &reply, &printable(&reply.to_string()))
        }
        DurableCommand::Show { actor: Actor { kind, key }, events_before, rows_after } => {
            let actor =
                node.send(GetDurableActor::new(kind, key).events_before(events_before).rows_after(rows_after))?;
            report(output, &actor, &describe(&actor))
        }
        DurableCommand::Delete(Actor { kind, key }) => {
            node.send(DeleteDurableActor::new(&kind, &key))?;
            report(output, &serde_json::json!({ "deleted": key }), &format!("{kind} {key:?} is deleted"))
        }

        DurableCommand::Retry(DeadLetter { kind, id }) => {
            node.send(RetryDurableDeadLetter::new(kind, id))?;
            report(output, &serde_json::json!({ "retried": id }), &format!("dead letter {id} is sent again"))
        }
        DurableCommand::Discard(DeadLetter { kind, id }) => {
            node.send(DiscardDurableDeadLetter::new(kind, id))?;
            report(output, &serde_json::json!({ "discarded": id }), &format!("dead letter {id} is removed"))
        }
    }
}

fn kinds(node: &Node, output: Output) -> Result<()> {
    let overview = node.send(GetDurableOverview::new())?;
    for outbox in &overview.outboxes {
        if let Some(problem) = &outbox.problem {
            warn(&format!("{} effects wait for {}: {problem}", outbox.waiting, outbox.to));
        }
    }
    show(output, &["kind", "actors", "messages", "timers", "dead letters", "code on nodes"], &overview.kinds, |kind| {
        let [actors, messages, timers, dead] =
            [kind.actors, kind.messages, kind.timers, kind.dead_letters].map(|n| n.to_string());
        let nodes = kind.nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(" ");
        [kind.kind.clone(), actors, messages, timers, dead, if nodes.is_empty() { "none".to_owned() } else { nodes }]
    })
}

fn actors(node: &Node, kind: &str, mut after: Option<String>, limit: Option<u32>, output: Output) -> Result<()> {
    let mut all = Vec::new();
    let limit = limit.unwrap_or(PAGE) as usize;
    while all.len() <= limit {
        let page = node.send(ListDurableActors::new(kind).after(after).limit(PAGE))?;
        let Some(last) = page.last() else { break };
        after = Some(last.key.clone());
        all.extend(page);
    }
    if all.len() > limit {
        all.truncate(limit);
        warn(&format!("there are more than {limit} actors; hint: --after {:?}, or --limit", all[limit - 1].key));
    }
    show(output, &["key", "version", "bytes", "events", "changed"], &all, |actor| {
        [
            actor.key.clone(),
            actor.version.to_string(),
            actor.bytes.to_string(),
            actor.event_count.to_string(),
            time(actor.changed_ms),
        ]
    })
}

fn dead_letters(node: &Node, kind: &str, output: Output) -> Result<()> {
    let mut all: Vec<tiebeam_api::durable::DeadLetter> = Vec::new();
    loop {
        let page = node.send(ListDurableDeadLetters::new(kind).after(all.last().map(|last| last.id)).limit(PAGE))?;
        if page.is_empty() {
            break;
        }
        all.extend(page);
    }
    show(output, &["id", "key", "message", "data", "error", "since"], &all, |letter| {
        [
            letter.id.to_string(),
            letter.key.clone(),
            letter.what.clone(),
            letter.data.to_string(),
            letter.error.clone(),
            time(letter.at_ms),
        ]
    })
}

fn describe(actor: &ActorView) -> String {
    let ActorView { kind, key, state, .. } = actor;
    let mut parts = match actor.version.zip(actor.changed_ms) {
        Some((version, at_ms)) => {
            vec![format!("{kind} {key:?}, version {version}, stored at {}", time(at_ms)), printable(&state.to_string())]
        }
        None => vec![format!("{kind} {key:?} has stored no state yet")],
    };

    let mut add = |title: String, head: &[&str], rows: Vec<Vec<String>>| {
        if !rows.is_empty() {
            parts.push(format!("\n{title}\n{}", table(head).add_rows(rows)));
        }
    };

    let message = |message: &MessageView| {
        let failure = message.error.as_ref().map(|error| format!("{} failed: {error}", message.attempts));
        [format!("{} {}", message.method, message.arguments), failure.unwrap_or_default()]
    };
    let messages = actor.messages.iter().map(|waiting| cells(message(waiting))).collect();
    add(format!("waiting messages: {}", actor.message_count), &["message", "attempts"], messages);

    let timers = actor.timers.iter().map(|timer| {
        let period = timer.period_ms.map(|period_ms| format!("{period_ms} ms")).unwrap_or_default();
        cells([timer.name.clone(), time(timer.due_ms), period].into_iter().chain(message(&timer.message)))
    });
    add("timers:".to_owned(), &["name", "due", "every", "message", "attempts"], timers.collect());

    let rows = actor.rows.iter().map(|row| cells([row.key.clone(), row.value.to_string()])).collect();
    add(
        format!("rows{}:", if actor.has_more_rows { ", continued by --rows-after" } else { "" }),
        &["key", "value"],
        rows,
    );

    let events =
        actor.events.iter().map(|event| cells([event.number.to_string(), time(event.at_ms), event.event.to_string()]));
    add(format!("events: {}", actor.event_count), &["number", "time", "event"], events.collect());

    parts.join("\n")
}
