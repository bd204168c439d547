//! Keeps the tier of a small core in a file, as the name of its feature. A whole core has no such file.
//!
//! A core of a lower tier would leave replicas closed, and would run no schedule, route or deployment that is stored.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use tiebeam_kv::Kv;
use tiebeam_layout::LayoutManager;
use tiebeam_net::Tier;

use crate::data_dir::{self, DataDirError, TIER_FILE};
use crate::retry::Retry;

/// The directory of the node's log.
const LOG_DIR: &str = "wal";

/// The content of the file once the cluster can't leave [`Tier::Cluster`]: only its founders can create the partitions
/// of workflows.
const FOUNDER_REMOVED: &[u8] = b"cluster, founder removed\n";

/// The pause after a read has reached no majority.
const MAJORITY_PAUSE: Duration = Duration::from_millis(100);

/// Refuses the data of a higher tier than `own`, and records `own` durably in a directory without data. A core calls it
/// before it opens its log.
pub(crate) fn adopt(dir: &Path, own: Tier) -> Result<(), DataDirError> {
    let unwritable = |source| DataDirError::Unwritable { dir: dir.to_owned(), source };
    let has_log = dir.join(LOG_DIR).try_exists().map_err(unwritable)?;
    if fs::read(dir.join(TIER_FILE)).is_ok_and(|bytes| bytes == FOUNDER_REMOVED) {
        return match own {
            _ if !has_log => write(dir, own).map_err(unwritable),
            Tier::Cluster => Ok(()),
            _ => Err(DataDirError::FounderRemoved { dir: dir.to_owned() }),
        };
    }

    let stored = read(dir).map_err(unwritable)?;
    if stored == own || (stored < own && has_log) {
        return Ok(());
    }
    if has_log {
        return Err(DataDirError::MissingFeature { dir: dir.to_owned(), feature: stored.feature() });
    }
    write(dir, own).map_err(unwritable)
}

/// Returns whether the file has a lower tier than `own`.
pub(crate) fn is_below(dir: &Path, own: Tier) -> bool {
    read(dir).is_ok_and(|stored| stored < own)
}

/// Records `own` once a majority of the voters has it. Until then, the earlier program can still open the directory.
pub(crate) async fn raise(kv: Kv, dir: PathBuf, own: Tier) {
    // The read of any key needs a majority, and only cores of the same tier connect.
    while kv.get(TIER_FILE).await.is_err() {
        tiebeam_world::sleep(MAJORITY_PAUSE).await;
    }

    tracing::debug!(feature = own.feature(), "a majority of the voters has this core's feature, recording it");
    let mut retry = Retry::default();
    loop {
        let dir = dir.clone();
        let saved = tiebeam_world::blocking_io(move || if read(&dir)? < own { write(&dir, own) } else { Ok(()) });
        let Err(error) = saved.await else { return };
        tracing::warn!(%error, "feature of this core can't be recorded, trying again");
        retry.pause().await;
    }
}

/// Waits until a founder is no core any more, and records that. For a core of [`Tier::Cluster`].
pub(crate) async fn record_removed_founder(manager: LayoutManager, dir: PathBuf) {
    let mut layout = manager.layout();
    while layout.founders.is_subset(&layout.cores) {
        layout = manager.changed_from(Some(&layout)).await;
    }
    tracing::warn!("a founding core was removed, so this cluster can't get the feature `durable` or `node`");

    let mut retry = Retry::default();
    loop {
        let dir = dir.clone();
        let saved = tiebeam_world::blocking_io(move || data_dir::replace_file(&dir, TIER_FILE, FOUNDER_REMOVED));
        let Err(error) = saved.await else { return };
        tracing::warn!(%error, "removal of a founding core can't be recorded, trying again");
        retry.pause().await;
    }
}

/// A damaged file counts as none, since a whole core serves any data.
fn read(dir: &Path) -> io::Result<Tier> {
    let bytes = match fs::read(dir.join(TIER_FILE)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Tier::Node),
        Err(error) => return Err(error),
    };
    let is_named = |tier: &Tier| tier.feature().as_bytes() == bytes.trim_ascii();
    Ok([Tier::Cluster, Tier::Durable].into_iter().find(is_named).unwrap_or(Tier::Node))
}

