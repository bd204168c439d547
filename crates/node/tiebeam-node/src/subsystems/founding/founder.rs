//! The part of a core that `cluster.cores` names: it holds the founding until the cluster is known to be new, and
//! keeps the permit and the mark.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_log::{FoundingHold, Groups};
use tiebeam_subsystem::{Context, Replicas};
use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::{blocking_io, lock};
use tokio::sync::watch;

use super::decision::{Authority, Decision, Refusal, Verdict};
use super::survey::{self, Answer, Knowledge};
use crate::config::Config;
use crate::early_copy::LISTEN_TIME;
use crate::founding_files::FoundingFiles;
use crate::probes::Probes;
use crate::subsystems::setup::{OtherCores, Setup};

/// A founder has no data, and has refused to found a cluster for 5 s.
pub(super) const REFUSED: ProblemType = ProblemType::critical("founding_refused", "node", Area::Nodes);
/// A founder of a cluster with several cores could found a second one.
pub(super) const POSSIBLE: ProblemType = ProblemType::warning("founding_possible", "node", Area::Nodes);

/// How long an only founder listens if only its own machine can reach it. A dial of a closed port ends within 300 ms.
const LOOPBACK_LISTEN_TIME: Duration = Duration::from_millis(500);

/// The pause between two surveys of the members.
const SURVEY_INTERVAL: Duration = Duration::from_millis(100);

/// The same after a refusal, which may last for hours.
const REFUSED_SURVEY_INTERVAL: Duration = Duration::from_millis(500);

/// How long a refusal must last until it is a problem. A core that rejoins its cluster refuses for a moment.
const REFUSAL_TIME_MIN: Duration = Duration::from_secs(5);

/// How long the replicas of a core that has rejoined may take to learn from the layout where their groups are.
const LAYOUT_TIME: Duration = Duration::from_secs(2);

pub(super) struct Founder {
    context: Context,
    replicas: Replicas,
    probes: Arc<Probes>,
    config: watch::Receiver<Config>,
    is_simulated: bool,
    /// Whether its start leaves no doubt that the cluster is new, or that it has the data.
    is_certain: bool,
    listens_until: Instant,
    decision: Mutex<Decision>,
    /// The present refusal, and since when there has been one.
    refusal: Mutex<Option<(Refusal, Instant)>>,
    /// Whether an operator has asked for a new cluster.
    is_ordered: AtomicBool,
}

impl Founder {
    /// Returns `None` unless this node is a founder.
    pub(super) fn new(setup: &Setup<'_>) -> Option<Self> {
        let replicas = setup.replicas.clone().filter(Replicas::is_founder)?;
        let has_log = replicas.found_at_start().contains(&GroupId::META);

        Some(Self {
            context: setup.handle.context.clone(),
            probes: Arc::clone(&setup.probes),
            config: setup.running.clone(),
            is_simulated: setup.is_simulated,
            is_certain: has_log || setup.other_cores == OtherCores::None,
            listens_until: tiebeam_world::now() + listen_time(setup, &replicas),
            decision: Mutex::default(),
            refusal: Mutex::default(),
            is_ordered: AtomicBool::new(false),
            replicas,
        })
    }

    /// Holds the founding if this core has no data. Must be called before any replica opens.
    pub(super) async fn open(&self) {
        if let Some(files) = self.files()
            && let Err(error) = blocking_io(move || files.collect_permit()).await
        {
            tracing::warn!(%error, "permit to found the cluster can't be moved to the data directory, and is ignored");
        }
        if self.is_certain {
            tracing::debug!("this founder has its data or is embedded, so it asks no member before it opens");
            return;
        }

        tracing::debug!(founders = ?self.replicas.founders(), "this founder has no data, and holds the founding");
        self.hold().hold();
        self.probes.hold_founding();

        // Programs expect that a single node serves when it has started.
        if self.replicas.founders().len() == 1 {
            while self.survey().await == Verdict::Wait && tiebeam_world::now() < self.listens_until {
                tiebeam_world::sleep(SURVEY_INTERVAL).await;
            }
        }
    }

