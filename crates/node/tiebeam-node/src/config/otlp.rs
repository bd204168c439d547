//! The sections for the export of traces, and for the headers that collectors get.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use tiebeam_http::otlp::hide_secret_url;

/// The export of traces, which show the nodes and actors that handle a request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TracesSection {
    /// URL of a collector that accepts OTLP over HTTP, such as `http://127.0.0.1:4318`. Without it, no traces are
    /// recorded.
    pub otlp: String,
    /// The sampling rate for requests that arrive without a trace: one in this many is recorded. At most 1,000,000.
    pub one_in: u32,
}

impl Default for TracesSection {
    fn default() -> Self {
        Self { otlp: String::new(), one_in: 1 }
    }
}

/// Hides a password in the collector's address.
impl fmt::Debug for TracesSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { otlp, one_in } = self;
        f.debug_struct("TracesSection").field("otlp", &hide_secret_url(otlp)).field("one_in", one_in).finish()
    }
}

/// The HTTP headers for each collector, such as its credentials. A collector never gets those of the other.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct OtlpHeadersSection {
    /// Headers of the requests to `metrics.otlp`, such as `{ Authorization = "Bearer TOKEN" }`.
    pub metrics: BTreeMap<String, String>,
    /// Headers of the requests to `traces.otlp`.
    pub traces: BTreeMap<String, String>,
}

/// Hides the values.
impl fmt::Debug for OtlpHeadersSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { metrics, traces } = self;
        f.debug_struct("OtlpHeadersSection").field("metrics", &metrics.keys()).field("traces", &traces.keys()).finish()
    }
}
