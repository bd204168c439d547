//! Checks what a cluster reports about itself against the faults that it had and against what its clients saw.
//!
//! 1. If a client fails for 30 s, each node that answers lists a problem that names the cause.
//! 2. A minute after the last fault, no node lists a problem.
//! 3. A stop that `can-stop` allowed causes no outage.
//!
//! All times are nanoseconds on one clock.

mod cause;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::{AddAssign, Range};

use serde::{Deserialize, Serialize};

pub use self::cause::{Cause, Problem};

const SECOND: u64 = 1_000_000_000;
/// How long a client may fail until the cause is listed.
pub const UNEXPLAINED_NANOS_MAX: u64 = 30 * SECOND;
/// How long a problem may outlast the faults.
pub const STALE_NANOS_MAX: u64 = 60 * SECOND;
/// How long a client may wait after an allowed stop, while others take over the node's leaderships and leases.
pub const FAILOVER_NANOS_MAX: u64 = 15 * SECOND;
/// A client that has waited this long before a stop was failing already.
const FAILING_NANOS_MIN: u64 = 5 * SECOND;

/// All that happened in a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// When the clients ran and the nodes were asked.
    pub time: Range<u64>,
    /// The faults, one after the other.
    pub faults: Vec<Fault>,
    /// The lists of problems, in the order of their times.
    pub reports: Vec<Report>,
    /// What the clients saw.
    pub clients: Vec<Client>,
}

/// One or more things that were broken at the same time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Fault {
    /// From its injection to its healing.
    pub time: Range<u64>,
    /// What was broken.
    pub causes: Vec<Cause>,
    /// The node that was stopped meanwhile, because `can-stop` allowed it.
    pub stop: Option<Stop>,
    /// How many stops `can-stop` refused meanwhile.
    pub refused_stops: usize,
}

/// A stop that lasted until its fault was healed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Stop {
    /// The name of the stopped node.
    pub node: String,
    /// When it stopped.
    pub at: u64,
}

/// One node's list of the cluster's problems.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The name of the node that was asked.
    pub node: String,
    /// When it answered.
    pub at: u64,
    /// What it listed.
    pub problems: Vec<Problem>,
}

/// Something that sends one request after the other.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Client {
    /// What it does, such as `keys through edge-1`.
    pub name: String,
    /// The nodes that it runs on or addresses. No rule applies to it while one of them is down.
    pub needs: Vec<String>,
    /// When its requests succeeded, in order.
    pub successes: Vec<u64>,
}

/// The result of a check.
#[derive(Debug, Default)]
pub struct Verdict {
    /// How often the rules applied.
    pub coverage: Coverage,
    /// A sentence for each time that a rule was broken.
    pub violations: Vec<String>,
}

/// How often the rules applied. A run shows nothing about a rule that never did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// Faults with which a client failed for 30 s.
    pub outages: usize,
    /// Faults after which the nodes were asked at the end of a minute without another one.
    pub healings: usize,
    /// Stops that were allowed, and lasted long enough to show an outage.
    pub allowed_stops: usize,
    /// Stops that were refused.
    pub refused_stops: usize,
}

impl History {
    /// Checks the three rules.
    #[must_use]
    pub fn check(&self) -> Verdict {
        let mut verdict = Verdict::default();
        self.check_outages(&mut verdict);
        self.check_healthy_times(&mut verdict);
        self.check_stops(&mut verdict);
        verdict
    }

    /// Returns the longest wait that overlaps with `time`, and its client.
    #[must_use]
    pub fn longest_wait(&self, time: &Range<u64>) -> Option<(u64, &Client)> {
        let waits = self.clients.iter().flat_map(|client| self.waits(client).map(move |wait| (wait, client)));
        let meanwhile = waits.filter(|(wait, _)| overlap(wait, time) > 0);
        meanwhile.map(|(wait, client)| (wait.end - wait.start, client)).max_by_key(|(nanos, _)| *nanos)
    }

