//! Finds the first nodes to connect to.
//!
//! Addresses are dialled as they are. DNS names and files are resolved periodically, each by its own task, so that a
//! slow name server doesn't delay the others. An address that a name or file no longer contains is still dialled until
//! it has been useless for 15 minutes. A failed resolution keeps the addresses that were found before.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_net::input;
use tiebeam_wire::NodeId;
use tiebeam_world::{TaskError, lock};

pub(crate) use super::addresses::SeedAddresses;
use super::{ParseSeedError, SEED_ADDRESSES_MAX, SEED_FILE_BYTES_MAX, Seed};
use crate::config::Config;
use crate::node::Node;

/// After this time a resolution counts as failed. Its result is still awaited before the next attempt, so that at most
/// one query for each name is running.
const RESOLVE_MAX: Duration = Duration::from_secs(5);

/// The minimum interval between resolutions of a name or file.
const INTERVAL_MIN: Duration = Duration::from_millis(60);

/// A seed, and the node that must answer there, if it is known.
#[derive(Clone, Debug)]
pub(crate) struct SeedTarget {
    pub(crate) expected: Option<NodeId>,
    pub(crate) seed: Seed,
}

/// Returns all seeds and peers of the configuration.
pub(crate) fn targets(config: &Config) -> impl Iterator<Item = SeedTarget> {
    let peers = config.peers.iter().map(|(node, seed)| SeedTarget { expected: Some(*node), seed: seed.clone() });
    config.seeds.iter().map(|seed| SeedTarget { expected: None, seed: seed.clone() }).chain(peers)
}

/// Returns those that are addresses, with the expected node.
pub(crate) fn addresses(config: &Config) -> impl Iterator<Item = (SocketAddr, Option<NodeId>)> {
    targets(config)
        .filter_map(|target| if let Seed::Address(at) = target.seed { Some((at, target.expected)) } else { None })
}

/// Returns those that must be resolved.
pub(crate) fn lookups(config: &Config) -> impl Iterator<Item = SeedTarget> {
    targets(config).filter(|target| !matches!(target.seed, Seed::Address(_)))
}

/// Resolves one of them periodically. Runs for ever.
pub(crate) async fn run(
    node: Arc<Node>,
    addresses_by_seed: Arc<Mutex<SeedAddresses>>,
    index: usize,
    target: SeedTarget,
) {
    let apply_resolution = |found| apply_resolution(&node, &addresses_by_seed, index, &target, found);
    loop {
        let found = resolve_and_report_delay(resolve(&target.seed), &apply_resolution).await;
        let found = found.and_then(|found| reachable_from(node.config.net.listen, found));
        if let Err(error) = &found {
            tracing::debug!(seed = %target.seed, %error, "resolution failed, retrying");
        }
        let failed = found.is_err();
        apply_resolution(found);

        let is_disconnected = match target.expected {
            Some(peer) => !node.view().connected.contains_key(&peer),
            None => node.view().live.is_empty(),
        };
        let interval = node.config.seeds_interval.max(INTERVAL_MIN);
        let pause = if failed || is_disconnected { interval / 6 } else { interval };
        // Add up to a tenth, so that nodes that started together don't keep sending their queries together.
        let jitter = pause / 10 * u32::try_from(tiebeam_world::random() % 1_000).unwrap_or(0) / 1_000;
        tiebeam_world::sleep(pause + jitter).await;
    }
}

/// The addresses of a seed, or why there are none.
type Resolution = Result<BTreeSet<SocketAddr>, ResolveError>;

/// Describes why a seed yields no addresses that can be dialled.
#[derive(Debug, thiserror::Error)]
enum ResolveError {
    #[error("no answer within {} s", RESOLVE_MAX.as_secs())]
    Late,
    #[error("{host}: {error}")]
    Lookup { host: String, error: io::Error },
    #[error("{host}: has no address")]
    NoAddress { host: String },
    #[error("has only IPv6 addresses, and this node listens at {listen}; hint: set listen.quic to \"[::]\"")]
    OnlyIpv6 { listen: SocketAddr },
    #[error(transparent)]
    Open(io::Error),
    #[error(transparent)]
    Content(input::ReadError),
    #[error(transparent)]
    Reader(TaskError),
    #[error("file has more than {} bytes", SEED_FILE_BYTES_MAX)]
    FileTooLarge,
    #[error("line {line}: a seed file can't refer to another file")]
    NestedFile { line: usize },
    #[error("line {line}: {error}")]
    InvalidSeed { line: usize, error: ParseSeedError },
    #[error("file has {count} seeds, more than the limit of {}", SEED_ADDRESSES_MAX)]
    TooManySeeds { count: usize },
}

