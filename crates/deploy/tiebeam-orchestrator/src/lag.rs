//! Reads the lag of the consumer groups by which deployments scale.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tiebeam_deployments::{Lag, LagSource};
use tiebeam_topics::Topics;
use tiebeam_world::{error_chain, now};

use crate::inbox::{Event, Inbox};

/// The time between two readings.
const INTERVAL: Duration = Duration::from_secs(1);

/// Sends lags to the orchestrator while this node runs it. Never returns.
pub(crate) async fn run(topics: Topics, inbox: Inbox) {
    repeat(|| inbox.summary().unwrap_or_default().lag_sources, |source| report(&topics, &inbox, source)).await;
}

/// Reports each source in each interval, unless its last report hasn't ended. Sources don't wait for each other, since
/// a topic that doesn't answer would let the lags of all others expire.
async fn repeat<F: Future<Output = ()>>(sources: impl Fn() -> Vec<LagSource>, report: impl Fn(LagSource) -> F) {
    let mut reports = FuturesUnordered::new();
    let mut busy = BTreeSet::new();
    loop {
        let due = tiebeam_world::next_tick(INTERVAL);
        for source in sources().into_iter().filter(|source| busy.insert(source.deployment.clone())) {
            let name = source.deployment.clone();
            reports.push(report(source).map(move |()| name));
        }
        while let Ok(Some(name)) = tiebeam_world::timeout(due.since(now()), reports.next()).await {
            busy.remove(&name);
        }
        tiebeam_world::sleep_until(due).await;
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
    let mut end = 0;
    for partition in topics.status(topic).await.map_err(|error| error_chain(&error))?.partitions {
        end += partition.extent?.end.get();
    }

    // Records that are done behind a waiting one need no instance.
    let records = topics.backlog(topic, group).await?.unwrap_or_default();
    Ok(Lag { records, end })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn topic_that_does_not_answer_delays_no_other() {
        let source = |name: &str| LagSource { deployment: name.into(), topic: name.into(), group: name.into() };
        let asked = RefCell::new(String::new());
        let report = |source: LagSource| {
            asked.borrow_mut().push_str(&source.topic);
            tiebeam_world::sleep(Duration::from_millis(if source.topic == "a" { 2_500 } else { 10 }))
        };
        let repeated = repeat(|| vec![source("a"), source("b")], report);
        tiebeam_world::timeout(Duration::from_millis(3_500), repeated).await.unwrap_err();
        assert_eq!(asked.into_inner(), "abbbab");
    }
}
