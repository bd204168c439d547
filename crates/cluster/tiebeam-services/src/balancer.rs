//! Selects the instance for a call. Time, randomness and the load of nodes are arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_actor::Pid;
use tiebeam_resilience::{Breaker, BreakerConfig, BreakerSnapshot, BreakerState, Outcome, Permit, RetryBudgetConfig};
use tiebeam_wire::{Instant, NodeId};

/// Configures how a client selects instances, and how it handles failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// How to select one of several instances. Default [`Balance::PowerOfTwoChoices`].
    pub balance: Balance,
    /// Whether to prefer near instances: first those on this node, then those in its zone, then all. The client adds
    /// the next group only when less than this percentage of the nearer ones can be called. Default 50. With `None`,
    /// distance doesn't matter.
    pub near_percent_min: Option<u32>,
    /// Which failures lead to a retry with another instance. Default [`RetryOn::NotHandled`].
    pub again: RetryOn,
    /// The maximum number of instances that one call may try. At least 1; default 3.
    pub attempts_max: u32,
    /// How long one instance may take if another one may be tried afterwards. Used only with [`RetryOn::AnyFailure`].
    /// Default `None`: all the remaining time.
    pub attempt_timeout: Option<Duration>,
    /// When the breaker of a failing instance opens, and for how long.
    pub breaker: BreakerConfig,
    /// How many retries there may be relative to calls.
    pub budget: RetryBudgetConfig,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            balance: Balance::PowerOfTwoChoices,
            near_percent_min: Some(50),
            again: RetryOn::NotHandled,
            attempts_max: 3,
            attempt_timeout: None,
            breaker: BreakerConfig::default(),
            budget: RetryBudgetConfig::default(),
        }
    }
}

/// Selects the load balancing algorithm. All algorithms use weights. With `RoundRobin` and `ByKey`, an instance of
/// weight 2 gets twice as many calls as one of weight 1. With the load-based ones it counts as half as loaded, so that
/// it may get all calls while there is little load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balance {
    /// Calls the instances in turn.
    RoundRobin,
    /// Draws two instances at random and calls the one with less load, which combines the client's running calls with
    /// the load that the node reports. So clients with the same view don't all choose the same instance.
    PowerOfTwoChoices,
    /// Calls the instance with the fewest running calls of this client.
    LeastInFlight,
    /// Calls the same instance for the same key on all clients, while it can be called. Few keys move when instances
    /// are added or removed. A call without a key counts as one with an empty key.
    ByKey,
}

/// Selects the failures after which a call is repeated with another instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryOn {
    /// Failures after which the call was certainly not handled.
    NotHandled,
    /// All failures. Use this if the service detects repeated calls, or if they are harmless.
    AnyFailure,
}

/// Counts the calls of a client to one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceSnapshot {
    /// The instance's id.
    pub id: String,
    /// The instance's node.
    pub node: NodeId,
    /// How many calls of this client are running.
    pub in_flight: u32,
    /// The current state of its breaker.
    pub breaker: BreakerState,
    /// The counters of its breaker.
    pub calls: BreakerSnapshot,
}

/// The distance of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Proximity {
    Node,
    Zone,
    Cluster,
}

/// Identifies an instance by its id and the actor or node that registered it.
pub(crate) type InstanceName = (String, Pid);

/// An instance that may be selected.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) name: InstanceName,
    pub(crate) proximity: Proximity,
    pub(crate) weight: u32,
    /// Whether the instance passes its checks.
    pub(crate) is_passing: bool,
}

/// Reports that no instance can be called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NoneAvailable {
    /// When a retry may succeed, if only open breakers prevent the call.
    pub(crate) retry_in: Option<Duration>,
}

/// Selects instances for one client of one service, and tracks their state.
#[derive(Debug)]
pub(crate) struct Balancer {
    policy: Policy,
    /// The instances that were called. At most about twice the number of current ones, see [`Balancer::prune`].
    instances: BTreeMap<InstanceName, InstanceState>,
}

#[derive(Debug)]
struct InstanceState {
    breaker: Breaker,
    in_flight: u32,
    /// The current weight in smooth weighted round robin.
    turn: i64,
}

/// The inputs for selecting an instance.
pub(crate) struct PickRequest<'a> {
    pub(crate) now: Instant,
    pub(crate) key: &'a [u8],
    /// Instances that were tried already.
    pub(crate) tried: &'a BTreeSet<InstanceName>,
    pub(crate) load: &'a dyn Fn(NodeId) -> u32,
    pub(crate) random: u64,
}

