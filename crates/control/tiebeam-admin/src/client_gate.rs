//! Keeps clients away from a node whose cluster awaits its restore.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use tokio::sync::watch;

use crate::access::adapter::ReadOnly;
use crate::chain::Chain;
use crate::problem::refused;

/// The beginnings of the paths at which operators restore a cluster, manage its nodes, and sign in to the dashboard.
/// None of them stores data that would prevent a restore.
const OPERATOR_PATHS: [&str; 14] = [
    "/api/backup",
    "/api/cluster/",
    "/api/cores/",
    "/api/founding",
    "/api/hand-over",
    "/api/hosts/",
    "/api/join-tokens",
    "/api/logs/",
    "/api/problems/",
    "/api/rebalance",
    "/api/upgrade/",
    "/backups",
    "/sign-",
    "/step-down",
];

/// Whether a node serves clients. Each listener follows it. Cheap to clone; by default it is open.
#[derive(Clone, Debug, Default)]
pub struct ClientGate(watch::Sender<Option<&'static str>>);

impl ClientGate {
    /// Returns why the node serves no clients; none if it does.
    #[must_use]
    pub fn refusal(&self) -> Option<&'static str> {
        *self.0.borrow()
    }

    /// Closes the gate for a reason, or opens it. Clients that have passed it stay, so close it before the node serves.
    pub fn set(&self, refusal: Option<&'static str>) {
        self.0.send_replace(refusal);
    }

    /// Waits until the gate is open. Cancel safe.
    pub async fn opened(&self) {
        if self.refusal().is_some() {
            // `self` is a sender, so the channel stays open.
            let _ = self.0.subscribe().wait_for(Option::is_none).await;
        }
    }

    /// The middleware that lets only reads and the requests of operators pass a closed gate.
    pub(crate) async fn guard(&self, request: Request, next: impl Chain) -> Response {
        match self.refusal() {
            Some(reason) if !may_pass(&request) => {
                tracing::debug!(path = request.uri().path(), reason, "request is refused");
                refused(StatusCode::SERVICE_UNAVAILABLE, reason)
            }
            _ => next.run(request).await,
        }
    }
}

fn may_pass(request: &Request) -> bool {
    let is_read = request.method().is_safe() || request.extensions().get::<ReadOnly>().is_some();
    is_read || OPERATOR_PATHS.iter().any(|prefix| request.uri().path().starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[tokio::test]
    async fn closed_gate_lets_only_reads_and_the_requests_of_operators_pass() {
        let gate = ClientGate::default();
        let status = async |method: &str, path: &str| {
            let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            gate.guard(request, |_: Request| async { Response::default() }).await.status().as_u16()
        };

        gate.set(Some("closed"));
        for path in ["/api/topics/orders/records", "/", "/step-functions", "/schema-registry/subjects/a/versions"] {
            assert_eq!(status("POST", path).await, 503, "{path}");
        }
        assert_eq!(status("GET", "/api/topics").await, 200);
        assert_eq!(status("POST", "/api/backups/7/restore").await, 200);

        gate.set(None);
        assert_eq!(status("POST", "/api/topics/orders/records").await, 200);
    }
}
