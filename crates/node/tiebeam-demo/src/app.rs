//! The flights application: what the demo runs on the cluster.
//!
//! ```text
//! edge-1  publisher ──▶ topic flights (8 partitions, keyed by tail number) ──▶ totals, beside each partition's leader
//!             └──────▶ topic flights-dead (broken rows, with the reason)           │ one workflow per cancelled flight
//!         reporter: adds everything up                                             ▼
//! an edge inventory ◀────────── reserve, release ──────────── rebooking: find, reserve, notify
//!             └──▶ topic inventory (its journal)
//! ```
//!
//! The inventory is a deployment: both edges offer it, and the cores place it on one of them.
//!
//! Every part is idempotent: rows carry a producer's sequence, totals commit their state with their offset, workflows
//! are named by the row's line number, reservations carry an idempotency key.

mod inventory;
mod publisher;
mod rebooking;
mod report;
mod reporter;
mod topics;
mod totals;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Deserialize;
use tiebeam_node::workflow::Registry;
use tiebeam_node::{AppError, Application, BoxProcessor, ConsumerSpec, Handle};

use crate::hourly::Hourly;

pub(crate) use self::inventory::{NAME as INVENTORY, deployment as inventory_deployment};
pub(crate) use self::rebooking::{fails_permanently, fails_twice};
pub(crate) use self::report::Report;
use self::report::ReportState;
use self::topics::INVENTORY_TOPIC;
pub(crate) use self::topics::{DEAD_TOPIC, FLIGHTS_TOPIC};
pub(crate) use self::totals::CarrierTotals;

/// The node that publishes and reports.
pub(crate) const REPORTER_NODE: &str = "edge-1";
/// The node that hosts the inventory with [`Hosting::Configured`].
const INVENTORY_NODE: &str = "edge-2";

/// Selects what decides where the inventory runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hosting {
    /// The cores place a deployment.
    Deployed,
    /// The configuration of one edge names it. Releases without deployments can run this too.
    Configured,
}

/// Returns the configuration sections of the application for the node called `name`.
pub(crate) fn config_sections(name: &str, file: &Path, hosting: Hosting) -> String {
    let mut text = "[apps.flights]\n".to_owned();
    if name == REPORTER_NODE {
        text += &format!("publish = {:?}\n", file.display().to_string());
    }
    match hosting {
        Hosting::Deployed if name.starts_with("edge") => text += "offer_inventory = true\n",
        Hosting::Configured if name == INVENTORY_NODE => text += "inventory = true\n",
        _ => {}
    }
    text
}

/// Number of partitions and of replicas of each topic.
const TOPICS: [(&str, u32, usize); 3] = [(FLIGHTS_TOPIC, 8, 3), (DEAD_TOPIC, 1, 3), (INVENTORY_TOPIC, 1, 3)];

/// The demo's applications, for [`Node::start`](tiebeam_node::Node::start).
#[must_use]
pub fn applications() -> Vec<Arc<dyn Application>> {
    vec![Arc::new(Flights::default()), Arc::new(Hourly)]
}

#[derive(Debug, Default)]
struct Flights {
    reports: Arc<ReportState>,
}

/// The keys of `[apps.flights]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    /// The file to publish from this node. Default: none.
    publish: Option<PathBuf>,
    /// Whether this node runs the inventory without a deployment. Default: no.
    #[serde(default)]
    inventory: bool,
    /// Whether the deployment of the inventory may be placed on this node. Default: no.
    #[serde(default)]
    offer_inventory: bool,
}

impl Application for Flights {
    fn name(&self) -> &'static str {
        "flights"
    }

    fn workflows(&self, handle: &Handle, registry: &mut Registry) {
        rebooking::register(handle, registry);
    }

    fn consumers(&self, handle: &Handle) -> Vec<ConsumerSpec> {
        let workflows = handle.workflows().clone();
        vec![ConsumerSpec {
            name: totals::CONSUMER.to_owned(),
            topic: FLIGHTS_TOPIC.to_owned(),
            processor: Arc::new(move |_| BoxProcessor::new(totals::TotalsProcessor::new(workflows.clone()))),
        }]
    }

    fn start(&self, handle: Handle, settings: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        let reports = Arc::clone(&self.reports);
        async move {
            let settings: Settings = settings.try_into()?;
            if settings.inventory || settings.offer_inventory || settings.publish.is_some() {
                for (topic, partitions, replication) in TOPICS {
                    handle.catalog().create(topic, partitions, replication).await?;
                }
            }

            if settings.offer_inventory {
                inventory::offer(&handle);
            }
            if settings.inventory {
                inventory::start(&handle).await?;
            }
            if let Some(file) = settings.publish {
                reporter::start(reporter::Args { handle: handle.clone(), reports: Arc::clone(&reports) }).await?;
                publisher::start(publisher::Args { handle, file, reports }).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn report(&self, _: &Handle) -> Option<String> {
        self.reports.report().and_then(|report| serde_json::to_string(&report).ok())
    }
}
