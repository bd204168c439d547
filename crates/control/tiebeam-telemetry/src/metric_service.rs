use tiebeam_admin::{Operations, Problem};
use tiebeam_api::MetricQuery;
use tiebeam_api::operations::{ListMetrics, QueryMetric};
#[cfg(feature = "dashboard")]
use tiebeam_dashboard::Pages;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Context, Subsystem, Tree};

use crate::protocol;
use crate::query::QueryError;
use crate::section::MetricsSection;
use crate::telemetry::Telemetry;

/// The subsystem that answers queries of metrics: those of other nodes, of the admin API and of the dashboard.
#[derive(Debug)]
pub struct MetricService(Telemetry);

impl MetricService {
    /// Applies `section` to the node's samples, and serves them to other nodes from now on.
    #[must_use]
    pub fn new(section: &MetricsSection, context: &Context, telemetry: Telemetry) -> Self {
        telemetry.samples().configure(section);
        protocol::serve(&context.cluster, context.name.clone(), telemetry.samples().clone());
        Self(telemetry)
    }
}

impl Subsystem for MetricService {
    fn runs_confined(&self) -> bool {
        true
    }

    /// The node adds the child that takes samples, once the HTTP server exists whose metrics they are.
    fn supervise(&mut self, _: &Tree) {}

    fn measure(&self, scrape: &mut Scrape) {
        self.0.samples().measure(scrape);
    }

    fn operations(&self) -> Operations {
        let for_list = self.0.clone();
        let for_query = self.0.clone();
        Operations::default()
            .with(move |_, request: ListMetrics| {
                let telemetry = for_list.clone();
                async move { telemetry.list(request.from.as_deref()).await.map_err(problem) }
            })
            .with(move |_, request: QueryMetric| {
                let telemetry = for_query.clone();
                async move {
                    let query = MetricQuery::try_from(request).map_err(Problem::invalid)?;
                    telemetry.query(&query).await.map_err(problem)
                }
            })
    }

    #[cfg(feature = "dashboard")]
    fn pages(&self) -> Pages {
        crate::metrics_page::pages(&self.0)
    }
}

fn problem(error: QueryError) -> Problem {
    match error {
        QueryError::Invalid(_) => Problem::invalid(error),
        QueryError::UnknownMetric { .. } | QueryError::UnknownNode(_) => Problem::not_found(error),
        QueryError::NoAnswer(_) => Problem::unavailable(error),
    }
}
