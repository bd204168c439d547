//! Moves the events of this node from the recorder's buffers into their topics.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join3};
use tiebeam_cluster::QuorumStatus;
use tiebeam_events::{EventRecorder, Taken};
use tiebeam_wire::{Instant, Role};
use tokio::sync::Mutex;

use crate::appender::{Appender, PROPOSAL_BYTES_MAX, RETRY_PAUSE};
use crate::spool::{Spool, report_drops};
use crate::topics::{EventTopics, Source};

/// The shortest time between two reports of dropped events during one overflow.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// How long a stopping node waits for its events to be stored. Then it stops anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The same for the cluster's own events on a core. It stores its spool at its next start, which an edge may not have.
const CORE_SPOOL_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of a node's writing. It outlives the processes that write, so a killed one loses and repeats nothing.
#[derive(Debug)]
pub(crate) struct Writer {
    recorder: EventRecorder,
    topics: EventTopics,
    spool: Arc<Spool>,
    stream: u64,
    cluster: Mutex<Appender>,
    users: Mutex<UserWriter>,
}

#[derive(Debug)]
struct UserWriter {
    appender: Appender,
    in_flight: Option<Taken>,
    reported: DropReport,
}

/// The last report of dropped events.
#[derive(Debug)]
struct DropReport {
    /// The number of dropped events in this report and all before it.
    dropped: u64,
    at: Instant,
}

impl Writer {
    pub(crate) fn new(recorder: EventRecorder, topics: EventTopics, spool: Spool, stream: u64) -> Self {
        let [cluster, appender] = Source::ALL.map(|source| Appender::new(topics.clone(), source));
        let users =
            UserWriter { appender, in_flight: None, reported: DropReport { dropped: 0, at: tiebeam_world::now() } };
        Self { recorder, topics, spool: Arc::new(spool), stream, cluster: cluster.into(), users: users.into() }
    }

    /// Moves the cluster's own events into the spool. Never returns.
    pub(crate) async fn spool(&self) {
        let mut is_failing = false;
        loop {
            let saved = self.save().await;
            if let Err(error) = &saved
                && !is_failing
            {
                tracing::warn!(%error, "spool of events can't be written: a crash would lose waiting events");
            }
            if is_failing && saved.is_ok() {
                tracing::debug!("spool of events can be written again");
            }
            is_failing = saved.is_err();

            let arrived = self.recorder.cluster_buffer().wait();
            if is_failing {
                // Each attempt writes the whole file.
                tiebeam_world::sleep(RETRY_PAUSE.first).await;
                let _ = tiebeam_world::timeout(RETRY_PAUSE.max, arrived).await;
            } else if self.spool.has_file() {
                arrived.await;
            } else {
                tokio::select! { biased; () = arrived => {}, () = self.topics.wait_until_enabled() => {} }
            }
        }
    }

    async fn save(&self) -> std::io::Result<()> {
        self.spool.fill();
        // An edge doesn't know the version after a start, but its file shows that the cluster has reached it.
        if !self.spool.has_file() && !self.topics.are_enabled() {
            self.spool.skip_saving();
            return Ok(());
        }
        let spool = Arc::clone(&self.spool);
        tiebeam_world::blocking_io(move || spool.save()).await
    }

    /// Writes the spool to its topic. Never returns.
    pub(crate) async fn write_cluster_events(&self) {
        let mut appender = self.cluster.lock().await;
        loop {
            self.topics.wait_until_enabled().await;
            let unsent = self.spool.unsent(PROPOSAL_BYTES_MAX).await;
            appender.append(unsent.stream, unsent.first, &unsent.events).await;
            if self.spool.confirm(unsent.events.len()) {
                // Otherwise a restart would report the same events again. The other process logs errors of the file.
                let _ = self.save().await;
            }
        }
    }

    /// Writes the programs' events to their topic. Never returns.
    pub(crate) async fn write_user_events(&self) {
        let buffer = self.recorder.user_buffer();
        let mut writer = self.users.lock().await;
        let UserWriter { appender, in_flight, reported } = &mut *writer;
        self.topics.wait_until_enabled().await;

        loop {
            let Some(taken) = in_flight else {
                buffer.wait().await;
                *in_flight = buffer.take(PROPOSAL_BYTES_MAX);
                continue;
            };

            let events: Vec<Bytes> = taken.events.iter().map(|event| event.json.clone()).collect();
            let offset = appender.append(self.stream, buffer.counts().stored, &events).await;
            buffer.count(events.len() as u64, 0);

            let counts = buffer.counts();
            let now = tiebeam_world::now();
            let is_due = counts.recorded == taken.end || now.since(reported.at) >= REPORT_INTERVAL;
            if counts.dropped > reported.dropped && is_due {
                self.recorder.record_system(report_drops(Source::User, counts.dropped - reported.dropped));
                *reported = DropReport { dropped: counts.dropped, at: now };
            }

            buffer.complete(taken.end);
            for (number, event) in (0..).zip(taken.events.drain(..)) {
                if let Some(waiter) = event.waiter {
                    // The caller may have stopped waiting.
                    let _ = waiter.send(offset.map(|first| first + number));
                }
            }
            *in_flight = None;
        }
    }

    /// Stores the waiting events if the cluster takes them soon, and saves the spool. The tree must have stopped.
    pub(crate) async fn close(&self) {
        let users = self.recorder.user_buffer();
        let cluster = self.recorder.cluster_buffer();
        if self.topics.are_enabled() && self.topics.cluster.quorum_status() == QuorumStatus::Majority {
            let is_core = self.topics.cluster.role() == Role::Core;
            let flushed = join(
                tiebeam_world::timeout(STOP_TIMEOUT, users.flush()),
                tiebeam_world::timeout(if is_core { CORE_SPOOL_TIMEOUT } else { STOP_TIMEOUT }, cluster.flush()),
            );
            let writing = Box::pin(join3(self.spool(), self.write_cluster_events(), self.write_user_events()));
            tokio::select! { biased; _ = flushed => {}, _ = writing => {} }
        } else {
            tracing::debug!(
                "stopping without storing the waiting events: the cluster has no majority, or no events yet"
            );
        }

        let counts = users.counts();
        let unreported = counts.recorded - counts.stored - self.users.lock().await.reported.dropped;
        if unreported > 0 {
            self.recorder.record_system(report_drops(Source::User, unreported));
        }

        if let Err(error) = self.save().await {
            tracing::warn!(%error, "spool of events can't be written: events that aren't stored are lost");
        }
    }
}
