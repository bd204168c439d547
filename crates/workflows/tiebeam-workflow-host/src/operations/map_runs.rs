//! The runs and the items of distributed maps, which the history of an instance leaves out.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::operations::{ListMapItems, ListMapRuns};
use tiebeam_api::{MapItemView, MapRunView};
use tiebeam_states::execution::{IterationReport, MapRunReport, RunStatus};
use tiebeam_states::value::Value;
use tiebeam_workflow::Workflows;

use super::instances::PAGE;
use super::json::view_value;
use super::problems::{history_problem, unknown_status};

/// The size of items and results at which a page ends, in bytes.
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// An item of a map with its position.
struct NumberedItem<'a> {
    /// Among the items of all runs, from 1. The next page continues after it.
    number: usize,
    /// The number of its run, from 1.
    run: usize,
    item: &'a IterationReport,
}

pub(super) fn operations(workflows: &Workflows) -> Operations {
    Operations::default().with_state(workflows, runs).with_state(workflows, items)
}

async fn runs(workflows: Workflows, _: Call, request: ListMapRuns) -> Result<Vec<MapRunView>, Problem> {
    let runs = workflows.execution_report(&request.id).await.map_err(history_problem)?.map_runs;
    Ok((1..).zip(&runs).map(|(number, run)| run_view(number, run)).collect())
}

async fn items(workflows: Workflows, _: Call, request: ListMapItems) -> Result<Vec<MapItemView>, Problem> {
    let ListMapItems { id, run, status, after, limit, .. } = request;
    if let Some(unknown) = status.as_deref().filter(|status| !RunStatus::NAMES.contains(status)) {
        return Err(unknown_status(unknown, &RunStatus::NAMES));
    }

    let runs = workflows.execution_report(&id).await.map_err(history_problem)?.map_runs;
    if let Some(run) = run.filter(|run| !(1..=runs.len()).contains(run)) {
        return Err(Problem::not_found(format!("workflow {id:?} has no map run {run}; it has {}", runs.len())));
    }

    let is_selected = |numbered: &NumberedItem<'_>| {
        let is_of_run = run.is_none_or(|run| run == numbered.run);
        is_of_run && status.as_deref().is_none_or(|status| status == numbered.item.state.status.as_str())
    };
    let selected =
        number_items(&runs).into_iter().skip_while(|item| item.number <= after.unwrap_or(0)).filter(is_selected);

    let mut page = Vec::new();
    let mut bytes = 0;
    for numbered in selected.take(limit.unwrap_or(PAGE as usize)) {
        page.push(item_view(&numbered));
        bytes += numbered.item.item.encoded_len() + numbered.item.output().map_or(0, Value::encoded_len);
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(page)
}

fn number_items(runs: &[MapRunReport]) -> Vec<NumberedItem<'_>> {
    let mut items = Vec::new();
    let mut first = 1;
    for (run, report) in (1..).zip(runs) {
        items.extend(report.iterations.iter().map(|item| NumberedItem { number: first + item.index, run, item }));
        first += report.iteration_count();
    }
    items
}

fn run_view(number: usize, run: &MapRunReport) -> MapRunView {
    let mut view = MapRunView::default();
    view.run = number;
    view.state = run.state_name.to_string();
    view.status = run.state.status.as_str().to_owned();
    view.started_ms = run.state.started_ms;
    view.finished_ms = run.state.stopped_ms.unwrap_or(0);
    [view.pending, view.running, view.succeeded, view.failed, view.aborted] = run.counts();
    view
}

fn item_view(numbered: &NumberedItem<'_>) -> MapItemView {
    let item = numbered.item;
    let mut view = MapItemView::default();
    view.number = numbered.number;
    view.run = numbered.run;
    view.index = item.index;
    item.state.status.as_str().clone_into(&mut view.status);
    view.key = item.key.as_deref().map(str::to_owned);
    view.item = view_value(&item.item);
    view.result = item.output().map(view_value).unwrap_or_default();
    let (error, cause) = item.failure();
    view.error = error.unwrap_or_default().to_owned();
    view.cause = cause.unwrap_or_default().to_owned();
    view
}
