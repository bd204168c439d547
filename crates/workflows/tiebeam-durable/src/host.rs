//! Offers the code of a node to the engines of all partitions, and finds the nodes that offer a kind.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tiebeam_actor::{
    Actor, Addr, ChildSpec, Ctx, Deferred, ExitReason, Handler, MessageTable, Pid, ReplyTo, Starter, System,
};
use tiebeam_cluster::Cluster;
use tiebeam_wire::ClusterVersion;

use crate::actor::HttpMethod;
use crate::job::{JOB_BYTES, Job, Outcome};
use crate::runner::DurableCode;
use crate::stream_actor::{STREAM_CODE, STREAM_KIND};

/// The scope in which each kind has a process group of its hosts.
pub const SCOPE: &str = "tiebeam.durable";

/// The same for the hosts that expose the kind at the ingress.
const EXPOSED_SCOPE: &str = "tiebeam.durable.exposed";

/// The number of hosts of a kind that are asked for its methods. They differ only during a deployment.
const ASKED_HOSTS: usize = 4;

/// How long a host may take to list its methods.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// The code that a node has, by kind. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Codes(Arc<BTreeMap<&'static str, DurableCode>>);

impl Codes {
    /// Collects the code of a node.
    ///
    /// # Errors
    /// A kind that is there twice.
    pub fn new(codes: impl IntoIterator<Item = DurableCode>) -> Result<Self, &'static str> {
        let mut by_kind = BTreeMap::new();
        for code in codes {
            if by_kind.insert(code.kind(), code).is_some() {
                return Err(code.kind());
            }
        }
        Ok(Self(Arc::new(by_kind)))
    }

    pub(crate) fn get(&self, kind: &str) -> Option<&DurableCode> {
        if kind == STREAM_KIND { Some(&STREAM_CODE) } else { self.0.get(kind) }
    }
}

/// Describes the actor that runs `codes` for other nodes, as the child `id` of a supervisor. Returns `None` if there is
/// no code.
#[must_use]
pub fn code_host(id: &str, cluster: &Cluster, codes: &Codes) -> Option<ChildSpec> {
    let kinds = Vec::from_iter(codes.0.keys().map(|kind| (*kind).to_owned()));
    let exposed = codes.0.values().filter(|code| code.is_exposed()).map(|code| code.kind().to_owned()).collect();
    let codes = codes.clone();
    let http_methods = codes.0.values().flat_map(DurableCode::http_methods).collect();
    let run = move |jobs: Vec<Job>| -> BoxFuture<'static, _> {
        let codes = codes.clone();
        let mut bytes = 0;
        let run = move |job: Job| {
            let (outcome, more) = codes.get(&job.actor.kind).filter(|_| bytes <= JOB_BYTES)?.run(job, None);
            bytes += more;
            Some(outcome)
        };
        Box::pin(async move { jobs.into_iter().map_while(run).collect() })
    };
    let code = HostedCode { kinds, http_methods, run: Arc::new(run) };
    (!code.kinds.is_empty()).then(|| ChildSpec::actor::<DurableHost>(id, (Some(cluster.clone()), code, exposed)))
}

/// Runs the first jobs of a list, and returns their outcomes.
#[doc(hidden)]
pub type RunJobsFn = Arc<dyn Fn(Vec<Job>) -> BoxFuture<'static, Vec<Outcome>> + Send + Sync>;

/// The code that a host offers.
#[derive(Clone)]
#[doc(hidden)]
#[expect(clippy::exhaustive_structs, reason = "only its hosts build it, and must give each part")]
pub struct HostedCode {
    pub kinds: Vec<String>,
    pub http_methods: Vec<HttpMethod>,
    pub run: RunJobsFn,
}

impl HostedCode {
    /// Starts a host of code that isn't part of the program. It gets jobs until it is stopped.
    ///
    /// # Errors
    /// If it can't be registered.
    pub fn start(self, starter: Starter, cluster: Cluster) -> BoxFuture<'static, Result<Pid, ExitReason>> {
        Box::pin(async move { Ok(starter.spawn::<DurableHost>((Some(cluster), self, Vec::new())).await?.pid()) })
    }

    /// As [`HostedCode::start`], without a supervisor. Browsers reach the kinds in `exposed`.
    ///
    /// # Errors
    /// If it can't be registered.
    pub async fn spawn(self, system: &System, cluster: Cluster, exposed: Vec<String>) -> Result<Pid, ExitReason> {
        Ok(system.spawn::<DurableHost>((Some(cluster), self, exposed)).await?.pid())
    }
}

