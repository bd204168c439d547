//! Keeps recent metrics, answers queries about them, and evaluates alert rules.
//!
//! Each node reads all its metrics at intervals, and keeps them in memory as [`Samples`]. [`Telemetry`] sends a query
//! to the nodes; each combines its own series, and the asking node combines their answers. Nothing is replicated, so
//! all of it works without a majority, and a node's samples end with its process.

pub mod alerts;
mod export;
mod metric_service;
#[cfg(feature = "dashboard")]
mod metrics_page;
mod protocol;
mod query;
mod samples;
mod scraper;
mod section;
mod telemetry;

#[doc(no_inline)]
pub use tiebeam_api::{
    Aggregation, InvalidMetricQuery, LabelMatcher, MatchOperator, MetricFunction, MetricKind, MetricList, MetricQuery,
    MetricResult, MetricSeries, MetricView, UnansweredNode,
};

pub use self::export::Export;
pub use self::metric_service::MetricService;
pub use self::query::QueryError;
pub use self::samples::Samples;
pub use self::scraper::Scraper;
pub use self::section::MetricsSection;
pub use self::telemetry::Telemetry;
