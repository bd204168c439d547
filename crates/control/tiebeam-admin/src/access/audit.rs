//! The audit log: who changed what through this node, and who was refused.

use std::fmt;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::{StatusCode, Uri};
use tiebeam_api::AuditEntry;
use tiebeam_api::operation::Audit;
use tiebeam_rights::RecentAudit;

use super::caller::Caller;
use crate::problem::Problem;
use crate::source::Source;

/// The target of log events about changes.
pub(crate) const TARGET: &str = "tiebeam::audit";

/// The maximum number of characters of a path with its parameters.
const PATH_CHARS_MAX: usize = 500;

/// Marks a request whose path doesn't say what it does. Holds the name of its action.
#[derive(Clone, Debug)]
pub(super) struct AuditedAction(pub(super) String);

/// The newest changes and refusals. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct AuditLog {
    recent: RecentAudit,
    /// Stores the entries as events. Viewers can read those, so it gets no names of secrets.
    source: Option<Arc<dyn Source>>,
}

/// A request that is being handled. It is recorded even if it is dropped, because its caller has disconnected.
pub(crate) struct PendingChange<'a> {
    log: &'a AuditLog,
    audit: Audit,
    entry: Option<AuditEntry>,
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditLog").finish_non_exhaustive()
    }
}

impl PendingChange<'_> {
    /// Fails if the node couldn't store the entry.
    pub(super) async fn check(&self) -> Result<(), Problem> {
        let Some(source) = &self.log.source else { return Ok(()) };
        source.check_audit().await
    }

    /// Adds the answered request to the log, and waits until the node has stored it.
    pub(crate) async fn finish(mut self, caller: &Caller, status: StatusCode) {
        if let Some(entry) = self.entry.take() {
            self.log.store(caller, self.audit, self.log.add(caller, entry, status)).await;
        }
    }
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        let Some(entry) = self.entry.take() else { return };
        let AuditEntry { by, method, path, .. } = &entry;
        tracing::info!(target: TARGET, by, %method, %path, "request has ended without an answer");
        if let Some(source) = &self.log.source {
            source.record_abandoned(&entry.without_secret_name());
        }
    }
}

impl AuditLog {
    pub(crate) fn new(source: Arc<dyn Source>) -> Self {
        Self { recent: source.recent_audit(), source: Some(source) }
    }

    /// Begins the entry of a request, if it belongs in the log.
    pub(crate) fn begin(&self, caller: &Caller, audit: Audit, request: &Request) -> Option<PendingChange<'_>> {
        let entry = Self::describe(caller, audit, request)?;
        Some(PendingChange { log: self, audit, entry: Some(entry) })
    }

    fn describe(caller: &Caller, audit: Audit, request: &Request) -> Option<AuditEntry> {
        let is_local_data = audit == Audit::Remote && matches!(caller, Caller::Local);
        (!request.method().is_safe() && !is_local_data).then(|| Self::entry(caller, request))
    }

    /// Returns the entry of a request, without its time and its status.
    pub(super) fn entry(caller: &Caller, request: &Request) -> AuditEntry {
        let path = match request.extensions().get() {
            Some(AuditedAction(action)) => format!("{}?action={action}", request.uri().path()),
            None => without_values(request.uri()),
        };
        let by = caller.name().to_owned();
        let method = request.method().to_string();
        AuditEntry { at_ms: 0, by, method, path: path.chars().take(PATH_CHARS_MAX).collect(), status: 0 }
    }

    /// Adds a request that has changed nothing, if `status` says that its caller was unknown or lacked a right.
    pub(super) async fn add_if_refused(&self, caller: &Caller, entry: AuditEntry, status: StatusCode) {
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            self.store(caller, Audit::All, self.add(caller, entry, status)).await;
        }
    }

    async fn store(&self, caller: &Caller, audit: Audit, entry: AuditEntry) {
        if let Some(source) = &self.source {
            source.record_audit(caller, audit, entry.without_secret_name()).await;
        }
    }

    /// Adds an answered request, and returns its complete entry.
    fn add(&self, caller: &Caller, change: AuditEntry, status: StatusCode) -> AuditEntry {
        let change = AuditEntry { at_ms: tiebeam_world::wall_clock_ms(), status: status.as_u16(), ..change };
        let AuditEntry { by, method, path, status, .. } = &change;
        match caller {
            // Anybody can cause refusals, so the node logs them at a limited rate.
            _ if change.is_refusal() => {}
            Caller::Certificate(_) => {
                tracing::info!(target: TARGET, administrator = by, %method, %path, status, "administrator's change");
            }
            _ => tracing::info!(target: TARGET, by, %method, %path, status, "change"),
        }
        self.recent.add(change.clone());
        change
    }

    /// Returns the remembered entries, the newest first.
    pub(crate) fn newest(&self) -> Vec<AuditEntry> {
        self.recent.newest()
    }
}

/// Returns the path and the parameters, except `or`: that is the value of a setting, which may be a secret.
fn without_values(uri: &Uri) -> String {
    let parameters = uri.query().into_iter().flat_map(|query| query.split('&'));
    let kept: Vec<_> = parameters.filter(|parameter| !parameter.starts_with("or=")).collect();
    if kept.is_empty() { uri.path().to_owned() } else { format!("{}?{}", uri.path(), kept.join("&")) }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn newest_changes_are_remembered() {
        const CHANGES_MAX: usize = 1_000;
        let log = AuditLog::default();
        for number in 0..=CHANGES_MAX {
            let path = format!("/key?name={number}&{}", "x".repeat(PATH_CHARS_MAX));
            let request =
                Request::builder().method("POST").uri(path).body(Body::empty()).expect("the request is valid");
            let change = AuditLog::describe(&Caller::Local, Audit::All, &request).expect("it is a change");
            log.add(&Caller::Local, change, StatusCode::SEE_OTHER);
        }
        let changes = log.newest();
        assert_eq!(changes.len(), CHANGES_MAX);
        assert!(changes[0].path.starts_with("/key?name=1000&") && changes[0].path.len() == PATH_CHARS_MAX);
        assert!(changes[CHANGES_MAX - 1].path.starts_with("/key?name=1&") && changes[0].by == "this machine");
    }
}
