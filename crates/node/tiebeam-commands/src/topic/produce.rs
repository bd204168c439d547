//! Writes lines of standard input to a topic.

use std::io::Write;
use std::sync::mpsc::{Receiver, sync_channel};

use anyhow::{Context, Result, bail};
use tiebeam_api::operations::{PublishDelayedRecords, PublishRecords};
use tiebeam_api::{Data, DelayedRecords, HeaderView, NewRecord, NewRecords};

use super::lines::{Format, read_lines};
use crate::arguments::name_and_value;
use crate::http::Node;
use crate::output::{Output, warn};

/// Most records in one request.
const RECORDS_MAX: usize = 10_000;

/// About how many bytes of lines one request has at most; a single line may be larger.
const BYTES_MAX: usize = 1024 * 1024;

/// Lines that are read ahead while a request is in flight.
const LINES_AHEAD: usize = 2 * RECORDS_MAX;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    topic: String,
    /// The key of all records.
    #[arg(long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// What stands between key and value on each line; the first one on the line counts.
    #[arg(long)]
    key_separator: Option<String>,
    /// A header of all records, NAME=VALUE; may be repeated.
    #[arg(long = "header", value_parser = name_and_value)]
    headers: Vec<(String, String)>,
    /// The partition that gets all records; without it that of their key, or without a key each in turn.
    #[arg(long)]
    partition: Option<u32>,
    /// Let the records enter the topic only after this time: a number with ms, s, m, h or d.
    #[arg(long, value_parser = tiebeam_units::parse_duration_ms)]
    delay: Option<u64>,
    /// Keep every byte but the line feeds. Without it, a byte-order mark, a CR before a line feed and empty lines at the
    /// end are dropped, UTF-16 becomes UTF-8, and CR ends the lines of a text without line feeds.
    #[arg(long)]
    raw: bool,
}

impl Node {
    pub(super) fn produce(&self, args: &Args, output: Output) -> Result<()> {
        if args.key_separator.as_deref() == Some("") {
            bail!("key separator is empty; hint: --key-separator :");
        }

        let lines = lines(if args.raw { Format::Raw } else { Format::Text });
        let mut written = 0;
        let mut left = None;
        let mut out = std::io::stdout().lock();

        loop {
            let (records, error) = next_batch(&lines, &mut left, args, written);
            if !records.is_empty() {
                let before = || format!("lines from {} on are not acknowledged", written + 1);
                let count = records.len();
                let answer = self.publish(args, records);
                let answers = if written == 0 { answer } else { answer.with_context(before) }?;
                written += count;
                if output == Output::Json {
                    answers.iter().try_for_each(|answer| writeln!(out, "{answer}"))?;
                }
            } else if error.is_none() {
                break;
            }

            if let Some(error) = error {
                return Err(error);
            }
        }

        if output == Output::Table {
            let done = if args.delay.is_some() { "scheduled for" } else { "written to" };
            writeln!(out, "{written} records {done} {}", args.topic)?;
        }
        Ok(())
    }

    /// Returns lines of JSON: the position of each record, or the number of delayed ones, which have none yet.
    fn publish(&self, args: &Args, records: Vec<NewRecord>) -> Result<Vec<String>> {
        let Some(delay_ms) = args.delay else {
            let positions = self.send(PublishRecords::new(&args.topic, NewRecords { records }))?;
            return Ok(positions.iter().map(serde_json::to_string).collect::<Result<_, _>>()?);
        };
        let count = self.send(PublishDelayedRecords::new(&args.topic, DelayedRecords { delay_ms, records }))?;
        Ok(vec![serde_json::to_string(&count)?])
    }
}

/// Reads standard input on a separate thread, so that a request contains the available lines and doesn't wait for more.
fn lines(format: Format) -> Receiver<std::io::Result<Vec<u8>>> {
    let (sender, lines) = sync_channel(LINES_AHEAD);
    std::thread::spawn(move || {
        let mut warns_of_cr = format == Format::Text;
        for (number, line) in (1_u64..).zip(read_lines(std::io::stdin().lock(), format)) {
            if warns_of_cr && line.as_ref().is_ok_and(|line| line.contains(&b'\r')) {
                let hint = r"if it ends a line, pass the input through tr '\r' '\n'";
                warn(&format!("line {number} has a carriage return (CR), which stays in its record; hint: {hint}"));
                warns_of_cr = false;
            }
            let is_over = line.is_err();
            if sender.send(line).is_err() || is_over {
                return;
            }
        }
    });
    lines
}

/// Waits for a line, and takes the available lines after it up to the limits of a request. Returns no records at the
/// end of the input. An error belongs to the line after the records.
fn next_batch(
    lines: &Receiver<std::io::Result<Vec<u8>>>,
    left: &mut Option<NewRecord>,
    args: &Args,
    written: usize,
) -> (Vec<NewRecord>, Option<anyhow::Error>) {
    let mut records: Vec<NewRecord> = left.take().into_iter().collect();
    let mut bytes = 0;
    while records.len() < RECORDS_MAX {
        let line = if records.is_empty() { lines.recv().ok() } else { lines.try_recv().ok() };
        let Some(line) = line else { break };
        let line = match line.context("standard input can't be read") {
            Ok(line) => line,
            Err(error) => return (records, Some(error)),
        };

        bytes += line.len();
        let Some(record) = args.record(&line) else {
            let separator = args.key_separator.as_deref().unwrap_or_default();
            let number = written + records.len() + 1;
            let error = anyhow::anyhow!(
                "line {number} has no key separator {separator:?}; the lines before it are written, none after it"
            );
            return (records, Some(error));
        };

        if bytes > BYTES_MAX && !records.is_empty() {
            *left = Some(record);
            break;
        }
        records.push(record);
    }
    (records, None)
}

impl Args {
    /// None if the line lacks the separator.
    fn record(&self, line: &[u8]) -> Option<NewRecord> {
        let (key, value) = match &self.key_separator {
            None => (self.key.as_ref().map(|key| Data::Text(key.clone())), line),
            Some(separator) => {
                let at = line.windows(separator.len()).position(|part| part == separator.as_bytes())?;
                (Some(Data::from(&line[..at])), &line[at + separator.len()..])
            }
        };
        let header = |(name, value): &(String, String)| HeaderView {
            name: name.clone(),
            value: Some(Data::Text(value.clone())),
        };
        let headers = self.headers.iter().map(header).collect();
        Some(NewRecord { partition: self.partition, timestamp_ms: None, key, value: Some(Data::from(value)), headers })
    }
}
