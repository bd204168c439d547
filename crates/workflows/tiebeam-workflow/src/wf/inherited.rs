//! Gives the steps of a replacement the keys and results that they had in the instance that it replaces.

use std::collections::BTreeMap;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::fingerprint;
use super::result::NOW_STEP;
use crate::event::StepId;
use crate::inheritance::{EarlierTask, Inheritance, RequestId};
use crate::partition::LoadedInstance;
use crate::signal::SIGNAL_PREFIX;

/// Identifies the work of the steps of one instance.
#[derive(Default)]
pub(crate) struct StepRequests {
    input_hash: u64,
}

/// The steps of the replaced instance.
#[derive(Default)]
pub(super) struct InheritedSteps {
    requests: StepRequests,
    unclaimed: Inheritance,
    claimed: BTreeMap<StepId, EarlierTask>,
}

impl StepRequests {
    pub(crate) fn new(input: &[u8]) -> Self {
        Self { input_hash: hash(input.trim_ascii()) }
    }

    /// A step that doesn't name its input may use any part of the instance's.
    pub(crate) fn id(&self, step: &StepId, args: &[u8]) -> RequestId {
        if step.name.starts_with(SIGNAL_PREFIX) {
            return RequestId::of_signal(&step.name);
        }

        let hash = if args.is_empty() { self.input_hash } else { hash(fingerprint::without_place(args)) };
        RequestId { name: step.name.clone(), hash }
    }
}

impl InheritedSteps {
    pub(super) fn new(load: &LoadedInstance) -> Self {
        match Inheritance::from_events(load.journal.events()) {
            Ok(unclaimed) if unclaimed.is_empty() => Self::default(),
            Ok(unclaimed) => Self { requests: StepRequests::new(&load.start.input), unclaimed, ..Self::default() },
            Err(error) => {
                tracing::error!(%error, "inherited idempotency keys can't be read, so the steps get new ones");
                Self::default()
            }
        }
    }

    /// Gives `step` the first earlier step that had its name and its input. Each replay asks in the same order.
    pub(super) fn claim(&mut self, step: &StepId, args: &[u8]) {
        if !self.unclaimed.is_empty()
            && let Some(earlier) = self.unclaimed.take(&self.requests.id(step, args))
        {
            self.claimed.insert(step.clone(), earlier);
        }
    }

    pub(super) fn key(&self, step: &StepId) -> Option<String> {
        self.claimed.get(step)?.key.clone()
    }

    /// Returns the result of `step` as the journal of the replaced instance has it.
    pub(super) fn result(&self, step: &StepId) -> Option<Bytes> {
        self.claimed.get(step)?.result.clone()
    }

    /// Returns the step that has inherited `key`.
    pub(super) fn step_with(&self, key: &str) -> Option<&StepId> {
        self.claimed.iter().find(|(_, earlier)| earlier.key.as_deref() == Some(key)).map(|(step, _)| step)
    }
}

/// Returns whether a replacement takes over the result of `step`. A signal doesn't come again, and the time may be in
/// the input of later steps.
pub(crate) fn has_inherited_result(step: &StepId) -> bool {
    step.name.starts_with(SIGNAL_PREFIX) || step.name == NOW_STEP
}

fn hash(bytes: &[u8]) -> u64 {
    let digest: [u8; 32] = Sha256::digest(bytes).into();
    u64::from_be_bytes(digest.as_chunks::<8>().0[0])
}
