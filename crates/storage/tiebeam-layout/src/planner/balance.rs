//! Evens out the numbers of replicas on the cores, with the fewest copies.
//!
//! This is a minimum-cost flow, solved by successive shortest paths (Ahuja, Magnanti and Orlin, "Network Flows", 9.7).
//! The cores are the vertices. An edge leads from one core to another if some replica can move that way without
//! changing how evenly its group is spread over the zones. Its cost is what that adds to the copies of the plan: 1 for
//! a further copy, 0 for sending a planned copy elsewhere, and -1 for cancelling one.

use super::CoreState;
use super::placement::Placement;

/// How many replicas move along one path before the next one is searched. More is faster; fewer mixes the cores better.
const BATCH_MAX: usize = 16;

/// How many of the replicas that could move along an edge are compared.
const SAMPLE_MAX: usize = 32;

pub(super) fn balance(placement: &mut Placement<'_>) {
    let mut graph = Graph::new(placement);
    while let Some(path) = graph.best_path() {
        let load = |core: usize| graph.placement.cores[core].replicas();
        let gap = load(path[0].from) - load(path[path.len() - 1].to);
        match graph.push(&path) {
            // The edge exists, so only the disk can have been the obstacle.
            Err(edge) => graph.full[edge.to] = true,
            Ok(()) => _ = (1..BATCH_MAX.min(gap / 2)).try_for_each(|_| graph.push(&path)),
        }
    }
}

#[derive(Clone, Copy)]
struct Edge {
    from: usize,
    to: usize,
    cost: isize,
}

/// The best known way to bring one more replica to a core; the least is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Distance {
    /// The negated number of replicas on the core where the path starts.
    source: isize,
    cost: isize,
    /// Of equally cheap paths, the one with the fewest edges never needs one group for two edges that conflict.
    edges: usize,
}

struct Graph<'p, 'a> {
    placement: &'p mut Placement<'a>,
    /// For each pair of cores, how many replicas can move from the first to the second at the costs -1, 0 and 1.
    options: Vec<Vec<[i32; 3]>>,
    /// Whether a group may move at all.
    movable: Vec<bool>,
    /// Whether the plan has used up the disk of a core.
    full: Vec<bool>,
    /// The group at which the next sample starts.
    cursor: usize,
}

impl<'p, 'a> Graph<'p, 'a> {
    fn new(placement: &'p mut Placement<'a>) -> Self {
        let is_movable = |group: usize| {
            let assignment = &placement.groups[group];
            let is_safe =
                |core: &usize| placement.cores[*core].state == CoreState::Up && placement.may_stay(group, *core);
            !assignment.group.moving
                && assignment.after.iter().all(is_safe)
                && placement.count(&assignment.before, CoreState::Down) == 0
        };
        let movable = (0..placement.groups.len()).map(is_movable).collect();

        let cores = placement.cores.len();
        let options = vec![vec![[0; 3]; cores]; cores];
        let mut graph = Self { placement, options, movable, full: vec![false; cores], cursor: 0 };

        for group in 0..graph.movable.len() {
            if graph.movable[group] {
                graph.count_options(group, 1);
            }
        }
        graph
    }

    /// Adds `change` to the count of each move that the group can make.
    fn count_options(&mut self, group: usize, change: i32) {
        let placement = &*self.placement;
        let assignment = &placement.groups[group];
        let sources: Vec<Replica> = assignment.after.iter().map(|core| Replica::new(placement, group, *core)).collect();
        let mut count = |to: usize| {
            if placement.may_add(group, to) {
                let zone = placement.cores[to].zone;
                let in_zone = placement.in_zone_of(group, to);
                for source in sources.iter().filter(|source| source.keeps_zones(zone, in_zone)) {
                    let cost_plus_one = 1 + usize::from(assignment.is_new_on(to)) - usize::from(source.is_new);
                    self.options[source.core][to][cost_plus_one] += change;
                }
            }
        };
        match &assignment.allowed {
            Some(allowed) => allowed.iter().copied().for_each(&mut count),
            None => (0..placement.cores.len()).for_each(&mut count),
        }
    }

