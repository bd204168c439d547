//! Prints the runs and the items of distributed maps.

use anyhow::Result;
use clap::Args;
use tiebeam_api::MapItemView;
use tiebeam_api::operations::{ListMapItems, ListMapRuns};

use super::instance::truncate;
use crate::http::Node;
use crate::output::{self, Output, time};

/// The most items of one request. The node replays the instance for each.
const PAGE: usize = 10_000;

#[derive(Debug, Args)]
pub(super) struct ItemsArgs {
    id: String,
    /// Only the items of this run, as `tiebeam workflow map-runs` numbers them.
    #[arg(long)]
    run: Option<usize>,
    /// Only items with this status: pending, running, succeeded, failed or aborted.
    #[arg(long)]
    status: Option<String>,
}

pub(super) fn runs(node: &Node, output: Output, id: &str) -> Result<()> {
    let head = ["run", "state", "status", "started", "ended", "pending", "running", "succeeded", "failed", "aborted"];
    output::show(output, &head, &node.send(ListMapRuns::new(id))?, |map_run| {
        let [run, pending, running, succeeded, failed, aborted] =
            [map_run.run, map_run.pending, map_run.running, map_run.succeeded, map_run.failed, map_run.aborted]
                .map(|number| number.to_string());
        let started = time(map_run.started_ms);
        let ended = time(map_run.finished_ms);
        [
            run,
            map_run.state.clone(),
            map_run.status.clone(),
            started,
            ended,
            pending,
            running,
            succeeded,
            failed,
            aborted,
        ]
    })
}

pub(super) fn items(node: &Node, output: Output, args: &ItemsArgs) -> Result<()> {
    let request = ListMapItems::new(&args.id).run(args.run).status(args.status.as_deref()).limit(PAGE);
    let mut items: Vec<MapItemView> = Vec::new();
    loop {
        let page = node.send(request.clone().after(items.last().map(|last| last.number)))?;
        if page.is_empty() {
            break;
        }
        items.extend(page);
    }
    output::show(output, &["run", "index", "status", "item", "result", "error", "cause"], &items, |view| {
        let result = if view.status == "succeeded" { view.result.to_string() } else { String::new() };
        let [item, result, error, cause] =
            [&view.item.to_string(), &result, &view.error, &view.cause].map(|text| truncate(text));
        let index = view.key.as_ref().map_or_else(|| view.index.to_string(), |key| format!("{} ({key})", view.index));
        [view.run.to_string(), index, view.status.clone(), item, result, error, cause]
    })
}
