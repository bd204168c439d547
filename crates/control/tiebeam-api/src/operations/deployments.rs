mod service_spec;

use bytes::Bytes;

pub use self::service_spec::{ApplyDeployment as ApplyServiceSpec, GetDeploymentSpec as GetServiceSpec};
use crate::deployment::{
    AppliedView, CommandRunView, CommandSpec, DeploymentDetails, DeploymentSpec, DeploymentView, HostView, LogPage,
    ModuleView,
};
use crate::operation::format::{Json, NoContent};

crate::operations! {
    tag = "deployments";

    /// Lists all deployments with their state.
    ListDeployments: GET "/api/deployments" -> Json<Vec<DeploymentView>> {
        role: Viewer,
    }

    /// Creates or updates a deployment.
    ///
    /// The answer comes when the change is stored. Instances start afterwards. The same spec again changes nothing.
    /// [`ApplyServiceSpec`] also takes tables such as `expose`.
    ApplyDeployment: POST "/api/deployments" -> Json<AppliedView> {
        role: Administrator,
        body {
            /// The spec of the deployment. Its name decides whether an existing deployment is updated.
            spec: DeploymentSpec as Json,
        }
    }

    /// Stores a WebAssembly module for a deployment, which need not exist yet.
    ///
    /// Nothing runs until a spec names the module. Applying a spec deletes the modules that no version names.
    StoreModule: POST "/api/deployments/{name}/modules" -> Json<ModuleView> {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
        }
        body {
            /// The module in the binary format.
            module: Bytes as Binary,
        }
    }

    /// Returns a deployment with its instances and versions, and why instances aren't placed.
    GetDeployment: GET "/api/deployments/{name}" -> Json<DeploymentDetails> {
        role: Viewer,
        path {
            /// The name of the deployment.
            name: String,
        }
    }

    /// Returns the spec of a deployment, with its arguments and its environment, and the paths of its secrets.
    ///
    /// Only [`GetServiceSpec`] can read a spec with tables such as `expose`.
    GetDeploymentSpec: GET "/api/deployments/{name}/spec" -> Json<DeploymentSpec> {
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

    /// Sets the number of instances of a deployment.
    ScaleDeployment: PUT "/api/deployments/{name}/count" -> Json<AppliedView> {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
        }
        required {
            /// The number of instances.
            count: u32,
        }
    }

    /// Returns a deployment to an earlier version.
    RollBackDeployment: POST "/api/deployments/{name}/roll-back" -> Json<AppliedView> {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
        }
        optional {
            /// The version. Default: the last one before that was healthy.
            version: u64,
        }
    }

    /// Replaces the instances of a deployment as an update does, under a new version with the same spec.
    ///
    /// The new instances read their secrets anew.
    RestartDeployment: POST "/api/deployments/{name}/restart" -> Json<AppliedView> {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
        }
    }

    /// Lets the instances whose data is on a node start elsewhere, without that data.
    ///
    /// They stop first. Their volumes and data directories remain on the node.
    ReleaseInstances: POST "/api/deployments/{name}/release" -> Json<AppliedView> {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
        }
        required {
            /// The id of the node.
            node: u64,
        }
        optional {
            /// The number of the only instance that is released.
            instance: u32,
            /// The id of the node to which the caller has copied the data. The instances start only there.
            target: u64,
        }
    }

    /// Deletes a deployment.
    ///
    /// The answer comes when the request is stored. Its instances stop afterwards.
    DeleteDeployment: DELETE "/api/deployments/{name}" -> NoContent {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
        }
        optional {
            /// Whether the cluster forgets which nodes have its data, even if it was deleted before. The data remains.
            forget_data: bool,
        }
    }

    /// Returns the last lines that the instances of a deployment have written.
    GetDeploymentLogs: GET "/api/deployments/{name}/logs" -> Json<LogPage> {
        role: Operator,
        path {
            /// The name of the deployment.
            name: String,
        }
        optional {
            /// The number of the only instance whose lines are returned.
            instance: u32,
            /// The only version whose lines are returned.
            version: u64,
            /// The id of the only run of a command whose lines are returned.
            run: String,
            /// The field `next` of the page before.
            after: String,
            /// The largest number of lines, at most 1,000. Default: 100.
            limit: u32,
        }
    }

    /// Runs a command once, with the files, variables, secrets and user of a deployment.
    ///
    /// The answer comes when the run is stored. A node starts it afterwards, at most once. Needs cluster version 5.
    StartCommandRun: POST "/api/deployments/{name}/runs" -> Json<CommandRunView> {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
        }
        optional {
            /// The id of the run. If the deployment has a run with this id, that is returned. Default: a new one.
            id: String,
        }
        body {
            /// The command and its timeout.
            command: CommandSpec as Json,
        }
    }

    /// Returns the state of an unfinished or a recent run of a command.
    GetCommandRun: GET "/api/deployments/{name}/runs/{id}" -> Json<CommandRunView> {
        role: Viewer,
        path {
            /// The name of the deployment.
            name: String,
            /// The id of the run.
            id: String,
        }
    }

    /// Cancels a run of a command, unless it has ended.
    ///
    /// The answer comes when the request is stored. The command is then stopped as an instance is.
    CancelCommandRun: POST "/api/deployments/{name}/runs/{id}/cancel" -> Json<CommandRunView> {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
            /// The id of the run.
            id: String,
        }
    }

    /// Lists the nodes that can run instances of deployments.
    ListHosts: GET "/api/hosts" -> Json<Vec<HostView>> {
        role: Viewer,
    }

    /// Moves all instances of deployments off a node, which gets no new ones.
    ///
    /// Instances whose data is on the node stay until they are released.
    DrainHost: PUT "/api/hosts/{node}/drain" -> NoContent {
        role: Administrator,
        path {
            /// The id of the node.
            node: u64,
        }
    }

    /// Lets a drained node run instances again.
    CancelHostDrain: DELETE "/api/hosts/{node}/drain" -> NoContent {
        role: Administrator,
        path {
            /// The id of the node.
            node: u64,
        }
    }
}
