//! The interface of clients to the logs of the partitions, which the test kit replaces by logs in memory.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_log::{Answer, Client, ClientError, Route, TransportError};
use tiebeam_wire::ClusterVersion;
use tiebeam_world::ClusterClock;

/// The answer of a partition.
pub(crate) type Answered<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

/// The methods of [`Client`] that workflows use.
pub(crate) trait LogClient: Debug + Send + Sync {
    fn propose<'a>(&'a self, route: &'a Route, command: Bytes, timeout: Duration) -> Answered<'a, Bytes>;

    /// Default: for a log that needs no second attempt.
    fn propose_reporting_retries<'a>(
        &'a self,
        route: &'a Route,
        command: Bytes,
        timeout: Duration,
    ) -> Answered<'a, Answer> {
        Box::pin(
            async move { Ok(Answer { reply: self.propose(route, command, timeout).await?, was_tried_before: false }) },
        )
    }

    fn query<'a>(&'a self, route: &'a Route, query: &'a [u8], timeout: Duration) -> Answered<'a, Bytes>;

    fn query_stale<'a>(&'a self, route: &'a Route, query: &'a [u8], timeout: Duration) -> Answered<'a, Option<Bytes>>;

    fn cluster_version(&self, timeout: Duration) -> BoxFuture<'_, Result<ClusterVersion, TransportError>>;

    fn clock(&self) -> ClusterClock;

    /// Returns for how long no instance is expected to do anything, if the logs know that.
    fn quiet_period(&self) -> Duration {
        Duration::ZERO
    }
}

impl LogClient for Client {
    fn propose<'a>(&'a self, route: &'a Route, command: Bytes, timeout: Duration) -> Answered<'a, Bytes> {
        Box::pin(Self::propose(self, route, command, timeout))
    }

    fn propose_reporting_retries<'a>(
        &'a self,
        route: &'a Route,
        command: Bytes,
        timeout: Duration,
    ) -> Answered<'a, Answer> {
        Box::pin(Self::propose_reporting_retries(self, route, command, timeout))
    }

    fn query<'a>(&'a self, route: &'a Route, query: &'a [u8], timeout: Duration) -> Answered<'a, Bytes> {
        Self::query(self, route, query, timeout)
    }

    fn query_stale<'a>(&'a self, route: &'a Route, query: &'a [u8], timeout: Duration) -> Answered<'a, Option<Bytes>> {
        Self::query_stale(self, route, query, timeout)
    }

    fn cluster_version(&self, timeout: Duration) -> BoxFuture<'_, Result<ClusterVersion, TransportError>> {
        Box::pin(Self::cluster_version(self, timeout))
    }

    fn clock(&self) -> ClusterClock {
        Self::clock(self)
    }
}
