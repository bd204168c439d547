use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use tiebeam_node::local::LocalCluster;
use tiebeam_node::wire::Instant;

use super::watch::Watch;
use crate::app;

/// Which nodes are killed during a run.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Chaos {
    /// None.
    None,
    /// The leader of the metadata group, a core that leads partitions, and the edge with the inventory, in a drawn
    /// order.
    OneByOne,
    /// All five nodes at once, in mid-run.
    AllAtOnce,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Victim {
    MetaLeader,
    PartitionLeader,
    Inventory,
    All,
    /// This node isn't killed, but stopped and started with another program.
    Replaced(usize, PathBuf),
}

/// A planned interruption: nodes are killed, or one is replaced.
#[derive(Debug, PartialEq)]
pub(crate) struct PlannedInterruption {
    /// The share of the work after which it happens, from 0 to 1.
    pub(crate) at: f64,
    victim: Victim,
    /// How long the nodes stay down, in milliseconds.
    downtime_ms: u64,
    draw: u64,
}

impl Chaos {
    /// Draws the kills from `seed`, in order of time.
    pub(crate) fn plan(self, seed: u64) -> Vec<PlannedInterruption> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut kill = |victim, from: f64, to: f64| PlannedInterruption {
            at: rng.f64().mul_add(to - from, from),
            victim,
            downtime_ms: rng.u64(200..2_500),
            draw: rng.u64(..),
        };
        match self {
            Self::None => Vec::new(),
            Self::AllAtOnce => vec![kill(Victim::All, 0.25, 0.75)],
            Self::OneByOne => {
                let windows = [(0.05, 0.25), (0.3, 0.55), (0.6, 0.85)];
                let mut victims = [Victim::MetaLeader, Victim::PartitionLeader, Victim::Inventory];
                fastrand::Rng::with_seed(!seed).shuffle(&mut victims);
                windows.into_iter().zip(victims).map(|((from, to), victim)| kill(victim, from, to)).collect()
            }
        }
    }
}

/// Replaces the program of each of `nodes` nodes, one after the other: `old` by `new`, then back, and forward again.
pub(crate) fn upgrades(nodes: usize, old: &Path, new: &Path) -> Vec<PlannedInterruption> {
    let steps = [new, old, new].into_iter().flat_map(|program| (0..nodes).map(move |node| (node, program)));
    let replace = |(step, (node, program)): (u32, (usize, &Path))| {
        let at = 0.9 * f64::from(step) / (3.0 * nodes as f64);
        PlannedInterruption { at, victim: Victim::Replaced(node, program.to_owned()), downtime_ms: 0, draw: 0 }
    };
    (0..).zip(steps).map(replace).collect()
}

/// An interruption in progress.
#[derive(Debug)]
pub(crate) struct Interruption {
    /// Describes the interruption for the output.
    pub(crate) what: String,
    /// The time at which it began.
    pub(crate) at: Instant,
    /// The indexes of the killed nodes.
    victims: Vec<usize>,
    downtime: Duration,
    /// The killed edge, until the inventory has left it. It stays down for so long.
    inventory_on: Option<String>,
}

/// A move of the inventory from a killed edge.
#[derive(Debug)]
pub(crate) struct Move {
    /// Describes the move for the output.
    pub(crate) what: String,
    /// The time from the kill until the inventory was healthy again.
    pub(crate) took: Duration,
}

impl Interruption {
    /// Returns the move of the inventory, once, when it is healthy on another edge than the killed one.
    pub(crate) fn take_move(&mut self, watch: &Watch, now: Instant) -> Option<Move> {
        let from = self.inventory_on.as_ref()?;
        let to = watch.inventory_node().filter(|to| to != from)?;
        let what = format!("the cores moved the inventory from {from} to {to}");
        self.inventory_on = None;
        Some(Move { what, took: now.since(self.at) })
    }

    /// Restarts the killed nodes if it is time by `now`. Returns whether it was.
    pub(crate) fn restart_if_due(&self, cluster: &mut LocalCluster, now: Instant) -> Result<bool> {
        let due = now.since(self.at) >= self.downtime && self.inventory_on.is_none();
        if due {
            self.victims.iter().try_for_each(|i| cluster.start(*i))?;
        }
        Ok(due)
    }
}

impl PlannedInterruption {
    /// Kills the nodes. Returns nothing if it isn't known at present which ones these are.
    pub(crate) fn start(&self, cluster: &mut LocalCluster, watch: &Watch) -> Result<Option<Interruption>> {
        let at = tiebeam_node::world::now();
        if let Victim::Replaced(node, program) = &self.victim {
            cluster.replace(*node, program)?;
            let what = format!("replaced the program of {} by {}", cluster.nodes()[*node].name, program.display());
            return Ok(Some(Interruption {
                what,
                at,
                victims: Vec::new(),
                downtime: Duration::ZERO,
                inventory_on: None,
            }));
        }

        let victims = match self.victim {
            Victim::All => (0..cluster.nodes().len()).collect(),
            _ => self.find(cluster, watch).into_iter().collect::<Vec<_>>(),
        };
        let Some(first) = victims.first() else { return Ok(None) };

        let name = &cluster.nodes()[*first].name;
        let who = match self.victim {
            Victim::All => "all five nodes".to_owned(),
            Victim::MetaLeader => format!("{name} (leader of the metadata group)"),
            Victim::PartitionLeader => format!("{name} (leader of partitions)"),
            _ => format!("{name} (host of the inventory)"),
        };
        let what = format!("killed {who} with SIGKILL");
        let inventory_on = (self.victim == Victim::Inventory).then(|| name.clone());

        cluster.kill(&victims)?;
        Ok(Some(Interruption { what, at, victims, downtime: Duration::from_millis(self.downtime_ms), inventory_on }))
    }

    fn find(&self, cluster: &LocalCluster, watch: &Watch) -> Option<usize> {
        if self.victim == Victim::Inventory {
            let name = watch.inventory_node()?;
            return cluster.nodes().iter().position(|n| n.name == name);
        }
        let view = watch.view()?;
        let prefix = match self.victim {
            Victim::MetaLeader => "meta".to_owned(),
            _ => format!("{}/", app::FLIGHTS_TOPIC),
        };
        let groups = view.groups();
        let leaders: Vec<u64> =
            groups.iter().filter(|g| g.name.starts_with(&prefix)).filter_map(|g| g.leader).collect();
        let at = usize::try_from(self.draw % leaders.len().max(1) as u64).ok()?;
        cluster.position(tiebeam_node::wire::NodeId(*leaders.get(at)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_kills() {
        assert_eq!(Chaos::OneByOne.plan(3), Chaos::OneByOne.plan(3));
        assert_ne!(Chaos::OneByOne.plan(3), Chaos::OneByOne.plan(4));
    }

    #[test]
    fn kills_are_ordered_and_hit_each_victim_once() {
        for seed in 0..100 {
            let plan = Chaos::OneByOne.plan(seed);
            assert!(plan.is_sorted_by(|a, b| a.at < b.at), "{plan:?}");
            for victim in [Victim::MetaLeader, Victim::PartitionLeader, Victim::Inventory] {
                assert_eq!(plan.iter().filter(|k| k.victim == victim).count(), 1, "{plan:?}");
            }
        }
    }
}
