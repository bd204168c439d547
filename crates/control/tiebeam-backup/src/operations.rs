//! The admin operations of backups.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_admin::{Operations, Problem};
use tiebeam_api::operations::{
    CreateBackup, EndDrill, ListBackupJobs, ListBackups, OpenCluster, RestoreBackup, VerifyBackup,
};
use tiebeam_api::{BackupJobView, BackupView};
use tiebeam_subsystem::backup::BackupError;
use tiebeam_wire::ClusterVersion;

use crate::job::Request;
use crate::repository::{Listed, is_id};
use crate::service::Service;
use crate::writer::Mode;

/// The number of backups in a list whose request names no limit.
const LIST_DEFAULT: u32 = 100;
/// The largest limit that a request for a list of backups may name.
const LIST_MAX: u32 = 1_000;
/// Less than clients wait for an answer.
const LIST_TIMEOUT: Duration = Duration::from_secs(50);
/// The longest name of a topic.
const TOPIC_BYTES_MAX: usize = 255;

pub(crate) fn operations(service: &Arc<Service>) -> Operations {
    let [a, b, c, d, e] = [(); 5].map(|()| Arc::clone(service));
    Operations::default()
        .with(move |_, request| list(Arc::clone(&a), request))
        .with(move |_, request| create(Arc::clone(&b), request))
        .with(move |_, request: VerifyBackup| start(Arc::clone(&c), Request::Verify, request.id))
        .with(move |_, request| restore(Arc::clone(&d), request))
        .with(move |_, _: ListBackupJobs| jobs(Arc::clone(&e)))
        .with_state(service, |service, _, _: EndDrill| end_drill(service))
        .with_state(service, |service, _, _: OpenCluster| open(service))
}

async fn list(service: Arc<Service>, request: ListBackups) -> Result<Vec<BackupView>, Problem> {
    let limit = request.limit.unwrap_or(LIST_DEFAULT);
    if !(1..=LIST_MAX).contains(&limit) {
        return Err(Problem::invalid(format!("limit is {limit}, expected 1 to {LIST_MAX}")));
    }
    let listed = async { service.repository().await?.list(request.before.as_deref(), limit as usize).await };
    let late = |_| Problem::unavailable(format!("repository hasn't answered within {LIST_TIMEOUT:?}"));
    let listed = tiebeam_world::timeout(LIST_TIMEOUT, listed).await.map_err(late)?.map_err(problem)?;
    let cluster_id = service.cluster_id().await;
    Ok(listed.into_iter().map(|listed| view(listed, cluster_id)).collect())
}

fn view(Listed { id, key, summary }: Listed, cluster_id: u64) -> BackupView {
    let mut view = BackupView::default();
    view.id = id;
    view.key_id = key.map(|key| key.to_string()).unwrap_or_default();
    match summary {
        Ok(summary) => {
            view.cluster = format!("{:016x}", summary.cluster_id);
            view.is_own = summary.cluster_id == cluster_id;
            view.started_ms = summary.started_ms;
            view.finished_ms = summary.finished_ms;
            view.bytes = summary.bytes;
            view.sent_bytes = summary.sent_bytes;
            view.counts = summary.counts;
        }
        Err(error) => view.error = error.to_string(),
    }
    view
}

async fn create(service: Arc<Service>, request: CreateBackup) -> Result<BackupJobView, Problem> {
    let mode = if request.full == Some(true) { Mode::Full } else { Mode::Incremental };
    service.start(Request::Backup(mode), service.new_backup_id()).await.map_err(problem)
}

async fn restore(service: Arc<Service>, request: RestoreBackup) -> Result<BackupJobView, Problem> {
    let RestoreBackup { id, topic, target, drill, .. } = request;
    if topic.iter().chain(&target).any(|name| !(1..=TOPIC_BYTES_MAX).contains(&name.len())) {
        return Err(Problem::invalid(format!("name of a topic must have 1 to {TOPIC_BYTES_MAX} bytes")));
    }
    if topic.is_none() && target.is_some() {
        return Err(Problem::invalid("target is the new name of one topic, so it needs the parameter topic"));
    }
    if drill == Some(true) {
        if topic.is_some() {
            return Err(Problem::invalid("a drill restores everything, so it can't have the parameter topic"));
        }
        let version = service.environment().context.cluster.version();
        version.require(ClusterVersion::V4, "a drill").map_err(|error| Problem::conflict(error.to_string()))?;
        return start(service, Request::Drill, id).await;
    }
    let topic = topic.map(|name| (name.clone(), target.unwrap_or(name)));
    start(service, Request::Restore(topic), id).await
}

async fn end_drill(service: Arc<Service>) -> Result<(), Problem> {
    let environment = service.environment();
    crate::drill::resume(&environment.context.kv, &environment.sources).await.map_err(problem)
}

async fn open(service: Arc<Service>) -> Result<(), Problem> {
    let state = service.read().await.map_err(problem)?.state;
    if let Some(restore) = state.restores.iter().find(|restore| restore.topic.is_none()) {
        let reason = format!("restore of backup {} hasn't finished", restore.backup);
        return Err(Problem::conflict(format!("{reason}; hint: wait for it, or run it again")));
    }
    crate::closure::open(&service.environment().context).await.map_err(problem)
}

async fn start(service: Arc<Service>, request: Request, id: String) -> Result<BackupJobView, Problem> {
    if !is_id(&id) {
        return Err(Problem::invalid(format!("{id:?} is not the id of a backup; hint: tiebeam backup list")));
    }
    service.start(request, id).await.map_err(problem)
}

async fn jobs(service: Arc<Service>) -> Result<Vec<BackupJobView>, Problem> {
    Ok(service.read().await.map_err(problem)?.state.jobs)
}

fn problem(error: BackupError) -> Problem {
    match error {
        BackupError::Refused(reason) => Problem::conflict(reason),
        BackupError::Failed(reason) => Problem::unavailable(reason),
        other => Problem::internal(other),
    }
}
