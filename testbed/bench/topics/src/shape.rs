use std::fs::File;
use std::path::Path;

use bench::{Better, Limit, Row};
use clap::ValueEnum;
use comfy_table::{Table, presets};

use crate::load::{self, Broker};
use crate::{DURATION, jetstream, row, server};

/// A benchmark scenario. The names of its rows are fixed, so that results can be tracked over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Shape {
    /// Publish to one partition in this process, without a disk.
    #[value(name = "memory_1p")]
    Memory1p,
    /// Publish to one partition with one replica.
    #[value(name = "fsync_r1")]
    FsyncR1,
    /// The same with 64 partitions.
    #[value(name = "fsync_r1_64p")]
    FsyncR1x64,
    /// Read one partition in order.
    Consume,
    /// The same, with records that are in no cache.
    ConsumeCold,
    /// From publishing to the handler, at 20,000 records a second.
    #[value(name = "e2e")]
    EndToEnd,
    /// Publish to one partition with three replicas.
    #[value(name = "fsync_r3")]
    FsyncR3,
}

/// Where servers run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Deployment {
    Memory,
    /// One server. All its rounds come before those that write much, after which a disk may stall for seconds.
    Paced,
    One,
    Three,
}

/// An implementation that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Peer {
    Tiebeam,
    /// Tiebeam with one record in each batch.
    TiebeamUnbatched,
    Jetstream,
    JetstreamAlways,
    RedisAlways,
    RedisEverysec,
}

impl Deployment {
    pub(crate) fn name(self) -> String {
        name(self)
    }

    /// Returns the limits of the machine that are measured beside it.
    pub(crate) const fn limits(self) -> &'static [Limit] {
        match self {
            Self::Memory | Self::Three => &[],
            Self::Paced => &[Limit::Sync, Limit::UdpEcho],
            Self::One => &[Limit::Encryption, Limit::Disk],
        }
    }

    pub(crate) const fn replicas(self) -> usize {
        match self {
            Self::Memory | Self::Paced | Self::One => 1,
            Self::Three => 3,
        }
    }
}

impl Peer {
    pub(crate) fn name(self) -> String {
        name(self)
    }

    /// Returns whether it can be started, and prints why not.
    pub(crate) fn is_installed(self) -> bool {
        let is_installed = match self {
            Self::Tiebeam | Self::TiebeamUnbatched => true,
            Self::Jetstream | Self::JetstreamAlways => server::is_installed(&jetstream::program()),
            Self::RedisAlways | Self::RedisEverysec => server::is_installed("redis-server".as_ref()),
        };
        if !is_installed {
            eprintln!("bench-topics: {} is skipped: it does not run; `make bench-peers` installs it", self.name());
        }
        is_installed
    }
}

impl Shape {
    pub(crate) const fn deployment(self) -> Deployment {
        match self {
            Self::Memory1p => Deployment::Memory,
            Self::FsyncR1 | Self::FsyncR1x64 | Self::Consume | Self::ConsumeCold => Deployment::One,
            Self::EndToEnd => Deployment::Paced,
            Self::FsyncR3 => Deployment::Three,
        }
    }

    /// Returns whether a peer has anything like it.
    pub(crate) const fn has(self, peer: Peer) -> bool {
        match self {
            Self::Memory1p | Self::FsyncR1x64 => matches!(peer, Peer::Tiebeam),
            Self::FsyncR3 => !matches!(peer, Peer::RedisAlways | Peer::RedisEverysec),
            // The sync setting of the other brokers doesn't affect readers.
            Self::Consume => matches!(peer, Peer::Tiebeam | Peer::Jetstream | Peer::RedisEverysec),
            // Redis has all records in memory.
            Self::ConsumeCold => matches!(peer, Peer::Tiebeam | Peer::Jetstream),
            // With a sync for each record, a producer can't keep the pace.
            Self::EndToEnd => !matches!(peer, Peer::TiebeamUnbatched),
            Self::FsyncR1 => true,
        }
    }