impl fmt::Debug for HostedCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostedCode").field("kinds", &self.kinds).finish_non_exhaustive()
    }
}

/// As [`HostedCode::start`], for code that lists no methods.
#[doc(hidden)]
pub fn start_host(
    starter: Starter,
    cluster: Cluster,
    kinds: Vec<String>,
    run: RunJobsFn,
) -> BoxFuture<'static, Result<Pid, ExitReason>> {
    HostedCode { kinds, http_methods: Vec::new(), run }.start(starter, cluster)
}

/// Asks the hosts of all kinds for their methods with `#[call(http)]`. Hosts that don't answer are left out.
#[doc(hidden)]
pub fn http_methods(cluster: &Cluster) -> BoxFuture<'static, Vec<HttpMethod>> {
    let mut answers = Vec::new();
    for kind in cluster.groups().scope(SCOPE).groups() {
        for host in hosts_of(cluster, &kind).into_iter().take(ASKED_HOSTS) {
            let request = ListMethods(kind.clone());
            answers.push(async move { host.call(request).timeout(LIST_TIMEOUT).await.unwrap_or_default() });
        }
    }
    Box::pin(async move { join_all(answers).await.into_iter().flatten().collect() })
}

/// Returns the hosts of `kind`, in the order of their pids.
pub(crate) fn hosts_of(cluster: &Cluster, kind: &str) -> Vec<Addr<DurableHost>> {
    cluster.groups().scope(SCOPE).group(kind).members()
}

/// Returns whether a host exposes `kind` at the ingress, and `None` if the kind has no host at the moment.
#[doc(hidden)]
#[must_use]
pub fn is_exposed(cluster: &Cluster, kind: &str) -> Option<bool> {
    let has_members = |scope| !cluster.groups().scope(scope).group::<DurableHost>(kind).members().is_empty();
    has_members(SCOPE).then(|| has_members(EXPOSED_SCOPE))
}

pub(crate) struct DurableHost {
    /// `None` in a test kit.
    cluster: Option<Cluster>,
    code: HostedCode,
}

/// Asks a host for the methods of a kind that HTTP can call.
#[derive(Debug, Serialize, Deserialize)]
struct ListMethods(String);

/// Asks a host to run jobs. The reply has the outcomes of the first ones; it ends when it gets large.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunJobs(pub(crate) Vec<Job>);

impl Actor for DurableHost {
    /// With the kinds that it exposes.
    type Args = (Option<Cluster>, HostedCode, Vec<String>);

    async fn init((cluster, code, exposed): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        if let Some(cluster) = &cluster {
            for (scope, kinds) in [(EXPOSED_SCOPE, &exposed), (SCOPE, &code.kinds)] {
                for kind in kinds {
                    let group = cluster.groups().scope(scope).group::<Self>(kind.as_str());
                    group.join(&ctx.addr()).map_err(ExitReason::other)?;
                }
            }
        }
        Ok(Self { cluster, code })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call_deferred::<RunJobs>(1).call::<ListMethods>(2).unchecked()
    }
}

impl Handler<ListMethods> for DurableHost {
    type Reply = Vec<HttpMethod>;

    async fn handle(&mut self, ListMethods(kind): ListMethods, _: &mut Ctx<Self>) -> Self::Reply {
        // A module may list any name, and it becomes part of a URL.
        let is_identifier = |name: &str| name.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
        self.code
            .http_methods
            .iter()
            .filter(|method| method.kind == kind && is_identifier(&method.name))
            .cloned()
            .collect()
    }
}

impl Deferred<RunJobs> for DurableHost {
    type Reply = Vec<Outcome>;

    /// Runs the jobs in a task, so that the partitions use all processors of the host.
    async fn handle_call(&mut self, RunJobs(jobs): RunJobs, reply_to: ReplyTo<Self::Reply>, ctx: &mut Ctx<Self>) {
        let running = (self.code.run)(jobs);
        let cluster = self.cluster.clone();
        ctx.spawn_task(async move {
            let mut outcomes = running.await;
            // Nobody can follow yet, and an engine of an earlier release couldn't read the outcome.
            if cluster.is_some_and(|cluster| cluster.version() < ClusterVersion::V5) {
                for step in outcomes.iter_mut().flat_map(|outcome| &mut outcome.steps) {
                    step.take_notices();
                }
            }
            reply_to.send(outcomes);
        });
    }
}
