//! `tiebeam queue`: manages queues, and takes and settles their jobs.

use std::time::Duration;

use anyhow::Result;
use clap::Subcommand;
use tiebeam_api::operations::{
    AcknowledgeJobs, CreateQueue, DeleteQueue, DiscardQueueDeadLetters, ExtendJobs, GetQueue, ListQueues, PostponeJobs,
    RedriveQueue, RejectJobs, ReleaseJobs, TakeJobs,
};
use tiebeam_api::{Data, JobCountsView, JobView, QueueChange, QueuePartitionView, QueueView, Receipts, RecordCount};
use tiebeam_units::parse_duration_ms;

use crate::application::{KindArgs, apply_kind};
use crate::http;
use crate::output::{Output, loss, printable, report, show};

/// How long a change of all partitions may take. The node has a timeout for each, and stops when the command ends.
const CHANGE_TIMEOUT: Duration = Duration::from_mins(5);

/// The arguments of `tiebeam queue`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: QueueCommand,
}

#[derive(Debug, Subcommand)]
enum QueueCommand {
    /// Create a queue on a topic, or change the given options of an existing one.
    #[command(after_help = "Example: tiebeam queue create images resize --lease 2m --max-deliveries 3")]
    Create {
        topic: String,
        queue: String,
        /// How long a worker holds a job; 30s in a new queue.
        #[arg(long, value_parser = parse_duration_ms)]
        lease: Option<u64>,
        /// How often a job is delivered before it becomes a dead letter; 5 in a new queue.
        #[arg(long)]
        max_deliveries: Option<u32>,
        /// Let a new queue leave out the records that exist.
        #[arg(long)]
        from_end: bool,
    },
    /// Print the queues of all topics, or of one, with the numbers of their jobs.
    #[command(after_help = "Example: tiebeam queue list")]
    List {
        /// Only those of this topic.
        #[arg(long)]
        topic: Option<String>,
    },
    /// Print the options of a queue, and its jobs in each partition.
    #[command(after_help = "Example: tiebeam queue describe images resize")]
    #[command(visible_alias = "show")]
    Describe { topic: String, queue: String },
    /// Create or change the queues in a file, which has the format of tiebeam apply.
    #[command(after_help = "Example: tiebeam queue apply queues.toml")]
    Apply(KindArgs),
    /// Lease jobs, and print them with their receipts.
    #[command(after_help = "Example: tiebeam queue take images resize --wait 20s --output json")]
    Take {
        topic: String,
        queue: String,
        /// The most jobs to lease, from 1 to 1000. It may return fewer although more are ready.
        #[arg(long, default_value_t = 1)]
        count: usize,
        /// How long to wait if there is none, up to 30s.
        #[arg(long, value_parser = parse_duration_ms)]
        wait: Option<u64>,
        /// The length of the leases; default: that of the queue.
        #[arg(long, value_parser = parse_duration_ms)]
        lease: Option<u64>,
    },
    /// Finish jobs.
    #[command(visible_alias = "ack", after_help = "Example: tiebeam queue acknowledge images resize RECEIPT")]
    Acknowledge(Jobs),
    /// Extend the leases of jobs.
    #[command(after_help = "Example: tiebeam queue extend images resize RECEIPT --lease 5m")]
    Extend {
        #[command(flatten)]
        jobs: Jobs,
        /// The length of the leases from now on; default: that of the queue.
        #[arg(long, value_parser = parse_duration_ms)]
        lease: Option<u64>,
    },
    /// Let jobs be delivered again.
    #[command(after_help = "Example: tiebeam queue release images resize RECEIPT --delay 1m")]
    Release {
        #[command(flatten)]
        jobs: Jobs,
        /// How long no worker gets them.
        #[arg(long, value_parser = parse_duration_ms)]
        delay: Option<u64>,
        /// The error for the dead letter, if this was the last delivery.
        #[arg(long)]
        error: Option<String>,
    },
    /// Give jobs back without using up a delivery, as during an outage.
    #[command(after_help = "Example: tiebeam queue postpone images resize RECEIPT --delay 1m")]
    Postpone {
        #[command(flatten)]
        jobs: Jobs,
        /// How long no worker gets them; default: 1s.
        #[arg(long, value_parser = parse_duration_ms)]
        delay: Option<u64>,
    },
    /// Make jobs dead letters without further deliveries.
    #[command(after_help = "Example: tiebeam queue reject images resize RECEIPT --error 'not an image'")]
    Reject {
        #[command(flatten)]
        jobs: Jobs,
        /// The error for the dead letter.
        #[arg(long)]
        error: Option<String>,
    },
    /// Make jobs of the queue's dead letters again.
    #[command(after_help = "Example: tiebeam queue redrive images resize")]
    Redrive { topic: String, queue: String },
    /// Give up the dead letters of a queue, so that no redrive sends them and `tiebeam qa` stops warning. They stay in
    /// their topic until its retention deletes them.
    #[command(after_help = "Example: tiebeam queue discard images resize")]
    Discard { topic: String, queue: String },
    /// Delete a queue with its leases. The records and the dead letters stay.
    #[command(after_help = "Example: tiebeam queue delete images resize")]
    Delete { topic: String, queue: String },
}

#[derive(Debug, clap::Args)]
struct Jobs {
    topic: String,
    queue: String,
    /// The receipts, as `take` has printed them.
    #[arg(required = true, value_name = "RECEIPT")]
    receipts: Vec<String>,
}

