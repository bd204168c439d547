//! Finds the hosts whose certificates don't come.

use std::time::Duration;

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_deployments::keys::DEPLOYMENTS;
use tiebeam_kv::{KvState, Pair};
use tiebeam_subsystem::{Check, Context, Replicas};
use tiebeam_units::format_timestamp;
use tiebeam_wire::{ClusterVersion, GroupId};

use crate::record::Record;
use crate::store::{HOSTS_PREFIX, Hosts};

/// The last order of a host's certificate has failed, and the host has no valid one.
const MISSING: ProblemType = ProblemType::critical("certificate_missing", "host", Area::Services);
/// The renewal of a host's certificate has failed, or has been due for an hour. The certificate is still valid.
const NOT_RENEWED: ProblemType = ProblemType::warning("certificate_not_renewed", "host", Area::Services);
/// A core has `services.acme_directory`, but the cluster's version is below 5.
const NEEDS_UPGRADE: ProblemType = ProblemType::warning("acme_needs_upgrade", "node", Area::Services);

/// How long an order may be due before it is a problem. A core takes one order after the other.
const OVERDUE_AFTER: Duration = Duration::from_hours(1);

/// Returns the check of all hosts. It finds something only on the leader of `meta`, which reads its own replica.
pub(crate) fn check_hosts(context: Context, replicas: Replicas) -> Check {
    Check::of_node("certificates of hosts", &[MISSING, NOT_RENEWED], move || {
        let meta = replicas.get::<KvState>(GroupId::META).filter(|meta| meta.is_leader());
        let list = |prefix: &str| -> Vec<Pair> {
            meta.as_ref().map(|meta| meta.read(|state| state.list(prefix).collect())).unwrap_or_default()
        };
        let records = list(HOSTS_PREFIX);
        let deployments = if records.is_empty() { Vec::new() } else { list(DEPLOYMENTS) };
        let hosts = Hosts::decode(&records, &deployments);

        let now_ms = context.cluster.clock().now_ms();
        let exposed = hosts.records.iter().filter(|(host, _)| hosts.exposed.contains(*host));
        std::future::ready(Ok(exposed.filter_map(|(host, stored)| problem(host, &stored.record, now_ms)).collect()))
    })
}

/// Returns the check of a core that is configured to order certificates.
pub(crate) fn check_version(context: Context) -> Check {
    Check::of_node("ACME", &[NEEDS_UPGRADE], move || {
        let node = &context.name;
        let needs_upgrade = context.cluster.version() < ClusterVersion::V5;
        let what = format!("{node} orders no certificates before cluster version 5");
        let problem = needs_upgrade.then(|| NEEDS_UPGRADE.of(node.to_string(), what, "tiebeam upgrade finalize"));
        std::future::ready(Ok(Vec::from_iter(problem)))
    })
}

fn problem(host: &str, record: &Record, now_ms: i64) -> Option<ClusterProblem> {
    let expires_ms = record.issued.as_ref().map(|issued| issued.until_ms).filter(|until_ms| now_ms < *until_ms);
    let (kind, what) = match expires_ms {
        Some(at_ms) => {
            (NOT_RENEWED, format!("certificate of {host} isn't renewed, and expires at {}", format_timestamp(at_ms)))
        }
        None => (MISSING, format!("{host} has no valid certificate")),
    };

    if let Some(error) = record.error(now_ms) {
        let remedy = format!("check that http://{host}/ leads to an ingress, and run tiebeam certificate renew {host}");
        return Some(kind.of(host, what, remedy).because(error));
    }

    let waited = Duration::from_millis(u64::try_from(now_ms - record.renewal_ms()?).ok()?);
    let remedy = "start a core that has services.acme_directory, and this host within its services.acme_domains";
    (waited >= OVERDUE_AFTER).then(|| kind.of(host, what, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Issued;

    const HOUR: i64 = 3_600_000;

    fn kind(record: &Record, hour: i64) -> Option<String> {
        problem("a.org", record, hour * HOUR).map(|problem| problem.kind)
    }

    #[test]
    fn renewal_that_no_core_begins_is_a_warning_and_then_critical() {
        let mut record = Record::of(Issued { directory: String::new(), from_ms: 0, until_ms: 90 * HOUR });
        record.request_attempt(2 * HOUR);
        let kinds = [2, 60, 61, 90].map(|hour| kind(&record, hour).unwrap_or_default());
        assert_eq!(kinds, ["", "", "certificate_not_renewed", "certificate_missing"]);
    }

    #[test]
    fn first_order_is_a_problem_once_it_has_failed_and_during_the_next() {
        let mut record = Record::default();
        record.begin_attempt(0, 0);
        assert_eq!(kind(&record, 0), None);

        record.fail_attempt(0, "refused".to_owned(), None);
        record.begin_attempt(HOUR, 0);
        let problem = problem("a.org", &record, HOUR).unwrap();
        assert_eq!([problem.kind, problem.cause.unwrap()], ["certificate_missing", "refused"]);
    }
}
