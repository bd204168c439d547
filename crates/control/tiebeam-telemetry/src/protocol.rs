//! The requests that nodes send each other for samples, and their handler.
//!
//! They are JSON. A node refuses a query with a field that it doesn't know, and ignores such fields in answers.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use serde::{Deserialize, Serialize};
use tiebeam_api::{MetricQuery, MetricView};
use tiebeam_cluster::{Cluster, Service};
use tiebeam_subsystem::gather;

use crate::query::{NodeAnswer, Plan};
use crate::samples::Samples;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Answered with a list of `MetricView`.
    List,
    /// Answered with a [`QueryResponse`].
    Query(Box<MetricQuery>),
}

/// A node's answer, or the reason why the query is invalid.
pub(crate) type QueryResponse = Result<NodeAnswer, String>;

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Response {
    List(Vec<MetricView>),
    Query(QueryResponse),
}

/// Answers requests for the samples of the node `node` from now on.
pub(crate) fn serve(cluster: &Cluster, node: Arc<str>, samples: Samples) {
    gather::serve(cluster, Service::METRICS, move |_, request| {
        let node = Arc::clone(&node);
        let samples = samples.clone();
        tiebeam_world::blocking(move || answer(&samples, &node, request))
            .map(|done| done.map_err(|error| error.to_string())?)
    });
}

fn answer(samples: &Samples, node: &str, request: Request) -> Result<Response, String> {
    // Otherwise a sum would lack this node, and nothing would say so.
    if !samples.is_current(tiebeam_world::now()) {
        tracing::debug!("query of metrics is refused: this node has taken no recent sample");
        return Err("it has taken no recent sample".to_owned());
    }
    Ok(match request {
        Request::List => Response::List(samples.list()),
        Request::Query(query) => {
            // The asking node has chosen the step. It holds here too, whatever this node's interval is.
            let plan = Plan::new(*query, Duration::from_millis(1));
            let answer = plan.and_then(|plan| samples.evaluate(&plan, node, tiebeam_world::now()));
            Response::Query(answer.map_err(|error| error.to_string()))
        }
    })
}

#[cfg(test)]
mod tests {
    use tiebeam_metrics::Scrape;

    use super::*;
    use crate::MetricsSection;

    #[test]
    fn node_without_a_recent_sample_does_not_answer() {
        let refused = answer(&Samples::new(&MetricsSection::default()), "one", Request::List).unwrap_err();
        assert_eq!(refused, "it has taken no recent sample");
    }

    /// Fails if a format changes, so that nodes of neighbouring versions don't understand each other.
    #[test]
    fn formats_stay_the_same() {
        let samples = Samples::new(&MetricsSection::default());
        let mut scrape = Scrape::default();
        scrape.counters("orders_total", "Orders.", ["shop"], [(["Graz"], 2_u64)]);
        samples.add(scrape.into_families(), tiebeam_world::now());
        let ask =
            |request: &str| serde_json::to_string(&answer(&samples, "one", serde_json::from_str(request)?).unwrap());
        let view = r#"{"name":"orders_total","kind":"counter","help":"Orders.","labels":["shop"],"series":1,"dropped_series":0}"#;
        assert_eq!(ask(r#""list""#).unwrap(), format!("[{view}]"));

        let query = r#"{"query":{"name":"orders_total","matchers":[{"label":"shop","operator":"=","value":"Graz"}],"function":"value","by":["node"],"aggregation":"sum","range":{"secs":0,"nanos":0},"ago":{"secs":0,"nanos":0},"step":null,"window":null,"from":null}}"#;
        let request = Request::Query(Box::new(MetricQuery::new("orders_total").label("shop", "Graz").by("node")));
        assert_eq!(serde_json::to_string(&request).unwrap(), query);
        let answered = ask(query).unwrap();
        assert!(answered.starts_with(r#"{"Ok":{"covered":{"secs":"#), "{answered}");
        let partial = format!(r#""partial":{{"metric":{view},"bounds":[],"groups":[[["one"],[[2.0]]]]}}}}}}"#);
        assert!(answered.ends_with(&partial), "{answered}");
        assert!(ask(&query.replace(r#""from":null"#, r#""from":null,"newer":1"#)).is_err());
    }
}
