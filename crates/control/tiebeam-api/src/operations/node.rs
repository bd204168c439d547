use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::operation::format::{Json, Probe, PrometheusText};
use crate::{AuditEntry, Health, PipelineView};

crate::operations! {
    tag = "node";

    /// Returns whether the node is ready for requests, with the reasons why it isn't. The status is 503 if it isn't.
    GetHealth: GET "/api/health" -> Probe<Health> {
        role: AnySite,
    }

    /// Returns whether the node can become ready without a restart. The status is 503 if only a restart can help.
    GetLiveness: GET "/api/live" -> Probe<Health> {
        role: AnySite,
    }

    /// Returns the node's metrics in the text format of Prometheus.
    GetMetrics: GET "/metrics" -> PrometheusText {
        role: Public,
    }

    /// Returns the description of this API in OpenAPI 3.1. It also lists the methods of durable actors that have a URL.
    GetOpenapi: GET "/api/openapi.json" -> Json<Value> {
        role: Viewer,
    }

    /// Returns the report of an application on this node.
    GetApplication: GET "/api/apps/{name}" -> Json<Value> {
        role: Public,
        path {
            /// The name of the application.
            name: String,
        }
    }

    /// Lists the pipelines of this node with their stages.
    ListPipelines: GET "/api/pipelines" -> Json<Vec<PipelineView>> {
        role: Viewer,
    }

    /// Lists the newest changes and refusals of this node, and who caused them.
    ListAuditEntries: GET "/api/audit" -> Json<Vec<AuditEntry>> {
        role: Viewer,
    }

    /// Returns the name and the role of the caller, which shows whether a token works.
    GetCaller: GET "/api/whoami" -> Json<CallerView> {
        role: Viewer,
    }
}

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallerView {
    /// The name under which the audit log has it: that of its token or its certificate, or `this machine`.
    pub name: String,
    /// `viewer`, `operator` or `administrator`.
    pub role: String,
}
