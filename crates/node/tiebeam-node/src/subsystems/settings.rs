//! Keeps the settings in the node's memory up to date, and their last values in its data directory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join;
use serde_json::Value;
use tiebeam_api::SECRETS_PREFIX;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_storage::disk::Disk;
use tiebeam_subsystem::{Branch, Context, Tree, task};
use tiebeam_wire::ClusterVersion;

/// Holds one JSON object with the value of each path, as it applies to this node.
const FILE: &str = "settings.json";

/// The pause after the file was written, which combines changes in quick succession.
const SAVE_PAUSE: Duration = Duration::from_millis(100);

/// The pause while the file can't be written.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Maintains the settings in memory and on disk. Every node has it.
#[derive(Clone)]
pub(crate) struct SettingsCopy {
    context: Context,
    /// A write holds the lock, since it outlives a child that is killed.
    file: Arc<Mutex<SettingsFile>>,
}

struct SettingsFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The content of the file; none if it is unknown.
    saved: Option<BTreeMap<String, Arc<Value>>>,
}

impl SettingsCopy {
    /// Reads the values of the last run, so that they apply before any subsystem is made, and adds the child that
    /// keeps them up to date.
    pub(crate) fn open(context: &Context, disk: Arc<dyn Disk>, dir: &Path, tree: &Tree) -> Self {
        let mut file = SettingsFile { disk, dir: dir.to_owned(), saved: None };
        match file.read() {
            Ok(values) => {
                context.settings.preload(values);
                file.saved = Some(context.settings.list(""));
            }
            Err(error) => tracing::warn!(
                file = %dir.join(FILE).display(), %error,
                "last values of the settings can't be read; defaults apply until this node reaches a majority"
            ),
        }

        let copy = Self { context: context.clone(), file: Arc::new(Mutex::new(file)) };
        // A confined edge may read no settings but the secrets of its instances.
        if !context.cluster.is_confined(context.cluster.node()) {
            let child = copy.clone();
            tree.branch(Branch::Storage).child(task("settings", move || child.clone().run()));
        }
        copy
    }

    /// Saves the changes that the stopped tree hasn't saved yet.
    pub(crate) async fn flush(&self) {
        if self.may_save() {
            let _ = self.save().await.inspect_err(warn_of_unsaved);
        }
    }

    async fn run(self) {
        join(self.context.settings.clone().follow(), self.save_changes()).await;
    }

    async fn save_changes(&self) {
        self.context.settings.wait_until_current().await;
        while !self.may_save() {
            tiebeam_world::sleep(RETRY_PAUSE).await;
        }

        let mut changes = self.context.settings.changes();
        let mut is_failing = false;
        loop {
            match self.save().await {
                Ok(()) => {
                    is_failing = false;
                    tiebeam_world::sleep(SAVE_PAUSE).await;
                    // The sender lives as long as the context.
                    let _ = changes.changed().await;
                }
                Err(error) => {
                    if !is_failing {
                        is_failing = true;
                        warn_of_unsaved(&error);
                    }
                    tiebeam_world::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// An older program wouldn't update the file, so there is none while the node can still go back to one.
    fn may_save(&self) -> bool {
        self.context.cluster.version() >= ClusterVersion::V3
    }

    async fn save(&self) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        let settings = self.context.settings.clone();
        tiebeam_world::blocking_io(move || tiebeam_world::lock(&file).write(settings.list(""))).await
    }
}

impl SettingsFile {
    fn read(&self) -> io::Result<BTreeMap<String, Value>> {
        let file = match self.disk.open(&self.dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
            file => file?,
        };
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        file.read_at(&mut bytes, 0)?;
        // The error of serde may quote a value.
        serde_json::from_slice(&bytes).map_err(|_| io::Error::other("file is damaged"))
    }

    /// Replaces the file atomically, unless it has these values. Secrets must not spread to the disks of all edges.
    fn write(&mut self, mut values: BTreeMap<String, Arc<Value>>) -> io::Result<()> {
        values.retain(|path, _| !path.starts_with(SECRETS_PREFIX));
        if self.saved.as_ref() == Some(&values) {
            return Ok(());
        }

        self.saved = None;
        let content: BTreeMap<_, &Value> = values.iter().map(|(path, value)| (path, &**value)).collect();
        let new = self.dir.join(format!("{FILE}.new"));
        let file = self.disk.create(&new)?;
        file.write_at(&serde_json::to_vec(&content)?, 0)?;
        file.sync_data()?;

        self.disk.rename(&new, &self.dir.join(FILE))?;
        self.disk.sync_dir(&self.dir)?;
        self.saved = Some(values);
        Ok(())
    }
}

fn warn_of_unsaved(error: &io::Error) {
    tracing::warn!(%error, "settings can't be saved; a start without a majority would use older values");
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tiebeam_storage::fault::MemDisk;

    use super::*;

    #[test]
    fn file_matches_golden_bytes_has_no_secrets_and_survives_a_power_loss() {
        let disk = Arc::new(MemDisk::new());
        disk.create_dir("/data".as_ref()).unwrap();
        let mut file = SettingsFile { disk: disk.clone(), dir: "/data".into(), saved: None };
        assert_eq!(file.read().unwrap(), BTreeMap::new());
        let values = [("limits/rate", json!({ "max": 1.5 })), ("tiebeam/secrets/key", json!("open sesame"))];
        file.write(values.map(|(path, value)| (path.to_owned(), Arc::new(value))).into()).unwrap();
        assert_eq!(disk.contents("/data/settings.json").unwrap(), br#"{"limits/rate":{"max":1.5}}"#);
        file.disk = Arc::new(disk.crash(1));
        assert_eq!(json!(file.read().unwrap()), json!({ "limits/rate": { "max": 1.5 } }));
    }
}
