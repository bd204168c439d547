use crate::binding::Bindings;
use crate::operation::format::{Json, NoContent};

crate::operations! {
    tag = "workflows";

    /// Returns the bindings, connections and substitutions of the cluster.
    ///
    /// Only administrators get the paths and queries of URLs, and the headers of connections.
    GetBindings: GET "/api/bindings" -> Json<Bindings> {
        role: Viewer,
    }

    /// Adds or changes bindings, connections and substitutions, all or none, and returns all that the cluster then has.
    ///
    /// Every attempt of a task that begins after the answer uses them, also those of running instances.
    ApplyBindings: POST "/api/bindings" -> Json<Bindings> {
        role: Administrator,
        optional {
            /// Whether all entries that the body doesn't have are removed. Default: false.
            replace: bool,
        }
        body {
            /// The bindings, connections and substitutions to add or change.
            entries: Bindings as Json,
        }
    }

    /// Removes a binding, a connection or a substitution.
    DeleteBinding: DELETE "/api/bindings/{name}" -> NoContent {
        role: Administrator,
        path {
            /// The pattern of a binding, or the name of a connection or a substitution.
            name: String,
        }
    }
}
