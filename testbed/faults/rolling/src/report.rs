use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use comfy_table::{CellAlignment, Table, presets};
use serde_json::json;

use crate::callers::CallStats;

/// One restart of one node.
pub(crate) struct Row {
    pub(crate) node: String,
    /// From the signal to the end of the process.
    pub(crate) stop: Duration,
    /// From its start until its actors were seen by the callers.
    pub(crate) start: Duration,
    pub(crate) stats: CallStats,
}

pub(crate) fn table(rows: &[Row]) -> Table {
    let mut table = Table::new();
    let header = ["node", "ends in ms", "serves in ms", "calls", "made again", "lost", "longest call in ms"];
    table.load_style(presets::ASCII_MARKDOWN).set_header(header);
    for Row { node, stop, start, stats } in rows {
        table.add_row([
            node.clone(),
            stop.as_millis().to_string(),
            start.as_millis().to_string(),
            stats.calls.to_string(),
            stats.retried.to_string(),
            stats.lost.to_string(),
            format!("{:.1}", ms(stats.longest)),
        ]);
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

pub(crate) fn notes(callers: u32, kill: bool) -> String {
    let how = if kill { "SIGKILL" } else { "SIGTERM" };
    format!(
        "five core nodes, each in turn got {how} and was started again; {callers} callers on an edge node, no pauses"
    )
}

pub(crate) fn last_error(rows: &[Row]) -> String {
    let error = rows.iter().rev().find_map(|row| row.stats.error.clone());
    error.unwrap_or_else(|| "unknown".to_owned())
}

/// Writes the longest pause to the results file.
pub(crate) fn write(rows: &[Row]) -> anyhow::Result<PathBuf> {
    let longest = rows.iter().map(|row| row.stats.longest).max().unwrap_or_default();
    let result = json!([{
        "name": "rolling_restart_longest_call", "value": ms(longest), "unit": "ms", "better": "lower",
        "conditions": "five core nodes restarted one after the other, one retry", "peers": {},
    }]);
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| PathBuf::from("target"), PathBuf::from);
    let path = target.join("bench").join("rolling.json");
    fs::create_dir_all(path.parent().unwrap_or(&target))?;
    fs::write(&path, serde_json::to_vec_pretty(&result)?)?;
    Ok(path)
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}
