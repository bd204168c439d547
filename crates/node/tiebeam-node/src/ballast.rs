//! Keeps the ballast file of a core's data directory, and probes its volumes on the same occasion.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_storage::Ballast;
use tiebeam_storage::disk::Disk;

/// How long the log may wait on a full volume until the ballast is released.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the volumes are written to, so that an idle node notices one that hangs.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Releases the ballast when the volume is full, and restores it when there is room. Never returns.
pub(crate) async fn maintain(dir: PathBuf, disk: Arc<dyn Disk>) {
    let ballast = Ballast::new(&dir, Arc::clone(&disk));
    let mut has_warned = false;
    let mut probed_at = tiebeam_world::now();

    loop {
        let is_probe_due = tiebeam_world::now().since(probed_at) >= PROBE_INTERVAL;
        if is_probe_due {
            probed_at = tiebeam_world::now();
        }

        let ballast = ballast.clone();
        let disk = Arc::clone(&disk);
        let check = move || {
            if is_probe_due {
                disk.probe();
            }
            ballast.adjust()
        };
        if let Ok(Err(error)) = tiebeam_world::blocking(check).await
            && !has_warned
        {
            has_warned = true;
            tracing::warn!(%error, dir = %dir.display(), "ballast can't be kept: the node may not start on a full disk");
        }

        tiebeam_world::tick(CHECK_INTERVAL).await;
    }
}
