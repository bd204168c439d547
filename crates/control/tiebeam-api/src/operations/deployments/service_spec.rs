//! The two operations that carry a spec, as nodes serve them.
//!
//! They have the routes and the names in OpenAPI of the released ones, whose types can't hold the added tables.

use crate::deployment::{AppliedView, ServiceSpec};
use crate::operation::format::Json;

crate::operations! {
    tag = "deployments";

    /// Creates or updates a deployment.
    ///
    /// The answer comes when the change is stored. Instances start afterwards. The same spec again changes nothing.
    ApplyDeployment: POST "/api/deployments" -> Json<AppliedView> {
        role: Administrator,
        body {
            /// The spec of the deployment. Its name decides whether an existing deployment is updated.
            spec: ServiceSpec as Json,
        }
    }

    /// Returns the spec of a deployment, with its arguments and its environment, and the paths of its secrets.
    GetDeploymentSpec: GET "/api/deployments/{name}/spec" -> Json<ServiceSpec> {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
        }
        optional {
            /// The version. Default: the one that its instances are to run.
            version: u64,
        }
    }
}
