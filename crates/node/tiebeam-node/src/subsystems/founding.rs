//! Sees to it that a cluster is founded once.
//!
//! A core with an empty directory can't tell a new cluster from a lost or late volume. So it founds nothing until it
//! has asked all members that it reaches, and never if its mark forbids it. ADR 0035 has the rules.

mod decision;
mod founder;
mod message;
mod redial;
mod survey;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tiebeam_admin::{Operations, Problem};
use tiebeam_api::operations::{ForbidFounding, FoundCluster};
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_cluster::RequestError;
use tiebeam_subsystem::{Branch, Check, CheckError, Context, ReplicaError, Replicas, Subsystem, Tree, Unready, task};
use tiebeam_wire::{GroupId, NodeId, Role, codec};

use self::decision::Refusal;
use self::founder::{Founder, POSSIBLE, REFUSED};
use self::message::FORMAT;
pub(crate) use self::message::Request as FoundingRequest;
use self::survey::{Answer, Knowledge};
use super::setup::Setup;
use crate::join_tokens::{self, FIRST_ASSIGNED_ID};
use crate::lost_cores::LostCores;
use crate::probes::ADMINISTRATORS_ONLY;

/// A node of an earlier cluster has met a new cluster that `tiebeam cluster found` hadn't announced to it. A restart of
/// the node ends the problem.
const FOUNDED_AGAIN: ProblemType = ProblemType::critical("founded_again", "node", Area::Nodes);

/// How long `tiebeam cluster found` tries to add one core.
const ADD_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a peer's request about the founding isn't carried out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AnswerError {
    #[error("only a core may decide about the founding")]
    NotFromCore,
    /// The mark that forbids a founding can't be written.
    #[error(transparent)]
    Mark(#[from] std::io::Error),
}

/// The subsystem of the founding. Every node has it. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Founding {
    context: Context,
    /// `None` on an edge.
    replicas: Option<Replicas>,
    /// `None` unless `cluster.cores` names this node.
    founder: Option<Arc<Founder>>,
    lost: Arc<LostCores>,
    /// Whether an operator has announced a new cluster that this node hasn't met yet.
    expects_new_cluster: Arc<AtomicBool>,
    /// Whether this node has met a new cluster that no operator had announced.
    was_surprised: Arc<AtomicBool>,
}

impl Founding {
    pub(super) fn new(setup: &Setup<'_>, lost: Arc<LostCores>) -> Self {
        Self {
            context: setup.handle.context.clone(),
            replicas: setup.replicas.clone(),
            founder: Founder::new(setup).map(Arc::new),
            lost,
            expects_new_cluster: Arc::default(),
            was_surprised: Arc::default(),
        }
    }

    /// Records that the cores now serve another cluster than the one that this node knew.
    pub(super) fn note_new_cluster(&self) {
        if !self.expects_new_cluster.swap(false, Ordering::Relaxed) {
            tracing::debug!("cores serve a new cluster that no operator has announced");
            self.was_surprised.store(true, Ordering::Relaxed);
        }
    }

    /// Answers a peer with the role `from`.
    pub(crate) async fn answer(&self, from: Role, request: FoundingRequest) -> Result<Bytes, AnswerError> {
        let answer = match request {
            FoundingRequest::KnowsCluster => codec::encode(FORMAT, &self.knows_cluster().await),
            _ if from != Role::Core => return Err(AnswerError::NotFromCore),
            FoundingRequest::Found => {
                self.expect_new_cluster();
                codec::encode(FORMAT, &())
            }
            FoundingRequest::Forbid => {
                self.forbid_here().await?;
                codec::encode(FORMAT, &())
            }
        };
        Ok(answer.into())
    }

    async fn knows_cluster(&self) -> bool {
        let has_read_layout = self.context.layout.changed_from(None).now_or_never().is_some();
        has_read_layout || self.lost.first_epoch().await.is_some()
    }

    fn expect_new_cluster(&self) {
        tracing::warn!("an operator founds a new, empty cluster");
        self.expects_new_cluster.store(true, Ordering::Relaxed);
        if let Some(founder) = &self.founder {
            founder.order_founding();
        }
    }

    async fn forbid_here(&self) -> std::io::Result<()> {
        match &self.founder {
            Some(founder) => founder.forbid_founding().await,
            None => Ok(()),
        }
    }

    /// Founds a new cluster, and returns when it has a leader.
    async fn found(self) -> Result<(), Problem> {
        let cluster = &self.context.cluster;
        let replicas = self.replicas_of_core()?;
        self.check_that_no_core_has_data(replicas).await?;

        let founders = replicas.founders();
        let is_down = |founder: &&NodeId| **founder != cluster.node() && !cluster.is_up(**founder);
        if let Some(founder) = founders.iter().find(is_down) {
            return Err(Problem::conflict(format!(
                "a founding needs all cores in cluster.cores, and node {} can't be reached; hint: start it",
                founder.0
            )));
        }

        let members = survey::others_up(cluster);
        tracing::debug!(members = members.len(), "no core has data and all founders are up, announcing the founding");
        let requests = members.iter().map(|member| FoundingRequest::Found.send::<()>(cluster, member.node));
        let answers = join_all(requests).await;
        for (member, answer) in members.iter().zip(answers) {
            // An earlier release founds by itself, and a member that isn't a founder only misses the announcement.
            if let Err(error) = answer
                && founders.contains(&member.node)
                && !is_earlier_release(&error)
            {
                return Err(Problem::unavailable(format!("{} hasn't agreed to the founding: {error}", member.name)));
            }
        }
        self.expect_new_cluster();

        self.context.layout.latest().await.map_err(|error| {
            Problem::unavailable(format!("cluster isn't founded yet: {error}; hint: tiebeam qa says what it waits for"))
        })?;
        self.add_cores_of_tokens(founders).await
    }

