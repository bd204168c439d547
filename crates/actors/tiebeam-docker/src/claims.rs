//! Ensures that only one child at a time acts on an object, also while a killed child's container is being removed.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;

use crate::error::{DockerError, ObjectKind};

/// The children of a killed supervisor may learn of its end after their successors have started.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(1);

type Key = (ObjectKind, String);

#[derive(Debug, Default)]
pub(crate) struct Claims(watch::Sender<BTreeMap<Key, ClaimState>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClaimState {
    Supervised,
    /// The holder is cleaning up, which takes a limited time.
    Ending,
}

/// The right to act on one object, until this is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    claims: watch::Sender<BTreeMap<Key, ClaimState>>,
    key: Key,
}

impl Claims {
    /// Waits for a holder that is ending, and fails if the holder goes on.
    pub(crate) async fn claim(&self, kind: ObjectKind, name: &str) -> Result<Claim, DockerError> {
        let key = (kind, name.to_owned());
        let mut changes = self.0.subscribe();
        loop {
            if let Some(claim) = self.try_claim(kind, name) {
                return Ok(claim);
            }

            let ending = changes.wait_for(|claims| claims.get(&key) != Some(&ClaimState::Supervised));
            if tiebeam_world::timeout(SUCCESSOR_WAIT_MAX, ending).await.is_err() {
                tracing::debug!(%kind, name, "refused a claim: another child still supervises the object");
                return Err(DockerError::AlreadySupervised { kind, name: name.to_owned() });
            }
            let _ = changes.wait_for(|claims| claims.get(&key) != Some(&ClaimState::Ending)).await;
        }
    }

    /// Waits until nobody has a claim on the object.
    pub(crate) async fn released(&self, kind: ObjectKind, name: &str) {
        let key = (kind, name.to_owned());
        // Can't fail, because `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|claims| !claims.contains_key(&key)).await;
    }

    pub(crate) fn try_claim(&self, kind: ObjectKind, name: &str) -> Option<Claim> {
        let key = (kind, name.to_owned());
        let is_claimed = self.0.send_if_modified(|claims| {
            !claims.contains_key(&key) && claims.insert(key.clone(), ClaimState::Supervised).is_none()
        });
        is_claimed.then(|| Claim { claims: self.0.clone(), key })
    }
}

impl Claim {
    /// Makes successors wait instead of fail.
    pub(crate) fn set_ending(&self) {
        self.claims.send_modify(|claims| _ = claims.insert(self.key.clone(), ClaimState::Ending));
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.claims.send_modify(|claims| _ = claims.remove(&self.key));
    }
}