impl Balancer {
    /// Creates a balancer. Panics if the configuration of the breaker is invalid, so that the error doesn't first
    /// appear in a call.
    pub(crate) fn new(policy: Policy) -> Self {
        drop(Breaker::new(policy.breaker));
        Self { policy, instances: BTreeMap::new() }
    }

    /// Selects one of `candidates`, and counts a running call to it until [`Balancer::ended`].
    pub(crate) fn pick(
        &mut self,
        candidates: &[Candidate],
        request: &PickRequest<'_>,
    ) -> Result<(usize, Permit), NoneAvailable> {
        self.prune(candidates);
        let mut refused = BTreeSet::new();
        let mut retry_in: Option<Duration> = None;

        loop {
            let usable = self.usable(candidates, request, &refused);
            if usable.is_empty() {
                return Err(NoneAvailable { retry_in: retry_in.or_else(|| self.retry_in(candidates, request)) });
            }

            let chosen = self.choose(candidates, &usable, request);
            let known = self.state_mut(&candidates[chosen].name);
            match known.breaker.try_call(request.now) {
                Ok(permit) => {
                    known.in_flight += 1;
                    return Ok((chosen, permit));
                }
                // The breaker is half open, and its maximum number of probes is running.
                Err(again) => {
                    retry_in = Some(retry_in.map_or(again.retry_in, |earlier| earlier.min(again.retry_in)));
                    refused.insert(chosen);
                }
            }
        }
    }

    /// Records the result of a call.
    pub(crate) fn ended(&mut self, now: Instant, name: &InstanceName, permit: Permit, outcome: Outcome) {
        if let Some(known) = self.instances.get_mut(name) {
            known.in_flight = known.in_flight.saturating_sub(1);
            known.breaker.record(now, permit, outcome);
        }
    }

    /// Returns the counters of each instance.
    pub(crate) fn snapshot(&mut self, now: Instant) -> Vec<InstanceSnapshot> {
        let snapshot = |((id, holder), known): (&InstanceName, &mut InstanceState)| InstanceSnapshot {
            id: id.clone(),
            node: holder.node,
            in_flight: known.in_flight,
            breaker: known.breaker.state(now),
            calls: known.breaker.snapshot(),
        };
        self.instances.iter_mut().map(snapshot).collect()
    }

    /// Returns how many calls to an instance are running.
    #[cfg(test)]
    fn in_flight(&self, name: &InstanceName) -> u32 {
        self.instances.get(name).map_or(0, |known| known.in_flight)
    }

    /// Returns the instances that can be called, limited by distance as the policy says.
    fn usable(&mut self, candidates: &[Candidate], request: &PickRequest<'_>, refused: &BTreeSet<usize>) -> Vec<usize> {
        let can_be_called: Vec<bool> = candidates
            .iter()
            .enumerate()
            .map(|(index, candidate)| {
                candidate.is_passing
                    && candidate.weight > 0
                    && !refused.contains(&index)
                    && !request.tried.contains(&candidate.name)
                    && !self.is_open(request.now, &candidate.name)
            })
            .collect();

        let of_proximity =
            |proximity| candidates.iter().enumerate().filter(move |(_, candidate)| candidate.proximity == proximity);
        let mut usable = Vec::new();
        for proximity in [Proximity::Node, Proximity::Zone, Proximity::Cluster] {
            let all = of_proximity(proximity).count();
            let before = usable.len();
            usable.extend(of_proximity(proximity).map(|(index, _)| index).filter(|index| can_be_called[*index]));

            let callable = (usable.len() - before) as u64;
            let Some(percent) = self.policy.near_percent_min else { continue };
            if callable > 0 && callable * 100 >= all as u64 * u64::from(percent) {
                break;
            }
        }
        usable
    }

    fn is_open(&mut self, now: Instant, name: &InstanceName) -> bool {
        self.instances.get_mut(name).is_some_and(|known| known.breaker.state(now) == BreakerState::Open)
    }

    /// Returns when the first open breaker permits a probe.
    fn retry_in(&mut self, candidates: &[Candidate], request: &PickRequest<'_>) -> Option<Duration> {
        let passing = candidates.iter().filter(|candidate| candidate.is_passing && candidate.weight > 0);
        let names: Vec<&InstanceName> =
            passing.map(|candidate| &candidate.name).filter(|name| !request.tried.contains(name)).collect();
        let open = names.into_iter().filter(|name| self.is_open(request.now, name)).collect::<Vec<_>>();
        // An open breaker refuses the call and returns the remaining time.
        let waits = open.into_iter().filter_map(|name| self.state_mut(name).breaker.try_call(request.now).err());
        waits.map(|refused| refused.retry_in).min()
    }