    /// Decides until this core has founded or rejoined its cluster, and then keeps its files. Never returns.
    pub(super) async fn run(&self) {
        while !self.has_cluster() {
            let is_refused = !self.is_certain && matches!(self.survey().await, Verdict::Refuse(_));
            tiebeam_world::sleep(if is_refused { REFUSED_SURVEY_INTERVAL } else { SURVEY_INTERVAL }).await;
        }
        tracing::debug!(is_held = self.hold().is_held(), "this founder takes part in `meta`");
        *lock(&self.refusal) = None;
        self.use_up_permit().await;

        if self.hold().is_held() {
            tracing::debug!("this founder has rejoined, and waits for the layout before it opens other groups");
            // Other groups may have left their founders, which would all be empty.
            self.context.layout.changed_from(None).await;
            tiebeam_world::sleep(LAYOUT_TIME).await;
            self.hold().release();
            tracing::debug!("hold on the founding of groups is released");
        }

        self.mark_once_grown().await;
        std::future::pending::<()>().await;
    }

    /// Returns whether this core has founded or joined a cluster.
    pub(super) fn has_cluster(&self) -> bool {
        self.groups().takes_part_in(GroupId::META)
    }

    /// Lets this core found a cluster although it has a mark, or members remember an earlier one.
    pub(super) fn order_founding(&self) {
        self.is_ordered.store(true, Ordering::Relaxed);
    }

    /// Returns why this core doesn't found the cluster, if it has no data and refuses to.
    pub(super) fn refusal(&self) -> Option<Refusal> {
        let (refusal, _) = lock(&self.refusal).clone()?;
        Some(refusal)
    }

    /// Sets the mark durably.
    pub(super) async fn forbid_founding(&self) -> io::Result<()> {
        let Some(files) = self.files() else { return Ok(()) };
        let mark = files.mark();

        blocking_io(move || files.set_mark()).await.map_err(|error| {
            let hint = "create that empty file where the certificate comes from";
            io::Error::new(error.kind(), format!("{} can't be created: {error}; hint: {hint}", mark.display()))
        })
    }

    pub(super) async fn problem(&self) -> io::Result<Option<ClusterProblem>> {
        let name = &*self.context.name;

        let refusal = lock(&self.refusal).clone();
        if let Some((refusal, since)) = refusal {
            let has_lasted = tiebeam_world::now().since(since) >= REFUSAL_TIME_MIN;
            return Ok(has_lasted.then(|| REFUSED.of(name, format!("{name} {refusal}"), refusal.remedy())));
        }

        // The only core of a cluster has no other one to contradict.
        let has_other_cores = self.has_cluster() && self.context.layout.layout().cores.len() > 1;
        let Some(files) = self.files().filter(|_| has_other_cores) else { return Ok(None) };
        if blocking_io(move || Ok(files.is_marked())).await? {
            return Ok(None);
        }

        let what = format!("{name} could found a second cluster if the founders started without their data");
        Ok(Some(POSSIBLE.of(name, what, "tiebeam cluster forbid-founding")))
    }

    /// Asks the members, and holds or releases the founding.
    async fn survey(&self) -> Verdict {
        let answers = survey::ask_all(&self.context.cluster, self.groups()).await;
        let authority = self.authority().await;
        // The answers may be about the cluster that this core has founded meanwhile.
        if self.has_cluster() {
            return Verdict::Found;
        }

        let verdict = lock(&self.decision).decide(&authority, &answers, tiebeam_world::now());
        if verdict == Verdict::Wait {
            tracing::debug!(?authority, ?answers, "too early to found: members may still connect or answer");
        }
        self.record(&verdict);

        if verdict != Verdict::Found {
            self.hold().hold();
            self.probes.hold_founding();
            self.hold().rejoin_through(cores_with_log(&answers));
        } else if self.hold().is_held() {
            tracing::debug!(?authority, ?answers, "no member contradicts, so this core may found the cluster");
            self.probes.prepare_founding(&self.replicas).await;
            self.hold().release();
        }
        verdict
    }

