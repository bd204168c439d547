//! The named databases of a node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tiebeam_metrics::Scrape;

use crate::config::SettingSource;
use crate::graph::Graph;
use crate::pools::Pools;

/// The pause between the checks of the pools.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// The databases that the settings name, each with a pool from its first call on. Clones share the pools.
#[derive(Clone)]
pub struct Graphs(Arc<Pools>);

impl Graphs {
    /// Makes the databases that `settings` name.
    #[must_use]
    pub fn new(settings: impl SettingSource) -> Self {
        Self(Arc::new(Pools::new(settings)))
    }

    /// Returns the database `name`. Its calls fail while it has no setting.
    #[must_use]
    pub fn get(&self, name: &str) -> Graph {
        Graph::new(Arc::clone(&self.0), name)
    }

    /// Pings each database that has a pool, and closes the connections that weren't needed since the last check, and
    /// those of databases without a setting.
    pub async fn check(&self) {
        let checks = self.0.all().into_iter().map(|(name, pool)| async move {
            // The pool logs a failure, and keeps it for the metrics.
            let _ = self.get(&name).ping().await;
            pool.trim();
        });
        join_all(checks).await;
    }

    /// Checks the pools regularly. Never returns.
    pub fn maintain(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tiebeam_world::tick(CHECK_INTERVAL).await;
                self.check().await;
            }
        })
    }

    /// Writes the metrics of the pools.
    pub fn measure(&self, scrape: &mut Scrape) {
        let pools = self.0.all();
        let up = pools.iter().map(|(name, pool)| ([name], u64::from(pool.failure().is_none())));
        scrape.gauges(
            "tiebeam_graph_up",
            "1 if the graph database has answered this node's last call.",
            ["database"],
            up,
        );
        let idle = pools.iter().map(|(name, pool)| ([name], pool.idle_connections()));
        let help = "Open connections to a graph database that no call uses.";
        scrape.gauges("tiebeam_graph_idle_connections", help, ["database"], idle);
    }
}

impl fmt::Debug for Graphs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.all().keys()).finish()
    }
}