    /// Returns the element of `usable` that the policy selects. Those are indices of `candidates`, and at least one.
    fn choose(&mut self, candidates: &[Candidate], usable: &[usize], request: &PickRequest<'_>) -> usize {
        let count = usable.len();
        // Begin at a random position, so that clients don't all select the same of several equal instances.
        let start = usize::try_from(request.random % count as u64).unwrap_or(0);
        let rotated = usable.iter().copied().cycle().skip(start).take(count);

        let chosen = match self.policy.balance {
            Balance::RoundRobin => Some(self.next_turn(candidates, usable)),
            _ if count == 1 => Some(usable[0]),
            Balance::LeastInFlight => rotated.min_by_key(|index| self.cost(&candidates[*index], 0)),
            Balance::PowerOfTwoChoices => {
                // The second instance differs from the first; all others are equally likely.
                let step = 1 + usize::try_from((request.random >> 32) % (count as u64 - 1).max(1)).unwrap_or(0);
                let pair = [usable[start], usable[(start + step) % count]];
                let loaded = |index: &usize| {
                    let candidate = &candidates[*index];
                    let (_, holder) = &candidate.name;
                    self.cost(candidate, (request.load)(holder.node))
                };
                pair.into_iter().min_by_key(loaded)
            }
            Balance::ByKey => {
                let score = |index: &usize| score(request.key, &candidates[*index]);
                usable.iter().copied().max_by(|a, b| score(a).total_cmp(&score(b)))
            }
        };
        chosen.unwrap_or(usable[start])
    }

    /// Selects by smooth weighted round robin, like nginx, which spreads the turns of a heavy instance among those of
    /// the others.
    fn next_turn(&mut self, candidates: &[Candidate], usable: &[usize]) -> usize {
        let mut total = 0;
        let mut best = usable[0];
        let mut best_turn = i64::MIN;
        for index in usable {
            let weight = i64::from(candidates[*index].weight);
            let known = self.state_mut(&candidates[*index].name);
            known.turn += weight;
            total += weight;
            if known.turn > best_turn {
                best = *index;
                best_turn = known.turn;
            }
        }

        self.state_mut(&candidates[best].name).turn -= total;
        best
    }

    /// Returns the cost of one more call: running calls plus this one, multiplied by a factor for the load that the
    /// node reports. A node at full load costs five times as much as an idle one.
    fn cost(&self, candidate: &Candidate, load_percent: u32) -> u64 {
        let in_flight = self.instances.get(&candidate.name).map_or(0, |known| known.in_flight);
        let cost = (u64::from(in_flight) + 1).saturating_mul(u64::from(load_percent.min(1_000)) + 25);
        cost.saturating_mul(1_000_000) / u64::from(candidate.weight.max(1))
    }

    fn state_mut(&mut self, name: &InstanceName) -> &mut InstanceState {
        let breaker = self.policy.breaker;
        self.instances.entry(name.clone()).or_insert_with(|| InstanceState {
            breaker: Breaker::new(breaker),
            in_flight: 0,
            turn: 0,
        })
    }

    /// Forgets removed instances occasionally, since restarted actors always have new pids. Instances with running
    /// calls are kept.
    fn prune(&mut self, candidates: &[Candidate]) {
        if self.instances.len() > 2 * candidates.len() + 16 {
            let names: BTreeSet<&InstanceName> = candidates.iter().map(|candidate| &candidate.name).collect();
            self.instances.retain(|name, known| known.in_flight > 0 || names.contains(name));
        }
    }
}

/// Computes the score of an instance for weighted rendezvous hashing. The highest score wins, so that a key moves only
/// if its instance is removed or a new one scores higher. The score depends on id and node: a restarted actor keeps
/// its keys.
fn score(key: &[u8], candidate: &Candidate) -> f64 {
    let (id, pid) = &candidate.name;
    let node = pid.node.0.to_be_bytes();
    let hash = finish(fnv(fnv(fnv(FNV_BASIS, key), &node), id.as_bytes()));
    // A number between 0 and 1, both excluded.
    let drawn = ((hash >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
    f64::from(candidate.weight) / -drawn.ln()
}

const FNV_BASIS: u64 = 0xcbf2_9ce4_8422_2325;

/// FNV-1a, which gives the same result on every machine and in every version. Each part ends with a separator.
fn fnv(mut hash: u64, bytes: &[u8]) -> u64 {
    for byte in bytes {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    }
    (hash ^ 0xff).wrapping_mul(0x0100_0000_01b3)
}

/// Mixes all bits: the finalizer of MurmurHash3.
const fn finish(mut hash: u64) -> u64 {
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

#[cfg(test)]
mod tests;
