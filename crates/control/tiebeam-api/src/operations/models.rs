use bytes::Bytes;
use serde_json::Value;

use crate::model::{ModelJob, ModelList, ModelProgress, ModelSpec};
use crate::operation::format::{Json, NoContent};

crate::operations! {
    tag = "models";

    /// Lists all models with their replicas, and the budgets of the nodes.
    ListModels: GET "/api/models" -> Json<ModelList> {
        role: Viewer,
    }

    /// Adds a model or changes it.
    ///
    /// The spec is stored only after a node has loaded it, so a version that doesn't load changes nothing. If that takes
    /// longer than a few seconds, the answer isn't `done`, and the caller repeats the request.
    AddModel: POST "/api/models" -> Json<ModelProgress> {
        role: Administrator,
        body {
            /// The spec of the model. Its name decides whether an existing model is changed.
            spec: ModelSpec as Json,
        }
    }

    /// Returns the spec of a model.
    GetModelSpec: GET "/api/models/{name}/spec" -> Json<ModelSpec> {
        role: Administrator,
        path {
            /// The name of the model.
            name: String,
        }
    }

    /// Loads a model before a request needs it. The caller repeats this until the answer is `done`.
    LoadModel: POST "/api/models/{name}/load" -> Json<ModelProgress> {
        role: Operator,
        path {
            /// The name of the model.
            name: String,
        }
    }

    /// Unloads a model after its requests. The next request loads it again.
    UnloadModel: POST "/api/models/{name}/unload" -> NoContent {
        role: Operator,
        path {
            /// The name of the model.
            name: String,
        }
    }

    /// Removes a model, and unloads it after its requests. Its pending jobs fail.
    RemoveModel: DELETE "/api/models/{name}" -> NoContent {
        role: Administrator,
        path {
            /// The name of the model.
            name: String,
        }
    }

    /// Calls a model on the fast path, and returns its answer in OpenAI's format.
    ///
    /// The status is 429 if the model can't answer in time.
    CallModel: POST "/api/models/{name}/call" -> Json<Value> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the model.
            name: String,
        }
        optional {
            /// The deadline in milliseconds; at most 3,600,000. Default: the model's `timeout`.
            timeout_ms: u64,
        }
        body {
            /// A request in OpenAI's format, or a text.
            request: Bytes as Binary,
        }
    }

    /// Stores a request as a job, which runs when the fast path leaves room.
    SubmitModelJob: POST "/api/models/{name}/jobs" -> Json<ModelJob> {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the model.
            name: String,
        }
        body {
            /// A request in OpenAI's format, or a text.
            request: Bytes as Binary,
        }
    }

    /// Returns a job, with its result if it has one.
    GetModelJob: GET "/api/model-jobs/{id}" -> Json<ModelJob> {
        role: Viewer,
        path {
            /// The id of the job.
            id: String,
        }
        optional {
            /// How long to wait for the result, in milliseconds; at most 30,000. Default: 0.
            wait_ms: u64,
        }
    }
}
