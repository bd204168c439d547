//! Keeps the firing alerts in the node's data directory, so that a restart neither repeats nor forgets them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tiebeam_api::AlertView;
use tiebeam_storage::disk::Disk;

/// Holds a JSON list of the alerts. It doesn't exist until an alert has fired.
const FILE: &str = "alerts.json";

#[derive(Debug)]
pub(super) struct FiringFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Whether the last write has failed. A full disk is a likely cause, and makes alerts fire.
    pub(super) is_outdated: bool,
}

impl FiringFile {
    /// Returns the file in `dir`, and its alerts. A node works without them, so an error is only logged.
    pub(super) fn open(disk: Arc<dyn Disk>, dir: &Path) -> (Self, Vec<AlertView>) {
        let mut file = Self { disk, dir: dir.to_owned(), is_outdated: false };
        let alerts = file.read().unwrap_or_else(|error| {
            file.is_outdated = true;
            let file = dir.join(FILE);
            tracing::warn!(file = %file.display(), %error, "alerts of the last run can't be read, and may fire again");
            Vec::new()
        });
        (file, alerts)
    }

    /// Replaces the file atomically. The first of several failures in a row is logged.
    pub(super) fn save(&mut self, alerts: &[AlertView]) {
        let written = self.write(alerts);
        let was_outdated = std::mem::replace(&mut self.is_outdated, written.is_err());
        if let Err(error) = written
            && !was_outdated
        {
            tracing::warn!(%error, "firing alerts can't be saved yet; a restart now would repeat or forget them");
        }
    }

    fn read(&self) -> io::Result<Vec<AlertView>> {
        let file = match self.disk.open(&self.dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            file => file?,
        };
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        file.read_at(&mut bytes, 0)?;
        Ok(serde_json::from_slice(&bytes)?)
    }

    fn write(&self, alerts: &[AlertView]) -> io::Result<()> {
        let new = self.dir.join(format!("{FILE}.new"));
        let file = self.disk.create(&new)?;
        file.write_at(&serde_json::to_vec(alerts)?, 0)?;
        file.sync_data()?;
        self.disk.rename(&new, &self.dir.join(FILE))?;
        self.disk.sync_dir(&self.dir)
    }
}
