//! The charts on the page of a deployment.

use tiebeam_api::deployment::ServiceSpec;
use tiebeam_api::{MetricFunction, MetricQuery};
use tiebeam_dashboard::elements::Tone;
use tiebeam_dashboard::metric_charts::Chart;

const REQUESTS: &str = "tiebeam_gateway_requests_total";
const CONNECTIONS: &str = "tiebeam_gateway_tcp_connections_total";

/// Returns the charts that can have values for this spec.
pub(super) fn of(spec: &ServiceSpec) -> Vec<Chart> {
    let value = |metric: &str| MetricQuery::new(metric).label("deployment", &spec.name);
    let rate = |metric: &str| value(metric).function(MetricFunction::Rate);
    let failures = |metric: &str| rate(metric).label("outcome", "failed");
    let latency = |percent| value("tiebeam_gateway_request_seconds").function(MetricFunction::Percentile(percent));

    let mut requests = Chart::new("Requests per second").line("requests", Tone::Busy, rate(REQUESTS));
    let mut errors = Chart::new("Errors per second").line("requests", Tone::Bad, failures(REQUESTS));
    if spec.tcp.is_some() {
        requests = requests.line("connections", Tone::Good, rate(CONNECTIONS));
        errors = errors.line("connections", Tone::Warning, failures(CONNECTIONS));
    }
    let latencies =
        Chart::new("Latency").line("median", Tone::Busy, latency(50.0)).line("p99", Tone::Warning, latency(99.0));
    let mut charts = vec![requests, errors, latencies];

    // Actors and modules run inside their nodes, which can't tell their share.
    if !spec.runs_actors() {
        charts.push(Chart::new("Processor").line("cores", Tone::Busy, rate("tiebeam_agent_cpu_seconds_total")));
        charts.push(Chart::new("Memory").line("in all instances", Tone::Busy, value("tiebeam_agent_memory_bytes")));
    }
    charts.push(Chart::new("Instances").line("healthy", Tone::Good, value("tiebeam_orchestrator_healthy_instances")));
    charts
}