    /// Finds the path that evens out most or, failing that, saves copies (Bellman-Ford from all cores at once).
    fn best_path(&self) -> Option<Vec<Edge>> {
        let loads: Vec<isize> = self.placement.cores.iter().map(|core| core.replicas().cast_signed()).collect();
        let mut distances: Vec<Distance> =
            loads.iter().map(|load| Distance { source: -load, cost: 0, edges: 0 }).collect();
        let mut last_edges: Vec<Option<Edge>> = vec![None; loads.len()];
        let mut changed = vec![true; loads.len()];

        // The plan is always the cheapest one for its loads, so no cycle has a negative cost, and this ends.
        while let Some(from) = (0..loads.len()).filter(|core| changed[*core]).min_by_key(|core| distances[*core]) {
            changed[from] = false;
            let start = distances[from];
            assert!(start.edges < loads.len(), "the planner found a cycle of moves that saves copies");

            for (to, counts) in self.options[from].iter().enumerate().filter(|(to, _)| !self.full[*to]) {
                let Some(cost) = counts.iter().position(|count| *count > 0).map(|at| at.cast_signed() - 1) else {
                    continue;
                };
                let distance = Distance { source: start.source, cost: start.cost + cost, edges: start.edges + 1 };
                if distance < distances[to] {
                    distances[to] = distance;
                    last_edges[to] = Some(Edge { from, to, cost });
                    changed[to] = true;
                }
            }
        }

        let effect = |core: &usize| (distances[*core].source + loads[*core] + 1, distances[*core].cost);
        let sink = (0..loads.len()).min_by_key(effect).filter(|core| effect(core) < (0, 0))?;
        let mut path: Vec<Edge> = std::iter::successors(last_edges[sink], |edge| last_edges[edge.from]).collect();
        path.reverse();
        Some(path)
    }

    /// Moves one replica along each edge. If an edge has none that fits, moves nothing and returns that edge.
    fn push(&mut self, path: &[Edge]) -> Result<(), Edge> {
        let Some((edge, rest)) = path.split_first() else { return Ok(()) };
        let group = self.choose_group(*edge).ok_or(*edge)?;
        self.shift(group, edge.from, edge.to);
        self.push(rest).inspect_err(|_| self.shift(group, edge.to, edge.from))
    }

    fn shift(&mut self, group: usize, from: usize, to: usize) {
        self.count_options(group, -1);
        self.placement.remove(group, from);
        self.placement.add(group, to);
        self.count_options(group, 1);
    }

    /// Chooses the replica that spreads its family most, then evens out the bytes best, then is no leader.
    fn choose_group(&mut self, Edge { from, to, cost }: Edge) -> Option<usize> {
        let placement = &*self.placement;
        let source = &placement.cores[from];
        let target = &placement.cores[to];
        let can_move = |&group: &usize| {
            let assignment = &placement.groups[group];
            self.movable[group]
                && isize::from(assignment.is_new_on(to)) - isize::from(assignment.is_new_on(from)) == cost
                && placement.may_add(group, to)
                && placement.has_room(group, to)
                && (source.zone == target.zone
                    || Replica::new(placement, group, from).keeps_zones(target.zone, placement.in_zone_of(group, to)))
        };

        let groups = source.groups.range(self.cursor..).chain(source.groups.range(..self.cursor));
        let sample: Vec<usize> = groups.copied().filter(can_move).take(SAMPLE_MAX).collect();
        self.cursor = sample.last()? + 1;

        let gap = source.replicas().saturating_sub(target.replicas()).max(2);
        let ideal_bytes = (source.bytes - target.bytes) / gap as i128;
        sample.into_iter().min_by_key(|group| {
            let assignment = &placement.groups[*group];
            (
                target.families[assignment.family] - source.families[assignment.family],
                ideal_bytes.abs_diff(assignment.group.bytes.into()),
                assignment.group.leader == Some(source.id),
            )
        })
    }
}

/// What decides where a replica can move, and at which cost.
struct Replica {
    core: usize,
    zone: usize,
    is_new: bool,
    /// The number of replicas in its zone, if no zone has more of its group.
    in_fullest_zone: Option<usize>,
}

impl Replica {
    fn new(placement: &Placement<'_>, group: usize, core: usize) -> Self {
        let in_zone = placement.in_zone_of(group, core);
        Self {
            core,
            zone: placement.cores[core].zone,
            is_new: placement.groups[group].is_new_on(core),
            in_fullest_zone: (in_zone == placement.in_zone_max(group)).then_some(in_zone),
        }
    }

    /// Returns whether its group stays as evenly spread if it moves to `zone`, where the group has `in_zone` replicas.
    fn keeps_zones(&self, zone: usize, in_zone: usize) -> bool {
        self.zone == zone || self.in_fullest_zone == Some(in_zone + 1)
    }
}
