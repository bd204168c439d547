//! The progress of the job that runs on this node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tiebeam_api::BackupJobView;
use tiebeam_world::lock;

/// The longest text in the record of a job, in bytes. The records of all jobs share one key.
const TEXT_BYTES_MAX: usize = 2_000;

#[derive(Debug, Default)]
pub(crate) struct Progress {
    view: Mutex<BackupJobView>,
    /// What all jobs of the node have sent.
    sent_total: Arc<AtomicU64>,
}

impl Progress {
    pub(crate) const fn new(view: BackupJobView, sent_total: Arc<AtomicU64>) -> Self {
        Self { view: Mutex::new(view), sent_total }
    }

    pub(crate) fn view(&self) -> BackupJobView {
        lock(&self.view).clone()
    }

    pub(crate) fn report(&self, activity: impl Into<String>) {
        let activity = truncated(activity.into());
        let mut view = lock(&self.view);
        if view.activity != activity {
            tracing::debug!(backup = %view.backup, %activity, "job begins its next step");
        }
        view.activity = activity;
    }

    pub(crate) fn warn(&self, warning: String) {
        tracing::warn!("{warning}");
        lock(&self.view).warning = truncated(warning);
    }

    pub(crate) fn set_total(&self, bytes: u64) {
        lock(&self.view).total_bytes = bytes;
    }

    pub(crate) fn add_done(&self, bytes: u64) {
        lock(&self.view).bytes += bytes;
    }

    pub(crate) fn reset_done(&self) {
        lock(&self.view).bytes = 0;
    }

    pub(crate) fn add_sent(&self, bytes: u64) {
        lock(&self.view).sent_bytes += bytes;
        self.sent_total.fetch_add(bytes, Ordering::Relaxed);
    }
}

pub(crate) fn truncated(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}