    /// Makes its rows, without any results yet.
    pub(crate) fn rows(self, peers: &[Peer]) -> Vec<Row> {
        let peers: Vec<Peer> = peers.iter().copied().filter(|peer| self.has(*peer)).collect();
        let rate = |condition| vec![row(&name(self), "msg/s", Better::Higher, condition, &peers)];
        match self {
            Self::Memory1p => rate("one partition of a node in this process, with its data in memory"),
            Self::FsyncR1 => rate("one partition, one replica"),
            Self::FsyncR1x64 => rate("64 partitions, one replica"),
            Self::FsyncR3 => rate("one partition, three replicas"),
            Self::Consume => rate("one partition, in order, from the first record on"),
            Self::ConsumeCold => rate("the same, with the files removed from the page cache"),
            Self::EndToEnd => [("e2e_p50", P50), ("e2e_p99", P99)]
                .map(|(name, condition)| row(name, "ms", Better::Lower, condition, &peers))
                .into(),
        }
    }

    /// Returns the results by row name.
    pub(crate) async fn measure(self, broker: &impl Broker) -> anyhow::Result<Vec<(String, f64)>> {
        let topic = format!("bench-{}", name(self).replace('_', "-"));
        broker.create(&topic, if self == Self::FsyncR1x64 { 64 } else { 1 }).await?;
        let mut publisher = broker.publisher(&topic).await?;
        // Connections and leaders are found first.
        if !matches!(self, Self::Consume | Self::ConsumeCold | Self::EndToEnd) {
            load::publish(&mut publisher, DURATION / 4).await?;
        }
        let rate = match self {
            Self::Memory1p | Self::FsyncR1 | Self::FsyncR1x64 | Self::FsyncR3 => {
                load::publish(&mut publisher, DURATION).await?.1
            }
            Self::Consume => {
                load::fill(&mut publisher, CONSUMED_RECORDS).await?;
                load::read(&mut broker.reader(&topic).await?, CONSUMED_RECORDS).await?
            }
            Self::ConsumeCold => {
                // The later records push the first ones out of the broker's own cache.
                load::fill(&mut publisher, 2 * CONSUMED_RECORDS).await?;
                evict(&crate::data_folder()?)?;
                load::read(&mut broker.reader(&topic).await?, CONSUMED_RECORDS).await?
            }
            Self::EndToEnd => {
                let mut reader = broker.handler(&topic).await?;
                let took = load::end_to_end(&mut publisher, &mut reader, PACED_RATE, DURATION * 2).await?;
                let percentile = |percent: usize| took[took.len() * percent / 100].as_secs_f64() * 1e3;
                return Ok(vec![("e2e_p50".to_owned(), percentile(50)), ("e2e_p99".to_owned(), percentile(99))]);
            }
        };
        Ok(vec![(name(self), rate)])
    }
}

/// Returns a table of the targets, and whether the results reach them.
pub(crate) fn targets(rows: &[Row]) -> Table {
    let of = |row: &str, who: &str| rows.iter().find(|found| found.name == row)?.of(who);
    let ratio = |row, to: Option<f64>| Some(of(row, "tiebeam")? / to?);
    let times = |row| ratio(row, of(row, "jetstream"));
    let targets = [
        ("memory, one partition", "msg/s", 1e6, of("memory_1p", "tiebeam")),
        ("synced, one replica, to JetStream that doesn't sync", "x", 2.0, times("fsync_r1")),
        ("synced, three replicas, to JetStream that doesn't sync", "x", 1.5, times("fsync_r3")),
        ("read in order, to JetStream", "x", 5.0, times("consume")),
        ("64 partitions, to one", "x", 0.8, ratio("fsync_r1_64p", of("fsync_r1", "tiebeam"))),
    ];
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header(["target", "at least", "measured", "reached"]);
    for (what, unit, least, measured) in targets {
        let Some(measured) = measured else { continue };
        let digits = if unit == "x" { 2 } else { 0 };
        let show = |value: f64| format!("{value:.digits$} {unit}");
        table.add_row([
            what.to_owned(),
            show(least),
            show(measured),
            if measured >= least { "yes" } else { "no" }.into(),
        ]);
    }
    table
}

/// Removes the files in `folder` from the page cache.
fn evict(folder: &Path) -> anyhow::Result<()> {
    rustix::fs::syncfs(File::open(folder)?)?;
    for path in crate::retention::files(folder)? {
        // The broker may have removed it meanwhile.
        let Ok(file) = File::open(path) else { continue };
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
    }
    Ok(())
}

fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Records that are read for one measurement.
const CONSUMED_RECORDS: u64 = 1_000_000;

/// The records per second while end-to-end latency is measured.
const PACED_RATE: u64 = 20_000;

const P50: &str = "from publishing to the handler, 20,000 records a second";
const P99: &str = "the same";