    /// Adds the cores that had joined by token. No configuration names them, so they would stay spares.
    async fn add_cores_of_tokens(&self, founders: &[NodeId]) -> Result<(), Problem> {
        let mut cores = self.context.layout.cores_up();
        cores.retain(|core| *core >= FIRST_ASSIGNED_ID && !founders.contains(core));

        for core in cores {
            tracing::debug!(%core, "adding a core that had joined by token to the new cluster");
            if tiebeam_world::timeout(ADD_TIMEOUT, join_tokens::add_again(&self.context, core)).await.is_err() {
                return Err(Problem::unavailable(format!(
                    "cluster is founded, but core {} isn't added; hint: run tiebeam cluster add for each spare core",
                    core.0
                )));
            }
        }
        Ok(())
    }

    async fn check_that_no_core_has_data(&self, replicas: &Replicas) -> Result<(), Problem> {
        let answers = survey::ask_all(&self.context.cluster, replicas.groups()).await;
        let other = answers.iter().find(|answer| matches!(answer.knowledge, Knowledge::Log(_)));

        let core = match other {
            _ if replicas.groups().takes_part_in(GroupId::META) => &*self.context.name,
            Some(other) => other.name.as_str(),
            None => return check_that_all_were_asked(&answers),
        };
        Err(Problem::conflict(format!(
            "cluster is already founded, and {core} has its data; hint: tiebeam cluster recover continues from the \
             cores that have data; for an empty cluster, stop them and move their data directories aside first"
        )))
    }

    /// Makes each founder that is still a core set its mark.
    async fn forbid(self) -> Result<(), Problem> {
        let cluster = &self.context.cluster;
        self.replicas_of_core()?;

        let mut failures = Vec::new();
        if let Err(error) = self.forbid_here().await {
            failures.push(format!("node {}: {error}", cluster.node().0));
        }

        // All cores are asked, since each knows best what its configuration names.
        let layout = self.context.layout.layout();
        let others: Vec<NodeId> = layout.cores.iter().copied().filter(|core| *core != cluster.node()).collect();
        let answers = join_all(others.iter().map(|core| FoundingRequest::Forbid.send::<()>(cluster, *core))).await;
        for (core, answer) in others.iter().zip(answers) {
            match answer {
                Ok(()) => {}
                Err(error) if is_earlier_release(&error) => failures.push(format!("node {}: upgrade it first", core.0)),
                Err(error) => failures.push(format!("node {}: {error}", core.0)),
            }
        }

        if failures.is_empty() {
            return Ok(());
        }
        Err(Problem::conflict(format!("founding isn't forbidden on all cores: {}", failures.join("; "))))
    }

    fn replicas_of_core(&self) -> Result<&Replicas, Problem> {
        let refusal = || Problem::conflict("an edge has no say in the founding; hint: ask a core");
        self.replicas.as_ref().ok_or_else(refusal)
    }

    async fn problems(self) -> Result<Vec<ClusterProblem>, CheckError> {
        let mut problems = Vec::new();

        if self.was_surprised.load(Ordering::Relaxed) {
            let name = &*self.context.name;
            let what = format!("{name} knew an earlier cluster, so the cores have founded a new one without its data");
            let remedy = "stop the cores, and start them with their earlier data directories; if the new cluster is \
                          wanted, restart this node";
            problems.push(FOUNDED_AGAIN.of(name, what, remedy));
        }
        if let Some(founder) = &self.founder {
            problems.extend(founder.problem().await?);
        }
        Ok(problems)
    }
}

impl Subsystem for Founding {
    fn runs_confined(&self) -> bool {
        true
    }

    fn open(&self) -> BoxFuture<'_, Result<(), ReplicaError>> {
        async move {
            if let Some(founder) = &self.founder {
                founder.open().await;
            }
            Ok(())
        }
        .boxed()
    }

    fn supervise(&mut self, tree: &Tree) {
        let founding = self.clone();
        tree.branch(Branch::Foundation).child(task("founding", move || {
            let Self { context, founder, .. } = founding.clone();
            async move {
                match founder {
                    Some(founder) => founder.run().await,
                    None => redial::run(&context).await,
                }
            }
        }));
    }

    fn health(&self) -> Vec<Unready> {
        let refusal = self.founder.as_ref().and_then(|founder| founder.refusal());
        let unready = refusal.map(|refusal| Unready::new(format!("this core {refusal}; hint: {}", refusal.remedy())));
        Vec::from_iter(unready)
    }

    fn checks(&self) -> Vec<Check> {
        let founding = self.clone();
        vec![Check::of_node("founding", &[REFUSED, POSSIBLE, FOUNDED_AGAIN], move || founding.clone().problems())]
    }

    fn operations(&self) -> Operations {
        let to_found = self.clone();
        let to_forbid = self.clone();
        Operations::default()
            .with(move |_, _: FoundCluster| to_found.clone().found())
            .with(move |_, _: ForbidFounding| to_forbid.clone().forbid())
    }
}

/// Fails if a node that may have data can't connect.
fn check_that_all_were_asked(answers: &[Answer]) -> Result<(), Problem> {
    let Some(node) = answers.iter().find(|answer| answer.knowledge == Knowledge::OtherPartitions) else {
        return Ok(());
    };

    let refusal = Refusal::OtherPartitions(node.name.clone());
    Err(Problem::conflict(format!("this core {refusal}; hint: {}", refusal.remedy())))
}

fn is_earlier_release(error: &RequestError) -> bool {
    matches!(error, RequestError::Failed(reason) if reason.contains(ADMINISTRATORS_ONLY))
}
