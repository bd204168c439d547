//! Makes all attempts of a task change their item once.
//!
//! The transaction that changes an item also writes a receipt with the attributes that the task returns. A later
//! attempt finds it and changes nothing. The receipt is deleted when the workflow has recorded a task's only attempt.
//! Otherwise an attempt may still be on its way on another node, so the receipt stays until its lease ends.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sha2::{Digest, Sha256};
use tiebeam_api::binding::BINDINGS_PREFIX;
use tiebeam_kv::{Compare, Keys, Kv, KvError, LEASE_MAX, LeaseId, Op, Revision, Txn};
use tiebeam_states::value::{Fields, Value};
use tiebeam_subsystem::Context;
use tiebeam_wire::{ClusterVersion, Instant};
use tiebeam_workflow::RequestContext;
use tiebeam_world::{lock, now};

/// How long new receipts get the same lease.
const LEASE_SHARED_FOR: Duration = Duration::from_secs(3_600);

/// The lease of this node's newest receipts, with the time of its grant. Nothing keeps it alive.
#[derive(Clone, Default)]
pub(crate) struct Receipts(Arc<Mutex<Option<(LeaseId, Instant)>>>);

/// The receipt of one task, which may not be stored yet.
pub(super) struct Receipt {
    pub(super) key: String,
    lease: LeaseId,
    request: Arc<RequestContext>,
}

impl Receipts {
    /// Returns the receipt of the running task. There is none outside an instance, and before cluster version 4.
    pub(super) async fn for_task(
        &self,
        context: &Context,
        task_key: &str,
        item_key: &str,
    ) -> Result<Option<Receipt>, KvError> {
        let Some(request) = RequestContext::current() else { return Ok(None) };
        if context.cluster.version() < ClusterVersion::V4 {
            return Ok(None);
        }

        let key = receipt_key(request.instance_started_ms(), task_key, item_key);
        let lease = self.lease(&context.kv).await?;
        Ok(Some(Receipt { key, lease, request }))
    }

    /// Makes the next receipt get a new lease, since this one may have been revoked.
    pub(super) fn forget_lease(&self) {
        *lock(&self.0) = None;
    }

    async fn lease(&self, kv: &Kv) -> Result<LeaseId, KvError> {
        let newest = *lock(&self.0);
        if let Some((lease, granted)) = newest
            && now().since(granted) < LEASE_SHARED_FOR
        {
            return Ok(lease);
        }

        let lease = kv.grant_lease(LEASE_MAX).await?;
        *lock(&self.0) = Some((lease, now()));
        Ok(lease)
    }
}

impl Receipt {
    /// Makes a transaction write the receipt, and fail if it exists.
    pub(super) fn add_to(&self, txn: &mut Txn, returned: Option<Fields>) {
        let value = returned.map_or(Value::Null, Value::from).to_string();
        txn.compare.push(Compare::changed(&self.key, Revision::default()));
        txn.then.push(Op::Put { key: self.key.clone(), value: value.into(), lease: Some(self.lease) });
    }

    /// Deletes the receipt in the background, once no attempt can need it.
    pub(super) fn delete_when_final(self, kv: Kv) {
        let Self { key, request, .. } = self;
        let is_final = request.becomes_final();
        tiebeam_world::spawn("bindings.receipt", async move {
            if is_final.await
                && let Err(error) = kv.delete(Keys::One(key)).await
            {
                tracing::debug!(%error, "receipt of a task stays until its lease ends");
            }
        });
    }
}

fn receipt_key(instance_started_ms: i64, task_key: &str, item_key: &str) -> String {
    let digest = Sha256::digest(format!("{instance_started_ms}\0{task_key}\0{item_key}"));
    format!("{BINDINGS_PREFIX}receipts/{}", hex::encode(digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_never_changes_and_differs_for_a_later_instance_with_the_same_id() {
        let key = receipt_key(5, "sell/1", "seats/a");
        assert_eq!(key, "tiebeam/bindings/receipts/79ce250b960402fd35dd311a82e6e9996d98322fa512980f42d2c66f73f6d056");
        assert_ne!(key, receipt_key(6, "sell/1", "seats/a"));
    }
}
