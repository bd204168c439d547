//! Prints the results of measurements.

use anyhow::Result;
use serde::Serialize;

use super::load::Measured;
use crate::output::{Output, show, warn};

const HEAD: [&str; 10] =
    ["operation", "count", "per second", "MB/s", "p50 ms", "p90 ms", "p99 ms", "p99.9 ms", "max ms", "failed"];

#[derive(Serialize)]
struct Row {
    operation: &'static str,
    seconds: f64,
    requests: u64,
    count: u64,
    per_second: f64,
    mb_per_second: f64,
    p50_ms: Option<f64>,
    p90_ms: Option<f64>,
    p99_ms: Option<f64>,
    p999_ms: Option<f64>,
    max_ms: Option<f64>,
    failed: u64,
    unsent: u64,
}

/// Prints a row for each operation, or nothing if none was measured.
pub(super) fn print(output: Output, results: &[Measured]) -> Result<()> {
    let rows: Vec<Row> = results.iter().map(Row::new).collect();
    for Row { operation, unsent, .. } in rows.iter().filter(|row| row.unsent > 0) {
        warn(&format!(
            "{unsent} requests of {operation} were due, but no caller was free; hint: add --callers, or lower --rate"
        ));
    }
    if rows.is_empty() { Ok(()) } else { show(output, &HEAD, &rows, Row::cells) }
}

impl Row {
    fn new(measured: &Measured) -> Self {
        let Measured { operation, took, moved, ref latencies, succeeded, failed, unsent, .. } = *measured;
        let seconds = took.as_secs_f64();
        let [p50_ms, p90_ms, p99_ms, p999_ms, max_ms] =
            [500, 900, 990, 999, 1_000].map(|per_mille| latencies.within_ms(per_mille));

        Self {
            operation,
            seconds,
            requests: succeeded,
            count: moved.items,
            per_second: moved.items as f64 / seconds,
            mb_per_second: moved.bytes as f64 / 1e6 / seconds,
            p50_ms,
            p90_ms,
            p99_ms,
            p999_ms,
            max_ms,
            failed,
            unsent,
        }
    }

    fn cells(&self) -> [String; HEAD.len()] {
        let time = |ms: Option<f64>| ms.map(|ms| ms.to_string()).unwrap_or_default();
        [
            self.operation.to_owned(),
            self.count.to_string(),
            format!("{:.0}", self.per_second),
            format!("{:.2}", self.mb_per_second),
            time(self.p50_ms),
            time(self.p90_ms),
            time(self.p99_ms),
            time(self.p999_ms),
            time(self.max_ms),
            self.failed.to_string(),
        ]
    }
}
