//! Judges what the machines answer. Pure logic.

use std::fmt;

use tiebeam_wire::NodeId;

use super::ledger::Write;
use super::script::COPY;

/// What a script expects of the running machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expectation {
    /// A majority of the disks is intact. So each node gets ready without an operator, and serves all data.
    Data,
    /// Each node serves all data, or refuses and names the cause.
    DataOrRefusal(Cause),
    /// A restored disk could vote while every node that knew better was away, which no protocol can prevent. Now that
    /// the nodes have met, each one that lacks data lists a critical problem about it.
    DataOrReportedLoss,
}

/// Why a node may refuse to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Cores have started without their data.
    EmptyDisk,
    /// The node is a copy of another one, which must go on serving.
    Copy,
}

/// What one machine answers.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) machine: NodeId,
    /// The acknowledged writes that successful reads didn't return.
    pub(super) missing: Vec<Write>,
    /// The error of a read, or of the node's start.
    pub(super) refusal: Option<String>,
    pub(super) unready_reasons: Vec<String>,
    pub(super) critical_problems: Vec<String>,
}

/// Whether an observation meets an expectation, from the best case to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Served,
    Refused,
    LossReported,
    /// A later observation may meet it.
    Pending,
    Violated,
}

impl Expectation {
    /// Returns the worst verdict on the machines.
    pub(super) fn judge(self, all: &[Observation]) -> Verdict {
        all.iter().map(|observation| self.judge_one(observation, all)).max().unwrap_or(Verdict::Pending)
    }

    fn judge_one(self, observation: &Observation, all: &[Observation]) -> Verdict {
        match self {
            Self::DataOrReportedLoss if observation.has_all_data() => Verdict::Served,
            Self::DataOrReportedLoss if observation.lists("history_conflict") => Verdict::LossReported,
            Self::DataOrReportedLoss => Verdict::Pending,

            _ if !observation.missing.is_empty() => Verdict::Violated,

            Self::Data if observation.has_all_data() && observation.unready_reasons.is_empty() => Verdict::Served,
            Self::Data => Verdict::Pending,

            Self::DataOrRefusal(_) if observation.has_all_data() => Verdict::Served,
            Self::DataOrRefusal(cause) if cause.explains(observation, all) => Verdict::Refused,
            Self::DataOrRefusal(_) => Verdict::Pending,
        }
    }
}

impl Cause {
    /// Returns whether this is named as the cause of a refusal. A consequence, such as a missing leader, isn't enough.
    fn explains(self, refusing: &Observation, all: &[Observation]) -> bool {
        match self {
            Self::EmptyDisk => refusing.mentions("has no data"),
            // A copy that all nodes refuse knows less than they do.
            Self::Copy => refusing.machine == COPY && all.iter().any(|other| other.lists("node_cloned")),
        }
    }
}

impl Observation {
    pub(super) const fn new(machine: NodeId) -> Self {
        Self { machine, missing: Vec::new(), refusal: None, unready_reasons: Vec::new(), critical_problems: Vec::new() }
    }

    pub(super) const fn has_all_data(&self) -> bool {
        self.missing.is_empty() && self.refusal.is_none()
    }

    fn lists(&self, words: &str) -> bool {
        self.critical_problems.iter().any(|problem| problem.contains(words))
    }

    fn mentions(&self, words: &str) -> bool {
        self.lists(words) || self.refusal.iter().chain(&self.unready_reasons).any(|text| text.contains(words))
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "machine {} ", self.machine.0)?;
        match (self.missing.first(), &self.refusal) {
            (Some(first), _) => write!(f, "lacks {} acknowledged writes, such as {first}", self.missing.len())?,
            (None, Some(refusal)) => write!(f, "refuses: {refusal}")?,
            (None, None) => write!(f, "has all data")?,
        }
        for reason in &self.unready_reasons {
            write!(f, "\n    isn't ready: {reason}")?;
        }
        for problem in &self.critical_problems {
            write!(f, "\n    lists {problem}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machines::ledger::Store;

    fn listing(problem: &str) -> Observation {
        Observation { critical_problems: vec![problem.to_owned()], ..Observation::new(NodeId(1)) }
    }

    fn refusing(problem: &str) -> Observation {
        Observation { refusal: Some("a read timed out".to_owned()), ..listing(problem) }
    }

    fn lacking(problem: &str) -> Observation {
        let write = Write { store: Store::Keys, number: 1, machine: NodeId(2), at_nanos: 0 };
        Observation { missing: vec![write], ..listing(problem) }
    }

    #[test]
    fn refusal_must_name_its_cause() {
        let expectation = Expectation::DataOrRefusal(Cause::EmptyDisk);
        assert_eq!(expectation.judge(&[refusing("offline: meta has no leader")]), Verdict::Pending);
        assert_eq!(expectation.judge(&[refusing("node-2 has no data")]), Verdict::Refused);
        assert_eq!(Expectation::Data.judge(&[refusing("node-2 has no data")]), Verdict::Pending);
    }

    #[test]
    fn only_the_copy_may_refuse_because_of_a_copy() {
        let expectation = Expectation::DataOrRefusal(Cause::Copy);
        let copy = || Observation { machine: COPY, ..refusing("") };
        assert_eq!(expectation.judge(&[listing("node_cloned"), copy()]), Verdict::Refused);
        assert_eq!(expectation.judge(&[listing(""), copy()]), Verdict::Pending);
        assert_eq!(expectation.judge(&[refusing("node_cloned"), copy()]), Verdict::Pending);
    }

    #[test]
    fn report_excuses_only_a_loss_that_could_not_be_prevented() {
        let reported = [lacking("history_conflict")];
        assert_eq!(Expectation::Data.judge(&reported), Verdict::Violated);
        assert_eq!(Expectation::DataOrRefusal(Cause::EmptyDisk).judge(&reported), Verdict::Violated);
        assert_eq!(Expectation::DataOrReportedLoss.judge(&reported), Verdict::LossReported);
        assert_eq!(Expectation::DataOrReportedLoss.judge(&[lacking("node-3 is down")]), Verdict::Pending);
    }
}
