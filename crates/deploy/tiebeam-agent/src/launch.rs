//! The common interface for starting a program, a container, an actor or a module.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use tiebeam_actor::{ExitReason, Pid, Starter};
use tiebeam_api::deployment::{ActorSpec, ServiceSpec};
use tiebeam_gateway::Backend;
use tiebeam_ports::PortObserver;
use tiebeam_world::TaskGuard;

use crate::code::OfferedCode;
use crate::error::PrepareError;
use crate::handover;
use crate::instance::Instance;
use crate::usage::Reading;
use crate::variables::Variables;

/// One start of an instance, prepared.
pub(crate) struct Launch {
    pub(crate) start: Start,
    /// The lines that it writes, also during its start.
    pub(crate) output: BoxStream<'static, String>,
    /// Its use of the processor and of memory, whenever that was measured.
    pub(crate) usage: BoxStream<'static, Reading>,
    /// Shows whether the process of a program still exists.
    pub(crate) observer: Option<PortObserver>,
    /// Once its actor has ended, this waits until its process or container is gone too, or is given up.
    pub(crate) cleanup: Option<Cleanup>,
}

pub(crate) type Start = Box<dyn FnOnce(Starter) -> BoxFuture<'static, Result<Started, ExitReason>> + Send>;

pub(crate) type Cleanup = BoxFuture<'static, ()>;

pub(crate) type ReadExitStatus = Box<dyn Fn() -> Option<i32> + Send + Sync>;

/// An instance that runs.
pub(crate) struct Started {
    /// The actor that ends with it.
    pub(crate) pid: Pid,
    pub(crate) backend: Backend,
    /// Where a program or a container for TCP must accept connections.
    pub(crate) listens_at: Option<SocketAddr>,
    /// The durable actors and workflows of a program.
    pub(crate) code: Option<OfferedCode>,
    /// Reads the status of a program or a container once it has ended. A signal appears as 128 plus its number.
    pub(crate) exit_status: Option<ReadExitStatus>,
    /// Work that lasts as long as the instance, such as the upgrades of a module.
    #[expect(dead_code, reason = "dropping it ends the work")]
    pub(crate) background: Option<TaskGuard>,
}

impl Launch {
    pub(crate) fn actor(
        instance: &Arc<Instance>,
        actor: &ActorSpec,
        variables: &Variables,
    ) -> Result<Self, PrepareError> {
        let offer = actor.offer.clone();
        let args = variables.substitute("actor", &actor.args)?;
        let instance = Arc::clone(instance);
        let start = move |starter: Starter| {
            async move {
                let pid = handover::start(&instance, starter, &offer, args).await?;
                let backend = instance.host.clients.gateway.actor_backend(&offer, pid);
                Ok(Started { pid, backend, listens_at: None, code: None, exit_status: None, background: None })
            }
            .boxed()
        };
        let output = stream::empty().boxed();
        let usage = stream::empty().boxed();
        Ok(Self { start: Box::new(start), output, usage, observer: None, cleanup: None })
    }
}

/// Returns how calls reach an instance that listens at `address`.
pub(crate) fn backend(spec: &ServiceSpec, address: SocketAddr) -> Backend {
    if !spec.serves_http() {
        Backend::tcp(address)
    } else if spec.expose.as_ref().is_some_and(|expose| expose.http2) {
        Backend::http2(address)
    } else {
        Backend::http(address)
    }
}
