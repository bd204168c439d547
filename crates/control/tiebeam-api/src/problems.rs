//! The list of problems, which the dashboard, `tiebeam qa`, the metrics, the events and the alerts all show.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// All that is wrong with the cluster, as one node can find out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ProblemList {
    /// The problems, the worst first. It is empty only if each check has run and found nothing.
    pub problems: Vec<ClusterProblem>,
}

impl ProblemList {
    /// Removes the causes, and the ids of transactions, which ACLs protect, for a caller without a role.
    #[must_use]
    pub fn without_causes(mut self) -> Self {
        for problem in &mut self.problems {
            problem.cause = None;
            if problem.object.kind == "transaction" {
                problem.object.name.clear();
                problem.what = "readers wait for a transaction".to_owned();
            }
        }
        self
    }
}

/// Something that is wrong with one object. Its kind and its object identify it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterProblem {
    /// The name of its type, such as `route_failing`. Later releases add types.
    pub kind: String,
    /// The part of the cluster to which it belongs.
    pub area: Area,
    /// What has the problem.
    pub object: ProblemObject,
    /// How serious it is.
    pub severity: Severity,
    /// When it began or was first seen, in milliseconds since 1970.
    pub since_ms: u64,
    /// What is wrong, in a sentence that names the object.
    pub what: String,
    /// The error behind it, if there is one. It may quote an application, so only callers with a role get it.
    pub cause: Option<String>,
    /// What to do.
    pub remedy: String,
    /// How many items are affected, if the nodes add that up. `what` begins with this number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

impl ClusterProblem {
    /// Adds the error behind the problem.
    #[must_use]
    pub fn because(self, cause: impl Into<String>) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }

    /// Sets the number of affected items, and puts it before `what`. The list has the sum of all nodes.
    pub fn set_count(&mut self, count: u64) {
        let former = self.count.replace(count).map(|former| format!("{former} ")).unwrap_or_default();
        self.what = format!("{count} {}", self.what.strip_prefix(&former).unwrap_or(&self.what));
    }

    /// Sets when the problem began. Otherwise the list has the time at which it was first seen.
    #[must_use]
    pub fn since(self, since_ms: u64) -> Self {
        Self { since_ms, ..self }
    }
}

/// The thing that has a problem.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ProblemObject {
    /// What sort of thing it is, such as `node`, `link`, `topic`, `group`, `route` or `schedule`.
    pub kind: String,
    /// Its name. A slash joins the parts of a name, as in the link `core-1/edge-2` or the group `orders/billing`.
    pub name: String,
}

impl ProblemObject {
    /// The name in a problem that counts those of its kind for which the list has no room.
    pub const OMITTED: &str = "*";
}

/// How serious a problem is, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Severity {
    /// Something doesn't work.
    Critical,
    /// A check has failed or a node hasn't answered, so there may be problems that the list lacks.
    Unknown,
    /// The cluster works, but needs attention.
    Warning,
}

impl Severity {
    /// Returns its name in the API and in the metric.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
        }
    }
}

/// A part of the cluster. Problems of an earlier part often explain those of a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Area {
    /// Nodes, their links, versions and clocks.
    Nodes,
    /// Disks, open files and certificates.
    Machine,
    /// Raft groups and their replicas.
    Groups,
    /// The replicated store of keys and values.
    Keys,
    /// Declared resources whose records can't be read.
    Resources,
    /// Topics and their readers: groups, queues, routes and bridges.
    Topics,
    /// Workflows, durable actors and schedules.
    Workflows,
    /// Backups and their verification.
    Backups,
    /// Services, deployments and models.
    Services,
    /// Stages of pipelines.
    Pipelines,
    /// Alert rules.
    Alerts,
    /// The dashboard and its chaos mode.
    Dashboard,
}

/// A type of problems. The subsystem that finds them declares it as a constant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProblemType {
    /// The name in the API, in events and in the metric, such as `route_failing`.
    pub kind: &'static str,
    /// The sort of thing that has such a problem, such as `route`.
    pub object_kind: &'static str,
    /// The part of the cluster to which its problems belong.
    pub area: Area,
    /// How serious its problems are.
    pub severity: Severity,
}

impl ProblemType {
    /// Declares a type of problems with which something doesn't work.
    #[must_use]
    pub const fn critical(kind: &'static str, object_kind: &'static str, area: Area) -> Self {
        Self { kind, object_kind, area, severity: Severity::Critical }
    }

    /// Declares a type of problems that say that the state of an object can't be found out.
    #[must_use]
    pub const fn unknown(kind: &'static str, object_kind: &'static str, area: Area) -> Self {
        Self { kind, object_kind, area, severity: Severity::Unknown }
    }

    /// Declares a type of problems with which the cluster still works.
    #[must_use]
    pub const fn warning(kind: &'static str, object_kind: &'static str, area: Area) -> Self {
        Self { kind, object_kind, area, severity: Severity::Warning }
    }

    /// Makes a problem of the object with the name `object`.
    #[must_use]
    pub fn of(&self, object: impl Into<String>, what: impl Into<String>, remedy: impl Into<String>) -> ClusterProblem {
        ClusterProblem {
            kind: self.kind.to_owned(),
            area: self.area,
            object: ProblemObject { kind: self.object_kind.to_owned(), name: object.into() },
            severity: self.severity,
            since_ms: 0,
            what: what.into(),
            cause: None,
            remedy: remedy.into(),
            count: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caller_without_a_role_gets_no_cause_and_no_id_of_a_transaction() {
        let long = ProblemType::warning("transaction_long", "transaction", Area::Topics);
        let list = ProblemList { problems: vec![long.of("payroll", "payroll is open", "abort it").because("secret")] };
        assert_eq!(list.without_causes().problems, [long.of("", "readers wait for a transaction", "abort it")]);
    }
}
