use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_cluster::{Cluster, Voters};
use tiebeam_kv::{Kv, KvError, KvState, Pair, Revision, Txn, TxnReply};
use tiebeam_log::{Client, Group, Groups, Holders, Route};
use tiebeam_wire::{GroupId, Instant, NodeId, Role};
use tokio::sync::watch;

use crate::departures::Departures;
use crate::{InvalidChange, Layout};

/// The key under which the layout is stored.
const LAYOUT_KEY: &str = "layout";
/// How often a node reads the layout, and how often a replica of `meta` compares the groups with it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// While nothing changes, a node compares so many replicas with the layout for each [`POLL_INTERVAL`].
const REPLICAS_PER_POLL: usize = 1_000;
/// The shortest pause between two reads.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(50);
/// How often a change is tried when others change the layout at the same time.
const ATTEMPTS_MAX: u32 = 10;

/// Follows and changes the cluster's layout. Cheap to clone.
#[derive(Clone)]
pub struct LayoutManager {
    cluster: Cluster,
    kv: Kv,
    current: Arc<watch::Sender<CurrentLayout>>,
}

/// The layout that this node knows, with its revision. Revision 0 is the layout of the configuration.
#[derive(Clone, Debug, Default)]
struct CurrentLayout {
    layout: Arc<Layout>,
    revision: Revision,
    /// The nodes to ask for keys when no replica of `meta` that this node knows has answered.
    fallback_nodes: Option<Vec<NodeId>>,
}

impl CurrentLayout {
    fn locate(&self, route: &Route) -> Vec<NodeId> {
        match &self.fallback_nodes {
            Some(fallback_nodes) if route.group == GroupId::META => fallback_nodes.clone(),
            _ => {
                let (mut nodes, before) = self.layout.locate(route.group, &route.replicas);
                nodes.extend(before);
                nodes
            }
        }
    }
}

/// Errors of changes to the layout.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The change is not valid, or would do harm.
    #[error(transparent)]
    Refused(#[from] InvalidChange),
    /// The key store failed. The change may have been made.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// The stored layout can't be decoded.
    #[error("stored layout can't be decoded")]
    Layout(#[from] serde_json::Error),
    /// The cluster has no stored layout yet.
    #[error("cluster is still being founded; hint: try again when its core nodes are up")]
    Young,
    /// Others changed the layout each time this change was tried.
    #[error("layout can't be changed: others changed it {ATTEMPTS_MAX} times at the same moment")]
    Overtaken,
}

impl fmt::Debug for LayoutManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LayoutManager").field("current", &*self.current.borrow()).finish_non_exhaustive()
    }
}

impl LayoutManager {
    /// Creates a manager that starts with the founding nodes. From now on `client` finds groups by this layout.
    #[must_use]
    pub fn new(cluster: Cluster, client: &Client, kv: Kv, founders: BTreeSet<NodeId>) -> Self {
        let current = CurrentLayout { layout: Arc::new(Layout::founded(founders)), ..CurrentLayout::default() };
        let current = Arc::new(watch::Sender::new(current));
        let nodes = Arc::clone(&current);
        client.set_locator(move |route| nodes.borrow().locate(route));
        Self { cluster, kv, current }
    }

    /// Returns the newest layout that this node knows.
    #[must_use]
    pub fn layout(&self) -> Arc<Layout> {
        Arc::clone(&self.current.borrow().layout)
    }

    /// Waits until this node is a voter, and returns all voters.
    pub async fn wait_until_voter(&self) -> BTreeSet<NodeId> {
        let me = self.cluster.node();
        let mut current = self.current.subscribe();
        // The sender lives as long as this future, so this can't fail.
        let _ = current.wait_for(|current| current.layout.voters.contains(&me)).await;
        self.layout().voters.clone()
    }

    /// Waits until the stored layout is known and differs from `before`.
    pub async fn changed_from(&self, before: Option<&Layout>) -> Arc<Layout> {
        let mut current = self.current.subscribe();
        // The sender lives as long as this future, so this can't fail.
        let _ = current.wait_for(|current| current.revision > Revision(0) && Some(&*current.layout) != before).await;
        self.layout()
    }

    /// Makes `node` a core node that votes.
    ///
    /// # Errors
    /// Returns [`ChangeError`]. Nothing has changed, except perhaps after [`ChangeError::Kv`].
    pub async fn add(&self, node: NodeId) -> Result<(), ChangeError> {
        self.change(|layout, up| layout.add(node, up)).await
    }

    /// Removes `node` from the cluster for good.
    ///
    /// # Errors
    /// Fails as [`LayoutManager::add`] does.
    pub async fn remove(&self, node: NodeId) -> Result<(), ChangeError> {
        let is_member = self.cluster.members().iter().any(|member| member.node == node);
        self.change(|layout, up| match layout.is_or_was_core(node) || is_member {
            true => layout.remove(node, up),
            false => Err(InvalidChange::Unknown(node)),
        })
        .await
    }

