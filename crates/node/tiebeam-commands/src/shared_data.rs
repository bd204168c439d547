//! `tiebeam shared-data`: reads and changes the counters, sets and maps that all nodes share.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use tiebeam_api::Data;
use tiebeam_api::operations::{
    AddToSharedCounter, ClearSharedMap, ClearSharedSet, DeleteSharedCounter, GetSharedCounter, GetSharedEntry,
    InsertSharedElement, ListSharedData, ListSharedElements, ListSharedEntries, PutSharedEntry, RemoveSharedElement,
    RemoveSharedEntry,
};
use tiebeam_api::shared_data::{SharedChange, SharedCollection, SharedEntry, SharedKind};

use crate::http::{self, Node};
use crate::kv::standard_input;
use crate::output::{Output, report, show, stdout, warn};

/// The number of items that one request reads.
const PAGE: u32 = 1000;

/// The arguments of `tiebeam shared-data`.
#[derive(Debug, Args)]
pub struct SharedDataArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: SharedDataCommand,
}

#[derive(Debug, Subcommand)]
enum SharedDataCommand {
    /// Print the counters with their values, and the sets and maps with their sizes.
    #[command(after_help = "Example: tiebeam shared-data list views/")]
    List {
        /// What all names begin with.
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Read, change or delete a counter.
    #[command(subcommand)]
    Counter(CounterCommand),
    /// Read or change a set.
    #[command(subcommand)]
    Set(SetCommand),
    /// Read or change a map.
    #[command(subcommand)]
    Map(MapCommand),
}

#[derive(Debug, Subcommand)]
enum CounterCommand {
    /// Print the value of a counter.
    #[command(after_help = "Example: tiebeam shared-data counter get views")]
    Get {
        /// The name of the counter.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
    /// Add to a counter, and print its value.
    #[command(after_help = "Example: tiebeam shared-data counter add views 10")]
    Add {
        /// The name of the counter.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// The number to add, which may be negative.
        #[arg(allow_negative_numbers = true, default_value_t = 1)]
        by: i64,
    },
    /// Delete a counter.
    #[command(after_help = "Example: tiebeam shared-data counter delete views")]
    Delete {
        /// The name of the counter.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
}

#[derive(Debug, Subcommand)]
enum SetCommand {
    /// Print the elements of a set.
    #[command(after_help = "Example: tiebeam shared-data set list visitors")]
    List {
        /// The name of the set.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
    /// Add an element to a set.
    #[command(after_help = "Example: tiebeam shared-data set insert visitors ada")]
    Insert {
        /// The name of the set.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// The element to add.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        element: String,
    },
    /// Remove an element from a set.
    #[command(after_help = "Example: tiebeam shared-data set remove visitors ada")]
    Remove {
        /// The name of the set.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// The element to remove.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        element: String,
    },
    /// Remove all elements of a set.
    #[command(after_help = "Example: tiebeam shared-data set clear visitors")]
    Clear {
        /// The name of the set.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
}

#[derive(Debug, Subcommand)]
enum MapCommand {
    /// Print the keys and values of a map.
    #[command(after_help = "Example: tiebeam shared-data map list seats")]
    List {
        /// The name of the map.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
    /// Print the value of a key, byte for byte.
    #[command(after_help = "Example: tiebeam shared-data map get seats ada")]
    Get {
        /// The name of the map.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// The key to read.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        key: String,
    },
    /// Set a key of a map.
    #[command(after_help = "Example: tiebeam shared-data map put seats ada 12A")]
    Put {
        /// The name of the map.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// The key to set.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        key: String,
        /// The value; - reads it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Remove a key from a map.
    #[command(after_help = "Example: tiebeam shared-data map remove seats ada")]
    Remove {
        /// The name of the map.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// The key to remove.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        key: String,
    },
    /// Remove all keys of a map.
    #[command(after_help = "Example: tiebeam shared-data map clear seats")]
    Clear {
        /// The name of the map.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
}

/// Runs `tiebeam shared-data`.
pub fn run(args: SharedDataArgs) -> Result<ExitCode> {
    let SharedDataArgs { node, output, command } = args;
    let node = node.node()?;
    http::exit_code(match command {
        SharedDataCommand::List { prefix } => list(&node, &prefix, output),
        SharedDataCommand::Counter(command) => command.run(&node, output),
        SharedDataCommand::Set(command) => command.run(&node, output),
        SharedDataCommand::Map(command) => command.run(&node, output),
    })
}

fn list(node: &Node, prefix: &str, output: Output) -> Result<()> {
    let mut all = Vec::new();
    for kind in [SharedKind::Counter, SharedKind::Set, SharedKind::Map] {
        let page = |after| node.send(ListSharedData::new(kind).prefix(prefix).after(after).limit(PAGE));
        all.extend(all_pages(page, |collection: &SharedCollection| &collection.name)?);
    }
    show(output, &["kind", "name", "count"], &all, |collection| {
        [collection.kind.to_string(), collection.name.clone(), collection.count.to_string()]
    })
}

impl CounterCommand {
    fn run(self, node: &Node, output: Output) -> Result<()> {
        match self {
            Self::Get { name } => {
                let counter = node.send(GetSharedCounter::new(name))?;
                report(output, &counter, &counter.count.to_string())
            }
            Self::Add { name, by } => report_change(output, &node.send(AddToSharedCounter::new(name).by(by))?),
            Self::Delete { name } => report_change(output, &node.send(DeleteSharedCounter::new(name))?),
        }
    }
}

impl SetCommand {
    fn run(self, node: &Node, output: Output) -> Result<()> {
        let change = match self {
            Self::List { name } => {
                let page = |after| node.send(ListSharedElements::new(name.as_str()).after(after).limit(PAGE));
                let elements = all_pages(page, |element: &String| element)?;
                return show(output, &["element"], &elements, |element| [element.clone()]);
            }
            Self::Insert { name, element } => node.send(InsertSharedElement::new(name, element))?,
            Self::Remove { name, element } => node.send(RemoveSharedElement::new(name, element))?,
            Self::Clear { name } => node.send(ClearSharedSet::new(name))?,
        };
        report_change(output, &change)
    }
}

impl MapCommand {
    fn run(self, node: &Node, output: Output) -> Result<()> {
        let change = match self {
            Self::List { name } => {
                let page = |after| node.send(ListSharedEntries::new(name.as_str()).after(after).limit(PAGE));
                let entries = all_pages(page, |entry: &SharedEntry| &entry.key)?;
                return show(output, &["key", "value"], &entries, |entry| [entry.key.clone(), shown(&entry.value)]);
            }
            Self::Get { name, key } => {
                let entry = node.send(GetSharedEntry::new(name, key))?;
                return match output {
                    Output::Json => report(output, &entry, ""),
                    Output::Table => Ok(stdout().write_all(&entry.value.into_bytes().map_err(anyhow::Error::msg)?)?),
                };
            }
            Self::Put { name, key, value } => {
                let bytes = if value == "-" { standard_input()? } else { value.into_bytes() };
                node.send(PutSharedEntry::new(name, key, bytes))?
            }
            Self::Remove { name, key } => node.send(RemoveSharedEntry::new(name, key))?,
            Self::Clear { name } => node.send(ClearSharedMap::new(name))?,
        };
        report_change(output, &change)
    }
}

/// Reads pages until one isn't full. Each begins after the `name` of the last item.
fn all_pages<T>(page: impl Fn(Option<String>) -> Result<Vec<T>>, name: impl Fn(&T) -> &String) -> Result<Vec<T>> {
    let mut all: Vec<T> = Vec::new();
    loop {
        let items = page(all.last().map(&name).cloned())?;
        let is_last = items.len() < PAGE as usize;
        all.extend(items);
        if is_last {
            return Ok(all);
        }
    }
}

fn shown(value: &Data) -> String {
    match value {
        Data::Text(text) => text.clone(),
        Data::Binary { hex } => format!("({} bytes)", hex.len() / 2),
    }
}

fn report_change(output: Output, change: &SharedChange) -> Result<()> {
    let state = if change.is_stored { "stored" } else { "changed" };
    report(output, change, &change.count.map_or_else(|| state.to_owned(), |count| count.to_string()))?;
    if !change.is_stored {
        warn("the change is in effect on the node that answered, but too few cores have stored it yet");
    }
    Ok(())
}