pub(super) fn run(args: Args) -> Result<()> {
    let Args { node, output, command } = args;
    let node = node.node()?;
    let counted = |count: RecordCount, label: &str| report(output, &count, &format!("{label}: {}", count.records));

    match command {
        QueueCommand::Create { topic, queue, lease, max_deliveries, from_end } => {
            let mut change = QueueChange::default();
            change.lease_ms = lease;
            change.deliveries_max = max_deliveries;
            change.from_end = from_end;
            list(output, &[node.timeout(CHANGE_TIMEOUT).send(CreateQueue::new(topic, queue, change))?])
        }
        QueueCommand::List { topic } => list(output, &node.send_and_warn(ListQueues::new().topic(topic))?),
        QueueCommand::Describe { topic, queue } => describe(output, &node.send(GetQueue::new(topic, queue))?),
        QueueCommand::Apply(args) => apply_kind(&node, "queues", args, output),
        QueueCommand::Take { topic, queue, count, wait, lease } => {
            show_jobs(output, &node.send(TakeJobs::new(topic, queue).limit(count).wait_ms(wait).lease_ms(lease))?)
        }
        QueueCommand::Acknowledge(Jobs { topic, queue, receipts }) => {
            counted(node.send(AcknowledgeJobs::new(topic, queue, Receipts { receipts }))?, "jobs acknowledged")
        }
        QueueCommand::Extend { jobs: Jobs { topic, queue, receipts }, lease } => {
            counted(node.send(ExtendJobs::new(topic, queue, Receipts { receipts }).lease_ms(lease))?, "leases extended")
        }
        QueueCommand::Release { jobs: Jobs { topic, queue, receipts }, delay, error } => {
            let request = ReleaseJobs::new(topic, queue, Receipts { receipts }).delay_ms(delay).error(error);
            counted(node.send(request)?, "jobs released")
        }
        QueueCommand::Postpone { jobs: Jobs { topic, queue, receipts }, delay } => {
            let request = PostponeJobs::new(topic, queue, Receipts { receipts }).delay_ms(delay);
            counted(node.send(request)?, "jobs postponed")
        }
        QueueCommand::Reject { jobs: Jobs { topic, queue, receipts }, error } => {
            counted(node.send(RejectJobs::new(topic, queue, Receipts { receipts }).error(error))?, "jobs rejected")
        }
        QueueCommand::Redrive { topic, queue } => {
            counted(node.send(RedriveQueue::new(topic, queue))?, "dead letters sent again")
        }
        QueueCommand::Discard { topic, queue } => {
            counted(node.send(DiscardQueueDeadLetters::new(topic, queue))?, "dead letters discarded")
        }
        QueueCommand::Delete { topic, queue } => {
            let deleted = node.timeout(CHANGE_TIMEOUT).send_and_warn(DeleteQueue::new(&topic, &queue))?;
            report(output, &deleted, &printable(&format!("queue {queue} of {topic} is deleted")))
        }
    }
}

fn list(output: Output, queues: &[QueueView]) -> Result<()> {
    let head = ["queue", "topic", "ready", "leased", "delayed", "dead letters", "oldest job"];
    show(output, &head, queues, |view: &QueueView| {
        let JobCountsView { ready, leased, delayed, dead_letters, .. } = view.jobs;
        // A sum without some partitions is only a lower bound.
        let more = if view.partitions.iter().any(|partition| partition.jobs.is_none()) { "+" } else { "" };
        let [ready, leased, delayed, dead] =
            [ready, leased, delayed, dead_letters].map(|count| format!("{count}{more}"));
        let ready = loss::beside(ready, &view.lost);
        [view.queue.clone(), view.topic.clone(), ready, leased, delayed, dead, age(view.oldest_age_ms)]
    })
}

fn describe(output: Output, queue: &QueueView) -> Result<()> {
    let QueueView { lease_ms, deliveries_max, jobs: JobCountsView { acknowledged, dead_letters, skipped, .. }, .. } =
        queue;
    let summary = format!(
        "lease: {} s, deliveries: at most {deliveries_max}\n\
         acknowledged: {acknowledged}, dead letters: {dead_letters}, offsets without a job: {skipped}",
        *lease_ms as f64 / 1_000.0
    );
    report(output, queue, &printable(&loss::below(summary, &queue.lost)))?;
    if output == Output::Json {
        return Ok(());
    }

    let head = ["partition", "ready", "leased", "delayed", "failed", "oldest job", "error"];
    show(output, &head, &queue.partitions, |view: &QueuePartitionView| {
        let name = if view.topic == queue.topic { view.partition.to_string() } else { "sent again".to_owned() };
        let counts = view.jobs.map(|jobs| [jobs.ready, jobs.leased, jobs.delayed, jobs.failed].map(|n| n.to_string()));
        let [ready, leased, delayed, failed] = counts.unwrap_or_default();
        [name, ready, leased, delayed, failed, age(view.oldest_age_ms), view.error.clone()]
    })
}

fn show_jobs(output: Output, jobs: &[JobView]) -> Result<()> {
    let text = |data: &Option<Data>| match data {
        Some(Data::Text(text)) => text.clone(),
        Some(Data::Binary { hex }) => format!("0x{hex}"),
        None => String::new(),
    };
    show(output, &["receipt", "delivery", "key", "value"], jobs, |job: &JobView| {
        [job.receipt.clone(), job.deliveries.to_string(), text(&job.record.key), text(&job.record.value)]
    })
}

fn age(age_ms: Option<u64>) -> String {
    age_ms.map(|age_ms| format!("{} s", age_ms / 1_000)).unwrap_or_default()
}
