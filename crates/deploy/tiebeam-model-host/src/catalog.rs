//! Adds, lists, loads, unloads and removes models, on any node.

use std::time::Duration;

use futures::future::try_join_all;
use ring::digest::{SHA256, digest};
use tiebeam_api::model::ModelReplicaState::{Draining, Ready};
use tiebeam_api::model::{ModelFailure, ModelList, ModelNode, ModelProgress, ModelSpec, ModelTask, ModelView};
use tiebeam_declared::{Attempts, Store, StoreError, Write};
use tiebeam_models::ModelErrorKind::{Invalid, Unavailable};
use tiebeam_models::declaration::{Declaration, Snapshot};
use tiebeam_models::protocol::{self, Location, Message, Priority};
use tiebeam_models::{ModelError, Models};
use tiebeam_subsystem::Context;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{error_chain, now, sleep};

use crate::control::{self, Control, REPLY_TIMEOUT, ReplicaReport, Reports, Trial};
use crate::placement;
use crate::stored::{self, MODELS};

/// How long an operation waits for a load before it reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// How long it waits for replicas to finish their requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long it waits for the state of a node or a queue.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node may take to read a repository's list of files.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(35);

/// How often an operation looks at the replicas. One on trial counts as idle after twice this time.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The lock that one change at a time holds, so that no model is removed while it becomes a fallback.
const LOCK: &str = "tiebeam/models";

/// The models of the cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Catalog {
    pub(crate) context: Context,
    pub(crate) models: Models,
}

