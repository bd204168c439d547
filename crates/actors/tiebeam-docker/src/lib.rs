//! Runs Docker containers, networks and volumes as children of ordinary supervisors.
//!
//! - [`Docker`] names an engine and an owner, and creates the specs of children.
//! - A [`Container`] is an actor that lives as long as its container. The container's end becomes the actor's exit
//!   reason, and the actor's end removes the container. The engine itself restarts nothing.
//! - If the program dies, its containers keep running. The next start adopts each container whose spec is unchanged,
//!   and replaces the others.
//! - Only objects with the owner's labels are ever stopped, replaced or removed.
//! - While the engine doesn't answer, a container counts as running. Its state is read again when the engine is back.

mod claims;
mod container;
mod docker;
mod engine;
mod error;
mod exit;
mod handle;
mod image;
mod logs;
mod resource;
mod spec;

pub use container::Container;
pub use docker::Docker;
pub use error::{DockerError, ObjectKind};
pub use exit::ContainerExit;
pub use handle::{ContainerHandle, Running, Usage};
pub use image::{Image, PullProgress, RegistryLogin};
pub use logs::{LogLine, LogStream};
pub use resource::{NetworkSpec, VolumeSpec};
pub use spec::{ContainerSpec, HealthCheck};
