//! Remembers where models are, how busy their replicas are, and how the calls of this node have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_api::model::check_model_name;
use tiebeam_cluster::Cluster;
use tiebeam_metrics::{Histogram, Scrape};
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::{lock, now};

use crate::declaration::not_found;
use crate::error::{ModelError, ModelErrorKind, unavailable};
use crate::protocol::{self, Location, Message, Priority};

/// The age at which a location is asked for again, while requests go on using it.
const REFRESH_AGE: Duration = Duration::from_secs(1);

/// The age at which requests wait for that.
const AGE_MAX: Duration = Duration::from_secs(10);

/// The ways in which a request to a known model can fail.
const FAILURES: [ModelErrorKind; 5] = [
    ModelErrorKind::Invalid,
    ModelErrorKind::Overloaded,
    ModelErrorKind::Timeout,
    ModelErrorKind::Unavailable,
    ModelErrorKind::Engine,
];

/// The models that this node has called. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Locations {
    pub(crate) cluster: Cluster,
    by_name: Arc<Mutex<BTreeMap<String, Arc<Entry>>>>,
    /// The models whose counters exist even without a call.
    pub(crate) declared: Arc<Mutex<BTreeSet<String>>>,
}

#[derive(Debug)]
pub(crate) struct Entry {
    state: Mutex<State>,
    /// Is held while the coordinator is asked, so that many requests cause one question.
    asking: Arc<tokio::sync::Mutex<()>>,
    seconds: Histogram,
}

#[derive(Debug, Default)]
struct State {
    /// The last answer, and when it was asked for.
    known: Option<(Instant, Result<Arc<Location>, ModelError>)>,
    loads: BTreeMap<NodeId, Load>,
    outcomes: BTreeMap<&'static str, u64>,
}

/// The requests of a replica.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    /// Those of this node.
    own: u64,
    /// Those of other nodes, as last reported.
    others: u64,
}

/// Counts a request as load of its replica until it is dropped.
#[derive(Debug)]
pub(crate) struct InFlight {
    entry: Arc<Entry>,
    pub(crate) node: NodeId,
}

impl Locations {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self { cluster, by_name: Arc::default(), declared: Arc::default() }
    }

    /// Returns the location of a model, as the coordinator knew it at `since` or later, and recently.
    pub(crate) async fn get(
        &self,
        name: &str,
        priority: Priority,
        since: Instant,
    ) -> Result<(Arc<Entry>, Arc<Location>), ModelError> {
        check_model_name("name", name).map_err(|_| not_found(name))?;
        let new = || Arc::new(Entry { state: Mutex::default(), asking: Arc::default(), seconds: Histogram::seconds() });
        let entry = Arc::clone(lock(&self.by_name).entry(name.to_owned()).or_insert_with(new));

        let began = now();
        let known = lock(&entry.state).known.clone().filter(|(at, _)| *at >= since && began.since(*at) < AGE_MAX);

        let ask = |is_refresh| {
            let this = self.clone();
            let entry = Arc::clone(&entry);
            let model = name.to_owned();
            let request = protocol::encode(&Message::Locate { model: model.clone(), priority, is_refresh }, b"");
            // In a task, so that callers with short deadlines don't keep each other from ever getting an answer.
            tiebeam_world::spawn("models.locate", async move { this.ask(&entry, &model, request, began).await })
        };

        let location = match known {
            Some((at, Ok(location))) if location.replicas.is_ok() => {
                if began.since(at) > REFRESH_AGE && entry.asking.try_lock().is_ok() {
                    drop(ask(true));
                }
                location
            }
            _ => ask(false).await.map_err(unavailable)??,
        };
        Ok((entry, location))
    }

    /// Asks the coordinator, unless another caller has begun to do that after `since`.
    async fn ask(
        &self,
        entry: &Entry,
        model: &str,
        request: Bytes,
        since: Instant,
    ) -> Result<Arc<Location>, ModelError> {
        let _asking = entry.asking.lock().await;
        if let Some((_, answer)) = lock(&entry.state).known.clone().filter(|(at, _)| *at > since) {
            return answer;
        }
        let began = now();
        let answer = protocol::ask_coordinator::<Location>(&self.cluster, request).await.map(Arc::new);
        let answer = entry.update(began, answer);
        if answer.is_err() {
            lock(&self.by_name).remove(model);
        }
        answer
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let entries = lock(&self.by_name).clone();
        let is_known = |entry: &Entry| matches!(lock(&entry.state).known, Some((_, Ok(_))));
        let entries: Vec<_> = entries.iter().filter(|(_, entry)| is_known(entry)).collect();

        let declared = lock(&self.declared).clone();
        let mut outcomes = BTreeMap::new();
        // An alert sees the first failure only as an increase from 0.
        for name in declared.iter().chain(entries.iter().map(|(name, _)| *name)) {
            outcomes.insert([name.as_str(), "answered"], 0_u64);
            outcomes.extend(FAILURES.map(|kind| ([name.as_str(), kind.as_str()], 0)));
        }
        for (name, entry) in &entries {
            for (outcome, count) in &lock(&entry.state).outcomes {
                outcomes.insert([name.as_str(), *outcome], *count);
            }
        }

        let help = "Requests that came to this node: `answered`, or the code of their error.";
        scrape.counters("tiebeam_model_requests_total", help, ["model", "outcome"], outcomes);
        let seconds = entries.iter().map(|(name, entry)| ([name], &entry.seconds));
        let help = "Time until the answer began, on the fast path.";
        scrape.histograms("tiebeam_model_request_seconds", help, ["model"], seconds);
    }
}

