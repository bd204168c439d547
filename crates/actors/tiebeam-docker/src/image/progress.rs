use std::collections::BTreeMap;
use std::fmt;

use bollard::models::CreateImageInfo;

/// Says how far a pull has come. It is displayed as `1 of 3 layers, 20.0 of 85.5 MB`.
#[derive(Clone, Debug, Default)]
pub struct PullProgress {
    layers: BTreeMap<String, Layer>,
    pub(super) digest: Option<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Layer {
    downloaded_bytes: u64,
    total_bytes: u64,
    is_unpacked: bool,
}

impl PullProgress {
    /// Returns how many bytes have arrived.
    #[must_use]
    pub fn downloaded_bytes(&self) -> u64 {
        self.layers.values().map(|layer| layer.downloaded_bytes).fold(0, u64::saturating_add)
    }

    /// Returns the size of the layers whose download has begun. It grows, because the engine fetches few at a time.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.layers.values().map(|layer| layer.total_bytes).fold(0, u64::saturating_add)
    }

    pub(super) fn record(&mut self, message: CreateImageInfo) {
        let status = message.status.unwrap_or_default();
        if let Some(digest) = status.strip_prefix("Digest: ") {
            self.digest = Some(digest.to_owned());
        }

        // The id of the first message is the tag.
        let Some(id) = message.id.filter(|_| !status.starts_with("Pulling from")) else { return };
        let layer = self.layers.entry(id).or_default();
        match status.as_str() {
            "Downloading" => {
                let detail = message.progress_detail.unwrap_or_default();
                let bytes = |count: Option<i64>| u64::try_from(count.unwrap_or(0)).unwrap_or(0);
                layer.downloaded_bytes = bytes(detail.current);
                layer.total_bytes = bytes(detail.total).max(layer.downloaded_bytes);
            }
            "Download complete" => layer.downloaded_bytes = layer.total_bytes,
            "Pull complete" | "Already exists" => layer.is_unpacked = true,
            _ => {}
        }
    }
}

impl fmt::Display for PullProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.layers.is_empty() {
            return f.write_str("waiting for the registry");
        }
        let unpacked = self.layers.values().filter(|layer| layer.is_unpacked).count();
        let downloaded = self.downloaded_bytes() as f64 / 1e6;
        let total = self.total_bytes() as f64 / 1e6;
        write!(f, "{unpacked} of {} layers, {downloaded:.1} of {total:.1} MB", self.layers.len())
    }
}
