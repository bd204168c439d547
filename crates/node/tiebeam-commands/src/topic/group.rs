//! `tiebeam group`: shows and moves consumer groups.

use std::collections::BTreeSet;
use std::io::Write;

use anyhow::{Result, ensure};
use clap::Subcommand;
use serde::Serialize;
use serde_json::json;
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::operations::{
    DeleteGroup, DiscardGroupDeadLetters, GetGroup, ListGroups, ListLosses, ListTopicGroups, ListTopics, RedriveGroup,
    ResetGroup, SkipGroupRecord,
};
use tiebeam_api::{GroupPartitionView, GroupReset, GroupView, LossView, RecordPosition};
use tiebeam_topics::group::dead_letter_topic;
use tiebeam_topics::loss::Reader;

use crate::http::{self, Node};
use crate::output::{Output, loss, report, report_discard, report_skip, show, stdout, warn};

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
        /// Only the groups of this topic.
        #[arg(long)]
        topic: Option<String>,
    },
    /// Print how far a group got in each partition.
    #[command(after_help = "Example: tiebeam group describe orders billing")]
    #[command(visible_alias = "show")]
    Describe { topic: String, group: String },
    /// Move the offsets of a group forwards or back. It must have no members.
    #[command(after_help = "Example: tiebeam group reset orders billing --to beginning")]
    Reset {
        topic: String,
        group: String,
        /// Where: beginning, end, an offset, several as PARTITION:OFFSET,.., or a time: 2h for two hours ago, 2026-01-31,
        /// or 2026-01-31T03:00:00+01:00. Write a time of day with its seconds, as 03:00:00.
        #[arg(long)]
        to: String,
        /// Only in this partition.
        #[arg(long)]
        partition: Option<u32>,
    },
    /// Send the dead letters of a group to that group again. No other group gets them. For a pipeline's source that
    /// reads other Kafka brokers, TOPIC is its dead-letter topic.
    #[command(after_help = "Example: tiebeam group redrive orders billing")]
    Redrive {
        topic: String,
        group: String,
        /// The group's dead-letter topic, if it isn't TOPIC.GROUP.dead-letter.
        #[arg(long)]
        dead_letter_topic: Option<String>,
    },
    /// Give up the dead letters of a group, so that no redrive sends them and `tiebeam qa` stops warning. They stay in
    /// their topic until its retention deletes them.
    #[command(after_help = "Example: tiebeam group discard orders billing")]
    Discard {
        topic: String,
        group: String,
        /// The group's dead-letter topic, if it isn't TOPIC.GROUP.dead-letter.
        #[arg(long)]
        dead_letter_topic: Option<String>,
    },
    /// Make a dead letter of a record that waits in the group of a Rust program, so that the later records of its key
    /// continue.
    #[command(after_help = "Example: tiebeam group skip orders billing --partition 0 --offset 17")]
    Skip {
        topic: String,
        group: String,
        /// The partition of the record.
        #[arg(long)]
        partition: u32,
        /// The offset of the record. `tiebeam group describe` shows that of the oldest one that waits.
        #[arg(long)]
        offset: u64,
        /// The group's dead-letter topic, if it isn't TOPIC.GROUP.dead-letter.
        #[arg(long)]
        dead_letter_topic: Option<String>,
    },
    /// Delete a group and its offsets. It must have no members. Groups that the cluster itself uses can't be deleted.
    #[command(after_help = "Example: tiebeam group delete orders billing")]
    Delete { topic: String, group: String },
}

/// A group with the records and dead letters that were deleted before it had handled them.
#[derive(Serialize)]
struct GroupWithLosses<'a> {
    #[serde(flatten)]
    group: &'a GroupView,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lost: Vec<LossView>,
    /// Whether its lag is only a lower bound, since a partition doesn't answer.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_partial: bool,
}

/// The losses in some topics.
#[derive(Default)]
struct Losses {
    found: Vec<LossView>,
    /// The topics with a partition that doesn't answer.
    unavailable: BTreeSet<String>,
}

impl<'a> GroupWithLosses<'a> {
    fn new(group: &'a GroupView, losses: &Losses) -> Self {
        let owner = Reader::group(&group.group);
        let letters = dead_letter_topic(&group.topic, &group.group);
        let is_own = |loss: &&LossView| {
            let reader = match loss.kind.as_str() {
                "group" => Reader::group(&loss.reader),
                "redrive" => Reader::redrive(&loss.reader),
                _ => return false,
            };
            if loss.topic == letters {
                return reader.redrives_for(&owner, &letters);
            }
            loss.topic == group.topic && reader == owner
        };
        let lost = losses.found.iter().filter(is_own).cloned().collect();
        Self { group, lost, is_partial: losses.unavailable.contains(&group.topic) }
    }
}

