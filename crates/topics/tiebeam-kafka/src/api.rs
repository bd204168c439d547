//! Decodes requests, and passes each to the function that answers it.

mod access;
mod admin;
mod audit;
mod authorize;
mod groups;
mod records;
mod request;
mod served;
mod sign_in;
pub(crate) mod table;
mod throttle;
mod transactions;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, ProduceRequest, RequestHeader};
use kafka_protocol::protocol::Decodable;
use tiebeam_rights::Permissions;

pub(crate) use self::audit::Outcome;
pub(crate) use self::request::{ApiError, Request};
use self::served::{Served, Subject};
use crate::broker::Broker;
use crate::produce::UnknownOffset;
use crate::shape;

/// The oldest version of produce that is answered.
const PRODUCE_MIN: i16 = 3;

/// About how much memory an entry of a list takes while its request is handled, in bytes.
const ENTRY_BYTES: usize = 4 * 1024;

/// Requests with at most this many entries never wait for that memory, so that large ones can't delay heartbeats.
const FREE_ENTRIES_MAX: usize = 64;

impl Request {
    /// Reads the header of `frame`, and checks the lengths in its body.
    pub(crate) fn read(frame: Bytes) -> Result<Self, ApiError> {
        let mut first = &frame[..];
        if first.len() < 8 {
            return Err(ApiError::Short(frame.len()));
        }

        let number = first.get_i16();
        let version = first.get_i16();
        let correlation = first.get_i32();

        let unsupported = ApiError::Unsupported { key: number, version };
        let Some((key, subject, served)) = table::find(number) else {
            return Err(unsupported);
        };

        let turns = Arc::default();
        let unknown_offset = UnknownOffset::default();
        let is_supported = served.versions.contains(&version) && (key != ApiKey::Produce || version >= PRODUCE_MIN);
        if !is_supported {
            // A newer client learns from this answer which versions the listener supports.
            let client = String::new();
            let body = Bytes::new();
            return match key {
                ApiKey::ApiVersions => Ok(Self {
                    key,
                    subject,
                    version: 0,
                    client,
                    correlation,
                    body,
                    entries: 0,
                    is_supported,
                    turns,
                    unknown_offset,
                }),
                _ => Err(unsupported),
            };
        }

        let entries = shape::check(key, version, served.fields, &frame);
        let entries = entries.map_err(|error| ApiError::Unreadable { key, version, reason: error.to_string() })?;

        let mut body = frame;
        let header = RequestHeader::decode(&mut body, key.request_header_version(version));
        let header = header.map_err(|error| ApiError::Unreadable { key, version, reason: error.to_string() })?;
        let client = header.client_id.map(|client| client.to_string()).unwrap_or_default();
        Ok(Self { key, subject, version, client, correlation, body, entries, is_supported, turns, unknown_offset })
    }

    /// Returns the partitions of a produce request that may be handled beside others of its connection.
    ///
    /// A transactional request runs alone, because it depends on the coordinator's state. So does one that has to
    /// reserve memory for its entries: it would deadlock if a later request held that memory.
    pub(crate) fn concurrent_partitions(&self) -> Option<Vec<(String, i32)>> {
        let is_candidate = self.key == ApiKey::Produce && self.entries <= FREE_ENTRIES_MAX;
        let asked: ProduceRequest = is_candidate.then(|| self.decode().ok())??;
        let topics = asked.topic_data.iter();
        let partitions =
            topics.flat_map(|topic| topic.partition_data.iter().map(|data| (topic.name.to_string(), data.index)));
        asked.transactional_id.is_none().then(|| partitions.collect())
    }

    /// Returns the name of the client's software from a request for the supported versions; empty if it has none.
    pub(crate) fn software(&self) -> String {
        self.decode::<ApiVersionsRequest>().map(|asked| asked.client_software_name.to_string()).unwrap_or_default()
    }

    /// Answers the request for the supported versions, which needs no sign-in.
    pub(crate) fn answer_versions(&self) -> Result<Option<Bytes>, ApiError> {
        self.encode(&api_versions(self.is_supported))
    }
}

impl Broker {
    /// Answers a request of the client at `host`; returns nothing for one that wants no answer.
    fn answer<'a>(
        &'a self,
        request: &'a Request,
        host: &'a str,
        permissions: &'a Permissions,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ApiError>> {
        self.answer_one(request, host, permissions).boxed()
    }

    async fn answer_one(
        &self,
        request: &Request,
        host: &str,
        permissions: &Permissions,
    ) -> Result<Option<Bytes>, ApiError> {
        let entries = request.entries;
        // A long poll would keep the memory from others while it waits.
        let _memory = if entries > FREE_ENTRIES_MAX && !request.is_long_poll() {
            Some(self.entry_memory.acquire(entries * ENTRY_BYTES).await)
        } else {
            None
        };
        match request.subject {
            Subject::Records => self.answer_records(request).await,
            Subject::Groups => self.answer_groups(request, host, permissions).await,
            Subject::Transactions => self.answer_transactions(request).await,
            Subject::Admin => self.answer_admin(request).await,
            Subject::Access => self.answer_access(request).await,
        }
    }
}

fn api_versions(is_supported: bool) -> ApiVersionsResponse {
    let versions = |(key, _, Served { versions, .. }): (ApiKey, Subject, &Served)| {
        ApiVersion::default()
            .with_api_key(key as i16)
            .with_min_version(*versions.start())
            .with_max_version(*versions.end())
    };
    let code = if is_supported { 0 } else { ResponseError::UnsupportedVersion.code() };
    ApiVersionsResponse::default().with_error_code(code).with_api_keys(table::all().map(versions).collect())
}
