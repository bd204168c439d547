//! Reports the lag of each group in a whole topic. A partition's leader knows only the groups that have committed
//! there.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_metrics::Scrape;
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use super::backlog::Backlog;
use super::survey::Survey;

/// How long a survey is reported. If none follows, another node has taken the checks over.
const VALID_FOR: Duration = Duration::from_secs(120);

/// A topic and a group, with the records that wait.
type Row = ([String; 2], u64);

/// The lags in this node's last survey, with its time. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupLags(Arc<Mutex<(Instant, Vec<Row>)>>);

impl GroupLags {
    pub(super) fn update(&self, survey: &Survey, now: Instant) {
        let mut rows = Vec::new();
        for (name, topic) in &survey.topics {
            for group in topic.groups() {
                rows.push(([name.clone(), group.clone()], Backlog::of_group(topic, group).waiting));
            }
        }
        *lock(&self.0) = (now, rows);
    }

    pub(super) fn rows(&self, now: Instant) -> Vec<Row> {
        let last = lock(&self.0);
        let (surveyed_at, rows) = &*last;
        if now.since(*surveyed_at) < VALID_FOR { rows.clone() } else { Vec::new() }
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let help = "Records of the whole topic that wait for the consumer, also before its first commit.";
        scrape.gauges("tiebeam_topics_group_lag_records", help, ["topic", "consumer"], self.rows(tiebeam_world::now()));
    }
}
