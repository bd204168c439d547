//! Deployments: the file that describes one, and the views of what the cluster makes of it.
//!
//! A [`ServiceSpec`] has optional fields and values of any type, so it is stored and sent as JSON, never in a
//! positional encoding.

pub(crate) mod check;
mod command;
mod module;
mod quantity;
mod rights;
mod service;
mod service_check;
mod spec;
#[cfg(test)]
mod tests;
mod view;

pub use self::check::{INSTANCES_MAX, InvalidSpec, NAME_BYTES_MAX, SPEC_BYTES_MAX, check_name};
pub use self::command::{CommandRunState, CommandRunView, CommandSpec, check_run_id};
pub use self::module::{ACTOR_MEMORY_BYTES_MAX, Grants, MODULE_BYTES_MAX, ModuleSpec, ModuleView, check_module};
pub use self::quantity::{Count, Cpu, Memory, TimeSpan};
pub use self::rights::{RightAction, RightResource, RightSpec};
pub use self::service::{
    DataSpec, ExposeSpec, FilesSpec, ImageSpec, ProcessSpec, PullPolicy, ServiceSpec, StopSignal, StopTarget, TcpSpec,
    TimeoutsSpec, VolumesSpec,
};
pub use self::spec::{
    ActorSpec, ContainerSpec, DeploymentSpec, HealthSpec, PlacementSpec, ProgramSpec, Protocol, ResourcesSpec, ScaleBy,
    ScaleSpec, UpdateSpec, Workload,
};
pub use self::view::{
    AppliedView, DeployedInstanceView, DeploymentDetails, DeploymentState, DeploymentVersionView, DeploymentView,
    HostView, LogLineView, LogPage, RollbackView, UnplacedView,
};
