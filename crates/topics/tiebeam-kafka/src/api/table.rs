//! The table of supported requests. Each subject has its part of it, beside the function that answers these requests.
//!
//! `docs/reference/kafka.md` has the differences from Kafka that users meet. These smaller ones are deliberate too:
//!
//! - `Fetch` doesn't check the client's leader epoch, since any broker serves the partition. The leader epoch is the
//!   partition's Raft term, and `OffsetForLeaderEpoch` accepts one that is later than the broker knows.
//! - `Metadata` names the answering broker as the controller, and another broker as the leader if the leader's node is
//!   no broker. It doesn't list the topics of cluster events and of delayed records.
//! - `DescribeCluster` lists only brokers that are up. `DescribeTopicPartitions` has no eligible leader replicas.
//! - `DescribeQuorum` counts applied entries as offsets, and doesn't know the times of fetches.
//! - `DescribeLogDirs` puts topics in memory into the directory `memory`. Usable bytes leave out the volume's reserve.
//! - In `AlterConfigs` and `IncrementalAlterConfigs`, a null value selects the default. After a timeout, some of the
//!   changes to a broker may have been made.
//! - `ListPartitionReassignments` also lists the moves that the cluster has begun by itself.
//! - `OffsetCommit` keeps the leader epoch only with a text as metadata. Otherwise clients read -1.
//! - `OffsetFetch` calls an offset unstable while its partition is unavailable.
//! - `EndTxn` gets `COORDINATOR_LOAD_IN_PROGRESS` for a second after the coordinator has changed.
//! - `DescribeProducers` reports -1 as the epoch of the coordinator.
//! - `DescribeAcls` leaves out the ACLs of keys and definitions, and what roles allow. `DeleteAcls` reports an ACL that
//!   several filters select for the first one.
//! - `DescribeUserScramCredentials` leaves out the users in `kafka.users`. A user's newest SCRAM password also works
//!   with `PLAIN`.

use kafka_protocol::messages::ApiKey;

use super::served::{Served, Subject};
use super::{access, admin, groups, records, transactions};

/// Returns all supported requests.
pub(crate) fn all() -> impl Iterator<Item = (ApiKey, Subject, &'static Served)> {
    let parts = [
        (Subject::Records, records::SERVED),
        (Subject::Groups, groups::SERVED),
        (Subject::Transactions, transactions::SERVED),
        (Subject::Admin, admin::SERVED),
        (Subject::Access, access::SERVED),
    ];
    parts.into_iter().flat_map(|(subject, part)| {
        part.iter().filter_map(move |served| Some((ApiKey::try_from(served.number).ok()?, subject, served)))
    })
}

/// Returns the supported request with the API key `number`.
pub(crate) fn find(number: i16) -> Option<(ApiKey, Subject, &'static Served)> {
    all().find(|(.., served)| served.number == number)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Fails if a request or a version is added or removed, and the reference doesn't say so.
    #[test]
    fn reference_lists_exactly_the_requests_that_are_served() {
        let page = std::fs::read_to_string(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/reference/kafka.md")).unwrap();
        let rows = page.lines().skip_while(|line| !line.starts_with("| Request | Versions |")).skip(2);
        let cells = rows.take_while(|line| line.starts_with('|')).map(|row| row.split('|').skip(1).take(2).collect());
        let listed: BTreeSet<String> = cells.collect();
        let row = |(key, _, Served { versions, .. }): (ApiKey, Subject, &Served)| match versions.clone().into_inner() {
            (min, max) if min == max => format!(" {key:?}  {min} "),
            (min, max) => format!(" {key:?}  {min} to {max} "),
        };
        let served: BTreeSet<String> = all().map(row).collect();
        assert!(listed == served, "the page lacks {:?}, and has {:?}", &served - &listed, &listed - &served);
    }
}
