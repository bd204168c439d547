use crate::TaskList;
use crate::operation::format::{Json, NoContent};

crate::operations! {
    tag = "tasks";

    /// Lists the background tasks of all nodes.
    ListTasks: GET "/api/tasks" -> Json<TaskList> {
        role: Viewer,
        optional {
            /// The name or id of a node. Default: all nodes.
            node: String,
            /// The name of the tasks. Default: all names.
            name: String,
        }
    }

    /// Cancels a background task of any node, and answers when it has ended. The status is 409 if the task still
    /// computes after 2 s.
    CancelTask: DELETE "/api/tasks/{pid}" -> NoContent {
        role: Operator,
        path {
            /// The pid of the task.
            pid: String,
        }
    }
}