    async fn authority(&self) -> Authority {
        if self.is_ordered.load(Ordering::Relaxed) {
            return Authority::Operator;
        }
        let by_configuration = Authority::Configuration { listens_until: self.listens_until };
        let Some(files) = self.files() else { return by_configuration };

        let mark = files.mark();
        let found = blocking_io(move || Ok((files.has_permit(), files.forbidding_file()))).await;
        match found {
            Ok((true, _)) => Authority::Permit,
            Ok((false, None)) => by_configuration,
            Ok((false, Some(file))) => Authority::Forbidden(file),
            Err(error) => {
                tracing::debug!(%error, "permit and mark can't be read, so the founding counts as forbidden");
                Authority::Forbidden(mark)
            }
        }
    }

    fn record(&self, verdict: &Verdict) {
        let mut recorded = lock(&self.refusal);
        let Verdict::Refuse(refusal) = verdict else {
            if recorded.take().is_some() {
                tracing::debug!(?verdict, "this core no longer refuses to found the cluster");
            }
            return;
        };

        if recorded.as_ref().is_none_or(|(before, _)| before != refusal) {
            tracing::warn!("this core {refusal}; hint: {}", refusal.remedy());
        }
        let since = recorded.as_ref().map_or_else(tiebeam_world::now, |(_, since)| *since);
        *recorded = Some((refusal.clone(), since));
    }

    /// Replaces a permit by the mark. If the mark fails, the list of problems says so.
    async fn use_up_permit(&self) {
        let Some(files) = self.files() else { return };

        let replace = move || {
            if !files.has_permit() {
                return Ok(());
            }
            tracing::debug!("permit to found the cluster is used up, replacing it by the mark");
            let marked = files.set_mark();
            files.remove_permit()?;
            marked
        };
        if let Err(error) = blocking_io(replace).await {
            tracing::warn!(%error, "this core can't record that it has founded the cluster");
        }
    }

    /// Sets the mark when the cluster has a core that isn't a founder. The founders could then agree on a new cluster
    /// without asking all cores that have the data.
    async fn mark_once_grown(&self) {
        let founders = self.replicas.founders();
        let mut layout = self.context.layout.changed_from(None).await;
        while layout.cores.iter().all(|core| founders.contains(core)) {
            layout = self.context.layout.changed_from(Some(&layout)).await;
        }

        tracing::debug!(cores = ?layout.cores, "cluster has a core that isn't a founder, forbidding a new founding");
        if let Err(error) = self.forbid_founding().await {
            tracing::warn!(%error, "cluster has grown, and this core could found a second one if it lost its data");
        }
    }

    fn files(&self) -> Option<FoundingFiles> {
        if self.is_simulated {
            return None;
        }
        let config = self.config.borrow();
        Some(FoundingFiles { data_dir: config.node.dir.clone(), certificate: config.tls.cert.clone() })
    }

    fn groups(&self) -> &Groups {
        self.replicas.groups()
    }

    fn hold(&self) -> &FoundingHold {
        self.groups().founding_hold()
    }
}

fn listen_time(setup: &Setup<'_>, replicas: &Replicas) -> Duration {
    // A simulation has no permits, and counts the starts of each node from 1.
    if setup.is_simulated && setup.handle.context.cluster.incarnation().0 == 1 {
        return Duration::ZERO;
    }

    let is_local = setup.config.listen.quic.ip().is_loopback() && setup.config.cluster.seeds.is_empty();
    if is_local && replicas.founders().len() == 1 { LOOPBACK_LISTEN_TIME } else { LISTEN_TIME }
}

/// Returns the cores that have the log of `meta`, with the voters that they know.
fn cores_with_log(answers: &[Answer]) -> BTreeSet<NodeId> {
    let mut cores = BTreeSet::new();
    for answer in answers {
        if let Knowledge::Log(voters) = &answer.knowledge {
            cores.insert(answer.node);
            cores.extend(voters);
        }
    }
    cores
}
