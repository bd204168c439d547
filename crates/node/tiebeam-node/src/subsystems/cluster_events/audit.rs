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
            return self.count("audit.summary", &entry);
        }
        self.store(if audit == Audit::Remote { "audit.data" } else { "audit.change" }, entry).await;
    }

    async fn record_refusal(&self, entry: AuditEntry) {
        if lock(&self.single_refusals).take(now(), 1).is_err() {
            return self.count("audit.refusals", &entry);
        }
        let AuditEntry { by, method, path, status, .. } = &entry;
        tracing::info!(target: "tiebeam::audit", by, %method, %path, status, "refusal");
        self.store("audit.refusal", entry).await;
    }

    async fn store(&self, kind: &'static str, AuditEntry { by, method, path, status, .. }: AuditEntry) {
        let data = json!({ "by": by, "method": method, "path": path, "status": status });
        self.events.record_audit(Event::new(kind).data(&data)).await;
    }

    /// Records a request that has ended without an answer, and may have taken effect.
    pub(crate) fn record_abandoned(&self, entry: &AuditEntry) {
        self.count("audit.abandoned", entry);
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
        Box::pin(self.store("audit.change", entry))
    }
}
