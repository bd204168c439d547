//! A producer's copy of the settings of its topic.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tiebeam_world::{ClusterClock, lock};

use crate::TimestampLimits;
use crate::batch::{BATCH_BYTES_MAX, Compression, PushError, Record, check_record};
use crate::catalog::{Catalog, TopicMeta};
use crate::schema::Schemas;
use crate::settings::TopicSettings;

/// How often a producer looks at the settings of its topic.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Decides which records a producer takes, and how it sends them. It refuses a record before that has a sequence, so
/// the records after it are not affected.
pub(super) struct Rules {
    pub(super) clock: ClusterClock,
    /// The producer's own limit of a batch.
    configured_bytes_max: usize,
    /// The lower of that and the topic's limit. This and the next fields spare most records the lock.
    bytes_max: AtomicUsize,
    limits_timestamps: AtomicBool,
    validates: AtomicBool,
    known: Mutex<Known>,
}

#[derive(Default)]
pub(super) struct Known {
    /// `None` until the producer is told them.
    settings: Option<Arc<TopicSettings>>,
    pub(super) schemas: Schemas,
    /// The codec for a topic that names none.
    pub(super) compression: Compression,
    /// Whether the producer runs on a node. The clock of another program may be wrong.
    pub(super) has_cluster_time: bool,
    /// Whether the topic no longer has the producer's partitions, which therefore never answer.
    pub(super) is_gone: bool,
}

impl Rules {
    pub(super) fn new(configured_bytes_max: usize, clock: ClusterClock) -> Self {
        Self {
            clock,
            configured_bytes_max,
            bytes_max: AtomicUsize::new(configured_bytes_max.min(BATCH_BYTES_MAX)),
            limits_timestamps: AtomicBool::new(false),
            validates: AtomicBool::new(false),
            known: Mutex::default(),
        }
    }

    pub(super) fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }

    pub(super) fn set_settings(&self, settings: Arc<TopicSettings>) {
        let mut known = self.known();
        self.bytes_max.store(self.configured_bytes_max.min(settings.batch_bytes_max), Ordering::Relaxed);
        self.limits_timestamps.store(TimestampLimits::of(&settings, || 0).is_some(), Ordering::Relaxed);
        self.validates.store(settings.validates(), Ordering::Relaxed);
        known.settings = Some(settings);
    }

    /// Keeps the settings current. Never returns.
    pub(super) async fn refresh(self: Arc<Self>, catalog: Arc<dyn Catalog>, topic: TopicMeta) {
        loop {
            tiebeam_world::sleep(REFRESH_INTERVAL).await;
            let found = match catalog.entry(&topic.name).await {
                Ok(found) => found,
                Err(error) => {
                    tracing::debug!(topic = topic.name, %error, "settings can't be read, keeping the last ones");
                    continue;
                }
            };

            let same = found.filter(|found| found.meta.partitions.first() == topic.partitions.first());
            let was_gone = std::mem::replace(&mut self.known().is_gone, same.is_none());
            if same.is_none() && !was_gone {
                tracing::debug!(
                    topic = topic.name,
                    "topic was deleted or created again, so the producer stops retrying"
                );
            }
            if let Some(entry) = same {
                self.set_settings(Arc::clone(&entry.settings));
            }
        }
    }

    /// Returns the size of the largest batch, in bytes.
    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }

    /// Returns how many bytes `record` takes, or why it is refused.
    pub(super) fn check(&self, record: &Record) -> Result<usize, PushError> {
        let size = check_record(record, self.bytes_max())?;
        if self.limits_timestamps.load(Ordering::Relaxed)
            && let Some(settings) = &self.known().settings
            && let Some(limits) = TimestampLimits::of(settings, || self.clock.now_ms())
        {
            limits.check(record.timestamp_ms)?;
        }
        Ok(size)
    }

    /// Returns what the check against schemas needs, if the topic asks for it.
    pub(super) fn validation(&self) -> Option<(Schemas, Arc<TopicSettings>)> {
        if !self.validates.load(Ordering::Relaxed) {
            return None;
        }
        let known = self.known();
        Some((known.schemas.clone(), Arc::clone(known.settings.as_ref()?)))
    }

    /// Returns the codec of the next batch.
    pub(super) fn compression(&self) -> Compression {
        let known = self.known();
        known.settings.as_ref().and_then(|settings| settings.compression).unwrap_or(known.compression)
    }

    /// Returns whether [`Rules::check`] does all that the leader would check.
    pub(super) fn is_complete(&self) -> bool {
        let known = self.known();
        known.settings.is_some() && (known.has_cluster_time || !self.limits_timestamps.load(Ordering::Relaxed))
    }
}
