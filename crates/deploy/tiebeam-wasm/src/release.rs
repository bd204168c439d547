use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use tiebeam_actor::Pid;
use tiebeam_api::deployment::{Grants, ModuleSpec};
use tiebeam_durable_code::actor::HttpMethod;
use tiebeam_world::lock;

use crate::abi::{Answer, ClusterRequest, Description, Event, Request, Returned, answer};
use crate::error::{Denied, LoadError, SandboxError, UpgradeError, UpgradeFailure};
use crate::idle_sandboxes::IdleSandboxes;
use crate::module::{InvalidModule, Module};
use crate::sandbox::{Limits, Sandbox, Serve, text};

/// The surroundings of a module. Its grants are checked before any of this is called.
pub trait Environment: Send + Sync {
    /// Keeps a line that the module has logged, or one about it.
    fn log(&self, line: &str);

    /// Notes a crash, which `line` describes.
    fn crashed(&self, line: &str) {
        self.log(line);
    }

    /// Returns the actors that are healthy instances of a service.
    fn instances(&self, service: &str) -> Vec<Pid>;

    /// Serves a request with its body.
    fn request(&self, request: ClusterRequest, body: Vec<u8>) -> BoxFuture<'_, Answer>;
}

/// A module with its limits and grants: one version of a deployment, as one instance runs it.
pub struct Release {
    module: Module,
    pub(crate) description: Description,
    pub(crate) limits: Arc<Limits>,
    pub(crate) grants: Grants,
    pub(crate) environment: Arc<dyn Environment>,
    pub(crate) idle: Arc<IdleSandboxes>,
    crashes: Mutex<(u64, String)>,
}

impl Release {
    /// Asks a module what it contains.
    ///
    /// # Errors
    /// If it doesn't answer within the limits of `spec`, has no actors, or has durable ones that `spec` doesn't allow.
    pub async fn new(
        module: Module,
        spec: &ModuleSpec,
        environment: Arc<dyn Environment>,
    ) -> Result<Arc<Self>, InvalidModule> {
        let idle = Arc::default();
        let limits = Arc::new(Limits::of(spec, &idle));
        let grants = spec.allow.clone();
        let mut release = Self {
            module,
            description: Description::default(),
            limits,
            grants,
            environment,
            idle,
            crashes: Mutex::default(),
        };
        release.description = Box::pin(release.describe()).await.map_err(InvalidModule)?;
        Ok(Arc::new(release))
    }

    async fn describe(&self) -> Result<Description, LoadError> {
        let returned = self.sandbox(0).await?.call(Event::Describe, Vec::new(), &mut WithoutEffects(self)).await?;
        let Returned::Done(json) = returned else { return Err(LoadError::NoDescription) };
        let description: Description = serde_json::from_slice(&json)
            .map_err(|error| LoadError::UnreadableDescription { reason: error.to_string() })?;

        if let Some(kind) = description.durable.iter().find(|kind| !self.grants.durable.contains(kind)) {
            return Err(LoadError::KindNotAllowed { kind: kind.clone() });
        }
        if description.actors.is_empty() && description.durable.is_empty() {
            return Err(LoadError::NoActors);
        }
        Ok(description)
    }

    /// Checks that it could start the instance that `before` has started with `args`. An upgrade runs no `init`, so
    /// only the next crash would show that.
    ///
    /// # Errors
    /// If it has another first actor, or that takes other arguments.
    pub async fn check_start(&self, before: &Self, args: &serde_json::Value) -> Result<(), UpgradeError> {
        let (Some(old), Some(new)) = (before.description.actors.first(), self.description.actors.first()) else {
            return Ok(());
        };
        if old.name != new.name {
            return Err(UpgradeError(UpgradeFailure::OtherFirstActor { new: new.name.clone(), old: old.name.clone() }));
        }

        let mut sandbox = self.sandbox(0).await.map_err(UpgradeError::of_sandbox)?;
        let args = args.to_string().into_bytes();
        let returned = sandbox.call(Event::CheckArguments(0), args, &mut WithoutEffects(self)).await;
        match returned.map_err(UpgradeError::of_sandbox)? {
            Returned::Refused(reason) => Err(UpgradeError(UpgradeFailure::Arguments { reason })),
            _ => Ok(()),
        }
    }