    /// Returns the problems that named a cause of `fault` while it lasted, each time that they were listed.
    pub fn mentions<'a>(&'a self, fault: &'a Fault) -> impl Iterator<Item = (&'a Report, &'a Problem)> {
        self.reports_in(fault.time.clone())
            .flat_map(|report| report.problems.iter().map(move |problem| (report, problem)))
            .filter(|(report, problem)| fault.causes.iter().any(|cause| cause.is_named_by(problem, &report.node)))
    }

    fn check_outages(&self, verdict: &mut Verdict) {
        let mut outages = BTreeSet::new();
        for client in &self.clients {
            for period in self.waits(client).flat_map(outage_periods) {
                let faults: Vec<_> = self.faults.iter().filter(|fault| overlap(&fault.time, &period) > 0).collect();
                if faults.iter().any(|fault| client.needs.iter().any(|node| fault.stops(node, period.end))) {
                    continue;
                }
                outages.insert(faults.last().map(|fault| fault.time.start));
                if let Some(omission) = self.omission(&faults, period.start.midpoint(period.end)..period.end) {
                    let from = self.seconds(period.start);
                    let to = self.seconds(period.end);
                    verdict.violations.push(format!("{} failed from {from} s to {to} s, but {omission}", client.name));
                }
            }
        }
        verdict.coverage.outages = outages.len();
    }

    /// Describes how the reports of a time failed to name one of `faults`, if they did.
    fn omission(&self, faults: &[&Fault], time: Range<u64>) -> Option<String> {
        let naming = faults.iter().flat_map(|fault| self.mentions(fault)).map(|(report, _)| report);
        let informed: BTreeSet<_> =
            naming.filter(|report| time.contains(&report.at)).map(|report| &report.node).collect();
        let during_faults =
            self.reports_in(time).filter(|report| faults.iter().any(|fault| fault.time.contains(&report.at)));
        let causes: Vec<_> = faults.iter().flat_map(|fault| &fault.causes).collect();
        match during_faults.filter(|report| !informed.contains(&report.node)).last() {
            Some(Report { node, problems, .. }) => {
                let listed: Vec<_> = problems.iter().map(Problem::to_string).collect();
                Some(format!("{node} named none of {causes:?}: it listed [{}]", listed.join(", ")))
            }
            None if informed.is_empty() => Some(format!("no node named one of {causes:?}")),
            None => None,
        }
    }

    fn check_healthy_times(&self, verdict: &mut Verdict) {
        let starts = self.faults.iter().map(|fault| fault.time.end + STALE_NANOS_MAX);
        let ends = self.faults.iter().map(|fault| fault.time.start).chain([self.time.end]);

        for (start, end) in [self.time.start].into_iter().chain(starts).zip(ends) {
            let mut seen = BTreeSet::new();
            for Report { node, at, problems } in self.reports_in(start..end) {
                for problem in problems.iter().filter(|problem| seen.insert(problem.to_string())) {
                    let at = self.seconds(*at);
                    let text = &problem.text;
                    verdict.violations.push(format!("{node} listed {problem} at {at} s, without a fault: {text}"));
                }
            }

            let has_reports = self.reports_in(start..end).next().is_some();
            if has_reports && start > self.time.start {
                verdict.coverage.healings += 1;
            }
            if !has_reports && start < end && end == self.time.end {
                verdict.violations.push(format!("no node answered after {} s", self.seconds(start)));
            }
        }
    }

    fn check_stops(&self, verdict: &mut Verdict) {
        for fault in &self.faults {
            verdict.coverage.refused_stops += fault.refused_stops;
            let Some(Stop { node, at }) = &fault.stop else { continue };
            let stopped = *at..fault.time.end;
            verdict.coverage.allowed_stops += usize::from(stopped.end - stopped.start > FAILOVER_NANOS_MAX);
            for client in self.clients.iter().filter(|client| !client.needs.contains(node)) {
                let mut new_waits = self.waits(client).filter(|wait| wait.start + FAILING_NANOS_MIN > *at);
                if let Some(wait) = new_waits.find(|wait| overlap(wait, &stopped) > FAILOVER_NANOS_MAX) {
                    verdict.violations.push(format!(
                        "can-stop allowed the stop of {node} at {} s, and {} failed until {} s",
                        self.seconds(*at),
                        client.name,
                        self.seconds(wait.end)
                    ));
                }
            }
        }
    }

    fn reports_in(&self, time: Range<u64>) -> impl Iterator<Item = &Report> {
        self.reports.iter().filter(move |report| time.contains(&report.at))
    }

    /// Returns the times between a client's successes, and those before the first and after the last.
    fn waits(&self, client: &Client) -> impl Iterator<Item = Range<u64>> {
        let successes = client.successes.iter().copied().filter(|at| self.time.contains(at));
        let starts = [self.time.start].into_iter().chain(successes.clone());
        starts.zip(successes.chain([self.time.end])).map(|(start, end)| start..end)
    }

    const fn seconds(&self, at: u64) -> u64 {
        at.saturating_sub(self.time.start) / SECOND
    }
}

impl Fault {
    /// Returns whether the fault or its stop took `node` down before the time `before`.
    fn stops(&self, node: &str, before: u64) -> bool {
        self.causes.contains(&Cause::Down(node.to_owned()))
            || self.stop.as_ref().is_some_and(|stop| stop.node == node && stop.at < before)
    }
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Self) {
        self.outages += other.outages;
        self.healings += other.healings;
        self.allowed_stops += other.allowed_stops;
        self.refused_stops += other.refused_stops;
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { outages, healings, allowed_stops, refused_stops } = self;
        write!(f, "{outages} outages of 30 s, {healings} minutes after healing, ")?;
        write!(f, "{allowed_stops} stops allowed and made, {refused_stops} refused")
    }
}

/// Divides a wait into whole periods of [`UNEXPLAINED_NANOS_MAX`], so that a cause must stay listed.
fn outage_periods(wait: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let count = (wait.end - wait.start) / UNEXPLAINED_NANOS_MAX;
    let starts = (0..count).map(move |index| wait.start + index * UNEXPLAINED_NANOS_MAX);
    starts.map(|start| start..start + UNEXPLAINED_NANOS_MAX)
}

fn overlap(a: &Range<u64>, b: &Range<u64>) -> u64 {
    a.end.min(b.end).saturating_sub(a.start.max(b.start))
}
