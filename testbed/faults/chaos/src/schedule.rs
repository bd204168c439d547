//! Which faults there are, and when: a function of the seed.

use std::time::Duration;

use clap::ValueEnum;
use tiebeam_history::reports::{Cause, STALE_NANOS_MAX};

/// The time between two faults, in milliseconds: some come while the cluster still recovers from the one before.
const PAUSE_MS: std::ops::Range<u64> = 1_000..8_000;
/// How long a fault lasts, in milliseconds: some are shorter than any timeout, some are longer than all.
const LENGTH_MS: std::ops::Range<u64> = 500..12_000;
/// One in this many faults lasts for [`LONG`], and every second of those is followed by [`QUIET`].
const LONG_ONE_IN: usize = 4;
/// Long enough for an outage that must be explained, and for a stop.
const LONG: Duration = Duration::from_secs(45);
/// The kinds of the long faults, which take turns so that a short run has several.
const LONG_KINDS: [Kind; 7] =
    [Kind::HangDisk, Kind::Cut, Kind::LateVolume, Kind::Isolate, Kind::HangDisk, Kind::Cut, Kind::Kill];
/// Long enough to see that no problem remains.
pub(crate) const QUIET: Duration = Duration::from_nanos(STALE_NANOS_MAX).saturating_add(Duration::from_secs(10));
/// How long [`each_link`] cuts a link, and the time before each cut.
const CUT: Duration = Duration::from_secs(18);
const CUT_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    Split,
    Isolate,
    OneWay,
    Loss,
    Delay,
    Kill,
    Pause,
    FillDisk,
    HangDisk,
    /// A single link, in one direction or both.
    Cut,
    /// A core is put back to a snapshot that was taken while it ran, sometimes while another core is down.
    Restore,
    /// One, most or all cores start without their data, which returns afterwards.
    LateVolume,
    /// A core loses its data.
    Reinstall,
    /// The copy of a running core starts, sometimes in a split.
    Copy,
}

/// The nodes that faults may hit.
#[derive(Clone, Debug)]
pub(crate) struct Nodes {
    pub(crate) cores: Vec<String>,
    pub(crate) edges: Vec<String>,
    /// Those of the edge nodes that run something that faults are to interrupt.
    pub(crate) hosts: Vec<String>,
}

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// When it begins, after the beginning of the run.
    pub(crate) at: Duration,
    pub(crate) lasts: Duration,
    /// The arguments for `scripts/partition.sh`.
    pub(crate) command: Vec<String>,
    /// The first of these nodes is asked which of them can stop. The first one that can is stopped.
    pub(crate) stop_candidates: Vec<String>,
}

impl Nodes {
    /// The nodes among which each link is in use.
    fn linked(&self) -> Vec<String> {
        self.cores.iter().chain(&self.hosts).cloned().collect()
    }
}

impl Fault {
    /// Returns whether a process starts with less data than its node has acknowledged. Two such faults in a row could
    /// leave no majority with the data, so all nodes must be ready before and after it.
    pub(crate) fn replaces_disks(&self) -> bool {
        matches!(self.command[0].as_str(), "restore" | "late-volume" | "reinstall" | "copy")
    }

    /// Returns what the command breaks.
    pub(crate) fn causes(&self, nodes: &Nodes) -> Vec<Cause> {
        let all = [&nodes.cores[..], &nodes.edges[..]].concat().join(",");
        let each = |names: &str, cause: fn(String) -> Cause| -> Vec<Cause> {
            names.split(',').map(str::to_owned).map(cause).collect()
        };
        let words: Vec<_> = self.command.iter().map(String::as_str).collect();
        match words[..] {
            ["kill" | "pause", names] => each(names, Cause::Down),
            ["restore" | "reinstall", ref names @ ..] => each(&names.join(","), Cause::Down),
            ["late-volume", names] => each(names, Cause::EmptyDisk),
            ["copy", name] => each(name, Cause::Copy),
            ["copy", name, beside] => [each(name, Cause::Copy), partition(beside, &all)].concat(),
            ["hang-disk", names] => each(names, Cause::HungDisk),
            ["fill-disk", names] => each(names, Cause::FullDisk),
            ["cut" | "one-way", a, b] if !b.contains(',') => vec![Cause::Link(a.to_owned(), b.to_owned())],
            ["one-way", a, b] | ["split", a, "/", b] => partition(a, b),
            ["isolate", names] | ["delay", _, names] => partition(names, &all),
            ["loss", _] => partition(&all, &all),
            _ => unreachable!("no schedule has the command {words:?}"),
        }
    }
}

