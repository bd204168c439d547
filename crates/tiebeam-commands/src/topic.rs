//! `tiebeam topic` and `tiebeam group`: manage, write and read topics.

mod consume;
mod group;
mod limit;
mod lines;
mod produce;

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use tiebeam_api::operations::{AlterTopic, CreateTopic, DeleteTopic, GetTopic, ListTopics};
use tiebeam_api::{NewTopic, RetentionView, TopicChange, TopicPartitionView, TopicView};

pub use self::group::Args as GroupArgs;
use crate::http::{self, Node};
use crate::output::{Output, show, stdout};

/// The commands about topics.
#[derive(Debug, Subcommand)]
pub enum TopicCommands {
    /// Create and delete topics, write records to them and read them.
    Topic(TopicArgs),
    /// Show, reset and delete the offsets of consumer groups.
    Group(GroupArgs),
}

/// The arguments of `tiebeam topic`.
#[derive(Debug, Args)]
pub struct TopicArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// Print all topics.
    #[command(after_help = "Example: tiebeam topic list")]
    List,
    /// Create a topic. One that exists in the same shape stays as it is.
    #[command(after_help = "Example: tiebeam topic create orders --partitions 6 --replicas 3")]
    Create {
        /// Its name: letters, digits, dots, hyphens and underscores.
        topic: String,
        /// How many partitions it gets, at most 1,000. Records with the same key are in the same one.
        #[arg(long, default_value_t = 1)]
        partitions: u32,
        /// How many core nodes keep each partition; without it three, or all if there are fewer.
        #[arg(long)]
        replicas: Option<usize>,
        #[command(flatten)]
        limits: limit::Limits,
    },
    /// Set how many records a topic keeps, or add partitions. A limit that isn't named is gone, unless only partitions
    /// are added.
    #[command(after_help = "Example: tiebeam topic alter orders --max-bytes 10GB --max-age 7d")]
    Alter {
        topic: String,
        /// How many partitions it shall have. A key may get into another partition than before from then on.
        #[arg(long)]
        partitions: Option<u32>,
        #[command(flatten)]
        limits: limit::Limits,
    },
    /// Print the partitions of a topic with their leaders, replicas and offsets.
    #[command(after_help = "Example: tiebeam topic describe orders")]
    Describe { topic: String },
    /// Delete a topic with all its records and the offsets of its consumers.
    #[command(after_help = "Example: tiebeam topic delete orders")]
    Delete { topic: String },
    /// Write each line of standard input as a record. Done when all are on the disks of a majority of replicas.
    #[command(after_help = "Example: printf 'ada:one apple\\nbob:two pears\\n' | \
                      tiebeam topic produce orders --key-separator :")]
    Produce(produce::Args),
    /// Print records: their values, one a line, or with --output json all that is known of them.
    #[command(after_help = "Example: tiebeam topic consume orders --from end --follow --output json")]
    Consume(consume::Args),
}

/// Runs `tiebeam topic` and the commands beside it.
pub fn run(command: TopicCommands) -> Result<ExitCode> {
    http::exit_code(match command {
        TopicCommands::Topic(TopicArgs { node, output, command }) => node.node()?.topic(command, output),
        TopicCommands::Group(args) => group::run(args),
    })
}

impl Node {
    fn topic(&self, command: TopicCommand, output: Output) -> Result<()> {
        match command {
            TopicCommand::List => show_topics(output, &self.send(ListTopics::new())?),
            TopicCommand::Create { topic, partitions, replicas, limits } => {
                let options = NewTopic { partitions, replicas, retention: limits.view() };
                show_topics(output, &[self.send(CreateTopic::new(topic, options))?])
            }
            TopicCommand::Alter { topic, partitions, limits } => {
                let RetentionView { max_bytes, max_age_ms, compact } = limits.view();
                let change = TopicChange { partitions, max_bytes, max_age_ms, compact };
                show_topics(output, &[self.send(AlterTopic::new(topic, change))?])
            }
            TopicCommand::Describe { topic } => {
                let details = self.send(GetTopic::new(topic))?;
                let head = ["partition", "leader", "replicas", "start offset", "end offset", "bytes", "error"];
                show(output, &head, &details.partitions, |of: &TopicPartitionView| {
                    let number = |number: Option<u64>| number.map_or_else(|| "unknown".to_owned(), |n| n.to_string());
                    let replicas: Vec<String> = of.replicas.iter().map(u64::to_string).collect();
                    let (partition, leader, bytes) = (of.partition.to_string(), number(of.leader), number(of.bytes));
                    let (start, end) = (number(of.start_offset), number(of.end_offset));
                    [partition, leader, replicas.join(" "), start, end, bytes, of.error.clone()]
                })
            }
            TopicCommand::Delete { topic } => {
                self.send(DeleteTopic::new(&topic))?;
                Ok(writeln!(stdout(), "topic {topic} is deleted")?)
            }
            TopicCommand::Produce(args) => self.produce(&args, output),
            TopicCommand::Consume(args) => self.consume(&args, output),
        }
    }
}

fn show_topics(output: Output, topics: &[TopicView]) -> Result<()> {
    show(output, &["topic", "partitions", "replicas", "keeps"], topics, |of: &TopicView| {
        [of.topic.clone(), of.partitions.to_string(), of.replicas.to_string(), limit::text(&of.retention)]
    })
}
