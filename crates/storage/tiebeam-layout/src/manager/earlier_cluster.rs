//! Replaces what a node remembers of an earlier cluster with the same name.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_cluster::Voters;
use tiebeam_kv::Revision;
use tiebeam_wire::NodeId;

use super::{LAYOUT_KEY, LayoutManager};
use crate::error::ChangeError;
use crate::layout::Layout;

/// How long a change of the version may keep this node from following the layout.
const OVERTAKE_TIMEOUT: Duration = Duration::from_secs(2);

impl LayoutManager {
    /// Adopts the stored layout even if this node knows a higher revision, as it does if the clock of the earlier
    /// cluster was ahead.
    ///
    /// # Errors
    /// Returns [`ChangeError::Young`] if no layout is stored yet, or another [`ChangeError`].
    #[doc(hidden)]
    pub fn reload(&self) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let known = self.revision();
            let pair = self.kv.get(LAYOUT_KEY).await?.ok_or(ChangeError::Young)?;
            if pair.revision < known {
                self.current.send_modify(|current| current.revision = Revision(0));
            }
            self.apply(&pair).await
        })
    }

    /// Raises the version of the voters above one that this cluster never had.
    ///
    /// No node goes back to a lower version, and a voter that has heard of a higher one grants no lease. So an edge of
    /// an earlier cluster would otherwise keep its old voters, and stop all singletons.
    pub(super) async fn overtake_foreign_voters(&self) {
        // These are read before the stored layout, which therefore has every version that this cluster has made.
        let known = self.cluster.voters();
        let reported = self.cluster.reported_voters_version();
        if self.revision() == Revision(0) || version_above(&self.layout(), &known, reported).is_none() {
            return;
        }
        let raise = |layout: &Layout, _: &BTreeSet<NodeId>| {
            let version = version_above(layout, &known, reported).unwrap_or(layout.version);
            Ok(Layout { version, ..layout.clone() })
        };
        if let Ok(Err(error)) = tiebeam_world::timeout(OVERTAKE_TIMEOUT, self.change(raise)).await {
            tracing::debug!(%error, "version of the voters can't be raised yet");
        }
    }
}

/// Returns the version that `layout` needs to replace the `known` voters and the `reported` version; `None` if its own
/// will do.
fn version_above(layout: &Layout, known: &Voters, reported: u64) -> Option<u64> {
    let highest = known.version.max(reported);
    // Version 0 is that of a node's configuration.
    let is_from_layout = known.version > 0;
    let is_ambiguous = is_from_layout && known.version == layout.version && known.nodes != layout.voters;
    (highest > layout.version || is_ambiguous).then(|| highest.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_that_the_cluster_never_had_raise_its_version() {
        let layout = Layout { version: 2, ..Layout::founded([NodeId(1)].into()) };
        let above = |version, node, reported| {
            version_above(&layout, &Voters { version, nodes: [NodeId(node)].into() }, reported)
        };
        assert_eq!([above(2, 1, 2), above(1, 4, 0)], [None, None]);
        assert_eq!([above(2, 4, 0), above(5, 1, 0), above(2, 1, 7)], [Some(3), Some(6), Some(8)]);
    }
}
