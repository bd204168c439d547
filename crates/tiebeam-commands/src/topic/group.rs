//! `tiebeam group`: shows and moves consumer groups.

use std::io::Write;

use anyhow::Result;
use clap::Subcommand;
use tiebeam_api::operations::{DeleteGroup, GetGroup, ListGroups, ListTopicGroups, RedriveGroup, ResetGroup};
use tiebeam_api::{GroupPartitionView, GroupReset, GroupView};

use crate::http;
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
    /// Send the dead letters of a group to that group again. No other group gets them.
    #[command(after_help = "Example: tiebeam group redrive orders billing")]
    Redrive {
        topic: String,
        group: String,
        /// The group's dead-letter topic, if it isn't TOPIC.GROUP.dead-letter.
        #[arg(long)]
        dead_letter_topic: Option<String>,
    },
    /// Delete a group and its offsets. It must have no members.
    #[command(after_help = "Example: tiebeam group delete orders billing")]
    Delete { topic: String, group: String },
}

pub(super) fn run(args: Args) -> Result<()> {
    let Args { node, output, command } = args;
    let node = node.node()?;
    match command {
        GroupCommand::List { topic } => {
            let groups = match topic {
                Some(topic) => node.send(ListTopicGroups::new(topic))?,
                None => node.send(ListGroups::new())?,
            };
            show(output, &["group", "topic", "members", "lag"], &groups, |of: &GroupView| {
                [of.group.clone(), of.topic.clone(), of.members.len().to_string(), of.lag.to_string()]
            })
        }
        GroupCommand::Describe { topic, group } => describe(output, &node.send(GetGroup::new(topic, group))?),
        GroupCommand::Reset { topic, group, to, partition } => {
            describe(output, &node.send(ResetGroup::new(topic, group, GroupReset { to, partition }))?)
        }
        GroupCommand::Redrive { topic, group, dead_letter_topic } => {
            let mut request = RedriveGroup::new(&topic, &group);
            request.dead_letter_topic = dead_letter_topic;
            let count = node.send(request)?;
            Ok(match output {
                Output::Json => writeln!(stdout(), "{}", serde_json::to_string(&count)?),
                Output::Table => writeln!(
                    stdout(),
                    "{} dead letters wait for group {group}; keep their topic until they are handled",
                    count.records
                ),
            }?)
        }
        GroupCommand::Delete { topic, group } => {
            node.send(DeleteGroup::new(&topic, &group))?;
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