pub(super) fn run(args: Args) -> Result<()> {
    let Args { node, output, command } = args;
    let node = node.node()?;

    match command {
        GroupCommand::List { topic } => {
            let groups = match topic {
                Some(topic) => node.send_and_warn(ListTopicGroups::new(topic))?,
                None => node.send_and_warn(ListGroups::new())?,
            };
            list(&node, output, &groups)
        }
        GroupCommand::Describe { topic, group } => {
            describe(&node, output, &node.send_and_warn(GetGroup::new(topic, group))?)
        }
        GroupCommand::Reset { topic, group, to, partition } => {
            refuse_timestamp(&node, &topic, &group, &to)?;
            describe(&node, output, &node.send(ResetGroup::new(topic, group, GroupReset { to, partition }))?)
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
        GroupCommand::Discard { topic, group, dead_letter_topic } => {
            let mut request = DiscardGroupDeadLetters::new(topic, group);
            request.dead_letter_topic = dead_letter_topic;
            report_discard(output, &node.send(request)?)
        }
        GroupCommand::Skip { topic, group, partition, offset, dead_letter_topic } => {
            let mut request = SkipGroupRecord::new(topic, group, RecordPosition { partition, offset });
            request.dead_letter_topic = dead_letter_topic;
            node.send(request)?;
            report_skip(output, &RecordPosition { partition, offset })
        }
        GroupCommand::Delete { topic, group } => {
            node.send_and_warn(DeleteGroup::new(&topic, &group))?;
            report(output, &json!({ "deleted": group }), &format!("group {group} of {topic} is deleted"))
        }
    }
}

/// Refuses a number of seconds or milliseconds since 1970. As an offset, it would skip all records.
fn refuse_timestamp(node: &Node, topic: &str, group: &str, to: &str) -> Result<()> {
    let (offset, at_ms) = match to.parse::<u64>() {
        Ok(seconds @ 1_500_000_000..2_100_000_000) => (seconds, seconds * 1_000),
        Ok(ms @ 1_500_000_000_000..2_100_000_000_000) => (ms, ms),
        _ => return Ok(()),
    };
    let partitions = node.send(GetGroup::new(topic, group))?.partitions;
    let time = tiebeam_units::format_timestamp(at_ms.cast_signed());
    let exists = partitions.iter().any(|partition| offset <= partition.end_offset);
    ensure!(exists, "offset {offset} is beyond the end of {topic}; hint: write --to {time} for a time, or --to end");
    Ok(())
}

/// Returns the losses in the topics of `groups`, and in their default dead-letter topics.
fn losses(node: &Node, groups: &[GroupView]) -> Losses {
    let mut topics: BTreeSet<_> = groups.iter().map(|group| group.topic.clone()).collect();
    let letters: BTreeSet<_> = groups.iter().map(|group| dead_letter_topic(&group.topic, &group.group)).collect();
    // Few groups have dead letters, and the caller may lack the right to ask for them.
    match node.send(ListTopics::new()) {
        Ok(visible) => topics.extend(visible.into_iter().map(|view| view.topic).filter(|name| letters.contains(name))),
        Err(error) => warn(&format!("lost dead letters are unknown: {error:#}")),
    }

    let mut losses = Losses::default();
    for topic in topics {
        match node.try_send(ListLosses::new(&topic)) {
            Ok(found) => losses.found.extend(found),
            // A node of an earlier release lacks the operation.
            Err((ErrorKind::NotFound, _)) => {}
            Err((kind, error)) => {
                warn(&format!("lost records of {topic} are unknown: {error:#}"));
                if kind == ErrorKind::Unavailable {
                    losses.unavailable.insert(topic);
                }
            }
        }
    }
    losses
}

fn list(node: &Node, output: Output, groups: &[GroupView]) -> Result<()> {
    let losses = losses(node, groups);
    let groups: Vec<_> = groups.iter().map(|group| GroupWithLosses::new(group, &losses)).collect();
    show(output, &["group", "topic", "members", "lag"], &groups, |GroupWithLosses { group, lost, is_partial }| {
        let more = if *is_partial { "+" } else { "" };
        let lag = loss::beside(format!("{}{more}", group.lag), lost);
        [group.group.clone(), group.topic.clone(), group.members.len().to_string(), lag]
    })
}

fn describe(node: &Node, output: Output, group: &GroupView) -> Result<()> {
    let described = GroupWithLosses::new(group, &losses(node, std::slice::from_ref(group)));
    if output == Output::Json {
        return Ok(writeln!(stdout(), "{}", serde_json::to_string(&described)?)?);
    }
    if !group.members.is_empty() {
        writeln!(stdout(), "members: {}", group.members.join(", "))?;
    }
    for lost in &described.lost {
        writeln!(stdout(), "{}", loss::line(lost))?;
    }
    show(output, &["partition", "offset", "end offset", "lag"], &group.partitions, |view: &GroupPartitionView| {
        [u64::from(view.partition), view.offset, view.end_offset, view.lag].map(|number| number.to_string())
    })
}
