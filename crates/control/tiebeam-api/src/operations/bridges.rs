use crate::RecordCount;
use crate::bridge::{AppliedBridge, BridgeSpec, BridgeView};
use crate::operation::format::{Json, NoContent};

crate::operations! {
    tag = "bridges";

    /// Lists all bridges with their lag and their last error.
    ListBridges: GET "/api/bridges" -> Json<Vec<BridgeView>> {
        role: Viewer,
    }

    /// Creates or changes a bridge.
    ///
    /// The answer comes when the bridge is stored, and no node runs a former version. It doesn't wait for the other
    /// system. A changed bridge keeps its position. The same spec again changes nothing.
    ApplyBridge: POST "/api/bridges" -> Json<AppliedBridge> {
        role: Administrator,
        body {
            /// The spec of the bridge. Its name decides whether an existing bridge is changed.
            spec: BridgeSpec as Json,
        }
    }

    /// Returns a bridge with its lag and its last error.
    GetBridge: GET "/api/bridges/{name}" -> Json<BridgeView> {
        role: Viewer,
        path {
            /// The name of the bridge.
            name: String,
        }
    }

    /// Returns the spec of a bridge, with the paths of its secrets.
    GetBridgeSpec: GET "/api/bridges/{name}/spec" -> Json<BridgeSpec> {
        role: Administrator,
        path {
            /// The name of the bridge.
            name: String,
        }
    }

    /// Pauses a bridge. The answer comes when no node runs it any longer.
    PauseBridge: POST "/api/bridges/{name}/pause" -> NoContent {
        role: Operator,
        path {
            /// The name of the bridge.
            name: String,
        }
    }

    /// Lets a paused bridge continue where it has stopped.
    ResumeBridge: POST "/api/bridges/{name}/resume" -> NoContent {
        role: Operator,
        path {
            /// The name of the bridge.
            name: String,
        }
    }

    /// Lets a bridge send its dead letters again, and returns their number.
    RedriveBridge: POST "/api/bridges/{name}/redrive" -> Json<RecordCount> {
        role: Operator,
        path {
            /// The name of the bridge.
            name: String,
        }
    }

    /// Gives up the dead letters of a bridge, and returns their number.
    ///
    /// No redrive sends them, and no check reports them. They stay in their topic until its retention deletes them.
    DiscardBridgeDeadLetters: POST "/api/bridges/{name}/discard" -> Json<RecordCount> {
        role: Operator,
        path {
            /// The name of the bridge.
            name: String,
        }
    }

    /// Deletes a bridge with its position.
    ///
    /// The answer comes when no node runs it any longer. Its dead letters stay.
    DeleteBridge: DELETE "/api/bridges/{name}" -> NoContent {
        role: Administrator,
        path {
            /// The name of the bridge.
            name: String,
        }
    }
}
