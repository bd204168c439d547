use crate::operation::format::{Json, NoContent};
use crate::route::{AppliedRoute, RouteSpec, RouteTest, RouteTestResult, RouteView};
use crate::topic::{RecordCount, RecordPosition};

crate::operations! {
    tag = "routes";

    /// Lists all routes with their lag and their last error.
    ListRoutes: GET "/api/routes" -> Json<Vec<RouteView>> {
        role: Viewer,
    }

    /// Creates or changes a route.
    ///
    /// The answer comes when the route is stored, and no core runs a former version. A changed route keeps its offsets.
    /// The same spec again changes nothing.
    ApplyRoute: POST "/api/routes" -> Json<AppliedRoute> {
        role: Administrator,
        body {
            /// The spec of the route. Its name decides whether an existing route is changed.
            spec: RouteSpec as Json,
        }
    }

    /// Returns a route with its lag and its last error.
    GetRoute: GET "/api/routes/{name}" -> Json<RouteView> {
        role: Viewer,
        path {
            /// The name of the route.
            name: String,
        }
    }

    /// Returns the spec of a route, with its expressions, its whole address and the paths of its secrets.
    GetRouteSpec: GET "/api/routes/{name}/spec" -> Json<RouteSpec> {
        role: Administrator,
        path {
            /// The name of the route.
            name: String,
        }
    }

    /// Lets a route send its dead letters again, and returns their number.
    RedriveRoute: POST "/api/routes/{name}/redrive" -> Json<RecordCount> {
        role: Operator,
        path {
            /// The name of the route.
            name: String,
        }
    }

    /// Gives up the dead letters of a route, and returns their number.
    ///
    /// No redrive sends them, and no check reports them. They stay in their topic until its retention deletes them.
    DiscardRouteDeadLetters: POST "/api/routes/{name}/discard" -> Json<RecordCount> {
        role: Operator,
        path {
            /// The name of the route.
            name: String,
        }
    }

    /// Makes a dead letter of a record that waits in a route, so that the later records of its key continue.
    SkipRouteRecord: POST "/api/routes/{name}/skip" -> NoContent {
        role: Operator,
        path {
            /// The name of the route.
            name: String,
        }
        optional {
            /// The topic of the record. Only a route that reads two topics of events needs it.
            topic: String,
        }
        body {
            /// The record that waits.
            record: RecordPosition as Json,
        }
    }

    /// Sets `paused` in the spec of a route, and answers when the route has stopped.
    PauseRoute: POST "/api/routes/{name}/pause" -> Json<AppliedRoute> {
        role: Administrator,
        path {
            /// The name of the route.
            name: String,
        }
    }

    /// Lets a paused route continue from its offsets.
    ResumeRoute: POST "/api/routes/{name}/resume" -> Json<AppliedRoute> {
        role: Administrator,
        path {
            /// The name of the route.
            name: String,
        }
    }

    /// Deletes a route with its offsets.
    ///
    /// The answer comes when no core runs it any longer. Its dead letters stay.
    DeleteRoute: DELETE "/api/routes/{name}" -> NoContent {
        role: Administrator,
        path {
            /// The name of the route.
            name: String,
        }
    }

    /// Returns what a route would send for some records, and sends nothing.
    TestRoute: POST "/api/route-tests" -> Json<Vec<RouteTestResult>> {
        role: Operator,
        optional {
            /// The number of recent records, at most 100, if the body has no values. Default: 10.
            last: u32,
        }
        body {
            /// The route and the values.
            test: RouteTest as Json,
        }
    }
}