fn write(dir: &Path, tier: Tier) -> io::Result<()> {
    if tier == Tier::Node {
        fs::remove_file(dir.join(TIER_FILE))?;
        return fs::File::open(dir)?.sync_all();
    }
    data_dir::replace_file(dir, TIER_FILE, format!("{}\n", tier.feature()).as_bytes())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt;
    use tiebeam_storage::disk::RealDisk;
    use tiebeam_storage::{Config, Wal};
    use tiebeam_testkit::{configs_with_one_founder, start_config};
    use tiebeam_wire::NodeId;

    use super::*;

    #[tokio::test]
    async fn data_of_a_core_opens_only_with_the_same_or_a_larger_feature() {
        let dir = tempfile::tempdir().unwrap();
        let missing = |own| match adopt(dir.path(), own) {
            Ok(()) => None,
            Err(DataDirError::MissingFeature { feature, .. }) => Some(feature),
            Err(error) => panic!("{error}"),
        };
        assert_eq!(missing(Tier::Cluster), None);
        assert_eq!(fs::read_to_string(dir.path().join("feature")).unwrap(), "cluster\n");
        let _log = Wal::open(Config::new(dir.path()), Arc::new(RealDisk)).unwrap();
        assert_eq!(missing(Tier::Cluster), None);
        assert_eq!(missing(Tier::Durable), None);
        assert_eq!(missing(Tier::Cluster), None);
        write(dir.path(), Tier::Durable).unwrap();
        assert_eq!(missing(Tier::Cluster), Some("durable"));
        assert_eq!(missing(Tier::Node), None);
        write(dir.path(), Tier::Node).unwrap();
        assert!(!dir.path().join("feature").exists());
        assert_eq!(missing(Tier::Durable), Some("node"));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn larger_feature_is_refused_after_a_founder_was_replaced() {
        let nodes = tempfile::tempdir().unwrap();
        let [founder, spare] = configs_with_one_founder(nodes.path(), 2, 0);
        let founder = start_config(&founder).await;
        let spare = start_config(&spare).await;
        let layout = founder.handle().layout();
        let mut members = founder.handle().cluster().subscribe();
        while layout.cores_up().len() < 2 {
            members.next().await;
        }
        let dir = tempfile::tempdir().unwrap();
        adopt(dir.path(), Tier::Cluster).unwrap();
        fs::create_dir(dir.path().join(LOG_DIR)).unwrap();
        let mut recorded = record_removed_founder(spare.handle().layout().clone(), dir.path().to_owned()).boxed();
        assert!((&mut recorded).now_or_never().is_none());

        layout.replace(NodeId(1), NodeId(2)).await.unwrap();
        recorded.await;
        for larger in [Tier::Durable, Tier::Node] {
            assert!(matches!(adopt(dir.path(), larger), Err(DataDirError::FounderRemoved { .. })));
            adopt(dir.path(), Tier::Cluster).unwrap();
        }
        founder.stop().await;
        spare.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn larger_feature_is_recorded_only_after_a_majority_was_reached() {
        let nodes = tempfile::tempdir().unwrap();
        let [founder, spare] = configs_with_one_founder(nodes.path(), 2, 0);
        let dir = &spare.node.dir;
        start_config(&spare).await.stop().await;
        write(dir, Tier::Durable).unwrap();
        start_config(&spare).await.stop().await;
        adopt(dir, Tier::Durable).unwrap();

        let founder = start_config(&founder).await;
        let joined = start_config(&spare).await;
        let raised = async {
            while is_below(dir, Tier::Node) {
                tiebeam_world::sleep(MAJORITY_PAUSE).await;
            }
        };
        tiebeam_world::timeout(Duration::from_secs(90), raised).await.unwrap();
        joined.stop().await;
        founder.stop().await;
        assert!(matches!(adopt(dir, Tier::Durable), Err(DataDirError::MissingFeature { .. })));
    }
}
