//! Records the entries of the audit log.

use std::sync::Mutex;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::json;
use tiebeam_admin::Caller;
use tiebeam_api::AuditEntry;
use tiebeam_api::operation::Audit;
use tiebeam_events::{Event, EventRecorder};
use tiebeam_resilience::{TokenBucket, TokenBucketConfig};
use tiebeam_rights::{AuditSink, RecentAudit};
use tiebeam_subsystem::{Context, EventAggregator, Occurrence};
use tiebeam_world::{lock, now};

/// A request to change something was answered.
///
/// Data: `by`, `method`, `path`, `status`.
const CHANGE_EVENT: &str = "audit.change";

/// A caller with a token or a certificate has written keys, records or other data.
///
/// Data: `by`, `method`, `path`, `status`.
const DATA_EVENT: &str = "audit.data";

/// The caller was unknown (401) or lacked a right (403).
///
/// Data: `by`, `method`, `path`, `status`.
const REFUSAL_EVENT: &str = "audit.refusal";

/// Refusals on one node have exceeded 1,000 in a row and ten a second.
///
/// Gathered data: `requests`, `by`.
const REFUSALS_EVENT: &str = "audit.refusals";

/// Writes of data, and requests of unknown callers, have exceeded 1,000 in a row and ten a second on one node.
///
/// Gathered data: `requests`, `by`.
const SUMMARY_EVENT: &str = "audit.summary";

/// The caller disconnected before the answer, so the request may have taken effect.
///
/// Gathered data: `requests`, `by`.
const ABANDONED_EVENT: &str = "audit.abandoned";

/// The rate up to which writes of data, and requests of unknown callers, get an event each. Further ones are counted in
/// summaries; otherwise a busy program would soon push all other events out of the store. Refusals have the same rate
/// for themselves.
const SINGLE_ENTRIES_PER_SECOND: u64 = 10;
/// How many such requests in a row get an event each before that rate applies.
const SINGLE_ENTRIES_BURST: u64 = 1_000;

/// Turns audit entries into events.
pub(crate) struct AuditEvents {
    pub(crate) recent: RecentAudit,
    events: EventRecorder,
    aggregator: EventAggregator,
    single_entries: Mutex<TokenBucket>,
    single_refusals: Mutex<TokenBucket>,
}

impl AuditEvents {
    pub(crate) fn new(context: &Context) -> Self {
        let capacity = SINGLE_ENTRIES_BURST;
        let tokens = SINGLE_ENTRIES_PER_SECOND;
        let period = Duration::from_secs(1);
        let bucket = || Mutex::new(TokenBucket::new(now(), TokenBucketConfig { capacity, tokens, period }));
        Self {
            recent: RecentAudit::default(),
            events: context.events.clone(),
            aggregator: context.aggregator.clone(),
            single_entries: bucket(),
            single_refusals: bucket(),
        }
    }

    /// Records an answered request. Returns once its event is durable, or at once if it is counted in a summary.
    pub(crate) async fn record_request(&self, caller: &Caller, audit: Audit, entry: AuditEntry) {
        if entry.is_refusal() {
            return self.record_refusal(entry).await;
        }
        let is_limited = audit == Audit::Remote || matches!(caller, Caller::Unknown);
        if is_limited && lock(&self.single_entries).take(now(), 1).is_err() {
            return self.count(SUMMARY_EVENT, &entry);
        }
        self.store(if audit == Audit::Remote { DATA_EVENT } else { CHANGE_EVENT }, entry).await;
    }

    async fn record_refusal(&self, entry: AuditEntry) {
        if lock(&self.single_refusals).take(now(), 1).is_err() {
            return self.count(REFUSALS_EVENT, &entry);
        }
        let AuditEntry { by, method, path, status, .. } = &entry;
        tracing::info!(target: "tiebeam::audit", by, %method, %path, status, "refusal");
        self.store(REFUSAL_EVENT, entry).await;
    }

    async fn store(&self, kind: &'static str, AuditEntry { by, method, path, status, .. }: AuditEntry) {
        let data = json!({ "by": by, "method": method, "path": path, "status": status });
        self.events.record_audit(Event::new(kind).data(&data)).await;
    }

    /// Records a request that has ended without an answer, and may have taken effect.
    pub(crate) fn record_abandoned(&self, entry: &AuditEntry) {
        self.count(ABANDONED_EVENT, entry);
    }

    fn count(&self, kind: &'static str, AuditEntry { by, method, path, .. }: &AuditEntry) {
        let request = format!("{method} {path}");
        self.aggregator.add(Occurrence::new(kind, "requests", &request).in_series(by), json!({ "by": by }));
    }
}

/// Takes the entries of the listener for Kafka's clients.
impl AuditSink for AuditEvents {
    fn record(&self, entry: AuditEntry) -> BoxFuture<'_, ()> {
        self.recent.add(entry.clone());
        if entry.is_refusal() {
            return Box::pin(self.record_refusal(entry));
        }
        let AuditEntry { by, method, path, status, .. } = &entry;
        tracing::info!(target: "tiebeam::audit", by, %method, %path, status, "change");
        Box::pin(self.store(CHANGE_EVENT, entry))
    }
}
