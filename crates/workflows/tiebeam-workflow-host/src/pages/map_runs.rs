//! The runs of an instance's distributed maps, and their failed items.

use maud::{Html, html};
use tiebeam_dashboard::elements::{Tone, excerpt, state};
use tiebeam_states::execution::{MapRunReport, RunStatus};

/// The maximum number of rows of each table.
const ROWS_MAX: usize = 100;

pub(super) fn render(runs: &[MapRunReport]) -> Html {
    let tone = |status| match status {
        RunStatus::Running => Tone::Busy,
        RunStatus::Succeeded => Tone::Good,
        RunStatus::Failed => Tone::Bad,
        _ => Tone::Neutral,
    };
    let all = (1_usize..).zip(runs).flat_map(|(number, run)| run.iterations.iter().map(move |item| (number, item)));
    let failed: Vec<_> = all.filter(|(_, item)| item.state.status == RunStatus::Failed).collect();

    html! {
        @if !runs.is_empty() {
            h2 { "Map runs" }
            div.scroll { table {
                thead { tr { th.n { "Run" } th { "State" } th { "Status" }
                    @for name in ["Pending", "Running", "Succeeded", "Failed", "Aborted"] { th.n { (name) } } } }
                tbody { @for (number, run) in (1..=ROWS_MAX).zip(runs) { tr data-key={ "m" (number) } {
                    td.n { (number) }
                    td.name { (&*run.state_name) }
                    td { (state(tone(run.state.status), run.state.status.as_str())) }
                    @for count in run.counts() { td.n { (count) } }
                } } }
            } }
            (more(runs.len(), "map-runs ID"))
        }
        @if !failed.is_empty() {
            h2 { "Failed items" }
            div.scroll { table {
                thead { tr { th.n { "Run" } th.n { "Index" } th { "Item" } th { "Error" } th { "Cause" } } }
                tbody { @for (run, item) in failed.iter().take(ROWS_MAX) { tr data-key={ "i" (run) "-" (item.index) } {
                    @let (error, cause) = item.failure();
                    td.n { (run) }
                    td.n { (item.index) }
                    td.mono { (excerpt(&item.item.to_string())) }
                    td { (excerpt(error.unwrap_or_default())) }
                    td { (excerpt(cause.unwrap_or_default())) }
                } } }
            } }
            (more(failed.len(), "map-items ID --status failed"))
        }
    }
}

fn more(rows: usize, command: &str) -> Html {
    html! { @if rows > ROWS_MAX { p.soft { "All " (rows) " are printed by " code { "tiebeam workflow " (command) } } } }
}
