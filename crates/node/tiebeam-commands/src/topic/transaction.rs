//! `tiebeam transaction`: shows and aborts the transactions in topics.

use anyhow::Result;
use clap::Subcommand;
use tiebeam_api::TopicTransactionView;
use tiebeam_api::operations::{AbortTopicTransaction, ListTopicTransactions};

use crate::http;
use crate::output::{Output, printable, report, show};

/// The arguments of `tiebeam transaction`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: TransactionCommand,
}

#[derive(Debug, Subcommand)]
enum TransactionCommand {
    /// Print the transactions that haven't ended, the oldest first. Readers of their partitions wait for them.
    #[command(after_help = "Example: tiebeam transaction list")]
    List,
    /// Abort an open transaction in all its partitions, and fence its producer.
    #[command(after_help = "Example: tiebeam transaction abort billing")]
    Abort {
        /// Its producer's transactional id, as `tiebeam transaction list` prints it.
        id: String,
    },
}

pub(super) fn run(args: Args) -> Result<()> {
    let Args { node, output, command } = args;
    let node = node.node()?;
    match command {
        TransactionCommand::List => {
            show(output, &["id", "state", "age", "timeout", "topics"], &node.send(ListTopicTransactions::new())?, row)
        }
        TransactionCommand::Abort { id } => {
            let aborted = node.send(AbortTopicTransaction::new(&id))?;
            report(output, &aborted, &format!("transaction {} is aborted", printable(&id)))
        }
    }
}

fn row(transaction: &TopicTransactionView) -> [String; 5] {
    let [age, timeout] = [transaction.age_ms, transaction.timeout_ms].map(|ms| format!("{} s", ms / 1_000));
    let topics: Vec<&str> = transaction.partitions.keys().map(String::as_str).collect();
    [transaction.id.clone(), transaction.state.as_str().to_owned(), age, timeout, topics.join(", ")]
}
