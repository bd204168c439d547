//! `tiebeam group`: shows and moves consumer groups.

use std::io::Write;

use anyhow::Result;
use clap::Subcommand;
use tiebeam_api::{GroupPartitionView, GroupReset, GroupView};

use super::topic_path;
use crate::http::{self, encode_segment, read};
use crate::output::{Output, show, stdout};

/// The arguments of `tiebeam group`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// Print the groups of all topics, or of one: how many members each has, and how many records it has not handled.
    #[command(after_help = "Example: tiebeam group list")]
    List {
        #[arg(long)]
        topic: Option<String>,
    },
    /// Print how far a group got in each partition.
    #[command(after_help = "Example: tiebeam group describe orders billing")]
    Describe { topic: String, group: String },
    /// Move the offsets of a group forwards or back. It must have no members.
    #[command(after_help = "Example: tiebeam group reset orders billing --to beginning")]
    Reset {
        topic: String,
        group: String,
        /// Where: beginning, end, an offset, or several as PARTITION:OFFSET,..
        #[arg(long)]
        to: String,
        /// Only in this partition.
        #[arg(long)]
        partition: Option<u32>,
    },
    /// Delete a group and its offsets. It must have no members.
    #[command(after_help = "Example: tiebeam group delete orders billing")]
    Delete { topic: String, group: String },
}

pub(super) fn run(args: Args) -> Result<()> {
    let Args { node, output, command } = args;
    let node = node.node();
    let path = |topic: &str, group: &str| format!("{}/groups/{}", topic_path(topic), encode_segment(group));
    match command {
        GroupCommand::List { topic } => {
            let path = topic.map_or_else(|| "/api/groups".to_owned(), |topic| format!("{}/groups", topic_path(&topic)));
            let groups: Vec<GroupView> = node.get_json(&path)?;
            show(output, &["group", "topic", "members", "lag"], &groups, |of: &GroupView| {
                [of.group.clone(), of.topic.clone(), of.members.len().to_string(), of.lag.to_string()]
            })
        }
        GroupCommand::Describe { topic, group } => describe(output, &node.get_json(&path(&topic, &group))?),
        GroupCommand::Reset { topic, group, to, partition } => {
            let reset = serde_json::to_vec(&GroupReset { to, partition })?;
            let put = node.agent.put(node.url(&path(&topic, &group))).content_type("application/json");
            describe(output, &read(&mut node.check_response(put.send(&reset[..]))?)?)
        }
        GroupCommand::Delete { topic, group } => {
            node.check_response(node.agent.delete(node.url(&path(&topic, &group))).call())?;
            Ok(writeln!(stdout(), "group {group} of {topic} is deleted")?)
        }
    }
}

fn describe(output: Output, group: &GroupView) -> Result<()> {
    if output == Output::Json {
        return Ok(writeln!(stdout(), "{}", serde_json::to_string(group)?)?);
    }
    if !group.members.is_empty() {
        writeln!(stdout(), "members: {}", group.members.join(", "))?;
    }
    show(output, &["partition", "offset", "end offset", "lag"], &group.partitions, |of: &GroupPartitionView| {
        [u64::from(of.partition), of.offset, of.end_offset, of.lag].map(|number| number.to_string())
    })
}