/// Records what a lookup of the seed number `index` has found, and tells the dialler which addresses came and went.
fn apply_resolution(
    node: &Node,
    addresses_by_seed: &Mutex<SeedAddresses>,
    index: usize,
    SeedTarget { expected, seed }: &SeedTarget,
    found: Resolution,
) {
    let change = lock(addresses_by_seed).resolved(index, found);
    match &change.log {
        Some(Err(error)) => tracing::warn!(%seed, error = error.to_string(), "seed can't be resolved"),
        Some(Ok(())) => tracing::info!(%seed, "seed can be resolved again"),
        None => {}
    }

    if change.added.is_empty() && change.removed.is_empty() {
        return;
    }
    tracing::debug!(%seed, added = ?change.added, removed = ?change.removed, "addresses of seed changed");

    let now = tiebeam_world::now();
    let mut view = node.view();
    for address in change.added.into_iter().filter(|address| *address != node.me.address) {
        view.dialler.configure(now, address, *expected);
        // Another node may have answered there until now, and have been refused.
        view.dialler.retry_now(now, address);
    }
    for address in change.removed {
        view.dialler.unconfigure(now, address);
    }

    drop(view);
    node.dial_due.notify_one();
}

/// Returns the addresses to which a socket bound at `listen` can send.
fn reachable_from(listen: SocketAddr, found: BTreeSet<SocketAddr>) -> Resolution {
    if found.is_empty() || !listen.is_ipv4() || found.iter().any(SocketAddr::is_ipv4) {
        return Ok(found);
    }
    Err(ResolveError::OnlyIpv6 { listen })
}

/// Waits for a resolution. Calls `late` if it takes too long, and continues to wait.
async fn resolve_and_report_delay(
    resolving: impl Future<Output = Resolution>,
    late: impl FnOnce(Resolution),
) -> Resolution {
    let mut resolving = pin!(resolving);
    match tiebeam_world::timeout(RESOLVE_MAX, &mut resolving).await {
        Ok(found) => found,
        Err(_) => {
            late(Err(ResolveError::Late));
            resolving.await
        }
    }
}

/// Resolves a seed once. Returns no addresses if that fails or takes too long.
pub(crate) async fn resolve_once(seed: Seed) -> BTreeSet<SocketAddr> {
    let found = tiebeam_world::timeout(RESOLVE_MAX, resolve(&seed)).await;
    found.ok().and_then(Result::ok).unwrap_or_default()
}

async fn resolve(seed: &Seed) -> Resolution {
    match seed {
        Seed::Address(address) => Ok([*address].into()),
        Seed::Name { host, port } => resolve_name(host, *port).await,
        Seed::File(path) => {
            let path = path.clone();
            let text = tiebeam_world::blocking(move || read(&path)).await.map_err(ResolveError::Reader)??;
            let mut found = BTreeSet::new();
            for seed in parse_file(&text)? {
                match seed {
                    Seed::Name { host, port } => found.extend(resolve_name(&host, port).await?),
                    Seed::Address(address) => found.extend([address]),
                    Seed::File(_) => {}
                }
            }
            Ok(found)
        }
    }
}

async fn resolve_name(host: &str, port: u16) -> Resolution {
    let found = tokio::net::lookup_host((host, port)).await;
    let found = found.map_err(|error| ResolveError::Lookup { host: host.to_owned(), error })?;

    let found: BTreeSet<SocketAddr> = found.collect();
    if found.is_empty() { Err(ResolveError::NoAddress { host: host.to_owned() }) } else { Ok(found) }
}

fn read(path: &Path) -> Result<String, ResolveError> {
    let text = input::read_file(path).map_err(|error| match error {
        input::ReadError::File { source, .. } => ResolveError::Open(source),
        error => ResolveError::Content(error),
    })?;
    if text.len() as u64 > SEED_FILE_BYTES_MAX {
        return Err(ResolveError::FileTooLarge);
    }
    Ok(text)
}

