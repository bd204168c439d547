//! Runs the instance of a WebAssembly module.

mod environment;
mod upgrade;

use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use futures::{FutureExt as _, StreamExt as _};
use serde_json::Value;
use tiebeam_actor::{Deadline, Pid, Starter, System};
use tiebeam_gateway::{Backend, Failure};
use tiebeam_wasm::{ActorGroup, Release};
use tracing::Instrument as _;

use self::environment::Surroundings;
use self::upgrade::Upgrader;
use crate::assignment_file::Assigned;
use crate::error::{ModuleError, PrepareError};
use crate::instance::Instance;
use crate::launch::{Launch, Started};

/// Prepares a start.
pub(crate) async fn launch(
    instance: &Arc<Instance>,
    args: Value,
    deadline: Option<Deadline>,
) -> Result<Launch, PrepareError> {
    let version = instance.running();
    let instance = Arc::clone(instance);
    let release = load(&instance, &version).await?;

    let start = move |starter: Starter| {
        async move {
            let system = instance.host.context.system.clone();
            let group = Arc::new(ActorGroup::new(system.clone(), deadline));
            let pid = group.start(starter, Arc::clone(&release), &args).await?;
            let backend = backend(system, pid);
            let upgrader = Upgrader::new(instance, group, release, args, backend.clone()).await?;
            let upgrades = Box::pin(upgrader.run()).in_current_span();
            let background = Some(tiebeam_world::spawn("agent.module", upgrades).into_guard());
            Ok(Started { pid, backend, listens_at: None, code: None, exit_status: None, background })
        }
        .boxed()
    };

    let output = stream::empty().boxed();
    let usage = stream::empty().boxed();
    Ok(Launch { start: Box::new(start), output, usage, observer: None, cleanup: None })
}

/// Notes that `version` would be to blame if the first actor ended now.
fn suspect(instance: &Instance, version: &Assigned) {
    instance.versions.send_if_modified(|versions| {
        versions.is_suspect |= versions.wanted.version_id() == version.version_id();
        false
    });
}

/// Notes that a run has ended by itself. A version on trial has then failed, unless only old code can be the cause.
pub(crate) fn note_end(instance: &Instance, reason: &str) {
    let is_on_trial = {
        let versions = instance.versions.borrow();
        let has_canary = versions.wanted.assignment.module.is_some_and(|module| module.canary_percent.is_some());
        versions.is_mixed
            && versions.is_suspect
            && has_canary
            && versions.refusal.is_none()
            && versions.wanted.version_id() != versions.running.version_id()
    };
    let refusal = is_on_trial.then(|| instance.public_reason(format!("its first actor has ended: {reason}")));
    instance.versions.send_modify(|versions| {
        versions.refusal = refusal.or_else(|| versions.refusal.take());
        versions.is_mixed = false;
    });
}

/// Chooses the version of the next start. There is no state to migrate, so a version that has failed its trial is the
/// only reason to stay behind.
pub(crate) fn choose_version(instance: &Instance) {
    instance.versions.send_modify(|versions| {
        let is_good = versions.wanted.assignment.module.is_some_and(|module| module.canary_percent.is_none());
        if versions.refusal.is_none() || is_good {
            versions.running = Arc::clone(&versions.wanted);
            versions.refusal = None;
        }
    });
}

async fn load(instance: &Arc<Instance>, version: &Arc<Assigned>) -> Result<Arc<Release>, ModuleError> {
    let spec = version.spec.module.as_ref().ok_or(ModuleError::OtherWorkload)?;
    let module =
        instance.host.modules.get(&instance.host.context.kv, &version.assignment.deployment, &spec.sha256).await?;
    let surroundings = Arc::new(Surroundings::new(Arc::clone(instance), Arc::clone(version)));
    Ok(Release::new(module, spec, surroundings).await?)
}

fn backend(system: System, actor: Pid) -> Backend {
    let call = move |body: Bytes, left| {
        let system = system.clone();
        let json = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body).to_vec();
        async move {
            let answer = ActorGroup::call_json(&system, actor, json, left).await?;
            answer.map(Bytes::from).map_err(Failure::Invalid)
        }
    };
    Backend::calls(call).with_actor(actor)
}
