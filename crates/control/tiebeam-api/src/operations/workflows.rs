use bytes::Bytes;

use crate::operation::format::{Json, NoContent};
use crate::{
    AnswerView, AttributeFilter, BulkAction, BulkView, DefinitionView, DeployedView, DryRunView, InputAndPayload,
    MapItemView, MapRunView, SignalView, StartedView, WaitView, WorkflowEvent, WorkflowView,
};

crate::operations! {
    tag = "workflows";

    /// Lists the deployed definitions.
    ListDefinitions: GET "/api/definitions" -> Json<Vec<DefinitionView>> {
        role: Viewer,
    }

    /// Returns a definition with its text.
    GetDefinition: GET "/api/definitions/{name}" -> Json<DefinitionView> {
        role: Viewer,
        path {
            /// The name of the definition.
            name: String,
        }
        optional {
            /// Its version. Default: the newest.
            version: u32,
        }
    }

    /// Deploys the next version of a definition.
    DeployDefinition: PUT "/api/definitions/{name}" -> Json<DeployedView> {
        role: Operator,
        path {
            /// The name of the definition.
            name: String,
        }
        body {
            /// Amazon States Language, in JSON or YAML.
            source: Bytes as Binary,
        }
    }

    /// Removes a definition. Running instances continue.
    RemoveDefinition: DELETE "/api/definitions/{name}" -> NoContent {
        role: Operator,
        path {
            /// The name of the definition.
            name: String,
        }
    }

    /// Returns a page of instances, the newest first.
    ListWorkflows: GET "/api/workflows" -> Json<Vec<WorkflowView>> {
        role: Viewer,
        optional {
            /// Only instances of this definition.
            definition: String,
            /// Only instances with this status.
            status: String,
            /// When the last instance of the page before was started, in milliseconds since 1970.
            before_ms: i64,
            /// The id of that instance.
            before: String,
            /// The largest number of instances, at most 1,000. Default: 100.
            limit: u32,
            /// Only instances that were started at this time or later, in milliseconds since 1970.
            since_ms: i64,
            /// Only instances that were started before this time.
            until_ms: i64,
            /// Only instances with these attributes: `customer=7,shop=north`. A backslash escapes the next character.
            attributes: AttributeFilter,
            /// Leaves out the partitions that don't answer, and names them in the header `Tiebeam-Warning`.
            partial: bool,
        }
    }

    /// Retries, cancels or resolves a page of instances.
    ChangeWorkflows: POST "/api/workflows" -> Json<BulkView> {
        role: Operator,
        required {
            /// What is done to them.
            action: BulkAction,
        }
        optional {
            /// Why they are cancelled.
            reason: String,
            /// What was done to resolve them.
            note: String,
            /// Only instances of this definition.
            definition: String,
            /// Only instances with this status.
            status: String,
            /// When the last instance of the page before was started, in milliseconds since 1970.
            before_ms: i64,
            /// The id of that instance.
            before: String,
            /// The largest number of instances.
            limit: u32,
        }
    }

    /// Returns a page of the stuck and failed instances that aren't resolved, the newest first.
    ListDeadLetters: GET "/api/dead-letters" -> Json<Vec<WorkflowView>> {
        role: Viewer,
        optional {
            /// Only instances of this definition.
            definition: String,
            /// Only instances with this status.
            status: String,
            /// When the last instance of the page before was started, in milliseconds since 1970.
            before_ms: i64,
            /// The id of that instance.
            before: String,
            /// The largest number of instances, at most 1,000. Default: 100.
            limit: u32,
            /// Only instances that were started at this time or later, in milliseconds since 1970.
            since_ms: i64,
            /// Only instances that were started before this time.
            until_ms: i64,
            /// Only instances with these attributes: `customer=7,shop=north`. A backslash escapes the next character.
            attributes: AttributeFilter,
            /// Leaves out the partitions that don't answer, and names them in the header `Tiebeam-Warning`.
            partial: bool,
        }
    }

    /// Retries, cancels or resolves a page of the stuck and failed instances that aren't resolved.
    ChangeDeadLetters: POST "/api/dead-letters" -> Json<BulkView> {
        role: Operator,
        required {
            /// What is done to them.
            action: BulkAction,
        }
        optional {
            /// Why they are cancelled.
            reason: String,
            /// What was done to resolve them.
            note: String,
            /// Only instances of this definition.
            definition: String,
            /// Only instances with this status.
            status: String,
            /// When the last instance of the page before was started, in milliseconds since 1970.
            before_ms: i64,
            /// The id of that instance.
            before: String,
            /// The largest number of instances.
            limit: u32,
        }
    }

    /// Replaces a page of the stuck and failed instances that aren't resolved. Each new id is the old one with `-r2`.
    ReplaceDeadLetters: POST "/api/dead-letters/replace" -> Json<BulkView> {
        role: Operator,
        optional {
            /// Gives the new instances new idempotency keys, so that all effects happen again.
            new_keys: bool,
            /// Only instances of this definition.
            definition: String,
            /// Only instances with this status.
            status: String,
            /// When the last instance of the page before was started, in milliseconds since 1970.
            before_ms: i64,
            /// The id of that instance.
            before: String,
            /// The largest number of instances.
            limit: u32,
        }
    }

    /// Returns an instance.
    GetWorkflow: GET "/api/workflows/{id}" -> Json<WorkflowView> {
        role: Viewer,
        path {
            /// The id of the instance.
            id: String,
        }
        optional {
            /// How long to wait for its end, in milliseconds; at most 60,000.
            wait_ms: u64,
        }
    }

    /// Starts an instance of a `definition` or of `code`, unless there is one with this id.
    ///
    /// The status is 409 if an instance of another workflow has the id. The answer has no result; GET returns it.
    StartWorkflow: PUT "/api/workflows/{id}" -> Json<StartedView> {
        role: Operator,
        audit: Remote,
        path {
            /// The id of the instance.
            id: String,
        }
        optional {
            /// The name of a deployed definition.
            definition: String,
            /// The version of the definition. Default: the newest.
            version: u32,
            /// The name of a workflow in code.
            code: String,
            /// How long to wait for its end, in milliseconds; at most 60,000.
            wait_ms: u64,
        }
        body {
            /// Its input; JSON for a deployed definition.
            input: Bytes as Binary,
        }
    }

    /// Returns a page of the events of an instance.
    GetWorkflowHistory: GET "/api/workflows/{id}/history" -> Json<Vec<WorkflowEvent>> {
        role: Viewer,
        path {
            /// The id of the instance.
            id: String,
        }
        optional {
            /// The number of the event after which the page begins.
            after: usize,
            /// The largest number of events. Default: 100.
            limit: usize,
        }
    }

    /// Returns the runs of an instance's distributed maps, with the number of items of each status.
    ListMapRuns: GET "/api/workflows/{id}/map-runs" -> Json<Vec<MapRunView>> {
        role: Viewer,
        path {
            /// The id of the instance.
            id: String,
        }
    }

    /// Returns a page of the items of an instance's distributed maps, with their results and errors.
    ListMapItems: GET "/api/workflows/{id}/map-items" -> Json<Vec<MapItemView>> {
        role: Viewer,
        path {
            /// The id of the instance.
            id: String,
        }
        optional {
            /// Only the items of the map run with this number.
            run: usize,
            /// Only items with this status: `pending`, `running`, `succeeded`, `failed` or `aborted`.
            status: String,
            /// The number of the item after which the page begins.
            after: usize,
            /// The largest number of items. Default: 100. A page also ends at 4 MiB, so only an empty one is the last.
            limit: usize,
        }
    }

    /// Lists the signals, workers and callbacks for which an instance waits. This reads its whole history.
    ListWorkflowWaits: GET "/api/workflows/{id}/waits" -> Json<Vec<WaitView>> {
        role: Viewer,
        path {
            /// The id of the instance.
            id: String,
        }
    }

    /// Returns an answer that the code of an instance has set.
    GetWorkflowAnswer: GET "/api/workflows/{id}/answers/{name}" -> Json<AnswerView> {
        role: Viewer,
        path {
            /// The id of the instance.
            id: String,
            /// The name of the answer.
            name: String,
        }
    }

    /// Returns what would have followed if a task had ended differently.
    DryRunWorkflow: GET "/api/workflows/{id}/dry-run" -> Json<DryRunView> {
        role: Viewer,
        path {
            /// The id of the instance.
            id: String,
        }
        required {
            /// The number of an event of the task.
            event: u64,
        }
        optional {
            /// The result of the task, in JSON.
            result: String,
            /// The name of the error with which the task fails instead.
            error: String,
            /// The cause of that error.
            cause: String,
        }
    }

    /// Starts the newest definition in place of a stuck, failed or cancelled instance, and resolves that one.
    ///
    /// Tasks that repeat a request of the old instance keep its idempotency key. A repeated call changes nothing.
    ReplaceWorkflow: POST "/api/workflows/{id}/replace" -> Json<StartedView> {
        role: Operator,
        path {
            /// The id of the old instance.
            id: String,
        }
        optional {
            /// The id of the new instance. Default: the old one with `-r2`, then `-r3` and so on.
            to: String,
            /// Gives the new instance new idempotency keys, so that all effects happen again.
            new_keys: bool,
        }
        body {
            /// Another input. If it is empty, the input stays.
            input: Bytes as Binary,
        }
    }

    /// Starts an instance that continues from an event of another one.
    ForkWorkflow: POST "/api/workflows/{id}/fork" -> Json<StartedView> {
        role: Operator,
        path {
            /// The id of the instance.
            id: String,
        }
        required {
            /// The id of the new instance.
            to: String,
        }
        optional {
            /// The number of the first event to run again. Default: 1.
            event: u64,
        }
        body {
            /// Another input, only for event 1. If it is empty, the input stays.
            input: Bytes as Binary,
        }
    }

    /// Lists the signals that an instance hasn't read, the oldest first.
    ListWorkflowSignals: GET "/api/workflows/{id}/signals" -> Json<Vec<SignalView>> {
        role: Viewer,
        path {
            /// The id of the instance.
            id: String,
        }
    }

    /// Sends a signal to an instance.
    ///
    /// Signals of one name with the same header `Idempotency-Key` count once, for as long as the instance is kept. One
    /// with that key and another payload gets the status 422.
    SignalWorkflow: POST "/api/workflows/{id}/signals/{name}" -> NoContent {
        role: Operator,
        audit: Remote,
        path {
            /// The id of the instance.
            id: String,
            /// The name by which the instance waits.
            name: String,
        }
        optional {
            /// The same as the header `Idempotency-Key`.
            idempotency_key: String,
        }
        body {
            /// What comes with the signal.
            payload: Bytes as Binary,
        }
    }

    /// Sends a signal to an instance of a `definition` or of `code`, and starts that instance if there is none.
    ///
    /// Both happen in one commit. Signals of one name with the same header `Idempotency-Key` count once.
    SignalWithStartWorkflow: POST "/api/workflows/{id}/signal-with-start/{name}" -> Json<StartedView> {
        role: Operator,
        audit: Remote,
        path {
            /// The id of the instance.
            id: String,
            /// The name by which the instance waits.
            name: String,
        }
        optional {
            /// The name of a deployed definition.
            definition: String,
            /// The name of a workflow in code.
            code: String,
            /// The same as the header `Idempotency-Key`.
            idempotency_key: String,
        }
        body {
            /// The input of the instance, and the payload of the signal.
            values: InputAndPayload as Json,
        }
    }

    /// Gives up the compensation that an instance keeps trying or is stuck at, so that its other compensations run.
    SkipCompensation: POST "/api/workflows/{id}/compensations/{step}/skip" -> NoContent {
        role: Operator,
        path {
            /// The id of the instance.
            id: String,
            /// The step or state whose compensation is skipped, as the history names it.
            step: String,
        }
        optional {
            /// Why, for those who read its history.
            note: String,
        }
    }

    /// Ends an instance, after its compensations.
    CancelWorkflow: POST "/api/workflows/{id}/cancel" -> NoContent {
        role: Operator,
        path {
            /// The id of the instance.
            id: String,
        }
        optional {
            /// Why, for those who read its history.
            reason: String,
        }
    }

    /// Continues a stuck instance, or a failed one from before its failure.
    RetryWorkflow: POST "/api/workflows/{id}/retry" -> NoContent {
        role: Operator,
        path {
            /// The id of the instance.
            id: String,
        }
    }

    /// Marks a stuck or failed instance as resolved.
    ResolveWorkflow: POST "/api/workflows/{id}/resolve" -> NoContent {
        role: Operator,
        path {
            /// The id of the instance.
            id: String,
        }
        optional {
            /// What was done.
            note: String,
        }
    }
}