/// Returns the links between two lists of names.
fn partition(side: &str, other_side: &str) -> Vec<Cause> {
    let pairs = side.split(',').flat_map(|a| other_side.split(',').map(move |b| (a, b)));
    pairs.filter(|(a, b)| a != b).map(|(a, b)| Cause::Partition(a.to_owned(), b.to_owned())).collect()
}

/// Cuts each link among the cores and the hosts in turn.
pub(crate) fn each_link(nodes: &Nodes) -> Vec<Fault> {
    let nodes = nodes.linked();
    let mut faults = Vec::new();
    let mut at = CUT_PAUSE;
    for (index, a) in nodes.iter().enumerate() {
        for b in &nodes[index + 1..] {
            let command = vec!["cut".to_owned(), a.clone(), b.clone()];
            faults.push(Fault { at, lasts: CUT, command, stop_candidates: Vec::new() });
            at += CUT + CUT_PAUSE;
        }
    }
    faults
}

/// Draws the faults of a run. The nodes' order counts; `only` restricts the kinds.
pub(crate) fn draw(seed: u64, lasts: Duration, nodes: &Nodes, only: Option<Kind>) -> Vec<Fault> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut faults = Vec::new();
    let mut at = Duration::from_millis(random.u64(PAUSE_MS));
    while at < lasts {
        let number = faults.len() + 1;
        let fault = if number.is_multiple_of(LONG_ONE_IN) {
            let kind = only.unwrap_or(LONG_KINDS[faults.len() / LONG_ONE_IN % LONG_KINDS.len()]);
            long_fault(at, kind, nodes, &mut random)
        } else {
            let kinds = Kind::value_variants();
            let kind = only.unwrap_or_else(|| kinds[random.usize(..kinds.len())]);
            let lasts = Duration::from_millis(random.u64(LENGTH_MS));
            Fault { at, lasts, command: command(kind, nodes, &mut random), stop_candidates: Vec::new() }
        };
        at += fault.lasts;
        at += if number.is_multiple_of(2 * LONG_ONE_IN) { QUIET } else { Duration::from_millis(random.u64(PAUSE_MS)) };
        faults.push(fault);
    }
    faults
}

fn long_fault(at: Duration, kind: Kind, nodes: &Nodes, random: &mut fastrand::Rng) -> Fault {
    let mut fault = Fault { at, lasts: LONG, command: command(kind, nodes, random), stop_candidates: nodes.linked() };
    if fault.replaces_disks() {
        return Fault { stop_candidates: Vec::new(), ..fault };
    }
    // Cores stay first, because their stops are the risky ones.
    random.shuffle(&mut fault.stop_candidates[..nodes.cores.len()]);
    for cause in fault.causes(nodes) {
        // Not even SIGKILL ends a process that waits for its disk.
        if let Cause::Down(node) | Cause::HungDisk(node) = cause {
            fault.stop_candidates.retain(|candidate| *candidate != node);
        }
    }
    fault
}

