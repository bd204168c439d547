//! Keeps the ballast file of a core's data directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_storage::Ballast;
use tiebeam_storage::disk::RealDisk;

/// How long the log may wait on a full volume until the ballast is released.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Releases the ballast when the volume is full, and restores it when there is room. Never returns.
pub(crate) async fn maintain(dir: PathBuf) {
    let (ballast, mut has_warned) = (Ballast::new(&dir, Arc::new(RealDisk)), false);
    loop {
        let ballast = ballast.clone();
        if let Ok(Err(error)) = tiebeam_world::blocking(move || ballast.adjust()).await
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(%error, dir = %dir.display(), "ballast can't be kept: the node may not start on a full disk");
        }
        tiebeam_world::sleep(CHECK_INTERVAL).await;
    }
}
