//! Records the failures of a node's pipelines as events of the cluster.

use serde_json::json;
use tiebeam_pipeline::FailureObserver;
use tiebeam_subsystem::{Context, Occurrence};

/// A stage has given up a pipeline event. The event is lost unless its source or `on_failed` keeps it.
///
/// Gathered data: `stages` as `PIPELINE/STAGE`, and the last `error`.
const STAGE_GAVE_UP_EVENT: &str = "cluster.stage-gave-up";

/// Longer errors are cut off.
const ERROR_BYTES_MAX: usize = 1_000;

/// Counts what the stages on this node give up, for as long as the result lives.
pub(crate) fn record_failures(context: &Context) -> FailureObserver {
    let aggregator = context.aggregator.clone();
    FailureObserver::new(&context.system, move |stage, error| {
        let error = &error[..error.floor_char_boundary(ERROR_BYTES_MAX)];
        let occurrence = Occurrence::new(STAGE_GAVE_UP_EVENT, "stages", stage).in_series(stage);
        aggregator.add(occurrence, json!({ "error": error }));
    })
}
