//! The requests that a partition's leader answers together with records, which saves the client a fetch.
//!
//! They travel as proposals, so they find the leader and are repeated as those are, but they never enter the log. An
//! empty answer means that the replica doesn't lead or has failed. The client then sends the plain command or query.

use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_log::{Answer, Client, ClientError, Route};
use tiebeam_wire::{ClusterVersion, codec};

use crate::Offset;
use crate::batch::{Header, Record};
use crate::partition::{Taken, Watermarks};

/// The first byte of a [`LeaderRequest`] and of its answer. No command of the log begins with it.
const LEADER_REQUEST: u8 = 0xf8;

/// The most bytes of records in the answer to a take. The client fetches the others itself.
pub(super) const ANSWER_BYTES_MAX: usize = 512 * 1024;

/// The order of the variants is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LeaderRequest {
    /// Answered by [`TakeAnswer`].
    Take(TakeRequest),
    /// Answered by [`PageAnswer`].
    Page(PageRequest),
}

/// Leases jobs as the log's command with the same fields does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TakeRequest {
    pub(crate) queue: String,
    pub(crate) lease: u64,
    pub(crate) jobs_max: u32,
    pub(crate) lease_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TakeAnswer {
    /// No job is ready, so nothing has entered the log.
    Idle,
    Leased(Leased),
}

/// The jobs of a committed take.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leased {
    /// In the order of their offsets.
    pub(crate) jobs: Vec<Taken>,
    pub(crate) lease_ms: u64,
    /// About how many jobs are left for further takes.
    pub(crate) ready_jobs: u64,
    /// The records of the first jobs, in their order. The client fetches the others.
    pub(crate) records: Vec<JobRecord>,
}

/// A [`Record`] as it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JobRecord {
    pub(crate) offset: Offset,
    timestamp_ms: i64,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
}

/// Asks for the watermarks, and for the committed records from `offset` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageRequest {
    pub(crate) offset: Offset,
    pub(crate) bytes_max: u32,
    pub(crate) records_max: u64,
}

/// Reflects every record that was acknowledged before its request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageAnswer {
    pub(crate) watermarks: Watermarks,
    /// Whole batches, concatenated, until a limit of the request is reached. Empty if they can't be read.
    pub(crate) batches: Bytes,
}

impl LeaderRequest {
    /// Sends the request to the leader of `route`. Returns `None` unless the cluster is known to have version 5: a
    /// replica of an earlier release would refuse it without waking its group.
    ///
    /// The answer may be large, so `timeout` doesn't end the wait for a replica that confirms that it leads.
    pub(crate) async fn send(
        &self,
        client: &Client,
        route: &Route,
        timeout: Duration,
    ) -> Result<Option<Answer>, ClientError> {
        if !client.cluster_version(timeout).await.is_ok_and(|version| version >= ClusterVersion::V5) {
            return Ok(None);
        }
        client.propose_patiently(route, &encode(self), timeout).await.map(Some)
    }
}

/// Encodes a request or an answer.
pub(super) fn encode<T: Serialize>(message: &T) -> Bytes {
    codec::encode(LEADER_REQUEST, message).into()
}

/// Reads a request or an answer; `None` if `bytes` are empty or something else.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    codec::decode(LEADER_REQUEST, bytes).ok()
}

impl From<Record> for JobRecord {
    fn from(Record { offset, timestamp_ms, key, value, headers }: Record) -> Self {
        let headers = headers.into_iter().map(|header| (header.key, header.value)).collect();
        Self { offset, timestamp_ms, key, value, headers }
    }
}

impl From<JobRecord> for Record {
    fn from(JobRecord { offset, timestamp_ms, key, value, headers }: JobRecord) -> Self {
        let headers = headers.into_iter().map(|(key, value)| Header { key, value }).collect();
        Self { offset, timestamp_ms, key, value, headers }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_a_take_are_golden() {
        let request = TakeRequest { queue: "q".to_owned(), lease: 7, jobs_max: 2, lease_ms: Some(9) };
        assert_eq!(encode(&LeaderRequest::Take(request))[..], [0xf8, 0, 1, b'q', 7, 2, 1, 9]);
        assert_eq!(encode(&TakeAnswer::Idle)[..], [0xf8, 0]);

        let offset = Offset::ZERO.advance(3);
        let record = Record { offset, ..Record::new("v").with_header("h", "1") };
        let jobs = vec![Taken { offset, deliveries: 1 }];
        let answer = TakeAnswer::Leased(Leased { jobs, lease_ms: 9, ready_jobs: 5, records: vec![record.into()] });
        assert_eq!(encode(&answer)[..], [0xf8, 1, 1, 3, 1, 9, 5, 1, 3, 1, 0, 1, 1, b'v', 1, 1, b'h', 1, 1, b'1']);
    }

    #[test]
    fn bytes_of_a_page_are_golden() {
        let at = |offset| Offset::ZERO.advance(offset);
        let request = PageRequest { offset: at(3), bytes_max: 9, records_max: 5 };
        assert_eq!(encode(&LeaderRequest::Page(request))[..], [0xf8, 1, 3, 9, 5]);

        let watermarks = Watermarks { start: at(1), stable: at(6), end: at(8) };
        assert_eq!(encode(&PageAnswer { watermarks, batches: "b".into() })[..], [0xf8, 1, 6, 8, 1, b'b']);
    }
}
