use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_http::otlp::hide_secret_url;
use tiebeam_subsystem::{InvalidValue, Section};

/// The longest time for which a node can keep samples: a week. A longer one is refused.
pub(crate) const RETENTION_MS_MAX: u64 = 7 * 24 * 3_600_000;

/// The samples that a node keeps of its metrics, and their export.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MetricsSection {
    /// Time between two samples, from 100 to 60,000.
    pub interval_ms: u64,
    /// How long the node keeps samples, from one interval to a week.
    pub retention_ms: u64,
    /// Memory that the samples may take, at least 1 MiB. Beyond it, the largest metrics lose series.
    pub bytes_max: u64,
    /// URL of a collector that accepts OTLP over HTTP, such as `http://127.0.0.1:4318`. Without it, no metrics are
    /// exported.
    pub otlp: String,
    /// Time between two exports, from 100 to 3,600,000.
    pub otlp_interval_ms: u64,
}

impl Default for MetricsSection {
    fn default() -> Self {
        Self {
            interval_ms: 10_000,
            retention_ms: 3_600_000,
            bytes_max: 32 << 20,
            otlp: String::new(),
            otlp_interval_ms: 30_000,
        }
    }
}

/// Hides a password in the collector's address.
impl fmt::Debug for MetricsSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { interval_ms, retention_ms, bytes_max, otlp, otlp_interval_ms } = self;
        let mut debug = f.debug_struct("MetricsSection");
        debug.field("interval_ms", interval_ms).field("retention_ms", retention_ms).field("bytes_max", bytes_max);
        debug.field("otlp", &hide_secret_url(otlp)).field("otlp_interval_ms", otlp_interval_ms).finish()
    }
}

impl MetricsSection {
    pub(crate) const fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms)
    }

    pub(crate) const fn retention(&self) -> Duration {
        Duration::from_millis(self.retention_ms)
    }
}

impl Section for MetricsSection {
    fn check(&self) -> Result<(), InvalidValue> {
        let keys = [
            ("metrics.otlp_interval_ms", self.otlp_interval_ms, 100, 3_600_000),
            ("metrics.interval_ms", self.interval_ms, 100, 60_000),
            ("metrics.retention_ms", self.retention_ms, self.interval_ms, RETENTION_MS_MAX),
            ("metrics.bytes_max", self.bytes_max, 1 << 20, 16 << 30),
        ];
        match keys.into_iter().find(|(_, value, min, max)| value < min || value > max) {
            Some((key, value, min, max)) => {
                Err(InvalidValue::new(key, value.to_string(), format!("expected {min} to {max}")))
            }
            None => Ok(()),
        }
    }
}
