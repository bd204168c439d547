use crate::operation::format::Json;
use crate::{ClusterHealth, StopCheck};

crate::operations! {
    tag = "cluster";

    /// Returns the cluster's problems, the state of each replica, and the size of each topic.
    GetClusterHealth: GET "/api/cluster/health" -> Json<ClusterHealth> {
        role: Public,
    }

    /// Returns whether a node can be stopped now, and the groups that would be offline without it.
    CanStopNode: GET "/api/cluster/can-stop/{node}" -> Json<StopCheck> {
        role: Viewer,
        path {
            /// The id or the name of the node.
            node: String,
        }
    }
}