    /// Returns the kinds of its durable actors.
    #[must_use]
    pub fn durable_kinds(&self) -> &[String] {
        &self.description.durable
    }

    /// Returns the methods of its durable actors that HTTP can call.
    #[must_use]
    #[doc(hidden)]
    pub fn http_methods(&self) -> &[HttpMethod] {
        &self.description.http_methods
    }

    /// Returns how often its code has crashed, and the last reason.
    #[must_use]
    pub fn crashes(&self) -> (u64, String) {
        lock(&self.crashes).clone()
    }

    /// Returns the memory that counts against `module.total_memory`.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.limits.used_bytes.load(Ordering::Relaxed)
    }

    pub(crate) async fn sandbox(&self, spare: usize) -> Result<Sandbox, SandboxError> {
        loop {
            match Sandbox::new((self.module.engine, &self.module.code), &self.limits, spare).await {
                Err(error) if self.idle.clear() => tracing::debug!(%error, "idle sandboxes make room for a new one"),
                made => return made,
            }
        }
    }

    /// Returns a sandbox whose first pages are in memory, so that an actor doesn't pause for them.
    pub(crate) async fn warm_sandbox(&self) -> Result<Sandbox, SandboxError> {
        let mut sandbox = self.sandbox(0).await?;
        sandbox.call(Event::Describe, Vec::new(), &mut WithoutEffects(self)).await?;
        Ok(sandbox)
    }

    /// Returns the index and the version of an actor.
    pub(crate) fn find(&self, name: &str) -> Option<(u32, u32)> {
        let (index, actor) = (0..).zip(&self.description.actors).find(|(_, actor)| actor.name == name)?;
        Some((index, actor.version))
    }

    pub(crate) fn record_crash(&self, actor: &dyn fmt::Display, reason: &str) {
        let line = format!("{actor} has crashed: {reason}");
        self.environment.crashed(&format!("tiebeam: {line}"));
        let mut crashes = lock(&self.crashes);
        *crashes = (crashes.0 + 1, line);
    }

    /// Serves the requests that change nothing outside the module.
    pub(crate) fn serve_plain(&self, request: &Request, body: &[u8]) -> Result<Answer, SandboxError> {
        match request {
            Request::Log => {
                text(body).lines().for_each(|line| self.environment.log(line));
                Ok(answer(()))
            }
            Request::Panic => Err(SandboxError::Panic { message: text(body) }),
            Request::Now => Ok(answer(tiebeam_world::wall_clock_ms())),
            Request::Random => Ok(answer(tiebeam_world::random())),
            // The state that a failed migration drops is still the old code's.
            Request::DropReply(_) => Ok(answer(())),
            _ => Err(SandboxError::EffectOutsideHandler),
        }
    }

    /// Checks that the grants cover a request.
    pub(crate) fn permit(&self, request: &ClusterRequest) -> Result<(), Denied> {
        let Grants { keys, read_keys, topics, services, durable, .. } = &self.grants;
        let covers = |prefixes: &[String], key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix));
        let (is_allowed, what, name, list) = match request {
            ClusterRequest::GetKey(key) | ClusterRequest::ListKeys { prefix: key, .. } => {
                (covers(keys, key) || covers(read_keys, key), "read the key", key, "read_keys")
            }
            ClusterRequest::PutKey { key, .. } | ClusterRequest::DeleteKey(key) => {
                (covers(keys, key), "change the key", key, "keys")
            }
            ClusterRequest::Publish { topic, .. } => (topics.contains(topic), "write to the topic", topic, "topics"),
            ClusterRequest::CallService { name, .. } => (services.contains(name), "call the service", name, "services"),
            ClusterRequest::CallDurable { kind, .. } => (durable.contains(kind), "call the kind", kind, "durable"),
        };
        if is_allowed { Ok(()) } else { Err(Denied::new(what, name, list)) }
    }
}

/// Serves a module that describes itself, migrates a state or runs a durable method. Each of those may be discarded.
pub(crate) struct WithoutEffects<'a>(pub(crate) &'a Release);

impl Serve for WithoutEffects<'_> {
    fn serve(&mut self, request: Request, body: Vec<u8>) -> BoxFuture<'_, Result<Answer, SandboxError>> {
        Box::pin(std::future::ready(self.0.serve_plain(&request, &body)))
    }
}

impl fmt::Debug for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Release").field("description", &self.description).finish_non_exhaustive()
    }
}
