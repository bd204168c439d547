//! Queries the samples of all nodes.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use tiebeam_admin::ServerState;
use tiebeam_api::{MetricList, MetricQuery, MetricResult, MetricView, UnansweredNode};
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{Cluster, Member, Service};
use tiebeam_subsystem::{Context, gather};

use crate::protocol::{QueryResponse, Request};
use crate::query::{Merger, Plan, QueryError, merge_views};
use crate::samples::Samples;
use crate::scraper::Scraper;
use crate::section::MetricsSection;

type Answers<T> = BoxStream<'static, Result<(Member, T), UnansweredNode>>;

/// How similar a name must be to be proposed for an unknown one, from 0 to 1.
const SIMILARITY_MIN: f64 = 0.7;

/// The recent metrics of the cluster, those of programs included. Cheap to clone.
///
/// Each node keeps samples of its own metrics in memory. A query asks the nodes, needs no majority, and names those that
/// didn't answer.
///
/// ```
/// # mod tiebeam { pub use tiebeam_telemetry as telemetry; }
/// # async fn example(telemetry: &tiebeam_telemetry::Telemetry) -> Result<(), tiebeam_telemetry::QueryError> {
/// use tiebeam::telemetry::{MetricFunction, MetricQuery};
///
/// let query = MetricQuery::new("checkout_seconds").function(MetricFunction::Percentile(99.0));
/// let seconds: Option<f64> = telemetry.query(&query).await?.latest();
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Telemetry {
    cluster: Cluster,
    samples: Samples,
    scraper: Scraper,
}

impl Telemetry {
    /// Makes the telemetry of a node. It has no samples until [`sample`](Self::sample) runs.
    #[doc(hidden)]
    #[must_use]
    pub fn new(context: &Context) -> Self {
        let samples = Samples::new(&MetricsSection::default());
        Self { cluster: context.cluster.clone(), samples, scraper: Scraper::default() }
    }

    /// Computes a query over the nodes.
    ///
    /// # Errors
    /// Returns [`QueryError`]. It is no error if only some nodes answer: see [`MetricResult::unanswered`].
    pub fn query<'a>(&'a self, query: &'a MetricQuery) -> BoxFuture<'a, Result<MetricResult, QueryError>> {
        Box::pin(async move {
            let plan = Plan::new(query.clone(), self.samples.interval())?;
            let from = query.from.as_deref();
            let now_ms = self.cluster.clock().now_ms();

            let mut merger = Merger::new(&plan);
            let mut of_confined = Vec::new();
            let mut answers = self.ask::<QueryResponse>(from, &Request::Query(Box::new(plan.query.clone())))?;
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok((member, response)) if from.is_none() && self.cluster.is_confined(member.node) => {
                        of_confined.push((member.name, response));
                    }
                    Ok((member, response)) => merger.add(member.name, response.map_err(QueryError::Invalid)?)?,
                    Err(node) if from.is_some() => return Err(QueryError::NoAnswer(node)),
                    Err(node) => merger.add_unanswered(node),
                }
            }

            // Confined edges come last and fail alone, so that they can't push out the answers of other nodes.
            for (node, response) in of_confined {
                let added = response.map_err(QueryError::Invalid).and_then(|series| merger.add(node.clone(), series));
                if let Err(error) = added {
                    merger.add_unanswered(UnansweredNode { node, reason: error.to_string() });
                }
            }
            merger.finish(now_ms, || self.similar(&query.name))
        })
    }

    /// Lists the metrics of all nodes, or of the node with the name or id `from`.
    ///
    /// # Errors
    /// Returns [`QueryError`] if `from` is unknown or doesn't answer.
    pub fn list<'a>(&'a self, from: Option<&'a str>) -> BoxFuture<'a, Result<MetricList, QueryError>> {
        Box::pin(async move {
            let mut list = MetricList::default();
            let mut metrics = BTreeMap::<String, MetricView>::new();
            let mut answers = self.ask::<Vec<MetricView>>(from, &Request::List)?;
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok((_, views)) => {
                        for view in views {
                            match metrics.get_mut(&view.name) {
                                Some(known) => merge_views(known, view),
                                None => {
                                    metrics.insert(view.name.clone(), view);
                                }
                            }
                        }
                    }
                    Err(node) if from.is_some() => return Err(QueryError::NoAnswer(node)),
                    Err(node) => list.unanswered.push(node),
                }
            }

            list.unanswered.sort_by(|a, b| a.node.cmp(&b.node));
            list.metrics = metrics.into_values().collect();
            Ok(list)
        })
    }

    /// Returns the samples of this node.
    #[doc(hidden)]
    #[must_use]
    pub const fn samples(&self) -> &Samples {
        &self.samples
    }

    /// Returns the reader of this node's present metrics.
    #[doc(hidden)]
    #[must_use]
    pub const fn scraper(&self) -> &Scraper {
        &self.scraper
    }

    /// Samples the metrics that `server` serves. The future never ends, and may be dropped and made again.
    #[doc(hidden)]
    pub fn sample(&self, server: ServerState) -> BoxFuture<'static, ()> {
        self.scraper.clone().run(server, self.samples.clone()).boxed()
    }

    /// Sends a request to all members or to one, and yields the answers as they arrive.
    fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        from: Option<&str>,
        request: &Request,
    ) -> Result<Answers<T>, QueryError> {
        let members = match from {
            Some(node) => {
                let member =
                    gather::find(&self.cluster, node).map_err(|error| QueryError::Invalid(error.to_string()))?;
                vec![member.ok_or_else(|| QueryError::UnknownNode(node.to_owned()))?]
            }
            None => self.cluster.members(),
        };
        let requests = members.into_iter().map(|member| (member, request.clone())).collect();
        Ok(gather::ask_each(&self.cluster, Service::METRICS, requests))
    }

    fn similar(&self, name: &str) -> Option<String> {
        let rated = self.samples.list().into_iter().map(|view| (strsim::sorensen_dice(name, &view.name), view.name));
        let best = rated.filter(|(similarity, known)| *similarity >= SIMILARITY_MIN && known != name);
        best.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, name)| name)
    }
}
