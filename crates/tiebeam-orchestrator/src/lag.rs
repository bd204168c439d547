//! Reads the lag of the consumer groups by which deployments scale.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use tiebeam_deployments::{Lag, LagSource};
use tiebeam_topics::Topics;
use tiebeam_world::error_chain;

use crate::inbox::{Event, Inbox};

/// The pause between two readings.
const INTERVAL: Duration = Duration::from_secs(1);

/// How many topics are asked at a time.
const TOPICS_MAX: usize = 16;

/// Sends lags to the orchestrator while this node runs it. Never returns.
pub(crate) async fn run(topics: Topics, inbox: Inbox) {
    loop {
        let sources = inbox.summary().unwrap_or_default().lag_sources;
        let report = |source| report(&topics, &inbox, source);
        stream::iter(sources).for_each_concurrent(TOPICS_MAX, report).await;
        tiebeam_world::sleep(INTERVAL).await;
    }
}

async fn report(topics: &Topics, inbox: &Inbox, LagSource { deployment, topic, group }: LagSource) {
    match read(topics, &topic, &group).await {
        // The next reading replaces one that the orchestrator doesn't take.
        Ok(lag) => _ = inbox.send(Event::Lag(deployment, lag)),
        Err(error) => tracing::debug!(deployment, topic, error, "lag can't be read"),
    }
}

/// Fails unless all partitions answer, since a part of the lag would make the deployment shrink.
async fn read(topics: &Topics, topic: &str, group: &str) -> Result<Lag, String> {
    let mut lag = Lag { records: 0, end: 0 };
    for partition in topics.status(topic).await.map_err(|error| error_chain(&error))?.partitions {
        let extent = partition.extent?;
        // A group that has never run has committed nothing, and its first instance must still start.
        let committed = extent.consumers.iter().find(|(name, _)| name == group).map(|(_, offset)| *offset);
        lag.records += extent.end.since(committed.unwrap_or(extent.start).max(extent.start));
        lag.end += extent.end.get();
    }
    Ok(lag)
}
