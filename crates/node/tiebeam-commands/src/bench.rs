//! `tiebeam bench`: measures keys, topics or workflows of a running cluster, through one of its nodes.

mod keys;
mod latencies;
mod load;
mod report;
mod topics;
mod value;
mod workflows;

use std::num::NonZeroU32;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand, value_parser};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use self::load::{Load, Plan};
use crate::arguments::duration_up_to_hours;
use crate::exit::{USAGE, print_error};
use crate::http;
use crate::output::{Output, warn};

/// The arguments of `tiebeam bench`.
#[derive(Debug, Args)]
pub struct BenchArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    /// How many requests are in flight at most, from 1 to 512.
    #[arg(long, global = true, display_order = 10, default_value_t = 16, value_parser = value_parser!(u32).range(1..=512))]
    callers: u32,
    /// How long each operation is measured: from 1s to 1h.
    #[arg(long, global = true, display_order = 11, default_value = "10s", value_parser = duration_up_to_hours::<1>)]
    duration: Duration,
    /// Requests a second, of all callers together. Without it, each sends its next request when it has an answer.
    /// For topics it is the rate of publishing.
    #[arg(long, global = true, display_order = 12, value_parser = rate)]
    rate: Option<NonZeroU32>,
    #[command(subcommand)]
    subject: Subject,
}

#[derive(Debug, Subcommand)]
enum Subject {
    /// Write and read keys under a prefix of their own, and delete them.
    #[command(after_help = "Example: tiebeam bench keys --callers 64 --size 1KiB")]
    Keys(keys::Args),
    /// Publish to a new topic, read it, measure the time from a publisher to a reader, and delete the topic.
    #[command(after_help = "Example: tiebeam bench topics --partitions 6 --batch 500 --duration 30s")]
    Topics(topics::Args),
    /// Start workflows and wait for their ends. The instances stay until their retention ends.
    #[command(after_help = "Example: tiebeam bench workflows --definition order --input @order.json --rate 200")]
    Workflows(workflows::Args),
}

/// Runs `tiebeam bench`. The exit status is 1 if a request has failed, or if the command was interrupted.
pub fn run(args: BenchArgs) -> Result<ExitCode> {
    let BenchArgs { node, output, callers, duration, rate, subject } = args;
    if let Subject::Topics(args) = &subject
        && let Err(error) = args.check()
    {
        print_error(&error, None);
        return Ok(ExitCode::from(USAGE));
    }

    let node = node.node()?;
    // Several measurements at once don't share anything.
    let name = format!("tiebeam-bench-{:08x}", tiebeam_world::random() as u32);

    http::exit_code(http::runtime()?.block_on(async {
        let (interrupt, is_interrupted) = watch::channel(false);
        let mut load = Load::new(Plan { callers, duration, rate }, is_interrupted);
        let measure = async {
            match &subject {
                Subject::Keys(args) => keys::measure(&node, &name, args, &mut load).await,
                Subject::Topics(args) => topics::measure(&node, &name, args, &mut load).await,
                Subject::Workflows(args) => workflows::measure(&node, &name, args, &mut load).await,
            }
        };

        let ran = tokio::select! {
            // Signals keep their usual effect while the measurement reads its input.
            biased;
            ran = measure => ran,
            ended = handle_signals(&interrupt) => {
                ended.inspect(|()| warn(&format!("nothing was cleaned up; the names of what was written begin with {name}")))
            }
        };

        report::print(output, load.results())?;
        load.finish().and(ran)
    }))
}

/// Ends the measurement at Ctrl-C or SIGTERM, so that it cleans up. Returns at the second one.
async fn handle_signals(interrupt: &watch::Sender<bool>) -> Result<()> {
    let mut ctrl_c = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    loop {
        tokio::select! {
            _ = ctrl_c.recv() => {}
            _ = terminate.recv() => {}
        }
        if interrupt.send_replace(true) {
            return Ok(());
        }
        warn("interrupted, cleaning up; press Ctrl-C again to end at once");
    }
}

fn rate(text: &str) -> Result<NonZeroU32> {
    text.parse().map_err(|_| anyhow!("{text:?} is not a rate; expected a whole number from 1 on"))
}
