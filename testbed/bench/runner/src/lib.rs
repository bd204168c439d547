//! Shared parts of all benchmarks: measurements in rounds, a table for people, and a results file for tracking over
//! time.
//!
//! A row is one thing that is measured, with a column for each implementation; the first is ours. Rounds take each row
//! of each column in turn, so that a machine that slows down slows all of them; the median is reported.

mod limits;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use comfy_table::{CellAlignment, Table, presets};
use serde::Serialize;

pub use self::limits::{Limit, Limits, settle};

/// The results of one scenario.
#[derive(Debug)]
pub struct Row {
    /// Fixed, so that results can be tracked over time.
    pub name: String,
    /// The unit of its values.
    pub unit: &'static str,
    /// Which direction is better.
    pub better: Better,
    /// The conditions that are specific to this row.
    pub condition: Option<&'static str>,
    /// The name and the samples of each implementation, ours first.
    pub columns: Vec<(String, Samples)>,
}

/// Whether lower or higher values are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Better {
    /// Times and sizes.
    Lower,
    /// Rates.
    Higher,
}

/// The values of all rounds.
#[derive(Clone, Debug, Default)]
pub struct Samples(Vec<f64>);

impl Samples {
    /// Adds the value of a round.
    pub fn push(&mut self, value: f64) {
        self.0.push(value);
    }

    /// Returns the value in the middle; not a number if there is none.
    #[must_use]
    pub fn median(&self) -> f64 {
        let mut sorted = self.0.clone();
        sorted.sort_by(f64::total_cmp);
        let middle = sorted.len() / 2;
        match sorted.len() {
            0 => f64::NAN,
            odd if odd % 2 == 1 => sorted[middle],
            _ => f64::midpoint(sorted[middle - 1], sorted[middle]),
        }
    }

    fn min(&self) -> f64 {
        self.0.iter().copied().fold(f64::INFINITY, f64::min)
    }

    fn max(&self) -> f64 {
        self.0.iter().copied().fold(f64::NEG_INFINITY, f64::max)
    }
}

impl Row {
    /// Returns the median of a column; none if there is no such column.
    #[must_use]
    pub fn of(&self, who: &str) -> Option<f64> {
        self.columns.iter().find(|(name, _)| name == who).map(|(_, samples)| samples.median())
    }

    fn ours(&self) -> Option<&Samples> {
        self.columns.first().map(|(_, samples)| samples)
    }
}

/// Takes all measurements: `measure` is given the names of row and column.
///
/// # Errors
/// Returns the first error of `measure`.
pub fn run(
    rows: &mut [Row],
    rounds: u32,
    mut measure: impl FnMut(&str, &str) -> anyhow::Result<f64>,
) -> anyhow::Result<()> {
    for round in 1..=rounds {
        for Row { name, unit, columns, .. } in &mut *rows {
            for (who, samples) in columns {
                let value = measure(name, who)?;
                eprintln!("round {round}/{rounds} {name} {who} {} {unit}", rounded(value));
                samples.push(value);
            }
        }
    }
    Ok(())
}

/// Runs this program again with `args`, and reads the one number that it prints.
///
/// # Errors
/// It doesn't run, fails, or prints something else.
pub fn in_a_process_of_its_own(args: &[&str]) -> anyhow::Result<f64> {
    let output = Command::new(std::env::current_exe()?).args(args).stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "{args:?} ended with {}", output.status);
    let text = String::from_utf8_lossy(&output.stdout);
    text.trim().parse().with_context(|| format!("{args:?} printed no number: {text}"))
}

/// Replaces this process with a node of the command `tiebeam`, if the variable `BENCH_PROGRAM` names one. The node
/// writes its log beside `config`.
///
/// # Errors
/// The log can't be created, or the command doesn't run.
pub fn exec_command_if_set(config: &Path) -> anyhow::Result<()> {
    let Some(program) = std::env::var_os("BENCH_PROGRAM") else { return Ok(()) };
    let log = fs::File::create(config.with_extension("log"))?;
    let error = Command::new(&program).args(["node", "run", "--config"]).arg(config).stderr(log).exec();
    Err(error).with_context(|| format!("{} does not run", program.display()))
}

/// Returns the table for people: medians with the least and the greatest value, and ours as a multiple of each peer's.
#[must_use]
pub fn table(rows: &[Row]) -> Table {
    let mut table = Table::new();
    let header = ["row", "unit", "who", "median", "min", "max", "ours / peer"];
    table.load_style(presets::ASCII_MARKDOWN).set_header(header);
    for row in rows {
        let ours = row.ours().map(Samples::median);
        for (column, (who, samples)) in row.columns.iter().enumerate() {
            let is_ours = column == 0;
            let (name, unit) = if is_ours { (row.name.as_str(), row.unit) } else { Default::default() };
            let ratio = ours.filter(|_| !is_ours).map(|ours| format!("{:.2}", ours / samples.median()));
            let [median, min, max] =
                [samples.median(), samples.min(), samples.max()].map(|value| rounded(value).to_string());
            table.add_row([name, unit, who, &median, &min, &max, &ratio.unwrap_or_default()]);
        }
    }
    for column in table.column_iter_mut().skip(3) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// Returns the common conditions, followed by those that are specific to a row.
#[must_use]
pub fn notes(rows: &[Row], common: &str) -> String {
    let special = rows.iter().filter_map(|row| Some(format!("\n- {}: {}", row.name, row.condition?)));
    common.to_owned() + &special.collect::<String>()
}

/// Writes the results to `bench/FILE` in cargo's target folder, in the form that all benchmarks share; returns the
/// path.
///
/// # Errors
/// Returns errors of the operating system.
pub fn write(file: &str, rows: &[Row], common: &str) -> anyhow::Result<PathBuf> {
    let entries: Vec<_> = rows.iter().filter_map(|row| result_entry(row, common)).collect();
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| repository.join("target"), PathBuf::from);
    let folder = target.join("bench");
    fs::create_dir_all(&folder)?;
    let path = folder.join(file);
    fs::write(&path, serde_json::to_string_pretty(&entries)? + "\n")?;
    Ok(path)
}

/// One row of the file.
#[derive(Debug, Serialize)]
struct ResultEntry<'a> {
    name: &'a str,
    value: f64,
    unit: &'static str,
    better: Better,
    conditions: String,
    peers: BTreeMap<&'a str, f64>,
}

fn result_entry<'a>(row: &'a Row, common: &str) -> Option<ResultEntry<'a>> {
    let peers = row.columns.iter().skip(1);
    Some(ResultEntry {
        name: &row.name,
        value: rounded(row.ours()?.median()),
        unit: row.unit,
        better: row.better,
        conditions: [Some(common), row.condition].into_iter().flatten().collect::<Vec<_>>().join("; "),
        peers: peers.map(|(who, samples)| (who.as_str(), rounded(samples.median()))).collect(),
    })
}

/// Rounds to four digits, which is finer than any two runs agree.
fn rounded(value: f64) -> f64 {
    if value == 0.0 || !value.is_finite() {
        return value;
    }
    let digits = 3 - value.abs().log10().floor() as i32;
    let scale = 10_f64.powi(digits.abs());
    if digits >= 0 { (value * scale).round() / scale } else { (value / scale).round() * scale }
}
