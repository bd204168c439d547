//! Prints the records of a topic.

use std::collections::BTreeMap;
use std::io::Write;

use anyhow::{Context, Result, ensure};
use tiebeam_api::operations::{GetTopic, ListTopicTransactions, ReadRecords};
use tiebeam_api::{Data, LossView, RecordView, RecordsPage};

use crate::http::Node;
use crate::output::{Output, loss, printable, stdout, warn};

/// How long the node waits for records before it answers that there are none.
const WAIT_MS: u64 = 10_000;

/// Most records in one answer.
const PAGE: u64 = 10_000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    topic: String,
    /// Where to begin: beginning, end, an offset, or several as PARTITION:OFFSET,..
    #[arg(long, default_value = "beginning")]
    from: String,
    /// Keep printing new records until Ctrl-C. Without it the command prints only the records that existed when it
    /// began.
    #[arg(long, short)]
    follow: bool,
    /// End after this many records.
    #[arg(long)]
    count: Option<u64>,
    /// Read this partition alone.
    #[arg(long)]
    partition: Option<u32>,
    /// Print only the records for whose value this JSONata expression is true, such as 'total > 100'.
    #[arg(long)]
    filter: Option<String>,
    /// Print records that were written with a registered schema as their bytes, and not as JSON.
    #[arg(long, conflicts_with = "filter")]
    raw: bool,
}

impl Node {
    pub(super) fn consume(&self, args: &Args, output: Output) -> Result<()> {
        // Without --follow the command reads up to the present end, of those partitions that answer.
        let (end, missing) = if args.follow {
            (None, Vec::new())
        } else {
            match self.page(args, "end", 0, 0) {
                Ok(page) => (Some(offsets(&page.next)?), Vec::new()),
                Err(error) => {
                    let (ends, missing) = self.partial_ends(args).ok_or(error)?;
                    (Some(ends), missing)
                }
            }
        };

        let mut out = std::io::BufWriter::new(stdout());
        let mut left = args.count.unwrap_or(u64::MAX);
        let mut next = self.page(args, &args.from, 0, 0)?.next;
        // A node of an earlier release refuses the parameter.
        let decodes = !args.raw && self.send(request(args, &next, 0, 0).decode(true)).is_ok();
        // The beginning is wherever the first page finds it.
        let mut has_position = args.from != "beginning";

        let mut has_warned = false;
        while left > 0 && end.as_ref().is_none_or(|end| is_before(&next, end)) {
            let limit = if args.filter.is_some() { PAGE } else { PAGE.min(left) };
            let read = request(args, &next, limit, if args.follow { WAIT_MS } else { 0 });
            let page = match self.send(read.decode(decodes.then_some(true))) {
                Err(error) if args.follow && self.partial_ends(args).is_some() => {
                    if !has_warned {
                        has_warned = true;
                        writeln!(std::io::stderr(), "warning: {}", printable(&format!("{error:#}")))?;
                    }
                    continue;
                }
                page => page?,
            };

            if has_position && let Err(error) = self.warn_of_losses(&args.topic, &next, &page) {
                warn(&format!("records from {next} on may have been deleted unread: {error:#}"));
            }
            has_position = true;

            for record in &page.records {
                let is_wanted =
                    end.as_ref().is_none_or(|end| end.get(&record.partition).is_none_or(|end| record.offset < *end));
                if is_wanted && left > 0 {
                    print(&mut out, record, output)?;
                    left -= 1;
                }
            }

            // The reader of a pipe must get each record at once.
            out.flush()?;
            next = page.next;
        }

        if left > 0 {
            self.note_open_transaction(args)?;
        }
        let topic = &args.topic;
        let hint = "tiebeam topic describe says why";
        ensure!(
            left == 0 || missing.is_empty(),
            "partitions {missing:?} of {topic} don't answer, so only the others were read to their end; hint: {hint}"
        );
        Ok(())
    }

