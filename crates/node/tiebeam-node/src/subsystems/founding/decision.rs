//! Decides whether a founder without data may found the cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};

use super::survey::{Answer, Knowledge};

/// How long a founder waits for a member that is up, but doesn't answer.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// On whose authority a core would found the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Authority {
    /// None: it has this mark, and no permit.
    Forbidden(PathBuf),
    /// That of its configuration. The members of an earlier cluster have until then to connect.
    Configuration { listens_until: Instant },
    /// That of a permit, which says that the cluster is new.
    Permit,
    /// That of `tiebeam cluster found`, which gives up an earlier cluster.
    Operator,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Found,
    /// It is too early to tell.
    Wait,
    Refuse(Refusal),
}

/// Why a core doesn't found the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The core with this name has the log of `meta`.
    HasData(String),
    /// The member with this name has been in the cluster.
    Remembers(String),
    /// The node with this name has another number of partitions of workflows, perhaps that of an existing cluster.
    OtherPartitions(String),
    /// This mark exists.
    Marked(PathBuf),
}

impl Refusal {
    pub(super) const fn remedy(&self) -> &'static str {
        match self {
            Self::HasData(_) => {
                "it rejoins while a majority of the voters has the data; otherwise start the cores with their data \
                 directories, or run tiebeam cluster recover if those are lost"
            }
            Self::OtherPartitions(_) => {
                "give all nodes the same number, which is that of the existing cluster if there is one; if that node \
                 is gone, restart this core"
            }
            Self::Remembers(_) | Self::Marked(_) => {
                "start the cores with their data directories, and let them reach each other; to begin an empty \
                 cluster instead, run tiebeam cluster found"
            }
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("has no data, and founds no new cluster because ")?;
        match self {
            Self::HasData(core) => write!(f, "{core} has the data of the existing one"),
            Self::Remembers(member) => write!(f, "{member} knows the existing one"),
            Self::OtherPartitions(node) => write!(f, "{node} has another cluster.workflow_partitions"),
            Self::Marked(mark) => write!(f, "the file {} forbids it", mark.display()),
        }
    }
}

/// What a founder has learned since its start.
#[derive(Debug, Default)]
pub(super) struct Decision {
    /// The first member that knew the cluster. It still counts when it has gone.
    witness: Option<String>,
    /// The names of the nodes that had another number of partitions. Each counts until it has answered.
    with_other_partitions: BTreeMap<NodeId, String>,
    /// Since when each member that is up has been silent.
    silent_since: BTreeMap<NodeId, Instant>,
}

impl Decision {
    /// Takes the `answers` of all members that are up.
    pub(super) fn decide(&mut self, authority: &Authority, answers: &[Answer], now: Instant) -> Verdict {
        let answers: &[Answer] = if tiebeam_world::mutation("found-despite-history") { &[] } else { answers };
        self.note(answers, now);

        if let Some(core) = answers.iter().find(|answer| matches!(answer.knowledge, Knowledge::Log(_))) {
            return Verdict::Refuse(Refusal::HasData(core.name.clone()));
        }
        if let Some(witness) = &self.witness
            && *authority != Authority::Operator
        {
            return Verdict::Refuse(Refusal::Remembers(witness.clone()));
        }
        if let Some(name) = self.with_other_partitions.values().next() {
            return Verdict::Refuse(Refusal::OtherPartitions(name.clone()));
        }

        match authority {
            Authority::Forbidden(mark) => Verdict::Refuse(Refusal::Marked(mark.clone())),
            Authority::Configuration { listens_until } if now < *listens_until => Verdict::Wait,
            _ if self.silent_since.values().any(|since| now.since(*since) < SILENCE_MAX) => Verdict::Wait,
            _ => Verdict::Found,
        }
    }

    fn note(&mut self, answers: &[Answer], now: Instant) {
        let silent_before = std::mem::take(&mut self.silent_since);

        for answer in answers {
            match answer.knowledge {
                Knowledge::Nothing => {
                    self.with_other_partitions.remove(&answer.node);
                }
                Knowledge::Memory | Knowledge::Log(_) => {
                    self.with_other_partitions.remove(&answer.node);
                    self.witness.get_or_insert_with(|| answer.name.clone());
                }
                Knowledge::OtherPartitions => {
                    self.with_other_partitions.insert(answer.node, answer.name.clone());
                }
                Knowledge::Unknown => {
                    let since = silent_before.get(&answer.node).copied().unwrap_or(now);
                    self.silent_since.insert(answer.node, since);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(knowledge: Knowledge) -> [Answer; 1] {
        [Answer { node: NodeId(4), name: "four".to_owned(), knowledge }]
    }

    #[test]
    fn configuration_founds_only_after_listening() {
        let start = tiebeam_world::now();
        let listens_until = start + Duration::from_secs(3);
        let authority = Authority::Configuration { listens_until };
        let mut decision = Decision::default();

        assert_eq!(decision.decide(&authority, &answer(Knowledge::Nothing), start), Verdict::Wait);
        assert_eq!(decision.decide(&authority, &answer(Knowledge::Nothing), listens_until), Verdict::Found);
    }

    #[test]
    fn mark_forbids_although_nobody_answers() {
        let mark = PathBuf::from("node.no-founding");
        let verdict = Decision::default().decide(&Authority::Forbidden(mark.clone()), &[], tiebeam_world::now());
        assert_eq!(verdict, Verdict::Refuse(Refusal::Marked(mark)));
    }

    #[test]
    fn only_an_operator_overrules_a_member_that_knew_the_cluster() {
        let now = tiebeam_world::now();
        let refused = Verdict::Refuse(Refusal::Remembers("four".to_owned()));
        let mut decision = Decision::default();

        assert_eq!(decision.decide(&Authority::Permit, &answer(Knowledge::Memory), now), refused);
        assert_eq!(decision.decide(&Authority::Permit, &[], now), refused, "the member has gone");
        assert_eq!(decision.decide(&Authority::Operator, &answer(Knowledge::Memory), now), Verdict::Found);
    }

    #[test]
    fn node_with_other_partitions_holds_the_founding_until_it_has_answered() {
        let now = tiebeam_world::now();
        let refused = Verdict::Refuse(Refusal::OtherPartitions("four".to_owned()));
        let mut decision = Decision::default();

        assert_eq!(decision.decide(&Authority::Permit, &answer(Knowledge::OtherPartitions), now), refused);
        assert_eq!(decision.decide(&Authority::Operator, &[], now), refused, "the node restarts");
        assert_eq!(decision.decide(&Authority::Permit, &answer(Knowledge::Nothing), now), Verdict::Found);
    }

    #[test]
    fn nobody_overrules_a_core_with_data() {
        let answers = answer(Knowledge::Log([NodeId(4)].into()));
        let verdict = Decision::default().decide(&Authority::Operator, &answers, tiebeam_world::now());
        assert_eq!(verdict, Verdict::Refuse(Refusal::HasData("four".to_owned())));
    }

    #[test]
    fn silent_member_delays_the_founding_for_a_limited_time() {
        let start = tiebeam_world::now();
        let mut decision = Decision::default();
        let mut decide = |after| decision.decide(&Authority::Permit, &answer(Knowledge::Unknown), start + after);

        assert_eq!(decide(Duration::ZERO), Verdict::Wait);
        assert_eq!(decide(SILENCE_MAX / 2), Verdict::Wait);
        assert_eq!(decide(SILENCE_MAX), Verdict::Found);
    }
}
