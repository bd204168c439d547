//! The admin operations on instances and definitions.

mod acls;
mod changes;
pub(crate) mod definitions;
mod instances;
mod json;
mod map_runs;
mod problems;

use futures::FutureExt as _;
use tiebeam_admin::chaos::Outcomes;
use tiebeam_admin::{Operations, Problem};
use tiebeam_workflow::Workflows;

pub(crate) fn operations(workflows: &Workflows) -> Operations {
    let operations = instances::operations(workflows)
        .merge(map_runs::operations(workflows))
        .merge(changes::operations(workflows))
        .merge(definitions::operations(workflows));
    let operations = acls::allow(operations, workflows);
    let workflows = workflows.clone();
    operations.with_chaos_outcomes(move || count_outcomes(workflows.clone()).boxed())
}

/// Counts the instances by which chaos mode shows the effect of its faults.
async fn count_outcomes(workflows: Workflows) -> Result<Outcomes, Problem> {
    let counts = workflows.counts().await;
    let counts = counts.map_err(|error| Problem::unavailable(format!("workflows can't be counted: {error}")))?;
    Ok(Outcomes::new(counts.running, counts.completed, counts.compensated + counts.failed))
}