    /// Warns if `page` doesn't begin at the cursor `from` because records were deleted.
    fn warn_of_losses(&self, topic: &str, from: &str, page: &RecordsPage) -> Result<()> {
        let from = offsets(from)?;
        let mut firsts = offsets(&page.next)?;
        firsts.extend(page.records.iter().rev().map(|record| (record.partition, record.offset)));
        if firsts == from {
            return Ok(());
        }

        // Compaction, transactions and the filter leave gaps too, but only behind the start of a partition.
        for view in self.send(GetTopic::new(topic))?.partitions {
            let Some((&from, &first)) = from.get(&view.partition).zip(firsts.get(&view.partition)) else { continue };
            let deleted = from..first.min(view.start_offset.unwrap_or_default());
            if !deleted.is_empty() {
                let mut lost = LossView::default();
                topic.clone_into(&mut lost.topic);
                lost.partition = view.partition;
                lost.records = deleted.end - deleted.start;
                lost.offsets.push(deleted.into());
                warn(&loss::line(&lost));
            }
        }
        Ok(())
    }

    /// Says on standard error if a transaction holds back records, as far as the caller may know that.
    fn note_open_transaction(&self, args: &Args) -> Result<()> {
        let is_read = |partition: &u32| args.partition.is_none_or(|only| only == *partition);
        let mut open = self.send(ListTopicTransactions::new()).unwrap_or_default().into_iter();
        if let Some(oldest) =
            open.find(|transaction| transaction.partitions.get(&args.topic).is_some_and(|all| all.iter().any(is_read)))
        {
            let id = printable(&oldest.id);
            writeln!(
                std::io::stderr(),
                "note: transaction {id} is open, so records from its first one on are left out"
            )?;
        }
        Ok(())
    }

    /// Returns the ends of the partitions that answer, and the other partitions, if the command reads some of each.
    fn partial_ends(&self, args: &Args) -> Option<(BTreeMap<u32, u64>, Vec<u32>)> {
        let mut all = self.send(GetTopic::new(&args.topic)).ok()?.partitions;
        all.retain(|view| args.partition.is_none_or(|partition| partition == view.partition));
        let ends: BTreeMap<_, _> = all.iter().filter_map(|view| Some((view.partition, view.end_offset?))).collect();
        let missing: Vec<_> = all.iter().filter(|view| view.end_offset.is_none()).map(|view| view.partition).collect();
        (!ends.is_empty() && !missing.is_empty()).then_some((ends, missing))
    }

    fn page(&self, args: &Args, from: &str, limit: u64, wait_ms: u64) -> Result<RecordsPage> {
        self.send(request(args, from, limit, wait_ms))
    }
}

fn request(args: &Args, from: &str, limit: u64, wait_ms: u64) -> ReadRecords {
    let records = ReadRecords::new(&args.topic).from(from).partition(args.partition).filter(args.filter.clone());
    records.limit(limit as usize).wait_ms(wait_ms)
}

/// Reads a cursor, `0:17,1:4`.
fn offsets(cursor: &str) -> Result<BTreeMap<u32, u64>> {
    let offset = |text: &str| {
        let (partition, offset) = text.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    let offsets: Option<_> = cursor.split(',').map(offset).collect();
    offsets.with_context(|| format!("the node answered {cursor:?}, which is not a position in a topic"))
}

/// Returns whether any partition has records left before `end`.
fn is_before(next: &str, end: &BTreeMap<u32, u64>) -> bool {
    offsets(next)
        .is_ok_and(|next| next.iter().any(|(partition, offset)| end.get(partition).is_some_and(|end| offset < end)))
}

fn print(out: &mut impl Write, record: &RecordView, output: Output) -> Result<()> {
    match output {
        Output::Json => serde_json::to_writer(&mut *out, record)?,
        Output::Table => {
            let value = record.value.clone().unwrap_or(Data::Text(String::new())).into_bytes();
            out.write_all(&value.unwrap_or_else(String::into_bytes))?;
        }
    }
    Ok(out.write_all(b"\n")?)
}
