//! Which faults there are, and when: a function of the seed.

use std::time::Duration;

use clap::ValueEnum;

/// The time between two faults, in milliseconds: some come while the cluster still recovers from the one before.
const PAUSE_MS: std::ops::Range<u64> = 1_000..8_000;
/// How long a fault lasts, in milliseconds: some are shorter than any timeout, some are longer than all.
const LENGTH_MS: std::ops::Range<u64> = 500..12_000;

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
}

/// Draws the faults of a run. The nodes' order counts; `only` restricts the kinds.
pub(crate) fn draw(seed: u64, lasts: Duration, nodes: &Nodes, only: Option<Kind>) -> Vec<Fault> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut faults = Vec::new();
    let mut at = Duration::from_millis(random.u64(PAUSE_MS));
    while at < lasts {
        let kind = only.unwrap_or_else(|| {
            let kinds = Kind::value_variants();
            kinds[random.usize(..kinds.len())]
        });
        let length = Duration::from_millis(random.u64(LENGTH_MS));
        faults.push(Fault { at, lasts: length, command: command(kind, nodes, &mut random) });
        at += length + Duration::from_millis(random.u64(PAUSE_MS));
    }
    faults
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
        let (nodes, hour) = (nodes(&["edge-1", "edge-2", "edge-3"]), Duration::from_secs(3600));
        let faults = draw(7, hour, &nodes, None);
        assert_eq!(faults, draw(7, hour, &nodes, None));
        assert_ne!(faults, draw(8, hour, &nodes, None));
        assert!(faults.windows(2).all(|pair| pair[0].at + pair[0].lasts < pair[1].at));
        for kind in Kind::value_variants() {
            let name = kind.to_possible_value().expect("each has a name").get_name().to_owned();
            assert!(faults.iter().any(|fault| fault.command[0] == name), "{name} never comes in an hour");
        }
        for kind in ["isolate", "kill", "pause"] {
            let hits = |node: &str| faults.iter().any(|fault| fault.command[..] == [kind, node]);
            assert!(hits("core-1") && hits("edge-2") && hits("edge-3"), "{kind} spares a node for an hour");
            assert!(!hits("edge-1"), "{kind} hits a node on which nothing runs");
        }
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
