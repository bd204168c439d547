use std::collections::BTreeMap;

use serde_json::Value;

use crate::declared::{AppliedResource, DeclaredResource, Plan, ReferenceView, ResourceView};
use crate::operation::format::{Json, NoContent};

crate::operations! {
    tag = "resources";

    /// Returns the declared resources with their authors, in order of kind and name.
    ///
    /// The list includes the records that are damaged, or that a newer version has written.
    ListResources: GET "/api/resources" -> Json<Vec<ResourceView>> {
        role: Viewer,
        optional {
            /// Only those of this kind, such as `routes` or `alert-rules`.
            kind: String,
            /// Whether to list only the records that this node can't read. Default: false.
            unreadable: bool,
        }
    }

    /// Returns the kinds that files can declare, in the order in which they are applied.
    ListKinds: GET "/api/resource-kinds" -> Json<Vec<String>> {
        role: Viewer,
    }

    /// Returns the JSON Schema of the files of an application.
    GetFileSchema: GET "/api/resource-schema" -> Json<Value> {
        role: Viewer,
    }

    /// Returns which resource uses which.
    ListReferences: GET "/api/resource-references" -> Json<Vec<ReferenceView>> {
        role: Viewer,
        optional {
            /// Only the uses of resources of this kind.
            kind: String,
            /// Only the uses of resources with this name.
            name: String,
        }
    }

    /// Checks declared resources and compares them with the cluster, without changing it.
    PlanResources: POST "/api/resource-plans" -> Json<Plan> {
        role: Operator,
        audit: Remote,
        optional {
            /// The application that declares the resources.
            application: String,
            /// Whether the application's other resources are deleted.
            prune: bool,
            /// Whether the application becomes the owner of declared resources that exist.
            adopt: bool,
        }
        body {
            /// The declared resources, in any order.
            resources: Vec<DeclaredResource> as Json,
        }
    }

    /// Returns the specs of a kind by name. Kinds whose specs may hold credentials need the role administrator.
    ListSpecs: GET "/api/resources/{kind}" -> Json<BTreeMap<String, Value>> {
        role: Viewer,
        path {
            /// The kind, such as `topics`.
            kind: String,
        }
        optional {
            /// Only the resources that this application owns.
            application: String,
        }
    }

    /// Creates or changes one resource. It needs the role that the kind's own operations need.
    ///
    /// Repeat the request while the answer has `in_progress`. The status is 409 if the change would exceed the limit of
    /// the kind, or overwrite an unreadable record.
    ApplyResource: PUT "/api/resources/{kind}" -> Json<AppliedResource> {
        role: Operator,
        path {
            /// The kind, such as `topics`.
            kind: String,
        }
        required {
            /// The name of the resource.
            name: String,
        }
        optional {
            /// The application that owns the resource from now on, or an empty text for none.
            owner: String,
        }
        body {
            /// The spec as a file declares it.
            spec: Value as Json,
        }
    }

    /// Deletes a resource of an application, with its data. It needs the role that the kind's own operations need.
    PruneResource: DELETE "/api/resources/{kind}" -> NoContent {
        role: Operator,
        path {
            /// The kind, such as `topics`.
            kind: String,
        }
        required {
            /// The name of the resource.
            name: String,
            /// The application that must own it.
            application: String,
        }
    }
}