/// Why a model wasn't added or removed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error(transparent)]
    Model(#[from] ModelError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Catalog {
    pub(crate) fn store(&self) -> Store {
        self.context.store(&MODELS)
    }

    /// Loads a spec, stores it, and lets it take over.
    pub(crate) async fn add(&self, spec: ModelSpec, by: &str) -> Result<ModelProgress, ChangeError> {
        let name = spec.name.clone();
        let store = self.store();
        store.check_version().await?;
        if stored::has_placement_or_env(&spec) {
            let version = self.context.cluster.version();
            version.require(ClusterVersion::V4, "models with placement or env").map_err(StoreError::from)?;
        }

        self.check(&spec).await.map_err(not_valid)?;
        let entry = store.read(&name).await?;
        store.check_put(&entry).await?;

        let not_added = |error: ModelError| error.kind().because(format!("model {name} isn't changed: {error}"));
        let snapshot = self.resolve(spec.clone()).await.map_err(not_added)?;
        let build = build(&spec, snapshot.as_ref());

        let by = by.to_owned();
        let at_ms = self.context.cluster.clock().now_ms();
        let uses_own_layers = spec.onnx.is_some()
            && spec.task == ModelTask::Embedding
            && self.context.cluster.version() >= ClusterVersion::V4
            && !entry.decode::<Declaration>()?.is_some_and(|former| former.keeps_embeddings(&spec));
        let mut declaration = Declaration { build, snapshot, load_ms: 0, by, at_ms, spec, uses_own_layers };

        let replicas = self.wait_for_load(&declaration).await.map_err(not_added)?;
        let progress = progress(&replicas);
        if progress.done {
            declaration.load_ms = replicas.iter().map(|(_, replica)| replica.load_ms).min().unwrap_or(0);
            self.locked(&name, self.put(declaration)).await?;
            let not_switched = |error| {
                Unavailable.because(format!("model {name} is stored, but its former version may still answer: {error}"))
            };
            self.locate(&name).await.map_err(not_switched)?;
        }
        Ok(progress)
    }

    /// Stores a loaded model. Other models may have changed while it loaded, so it is checked again.
    async fn put(&self, mut declaration: Declaration) -> Result<(), ChangeError> {
        let store = self.store();
        let name = declaration.spec.name.clone();
        let mut attempts = Attempts::new(&MODELS, &name);
        loop {
            let entry = store.read(&name).await?;
            self.check(&declaration.spec).await.map_err(not_valid)?;
            if let Some(stored) = entry.decode::<Declaration>()?
                && stored.spec == declaration.spec
                && stored.snapshot == declaration.snapshot
                && stored.build == declaration.build
            {
                return Ok(());
            }

            let author = store.author(&declaration.by);
            declaration.at_ms = author.at_ms;
            if store.commit(Write::put(&entry, declaration.encode()).by(author)).await?.is_some() {
                return Ok(());
            }
            attempts.back_off().await?;
        }
    }

    pub(crate) async fn load(&self, name: &str) -> Result<ModelProgress, ModelError> {
        let declaration = Declaration::get(&self.context.kv, name).await?;
        let loaded = self.wait_for_load(&declaration).await;
        let replicas = loaded.map_err(|error| Unavailable.because(format!("model {name} isn't loaded: {error}")))?;
        self.locate(name).await.map(|_| progress(&replicas))
    }

    pub(crate) async fn unload(&self, name: &str) -> Result<(), ModelError> {
        if Declaration::get(&self.context.kv, name).await?.spec.pinned {
            return Err(Invalid.because(format!("model {name} is pinned; hint: add it again with pinned = false")));
        }
        self.drain(name).await.map_err(|error| Unavailable.because(format!("model {name} isn't unloaded yet: {error}")))
    }

    async fn locked(
        &self,
        name: &str,
        change: impl Future<Output = Result<(), ChangeError>>,
    ) -> Result<(), ChangeError> {
        let lock = self.store().lock(LOCK, name).await?;
        let result = Box::pin(change).await;
        lock.release().await;
        result
    }

    /// Deletes the record of a model that is no fallback. An unreadable model may still answer, so it counts too.
    async fn delete(&self, name: &str) -> Result<(), ChangeError> {
        let store = self.store();
        let unreadable = store.list::<Declaration>().await?.unreadable;
        for (user, record) in store.list_untyped().await? {
            // Two unreadable models can't be changed, so they must not keep each other from being removed.
            let are_both_unreadable = unreadable.contains(name) && unreadable.contains(&user);
            if record["spec"]["fallback"] == name && !are_both_unreadable {
                let reason = format!("model {name} is the fallback of {user}; hint: change that first");
                return Err(Invalid.because(reason).into());
            }
        }
        store.delete(name).await?;
        Ok(())
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), ChangeError> {
        self.locked(name, self.delete(name)).await?;
        self.drain(name).await.map_err(|error| {
            Unavailable.because(format!("model {name} is removed, and will be unloaded later: {error}"))
        })?;
        Ok(())
    }

    pub(crate) async fn list(&self) -> Result<ModelList, ModelError> {
        let store = self.store();
        let pending = tiebeam_world::timeout(REPORT_TIMEOUT, self.models.jobs().pending());
        let (declarations, reports, pending) = futures::join!(stored::list(&store), self.reports(), pending);
        let reports = reports.with_drains(&self.context.kv).await;

        let mut list = ModelList::default();
        list.models = declarations?.into_iter().map(|declaration| view(declaration, &reports)).collect();
        if let Ok(Ok(pending)) = pending {
            for model in &mut list.models {
                model.pending_jobs = pending.get(&model.name).copied().unwrap_or(Some(0));
            }
        }

        for (_, report) in reports.by_node {
            let mut node = ModelNode::default();
            node.node = report.node;
            node.budget_bytes = report.budget_bytes;
            node.reserved_bytes = report.reserved_bytes;
            list.nodes.push(node);
        }
        list.nodes.sort_by(|a, b| a.node.cmp(&b.node));

        list.unanswered = reports.unanswered.into_iter().map(|(_, node)| node).collect();
        Ok(list)
    }

    async fn check(&self, spec: &ModelSpec) -> Result<(), ModelError> {
        spec.check().map_err(|error| Invalid.because(error))?;

        let mut others = stored::list(&self.store()).await?;
        others.retain(|other| other.spec.name != spec.name);
        let alike = || others.iter().filter(|other| other.spec.task == spec.task);
        if let Some(fallback) = spec.fallback.as_ref().filter(|name| alike().all(|other| other.spec.name != **name)) {
            return Err(Invalid.because(format!("fallback: there is no model {fallback} with the task {}", spec.task)));
        }

        // An unreadable model may still answer, so it counts too.
        let records = self.store().list_untyped().await.map_err(|error| Unavailable.because(error_chain(&error)))?;
        let task = spec.task.to_string();
        for (user, record) in records {
            if record["spec"]["fallback"] == spec.name && record["spec"]["task"] != task {
                return Err(Invalid.because(format!("task: it is the fallback of {user}, which has another one")));
            }
        }
        Ok(())
    }

    /// Lets a node that loads models read the repository, since others may have no way to the hub. A version keeps its
    /// commit, even if its branch has moved.
    async fn resolve(&self, mut spec: ModelSpec) -> Result<Option<Snapshot>, ModelError> {
        let source = |spec: &ModelSpec| {
            spec.files.clone().and_then(|files| Some((files.repository?, files.revision, spec.version.clone())))
        };
        if source(&spec).is_none() {
            return Ok(None);
        }

        match Declaration::get(&self.context.kv, &spec.name).await {
            Ok(former) if former.build == build(&spec, former.snapshot.as_ref()) => return Ok(former.snapshot),
            Ok(former) if source(&former.spec) == source(&spec) => {
                spec.files.get_or_insert_default().revision = former.snapshot.map(|snapshot| snapshot.commit);
            }
            Err(error) if error.is_retryable() => return Err(error),
            _ => {}
        }

        let mut reports = self.reports().await.by_node;
        if reports.is_empty() {
            return Err(Unavailable.because(placement::NO_NODE));
        }

        // An earlier release would leave out the files that describe a model's layers.
        reports.sort_by_key(|(_, report)| report.attributes.is_none());
        let Some((node, _)) = reports.into_iter().find(|(_, report)| placement::mismatch(&spec, report).is_none())
        else {
            return Err(Invalid.because("no node that is up matches its placement and knows all its keys"));
        };
        control::ask(&self.context.cluster, node, &Control::Resolve(spec), RESOLVE_TIMEOUT).await
    }

    /// Returns the replicas of a declaration when all are ready, or after a while.
    async fn wait_for_load(&self, declaration: &Declaration) -> Result<Vec<(String, ReplicaReport)>, ModelError> {
        let began = now();
        let mut is_first = true;
        loop {
            let request = protocol::encode(&Control::Try { declaration: declaration.clone(), is_first }, b"");
            let trial = protocol::ask_coordinator::<Trial>(&self.context.cluster, request).await;
            let is_due = now().since(began) >= PROGRESS_INTERVAL;
            match trial {
                Ok(Ok(replicas)) if is_due || progress(&replicas).done => return Ok(replicas),
                Ok(Ok(_)) => is_first = false,
                Ok(Err(reason)) => return Err(Invalid.because(reason)),
                // A node that is busy with the load may miss a report.
                Err(error) if error.kind() == Unavailable && !is_due => {}
                Err(error) => return Err(error),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Makes the replicas of a model match its stored declaration.
    async fn locate(&self, name: &str) -> Result<Location, ModelError> {
        let request = Message::Locate { model: name.to_owned(), priority: Priority::Fast, is_refresh: false };
        protocol::ask_coordinator(&self.context.cluster, protocol::encode(&request, b"")).await
    }

    /// Unloads the replicas of a model, and waits until they have ended.
    async fn drain(&self, name: &str) -> Result<(), ModelError> {
        let cluster = &self.context.cluster;
        let deadline = now() + DRAIN_TIMEOUT;

        let Reports { by_node, unanswered } = self.reports().await;
        let unload = Control::Unload { model: name.to_owned(), build: None };
        try_join_all(by_node.iter().map(|(node, _)| control::ask::<()>(cluster, *node, &unload, REPLY_TIMEOUT)))
            .await?;
        if let Some((_, silent)) = unanswered.first() {
            return Err(Unavailable.because(format!("{} doesn't answer: {}", silent.node, silent.reason)));
        }

        let is_draining = |replica: &ReplicaReport| replica.model == name && replica.state == Draining;
        while let Some((_, busy)) =
            self.reports().await.by_node.iter().find(|(_, report)| report.replicas.iter().any(is_draining))
        {
            if now() >= deadline {
                return Err(Unavailable.because(format!("it still answers requests on {}", busy.node)));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(crate) async fn reports(&self) -> Reports {
        control::reports(&self.context.cluster, |_| REPORT_TIMEOUT).await
    }
}

/// Returns the hash of what a loaded replica depends on.
fn build(spec: &ModelSpec, snapshot: Option<&Snapshot>) -> String {
    let ModelSpec { name, version, task, memory, files, onnx, server, .. } = spec;
    let mut json =
        serde_json::to_vec(&(name, version, task, memory, files, onnx, server, snapshot)).expect("it has no maps");
    // Stored models without these keys must keep their hash.
    if stored::has_placement_or_env(spec) {
        json.extend(serde_json::to_vec(&(&spec.placement, &spec.env)).expect("their keys are strings"));
    }
    hex::encode(&digest(&SHA256, &json).as_ref()[..12])
}

fn progress(replicas: &[(String, ReplicaReport)]) -> ModelProgress {
    let mut progress = ModelProgress::default();
    progress.done = replicas.iter().all(|(_, replica)| replica.state == Ready);
    progress.replicas = replicas.iter().map(|(node, replica)| replica.view(node)).collect();
    progress.downloaded_bytes = replicas.iter().map(|(_, replica)| replica.downloaded_bytes).sum();
    progress
}

pub(crate) fn view(declaration: Declaration, reports: &Reports) -> ModelView {
    let mut view = ModelView::default();
    if reports.unanswered.is_empty() {
        view.unplaced = placement::unplaced(&declaration, &reports.by_node);
    }

    let Declaration { build, snapshot, by, at_ms, spec, .. } = declaration;
    for (_, report) in &reports.by_node {
        view.replicas.extend(
            report
                .replicas
                .iter()
                .filter(|replica| replica.model == spec.name)
                .map(|replica| replica.view(&report.node)),
        );
        for reported in report.failures.iter().filter(|failure| failure.build == build) {
            let mut failure = ModelFailure::default();
            failure.node = report.node.clone();
            failure.error = reported.error.clone();
            failure.unresolved = reported.is_unresolved;
            view.failures.push(failure);
        }
    }

    view.task = spec.task.to_string();
    view.engine = spec.engine().to_owned();
    view.commit = snapshot.map(|snapshot| snapshot.commit);
    view.memory_bytes = spec.memory.bytes;
    view.replicas_wanted = spec.replicas;
    view.pinned = spec.pinned;
    view.name = spec.name;
    view.version = spec.version;
    view.by = by;
    view.at_ms = at_ms;
    view
}

fn not_valid(error: ModelError) -> ModelError {
    error.kind().because(format!("the model is not valid: {error}"))
}