    /// Makes `new` a core node in place of `old`, which is removed for good.
    ///
    /// # Errors
    /// Fails as [`LayoutManager::add`] does.
    pub async fn replace(&self, old: NodeId, new: NodeId) -> Result<(), ChangeError> {
        self.change(|layout, up| layout.replace(old, new, up)).await
    }

    async fn change(
        &self,
        change: impl Fn(&Layout, &BTreeSet<NodeId>) -> Result<Layout, InvalidChange>,
    ) -> Result<(), ChangeError> {
        for _ in 0..ATTEMPTS_MAX {
            let pair = self.read_stored().await?;
            let layout = serde_json::from_slice(&pair.value)?;
            let next = change(&layout, &self.cores_up())?;
            if next == layout || self.store(&next, pair.revision).await? {
                return Ok(());
            }
        }
        Err(ChangeError::Overtaken)
    }

    /// Reads the stored layout. The first leader stores it soon after the cluster was founded.
    async fn read_stored(&self) -> Result<Pair, ChangeError> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(pair) = self.kv.get(LAYOUT_KEY).await? {
                return Ok(pair);
            }
            tiebeam_world::sleep(POLL_INTERVAL).await;
        }
        Err(ChangeError::Young)
    }

    /// Stores the layout, unless it has changed since `revision`. Returns whether it did.
    async fn store(&self, next: &Layout, revision: Revision) -> Result<bool, ChangeError> {
        let txn = Txn::put_if(LAYOUT_KEY, revision, serde_json::to_vec(next)?);
        let is_done = matches!(self.kv.txn(&txn).await?, TxnReply::Done(_));
        if is_done {
            let Layout { cores, voters, leaving, removed, .. } = next;
            tracing::info!(?cores, ?voters, ?leaving, ?removed, "layout changed");
        }
        Ok(is_done)
    }

    fn cores_up(&self) -> BTreeSet<NodeId> {
        let members = self.cluster.members().into_iter();
        members.filter(|member| member.live && member.role == Role::Core).map(|member| member.node).collect()
    }

    /// Polls the layout and applies its changes. Never returns.
    pub fn follow(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                let revision = self.current.borrow().revision;
                match self.kv.get_stale_if_newer(LAYOUT_KEY, revision).await {
                    Ok(Some(pair)) => self.apply(&pair),
                    Ok(None) => {}
                    // All replicas of `meta` that this node knows may be gone. Any core that is up can find the current
                    // ones.
                    Err(error) => {
                        tracing::debug!(%error, "layout can't be read from its replicas; asking all cores that are up");
                        let cores = self.cores_up().into_iter().collect();
                        self.current.send_modify(|current| current.fallback_nodes = Some(cores));
                    }
                }
                tiebeam_world::sleep(POLL_PAUSE_MIN).await;
                // Leases would expire if this node were slow to learn of new voters.
                let _ = tiebeam_world::timeout(POLL_INTERVAL, self.cluster.wait_for_newer_voters()).await;
            }
        })
    }

    fn apply(&self, pair: &Pair) {
        let layout: Layout = match serde_json::from_slice(&pair.value) {
            Ok(layout) => layout,
            Err(error) => return tracing::error!(%error, "layout can't be decoded; keeping the previous one"),
        };
        let before = self.layout();
        for gone in layout.removed.difference(&before.removed) {
            if *gone == self.cluster.node() {
                tracing::error!("this node was removed from the cluster for good");
            } else if let Err(error) = self.cluster.forget(*gone) {
                tracing::error!(node = %gone, %error, "removed node can't be added to the deny list");
            }
        }
        self.cluster.set_voters(Voters { version: layout.version, nodes: layout.voters.clone() });
        self.current.send_replace(CurrentLayout {
            layout: Arc::new(layout),
            revision: pair.revision,
            fallback_nodes: None,
        });
    }

    /// Moves the replicas of groups that this node leads to the nodes that the layout assigns. If this node leads
    /// `meta`, also carries out the layout's next step. Never returns.
    ///
    /// If `replace_after` is given, a core that has been down for so long is replaced by a spare one.
    pub fn reconcile(
        self,
        groups: Groups,
        meta: Group<KvState>,
        replace_after: Option<Duration>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut down_since, mut departures) = (BTreeMap::new(), Departures::default());
            // The layout's revision, the number of replicas and the time when all were last found in place.
            let mut in_place: Option<(Revision, usize, Instant)> = None;
            loop {
                let CurrentLayout { layout: current, revision, .. } = self.current.borrow().clone();
                if revision > Revision(0) {
                    departures.observe(&current.leaving, &self.cores_up(), tiebeam_world::now());
                }
                let (count, now) = (groups.count(), tiebeam_world::now());
                let pause = POLL_INTERVAL * (count / REPLICAS_PER_POLL) as u32;
                let mut misplaced = Vec::new();
                if in_place.is_none_or(|last| (last.0, last.1) != (revision, count) || now.since(last.2) >= pause) {
                    misplaced = groups.set_holders(|group, founders| Some(target_holders(&current, group, founders)));
                    in_place = misplaced.is_empty().then_some((revision, count, now));
                }
                let has_changed = match misplaced.is_empty() {
                    true => false,
                    false => self.move_replicas(&groups, misplaced).await,
                };
                if !has_changed {
                    tiebeam_world::sleep(POLL_INTERVAL).await;
                }
                if meta.leader() != Some(self.cluster.node()) {
                    down_since.clear();
                    continue;
                }
                if let Err(error) = self.take_next_step(&groups, &departures).await {
                    tracing::debug!(%error, "next step of the layout can't be taken yet");
                }
                if let Some(replace_after) = replace_after {
                    self.replace_lost(&mut down_since, replace_after).await;
                }
            }
        })
    }

    /// Replaces one core that has been down for `replace_after`, if there is a spare one. `down_since` holds when each
    /// core went down.
    async fn replace_lost(&self, down_since: &mut BTreeMap<NodeId, Instant>, replace_after: Duration) {
        let (layout, up, now) = (self.layout(), self.cores_up(), tiebeam_world::now());
        down_since.retain(|node, _| layout.cores.contains(node) && !up.contains(node));
        layout.cores.difference(&up).for_each(|node| _ = down_since.entry(*node).or_insert(now));
        let lost = down_since.iter().find(|(_, since)| now.since(**since) >= replace_after).map(|(node, _)| *node);
        let (Some(lost), Some(spare)) = (lost, layout.spare(&up)) else { return };
        // Replace one core at a time, since the others may only be cut off together with it.
        if layout.voters != layout.cores {
            return;
        }
        tracing::warn!(%lost, %spare, ?replace_after, "replacing a lost core by a spare one");
        let replaced = self.change(|layout, up| match layout.cores.contains(&lost) && !up.contains(&lost) {
            true => layout.replace(lost, spare, up),
            false => Ok(layout.clone()),
        });
        if let Err(error) = replaced.await {
            tracing::warn!(%lost, %error, "lost core can't be replaced yet");
        }
    }

    /// Waits until this node is to leave and no group needs it, and then records that it has left. Never returns.
    pub fn leave_when_unneeded(self, groups: Groups) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let me = self.cluster.node();
            let mut current = self.current.subscribe();
            loop {
                let should_leave = |current: &CurrentLayout| {
                    current.layout.leaving.contains(&me) && !current.layout.voters.contains(&me)
                };
                // The sender lives as long as this future, so this can't fail.
                let _ = current.wait_for(should_leave).await;
                if !groups.is_needed().await
                    && let Err(error) = self
                        .change(|layout, _| {
                            Ok(layout.with_departed(|node| *node == me).unwrap_or_else(|| layout.clone()))
                        })
                        .await
                {
                    tracing::debug!(%error, "this node can't record yet that it has left");
                }
                tiebeam_world::sleep(POLL_INTERVAL).await;
            }
        })
    }

    async fn move_replicas(&self, groups: &Groups, misplaced: Vec<tiebeam_log::Misplaced>) -> bool {
        // The layout in memory may be older than the one that a previous leader has acted on.
        let Ok(pair) = self.kv.get(LAYOUT_KEY).await else { return false };
        let latest = pair.and_then(|pair| serde_json::from_slice::<Layout>(&pair.value).ok());
        groups
            .move_replicas(misplaced, |group, founders| Some(target_holders(latest.as_ref()?, group, founders).voters))
            .await
    }

    /// Carries out the next step if the one before is complete: the members of `meta` have changed, and a majority
    /// knows the voters.
    async fn take_next_step(&self, groups: &Groups, departures: &Departures) -> Result<(), ChangeError> {
        let Some(pair) = self.kv.get(LAYOUT_KEY).await? else {
            return self.store(&self.layout(), Revision(0)).await.map(drop);
        };
        let layout: Layout = serde_json::from_slice(&pair.value)?;
        if current_voters(groups, GroupId::META) != layout.voters {
            return Ok(());
        }
        let next = match layout.next_voters(&self.cores_up()) {
            Some(voters)
                if self.cluster.voters().version == layout.version && self.cluster.majority_knows_voters().await =>
            {
                Some(Layout { voters, version: layout.version + 1, ..layout })
            }
            Some(_) => None,
            // A node that is up records by itself that it has left.
            None => {
                let up = self.cores_up();
                layout.with_departed(|node| !up.contains(node) && !departures.may_return(*node))
            }
        };
        if let Some(next) = next {
            self.store(&next, pair.revision).await?;
        }
        Ok(())
    }
}

fn target_holders(layout: &Layout, group: GroupId, founders: &[NodeId]) -> Holders {
    let (voters, before) = layout.locate(group, founders);
    Holders { voters: voters.into_iter().collect(), before: before.into_iter().collect() }
}

/// Returns the voters of a group, as this node's replica knows them.
fn current_voters(groups: &Groups, group: GroupId) -> BTreeSet<NodeId> {
    groups.status_of(group).map(|status| status.members.into_iter().collect()).unwrap_or_default()
}
