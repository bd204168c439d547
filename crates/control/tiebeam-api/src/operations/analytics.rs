use crate::operation::format::{Export, Json};
use crate::{ExportFormat, ExportedWorkflow, WorkflowSummary, WorkflowTrends};

crate::operations! {
    tag = "analytics";

    /// Returns the totals, the success rate and the durations of workflows.
    ///
    /// Each address may send 60 requests a minute to `/api/analytics`.
    GetWorkflowSummary: GET "/api/analytics/summary" -> Json<WorkflowSummary> {
        role: Viewer,
    }

    /// Returns the numbers of workflow instances for each of the last 24 hours, and for each of the last 30 days.
    ///
    /// Each address may send 60 requests a minute to `/api/analytics`.
    GetWorkflowTrends: GET "/api/analytics/trends" -> Json<WorkflowTrends> {
        role: Viewer,
    }

    /// Returns up to 100,000 instances as a file, the newest first.
    ///
    /// Each address may send 60 requests a minute to `/api/analytics`.
    ExportWorkflows: GET "/api/analytics/export" -> Export<ExportedWorkflow> {
        role: Viewer,
        optional {
            /// The format of the file. Default: JSON.
            format: ExportFormat,
            /// Only instances of this definition.
            definition: String,
            /// When the last instance of the export before was started, in milliseconds since 1970.
            before_ms: i64,
            /// The id of that instance.
            before: String,
        }
    }
}
