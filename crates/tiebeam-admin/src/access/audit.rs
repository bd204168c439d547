//! The audit log: who changed what through this node.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::http::StatusCode;
use tiebeam_world::lock;

use super::caller::{Caller, is_audited};

/// The target of log events about changes.
pub(crate) const TARGET: &str = "tiebeam::audit";

/// The newest changes that a node remembers. Its log output has all of them.
const CHANGES_MAX: usize = 1_000;

/// The maximum number of characters of a path with its parameters.
const PATH_CHARS_MAX: usize = 500;

/// A request that changes something.
#[derive(Clone, Debug, serde::Serialize)]
pub struct Change {
    /// When it was answered, in milliseconds since 1970.
    pub at_ms: i64,
    /// The name of the user or program that sent it.
    pub by: String,
    /// The HTTP method.
    pub method: String,
    /// The path with its parameters.
    pub path: String,
    /// The status of the answer. An error means that nothing was changed.
    pub status: u16,
}

/// The newest changes. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuditLog(Arc<Mutex<VecDeque<Change>>>);

impl AuditLog {
    /// Describes a request if it belongs in the log.
    pub(super) fn describe(caller: &Caller, request: &Request) -> Option<Change> {
        let (method, uri) = (request.method(), request.uri());
        let path = || {
            uri.path_and_query().map_or_else(|| uri.path(), |path| path.as_str()).chars().take(PATH_CHARS_MAX).collect()
        };
        is_audited(caller, method, uri.path()).then(|| Change {
            at_ms: 0,
            by: caller.name().to_owned(),
            method: method.to_string(),
            path: path(),
            status: 0,
        })
    }

    /// Adds an answered request.
    pub(super) fn add(&self, caller: &Caller, change: Change, status: StatusCode) {
        let change = Change { at_ms: tiebeam_world::wall_clock_ms(), status: status.as_u16(), ..change };
        let Change { by, method, path, status, .. } = &change;
        match caller {
            Caller::Certificate(_) => {
                tracing::info!(target: TARGET, administrator = by, %method, %path, status, "administrator's change");
            }
            _ => tracing::info!(target: TARGET, by, %method, %path, status, "change"),
        }
        let mut changes = lock(&self.0);
        if changes.len() == CHANGES_MAX {
            changes.pop_front();
        }
        changes.push_back(change);
    }

    /// Returns the remembered changes, the newest first.
    pub(crate) fn newest(&self) -> Vec<Change> {
        lock(&self.0).iter().rev().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn newest_changes_are_remembered() {
        let log = AuditLog::default();
        for number in 0..=CHANGES_MAX {
            let path = format!("/key?name={number}&{}", "x".repeat(PATH_CHARS_MAX));
            let request =
                Request::builder().method("POST").uri(path).body(Body::empty()).expect("the request is valid");
            let change = AuditLog::describe(&Caller::Local, &request).expect("it is a change");
            log.add(&Caller::Local, change, StatusCode::SEE_OTHER);
        }
        let changes = log.newest();
        assert_eq!(changes.len(), CHANGES_MAX);
        assert!(changes[0].path.starts_with("/key?name=1000&") && changes[0].path.len() == PATH_CHARS_MAX);
        assert!(changes[CHANGES_MAX - 1].path.starts_with("/key?name=1&") && changes[0].by == "this machine");
    }
}
