use std::sync::atomic::{AtomicU64, Ordering};

use tiebeam_metrics::{Histogram, Scrape};

/// The metrics of the writer.
pub(super) struct WriterMetrics {
    /// The duration of each sync in seconds. There is one sync for each batch.
    pub(super) syncs: Histogram,
    /// The number of bytes written, including record headers.
    pub(super) bytes: AtomicU64,
}

impl Default for WriterMetrics {
    fn default() -> Self {
        Self { syncs: Histogram::seconds(), bytes: AtomicU64::new(0) }
    }
}

impl WriterMetrics {
    pub(super) fn measure(&self, scrape: &mut Scrape) {
        let Self { syncs, bytes } = self;
        let help = "Duration of a sync of the write-ahead log. Each acknowledged write waits for one.";
        scrape.histogram("tiebeam_storage_sync_seconds", help, syncs);
        let help = "Bytes written to the write-ahead log.";
        scrape.counter("tiebeam_storage_written_bytes_total", help, bytes.load(Ordering::Relaxed));
    }
}
