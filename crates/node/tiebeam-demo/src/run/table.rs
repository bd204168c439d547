use std::time::Duration;

use comfy_table::{CellAlignment, LineStyle, Table, presets};

use super::chaos::Move;
use super::expected::Expected;
use super::gaps::Gap;
use crate::app::{CarrierTotals, Report};

/// Prints the results beside the expected ones. Returns whether all are equal.
#[expect(clippy::print_stdout, reason = "the table is the demo's answer")]
pub(crate) fn print(
    report: &Report,
    expected: &Expected,
    gaps: &[Gap],
    moves: &[Move],
    took: Duration,
    seed: u64,
) -> bool {
    let rows = comparisons(report, expected);
    let mut table = new_table(&["figure", "found", "plain reading", ""]);
    for row in &rows {
        table.add_row([
            row.name.clone(),
            row.found.to_string(),
            row.expected.to_string(),
            mark(row.exact()).to_owned(),
        ]);
    }
    println!("{table}\n");

    let (carriers, carriers_exact) = carriers(report, expected);
    println!("{carriers}\n");

    let mut table = new_table(&["how it went", ""]);
    table.add_row(["time".to_owned(), format!("{:.1} s", took.as_secs_f64())]);
    table.add_row(["chaos seed".to_owned(), seed.to_string()]);
    for Gap { kill, whole, part } in gaps {
        let seconds = |gap: &Duration| format!("{:.1} s", gap.as_secs_f64());
        table.add_row([format!("{kill}: longest gap"), seconds(whole)]);
        table.add_row(["  of one partition that had work".to_owned(), seconds(part)]);
    }
    for Move { what, took } in moves {
        table.add_row([what.clone(), format!("{:.1} s", took.as_secs_f64())]);
    }
    table.add_row(["requests of the publisher's node tried again".to_owned(), report.requests_again.to_string()]);
    table.add_row(["batches suppressed as duplicates".to_owned(), report.batches_repeated.to_string()]);
    table.add_row(["workflow starts suppressed as duplicates".to_owned(), report.workflows.duplicates.to_string()]);
    table.add_row(["inventory calls suppressed as duplicates".to_owned(), report.calls_repeated.to_string()]);
    println!("{table}\n");

    let exact = carriers_exact && rows.iter().all(Comparison::exact);
    println!("{}", if exact { "exact: every result is equal" } else { "NOT EXACT: see the rows marked with !" });
    exact
}

struct Comparison {
    name: String,
    found: i64,
    expected: i64,
}

impl Comparison {
    const fn exact(&self) -> bool {
        self.found == self.expected
    }
}

fn comparisons(report: &Report, expected: &Expected) -> Vec<Comparison> {
    let reference = &expected.reference;
    let ended = report.workflows.completed + report.workflows.compensated;
    let completed = expected.workflows - expected.compensated;
    let counts = [
        ("rows", report.totals.rows(), reference.rows),
        ("cancelled flights", report.totals.cancelled(), reference.cancelled),
        ("workflows started", report.workflows.started, expected.workflows),
        ("workflows completed + compensated", ended, expected.workflows),
        ("workflows completed", report.workflows.completed, completed),
        ("workflows compensated", report.workflows.compensated, expected.compensated),
        ("steps tried again", report.workflows.retries, expected.retries),
        ("seats held, as the inventory counts", report.seats_held, completed),
        ("seats ever reserved", report.seats_reserved, expected.workflows),
        ("broken rows", report.dead.values().sum(), reference.bad_rows()),
    ];

    let signed = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    let mut comparisons: Vec<Comparison> = counts
        .into_iter()
        .map(|(name, found, expected)| Comparison {
            name: name.to_owned(),
            found: signed(found),
            expected: signed(expected),
        })
        .collect();

    let delay = Comparison {
        name: "sum of dep_delay, minutes".to_owned(),
        found: report.totals.delay_sum(),
        expected: reference.delay_sum(),
    };
    comparisons.insert(2, delay);

    let reasons: std::collections::BTreeSet<&str> =
        reference.bad.keys().copied().chain(report.dead.keys().map(String::as_str)).collect();
    comparisons.extend(reasons.into_iter().map(|reason| Comparison {
        name: format!("  {reason}"),
        found: signed(report.dead.get(reason).copied().unwrap_or(0)),
        expected: signed(reference.bad.get(reason).copied().unwrap_or(0)),
    }));
    comparisons
}

fn carriers(report: &Report, expected: &Expected) -> (Table, bool) {
    let heads = ["carrier", "rows", "plainly", "cancelled", "plainly", "dep_delay, min", "plainly", ""];
    let mut table = new_table(&heads);
    let mut all = true;

    let names: std::collections::BTreeSet<&String> =
        expected.reference.carriers.keys().chain(report.totals.carriers.keys()).collect();
    for name in names {
        let found = report.totals.carriers.get(name).copied().unwrap_or_default();
        let reference = expected.reference.carriers.get(name).copied().unwrap_or_default();
        let reference =
            CarrierTotals { rows: reference.rows, cancelled: reference.cancelled, delay_sum: reference.delay_sum };
        all &= found == reference;

        let cells = [
            name.clone(),
            found.rows.to_string(),
            reference.rows.to_string(),
            found.cancelled.to_string(),
            reference.cancelled.to_string(),
            found.delay_sum.to_string(),
            reference.delay_sum.to_string(),
            mark(found == reference).to_owned(),
        ];
        table.add_row(cells);
    }
    (table, all)
}

fn new_table(heads: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY.row_separator(LineStyle::none())).set_header(heads.to_vec());
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

const fn mark(exact: bool) -> &'static str {
    if exact { "=" } else { "!" }
}
