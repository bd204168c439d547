//! `tiebeam topic`, `tiebeam group`, `tiebeam queue` and `tiebeam transaction`: manage, write and read topics.

mod alter;
mod consume;
mod group;
mod limit;
mod lines;
mod produce;
mod queue;
mod settings;
mod transaction;

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use tiebeam_api::operations::{CreateTopic, DeleteTopic, GetTopicSettings, ListTopics};
use tiebeam_api::{TopicOptions, TopicView};

pub use self::group::Args as GroupArgs;
pub use self::queue::Args as QueueArgs;
pub use self::transaction::Args as TransactionArgs;
use crate::application::{KindArgs, apply_kind};
use crate::dependents::{warn_of_dependents, warn_of_queues};
use crate::http::{self, Node};
use crate::output::{Output, may_continue, report, show};

/// The commands about topics.
#[derive(Debug, Subcommand)]
pub enum TopicCommands {
    /// Create and delete topics, write records to them and read them.
    Topic(TopicArgs),
    /// Show, reset and delete the offsets of consumer groups, and send their dead letters again.
    Group(GroupArgs),
    /// Manage the queues of topics, and take and settle their jobs.
    Queue(QueueArgs),
    /// Show and abort the open transactions of topics.
    Transaction(TransactionArgs),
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
    /// Create or change the topics in a file, which has the format of tiebeam apply.
    #[command(after_help = "Example: tiebeam topic apply topics.toml")]
    Apply(KindArgs),
    /// Create a topic. One that exists in the same shape stays as it is.
    #[command(after_help = "Example: tiebeam topic create orders --partitions 6 --replicas 3")]
    Create {
        /// Its name: letters, digits, dots, hyphens and underscores.
        topic: String,
        /// How many partitions it gets, at most 1,000. Records with the same key are in the same one.
        #[arg(long, default_value_t = 1)]
        partitions: u32,
        /// How many core nodes keep each partition; without it three, or all while there are fewer. Two become three.
        #[arg(long)]
        replicas: Option<usize>,
        #[command(flatten)]
        limits: limit::Limits,
        #[command(flatten)]
        settings: settings::Settings,
        /// Where its replicas keep the records. In memory a partition has a size limit, by default 64MiB.
        #[arg(long, value_parser = ["durable", "memory"])]
        storage: Option<String>,
        /// The entry of `[topics.directories]` under which the core nodes keep its segments.
        #[arg(long, value_name = "NAME")]
        directory: Option<String>,
    },
    /// Change settings of a topic or its replicas, or add partitions. Only what is named changes, with one exception:
    /// without --keep-limits or an option for another setting, --max-bytes, --max-age and --compact replace all three.
    /// The command then names what it removes, and asks first on a terminal.
    #[command(after_help = "Example: tiebeam topic alter orders --max-bytes 10GB --keep-limits")]
    Alter(alter::Args),
    /// Print all settings of a topic; with --output json also what they do.
    #[command(after_help = "Example: tiebeam topic settings orders")]
    Settings { topic: String },
    /// Print the partitions of a topic with their leaders, replicas, offsets and health.
    #[command(after_help = "Example: tiebeam topic describe orders")]
    #[command(visible_alias = "show")]
    Describe { topic: String },
    /// Delete a topic with all its records and the offsets of its consumers.
    #[command(after_help = "Example: tiebeam topic delete orders")]
    Delete {
        topic: String,
        /// Don't ask on a terminal if other resources use the topic.
        #[arg(long)]
        yes: bool,
    },
    /// Write each line of standard input as a record. Done when all are on the disks of a majority of replicas.
    #[command(after_help = "Example: printf 'ada:one apple\\nbob:two pears\\n' | \
                      tiebeam topic produce orders --key-separator :")]
    Produce(produce::Args),
    /// Print records: their values, one a line, or with --output json all that is known of them. Warns of records that
    /// were deleted before it read them.
    #[command(after_help = "Example: tiebeam topic consume orders --from end --follow --output json")]
    Consume(consume::Args),
}

/// Runs `tiebeam topic` and the commands beside it.
pub fn run(command: TopicCommands) -> Result<ExitCode> {
    http::exit_code(match command {
        TopicCommands::Topic(TopicArgs { node, output, command }) => node.node()?.topic(command, output),
        TopicCommands::Group(args) => group::run(args),
        TopicCommands::Queue(args) => queue::run(args),
        TopicCommands::Transaction(args) => transaction::run(args),
    })
}

impl Node {
    fn topic(&self, command: TopicCommand, output: Output) -> Result<()> {
        match command {
            TopicCommand::List => show_topics(output, &self.send(ListTopics::new())?),
            TopicCommand::Create { topic, partitions, replicas, limits, settings, storage, directory } => {
                let mut options = TopicOptions::default();
                options.partitions = partitions;
                options.replicas = replicas;
                options.retention = limits.view();
                options.preset = settings.preset;
                options.settings = settings.values([("storage", storage), ("directory", directory)]);

                show_replicated(output, self.send(CreateTopic::new(topic, options))?, replicas)
            }
            TopicCommand::Apply(args) => apply_kind(self, "topics", args, output),
            TopicCommand::Alter(args) => self.alter_topic(args, output),
            TopicCommand::Settings { topic } => settings::print(output, &self.send(GetTopicSettings::new(topic))?),
            TopicCommand::Describe { topic } => self.describe_topic(&topic, output),
            TopicCommand::Delete { topic, yes } => {
                let dependents = warn_of_dependents(self, "topics", &topic) + warn_of_queues(self, &topic);
                ensure!(dependents == 0 || yes || may_continue()?, "topic {topic} isn't deleted");

                self.send(DeleteTopic::new(&topic))?;
                report(output, &json!({ "deleted": topic }), &format!("topic {topic} is deleted"))
            }
            TopicCommand::Produce(args) => self.produce(&args, output),
            TopicCommand::Consume(args) => self.consume(&args, output),
        }
    }
}

fn show_replicated(output: Output, topic: TopicView, asked: Option<usize>) -> Result<()> {
    note_replicas(&topic, asked)?;
    show_topics(output, &[topic])
}

/// Says on standard error why `topic` has another number of replicas than was `asked` for.
fn note_replicas(TopicView { topic, replicas, .. }: &TopicView, asked: Option<usize>) -> Result<()> {
    let reason = match asked {
        Some(2) if *replicas == 3 => "two survive no failure, since both are needed for a majority",
        Some(asked) if *replicas < asked => "it gets the others when enough cores are up",
        _ => return Ok(()),
    };
    Ok(writeln!(std::io::stderr(), "note: topic {topic} has {replicas} replicas: {reason}")?)
}

fn show_topics(output: Output, topics: &[TopicView]) -> Result<()> {
    show(output, &["topic", "partitions", "replicas", "keeps"], topics, |view: &TopicView| {
        [view.topic.clone(), view.partitions.to_string(), view.replicas.to_string(), limit::text(&view.retention)]
    })
}
