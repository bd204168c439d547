//! Who sent a request, and which role it needs.

use std::sync::Arc;

use axum::http::Method;

use super::rules::{AccessRole, Account};

/// The sender of a request.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A program on this machine.
    Local,
    /// An administrator with a certificate.
    Certificate(Arc<str>),
    /// A user with a token.
    Account(Arc<Account>),
    /// Anyone else.
    Unknown,
}

impl Caller {
    /// Returns the caller's role; none if the caller has only the permissions that everybody has.
    pub fn role(&self) -> Option<AccessRole> {
        match self {
            Self::Local | Self::Certificate(_) => Some(AccessRole::Administrator),
            Self::Account(account) => Some(account.role),
            Self::Unknown => None,
        }
    }

    /// Returns the name under which the audit log has the caller.
    pub fn name(&self) -> &str {
        match self {
            Self::Local => "this machine",
            Self::Certificate(name) => name,
            Self::Account(account) => &account.name,
            Self::Unknown => "unknown",
        }
    }
}

/// Changes below these paths affect the cluster itself, not only its data.
const ADMINISTRATION: [&str; 5] = ["/api/actors/", "/api/chaos", "/api/cores/", "/api/hand-over", "/api/upgrade/"];

/// Returns the weakest role that may send such a request.
pub(super) fn required_role(method: &Method, path: &str) -> AccessRole {
    let is_topic = path.strip_prefix("/api/topics/").is_some_and(|topic| !topic.contains('/'));
    match () {
        () if method.is_safe() => AccessRole::Viewer,
        () if ADMINISTRATION.iter().any(|administration| path.starts_with(administration)) => AccessRole::Administrator,
        () if is_topic && *method == Method::DELETE => AccessRole::Administrator,
        () => AccessRole::Operator,
    }
}

/// Returns whether the audit log records the request. It records all changes by people, but not the data that local
/// programs write, which may be thousands of requests a second.
pub(super) fn is_audited(caller: &Caller, method: &Method, path: &str) -> bool {
    !(method.is_safe() || matches!(caller, Caller::Local) && is_data(path))
}

fn is_data(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    matches!(
        *parts,
        ["api", "kv" | "txn" | "leases" | "services", ..]
            | ["api", "topics", _, "records"]
            | ["api", "workflows", _]
            | ["api", "workflows", _, "signals", _]
            | ["step-functions", ..]
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_needs_its_role() {
        for (method, path, role) in [
            ("GET", "/api/kv/a", AccessRole::Viewer),
            ("GET", "/api/actors/n1.i1.1/state", AccessRole::Viewer),
            ("PUT", "/api/kv/a", AccessRole::Operator),
            ("PATCH", "/api/topics/orders", AccessRole::Operator),
            ("DELETE", "/api/topics/orders", AccessRole::Administrator),
            ("DELETE", "/api/topics/orders/groups/billing", AccessRole::Operator),
            ("POST", "/api/actors/n1.i1.1/kill", AccessRole::Administrator),
            ("PUT", "/api/cores/4", AccessRole::Administrator),
            ("POST", "/api/upgrade/finalize", AccessRole::Administrator),
            ("PUT", "/api/chaos", AccessRole::Administrator),
        ] {
            assert_eq!(required_role(&method.parse().expect("it is a method"), path), role, "{method} {path}");
        }
    }

    /// Fails if the log misses a change by a person, or records each key that a program writes.
    #[test]
    fn data_of_local_programs_is_not_audited() {
        let account = Caller::Account(Arc::new(Account { name: "ada".to_owned(), role: AccessRole::Operator }));
        assert!(is_audited(&account, &Method::PUT, "/api/kv/a") && !is_audited(&account, &Method::GET, "/api/kv/a"));
        assert!(!is_audited(&Caller::Local, &Method::PUT, "/api/kv/a"));
        assert!(!is_audited(&Caller::Local, &Method::POST, "/api/topics/a/records"));
        for path in ["/key", "/api/config/a", "/api/hand-over", "/api/workflows/a/cancel", "/api/workflows"] {
            assert!(is_audited(&Caller::Local, &Method::POST, path), "{path}");
        }
        assert!(is_audited(&Caller::Local, &Method::DELETE, "/api/topics/a"));
    }
}