impl Entry {
    fn update(&self, at: Instant, answer: Result<Arc<Location>, ModelError>) -> Result<Arc<Location>, ModelError> {
        let state = &mut *lock(&self.state);
        let answer = match (answer, state.known.take()) {
            (Ok(location), _) => {
                state.loads.retain(|_, load| load.own > 0);
                for replica in location.replicas.iter().flatten() {
                    state.loads.entry(replica.node).or_default().set_total(replica.requests);
                }
                Ok(location)
            }
            // Loaded models go on answering while the cores have no majority.
            (Err(error), Some((_, former))) if error.kind() == ModelErrorKind::Unavailable => former,
            (error, _) => error,
        };
        state.known = Some((at, answer.clone()));
        answer
    }

    /// Chooses the least busy replica that isn't `tried`. One that still loads counts only if none is ready.
    pub(crate) fn choose(self: &Arc<Self>, location: &Location, tried: &[NodeId]) -> Option<InFlight> {
        let state = &mut *lock(&self.state);
        let replicas = location.replicas.as_ref().ok()?;
        let has_ready = replicas.iter().any(|replica| replica.is_ready);
        let candidates =
            replicas.iter().filter(|replica| replica.is_ready == has_ready && !tried.contains(&replica.node));
        let requests = |node| state.loads.get(node).map_or(0, |load| load.own + load.others);
        let node = candidates.min_by_key(|replica| (requests(&replica.node), tiebeam_world::random()))?.node;
        state.loads.entry(node).or_default().own += 1;
        Some(InFlight { entry: Arc::clone(self), node })
    }

    pub(crate) fn count(&self, outcome: &'static str) {
        *lock(&self.state).outcomes.entry(outcome).or_default() += 1;
    }

    pub(crate) fn record_latency(&self, latency: Duration) {
        self.seconds.record(latency.as_secs_f64());
    }
}

impl Load {
    const fn set_total(&mut self, requests: u64) {
        self.others = requests.saturating_sub(self.own);
    }
}

impl InFlight {
    /// Makes the replica the last choice until the coordinator confirms it.
    pub(crate) fn report_lost(&self) {
        self.report(u32::MAX.into());
    }

    /// Notes how many requests the replica has beside this one.
    pub(crate) fn report(&self, requests: u64) {
        lock(&self.entry.state).loads.entry(self.node).or_default().set_total(requests + 1);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        lock(&self.entry.state).loads.entry(self.node).and_modify(|load| load.own -= 1);
    }
}