/// Parses all lines of a file with seeds, or reports the line that is wrong. An incomplete list would be worse than
/// the former one.
fn parse_file(text: &str) -> Result<Vec<Seed>, ResolveError> {
    let items = input::lines(text).flat_map(|(number, line)| input::items(line).map(move |item| (number, item)));
    let seeds: Vec<Seed> = items
        .map(|(line, item)| match item.parse() {
            Ok(Seed::File(_)) => Err(ResolveError::NestedFile { line }),
            Ok(seed) => Ok(seed),
            Err(error) => Err(ResolveError::InvalidSeed { line, error }),
        })
        .collect::<Result<_, _>>()?;
    if seeds.len() > SEED_ADDRESSES_MAX {
        return Err(ResolveError::TooManySeeds { count: seeds.len() });
    }
    Ok(seeds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_file_with_an_invalid_line_is_refused_entirely() {
        let text = "# cores\n10.0.0.1:4400\n\n core.example:4400 # the other one\n";
        let shown = parse_file(text).map(|seeds| seeds.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(shown.unwrap(), ["10.0.0.1:4400", "dns:core.example:4400"]);
        assert!(parse_file("").unwrap().is_empty());
        let wrong = parse_file("10.0.0.1:4400\ncore:x\n").unwrap_err().to_string();
        assert_eq!(wrong, "line 2: seed \"core:x\": a port is a number from 0 to 65535");
        assert_eq!(parse_file("file:x").unwrap_err().to_string(), "line 1: a seed file can't refer to another file");
        assert!(parse_file(&"10.0.0.1:1\n".repeat(65)).is_err());
    }

    /// Files that editors on Windows save must work, and an error must say what is wrong with a file.
    #[test]
    fn seed_file_may_have_a_byte_order_mark_crlf_or_utf16() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seeds");
        let read_back = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            let seeds = read(&path).and_then(|text| parse_file(&text));
            seeds.map(|seeds| seeds.len()).map_err(|error| error.to_string())
        };
        assert_eq!(read_back(b"\xef\xbb\xbf127.0.0.1:4400\r\n\r\ncore:4400 \r\n"), Ok(2));
        assert_eq!(read_back(b"\xff\xfea\0:\x001\0"), Ok(1));
        assert!(read_back(b"core:1 # Z\xfcrich").unwrap_err().contains("line 1, column 11 is not in UTF-8"));
        assert!(read_back(&[b'#'; 65_537]).unwrap_err().contains("more than 65536 bytes"));
    }

    /// An operator must learn why a node never reaches the others.
    #[test]
    fn seed_with_only_ipv6_addresses_is_an_error_on_an_ipv4_node() {
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let v4 = at("10.0.0.1:4400");
        let v6 = at("[fd00::1]:4400");
        let reachable_from = |listen, found| reachable_from(listen, found).map_err(|error| error.to_string());
        let error = reachable_from(at("0.0.0.0:4400"), [v6].into()).unwrap_err();
        assert!(error.contains("set listen.quic to \"[::]\""), "{error}");
        assert_eq!(reachable_from(at("0.0.0.0:4400"), [v4, v6].into()), Ok([v4, v6].into()));
        assert_eq!(reachable_from(at("[::]:4400"), [v6].into()), Ok([v6].into()));
        assert_eq!(reachable_from(at("0.0.0.0:4400"), BTreeSet::new()), Ok(BTreeSet::new()), "a file may be empty");
    }

    /// A query that is abandoned would keep running, and each round would add another.
    #[tokio::test(start_paused = true)]
    async fn slow_resolution_is_reported_as_late_and_its_result_is_still_used() {
        let slow = async {
            tiebeam_world::sleep(RESOLVE_MAX * 3).await;
            Ok(BTreeSet::from(["127.0.0.1:1".parse().unwrap()]))
        };
        let mut reported = None;
        let found = resolve_and_report_delay(slow, |late| reported = Some(late)).await;
        let reported = reported.map(|late| late.map_err(|error| error.to_string()));
        assert_eq!(reported, Some(Err("no answer within 5 s".to_owned())));
        assert_eq!(found.unwrap().len(), 1);
    }
}