fn command(kind: Kind, nodes: &Nodes, random: &mut fastrand::Rng) -> Vec<String> {
    let Nodes { cores, edges, hosts } = nodes;
    let mut shuffled = cores.clone();
    random.shuffle(&mut shuffled);
    let core = shuffled[0].clone();
    // Mostly a minority, now and then a majority: then nothing can be written until it is back.
    let minority = (cores.len() - 1) / 2;
    let count = if random.u8(..4) == 0 { minority + 1 } else { minority.max(1) };
    // One fault in three hits a host instead.
    let (one, some) = match hosts.get(random.usize(..3 * hosts.len().max(1))) {
        Some(host) => (host.clone(), host.clone()),
        None => (core.clone(), shuffled[..count.min(cores.len())].join(",")),
    };
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    match kind {
        Kind::Split => {
            let mut sides = [Vec::new(), Vec::new()];
            for node in shuffled.iter().chain(edges) {
                sides[usize::from(random.bool())].push(node.clone());
            }
            if let Some(empty) = sides.iter().position(Vec::is_empty) {
                let moved = sides[1 - empty].pop().expect("one side has nodes");
                sides[empty].push(moved);
            }
            texts(&["split", &sides[0].join(","), "/", &sides[1].join(",")])
        }
        Kind::Isolate => texts(&["isolate", &some]),
        Kind::OneWay => {
            let others = cores.iter().filter(|core| **core != one).cloned().collect::<Vec<_>>();
            texts(&["one-way", &one, &others.join(",")])
        }
        Kind::Loss => texts(&["loss", &random.u8(1..40).to_string()]),
        Kind::Delay => {
            let delay = random.u16(5..300);
            texts(&["delay", &format!("{delay},{}", delay / 2), &one])
        }
        Kind::Kill => texts(&["kill", &some]),
        Kind::Pause => texts(&["pause", &some]),
        Kind::FillDisk => texts(&["fill-disk", &core]),
        Kind::HangDisk => texts(&["hang-disk", &shuffled[..count.min(cores.len())].join(",")]),
        Kind::Cut => {
            let mut ends = nodes.linked();
            random.shuffle(&mut ends);
            texts(&[if random.bool() { "cut" } else { "one-way" }, &ends[0], &ends[1]])
        }
        Kind::Restore if random.bool() => texts(&["restore", &core, &shuffled[1]]),
        Kind::Restore => texts(&["restore", &core]),
        Kind::LateVolume => texts(&["late-volume", &shuffled[..random.usize(1..=cores.len())].join(",")]),
        Kind::Reinstall => texts(&["reinstall", &core]),
        Kind::Copy if random.bool() => texts(&["copy", &core, &shuffled[1..=minority.max(1)].join(",")]),
        Kind::Copy => texts(&["copy", &core]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(edges: &[&str]) -> Nodes {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let hosts = edges.iter().skip(1).copied().collect::<Vec<_>>();
        Nodes { cores: names(&["core-1", "core-2", "core-3"]), edges: names(edges), hosts: names(&hosts) }
    }

    /// Fails if a run could not be repeated, or if two faults overlapped: healing one would undo the other.
    #[test]
    fn schedule_follows_from_the_seed_and_faults_come_one_after_the_other() {
        let (nodes, hours) = (nodes(&["edge-1", "edge-2", "edge-3"]), Duration::from_hours(4));
        let faults = draw(7, hours, &nodes, None);
        assert_eq!(faults, draw(7, hours, &nodes, None));
        assert_ne!(faults, draw(8, hours, &nodes, None));
        assert!(faults.windows(2).all(|pair| pair[0].at + pair[0].lasts < pair[1].at));
        for kind in Kind::value_variants() {
            let name = kind.to_possible_value().expect("each has a name").get_name().to_owned();
            assert!(faults.iter().any(|fault| fault.command[0] == name), "{name} never comes in four hours");
        }
        for kind in ["isolate", "kill", "pause"] {
            let hits = |node: &str| faults.iter().any(|fault| fault.command[..] == [kind, node]);
            assert!(hits("core-1") && hits("edge-2") && hits("edge-3"), "{kind} spares a node for four hours");
            assert!(!hits("edge-1"), "{kind} hits a node on which nothing runs");
        }
    }

    #[test]
    fn quarter_of_an_hour_has_causes_stops_and_quiet_minutes() {
        let nodes = nodes(&["edge-1", "edge-2", "edge-3"]);
        for seed in 0..20 {
            let faults = draw(seed, Duration::from_mins(15), &nodes, None);
            assert!(faults.iter().all(|fault| !fault.causes(&nodes).is_empty()));
            assert!(faults.iter().any(|fault| fault.command[0] == "hang-disk" && !fault.stop_candidates.is_empty()));
            assert!(faults.windows(2).any(|pair| pair[0].at + pair[0].lasts + QUIET <= pair[1].at));
        }
    }

    #[test]
    fn three_cores_and_two_hosts_have_ten_links() {
        assert_eq!(each_link(&nodes(&["edge-1", "edge-2", "edge-3"])).len(), 10);
    }

    /// Fails if a group were empty: the script would refuse it, and the run would end.
    #[test]
    fn split_has_nodes_on_both_sides() {
        for seed in 0..200 {
            for fault in draw(seed, Duration::from_secs(60), &nodes(&[]), Some(Kind::Split)) {
                assert!(!fault.command[1].is_empty() && !fault.command[3].is_empty(), "{fault:?}");
            }
        }
    }
}
