mod commands;
mod disks;
mod earlier_cluster;
mod elections;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::{BoxFuture, join_all};
use tiebeam_cluster::{Cluster, Voters};
use tiebeam_kv::{Kv, KvState, Pair, Revision, Txn, TxnReply};
use tiebeam_log::{Client, Group, Groups, Holders, Misplaced, Route};
use tiebeam_wire::{ClusterVersion, GroupId, Instant, NodeId, Role};
use tiebeam_world::lock;
use tokio::sync::watch;

use crate::assignments::Assignments;
use crate::departures::Departures;
use crate::error::{ATTEMPTS_MAX, ChangeError, InvalidChange};
use crate::group_source::GroupSource;
use crate::layout::{Layout, WORKFLOW_REPLICAS_MAX};

/// The key under which the layout is stored.
const LAYOUT_KEY: &str = "layout";
/// How often a node reads the layout, and how often a replica of `meta` compares the groups with it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same while groups move.
const MOVING_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// While nothing changes, a node compares so many replicas with the layout for each [`POLL_INTERVAL`].
const REPLICAS_PER_POLL: usize = 1_000;
/// The shortest pause between two reads.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(50);
/// How long a node that starts asks only the founders for the layout.
const FOUNDERS_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the first leader waits to learn the zones of the founders.
const ZONES_TIMEOUT: Duration = Duration::from_secs(5);

/// Follows and changes the cluster's layout. Cheap to clone.
#[derive(Clone)]
pub struct LayoutManager {
    cluster: Cluster,
    client: Client,
    kv: Kv,
    current: Arc<watch::Sender<CurrentLayout>>,
    subsystems: Arc<Subsystems>,
}

/// What the node's subsystems have declared.
#[derive(Default)]
struct Subsystems {
    expects_controller: AtomicBool,
    sources: Mutex<Vec<Weak<dyn GroupSource>>>,
}

/// The layout that this node knows, with its revision. Revision 0 is the layout of the configuration.
#[derive(Clone, Debug, Default)]
struct CurrentLayout {
    layout: Arc<Layout>,
    revision: Revision,
    /// Whether the controller has moves under way.
    has_moves: bool,
    /// Further nodes to ask for keys, since no replica of `meta` that this node knows has answered.
    fallback_nodes: Vec<NodeId>,
}

impl CurrentLayout {
    const fn poll_interval(&self) -> Duration {
        if self.has_moves { MOVING_POLL_INTERVAL } else { POLL_INTERVAL }
    }

    fn locate(&self, route: &Route) -> Vec<NodeId> {
        let (mut nodes, before) = self.layout.locate(route.group, &route.replicas);
        nodes.extend(before);
        if route.group == GroupId::META && !self.fallback_nodes.is_empty() {
            // The known replicas stay in the list, because this node may only have been cut off from them.
            nodes.retain(|node| !self.fallback_nodes.contains(node));
            nodes.splice(..0, self.fallback_nodes.iter().copied());
        }
        nodes
    }
}

impl fmt::Debug for LayoutManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LayoutManager").field("current", &*self.current.borrow()).finish_non_exhaustive()
    }
}

impl LayoutManager {
    /// Returns whether a node reads `key` to follow the layout.
    #[must_use]
    #[doc(hidden)]
    pub fn reads_key(key: &str) -> bool {
        key == LAYOUT_KEY || key.starts_with(crate::assignments::KEY_PREFIX)
    }

    /// Creates a manager that starts with the founding nodes. From now on `client` finds groups by this layout.
    #[must_use]
    pub fn new(cluster: Cluster, client: &Client, kv: Kv, founders: BTreeSet<NodeId>) -> Self {
        let current = CurrentLayout { layout: Arc::new(Layout::founded(founders)), ..CurrentLayout::default() };
        let current = Arc::new(watch::Sender::new(current));
        let nodes = Arc::clone(&current);
        client.set_locator(move |route| nodes.borrow().locate(route));
        Self { cluster, client: client.clone(), kv, current, subsystems: Arc::default() }
    }

    /// Declares that the cores run a [`Controller`](crate::Controller), which moves the replicas from cluster version 3
    /// on.
    pub fn expect_controller(&self) {
        self.subsystems.expects_controller.store(true, Ordering::Relaxed);
    }

    /// Lets the controller place the groups of `source`, for as long as the caller keeps it.
    pub fn add_source(&self, source: &Arc<dyn GroupSource>) {
        lock(&self.subsystems.sources).push(Arc::downgrade(source));
    }

    pub(crate) fn has_controller(&self) -> bool {
        self.subsystems.expects_controller.load(Ordering::Relaxed) && self.cluster.version() >= ClusterVersion::V3
    }

    pub(crate) fn sources(&self) -> Vec<Arc<dyn GroupSource>> {
        lock(&self.subsystems.sources).iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) const fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(crate) fn revision(&self) -> Revision {
        self.current.borrow().revision
    }

    /// Returns whether this node has read a stored layout. Until then it knows only the founders.
    #[must_use]
    #[doc(hidden)]
    pub fn knows_stored(&self) -> bool {
        self.revision() > Revision(0)
    }

    pub(crate) fn own_zone(&self) -> String {
        let me = self.cluster.members().into_iter().find(|member| member.node == self.cluster.node());
        me.map(|me| me.info.zone).unwrap_or_default()
    }

    /// Returns whether the groups of workflows may be founded over zones, so that only the stored layout knows their
    /// founders.
    #[must_use]
    pub fn may_found_over_zones(&self) -> bool {
        self.layout().founders.len() > WORKFLOW_REPLICAS_MAX && !self.own_zone().is_empty()
    }

    /// Returns a layout that reflects every change that was stored before this call.
    ///
    /// # Errors
    /// Returns [`ChangeError::Kv`] if `meta` has no majority, or another [`ChangeError`].
    pub fn latest(&self) -> BoxFuture<'_, Result<Arc<Layout>, ChangeError>> {
        Box::pin(async move { Ok(self.read_latest().await?.0) })
    }

    pub(crate) async fn read_latest(&self) -> Result<(Arc<Layout>, Revision), ChangeError> {
        if let Some(pair) = self.kv.get(LAYOUT_KEY).await? {
            self.apply(&pair).await?;
        }
        let current = self.current.borrow();
        Ok((Arc::clone(&current.layout), current.revision))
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

    /// Waits until this node is to have a replica of `meta`, voting or not, and returns the voters.
    pub async fn wait_until_member(&self) -> BTreeSet<NodeId> {
        let me = self.cluster.node();
        let mut current = self.current.subscribe();
        // The sender lives as long as this future, so this can't fail.
        let _ = current.wait_for(|now| now.layout.voters.contains(&me) || now.layout.learners().contains(&me)).await;
        self.layout().voters.clone()
    }

    /// Waits until the stored layout is known and differs from `before`.
    pub async fn changed_from(&self, before: Option<&Layout>) -> Arc<Layout> {
        let mut current = self.current.subscribe();
        // The sender lives as long as this future, so this can't fail.
        let _ = current.wait_for(|current| current.revision > Revision(0) && Some(&*current.layout) != before).await;
        self.layout()
    }

    /// Makes `node` a core node that holds replicas, and votes unless enough others do.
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
        self.check_removal(node).await?;
        let is_member = self.cluster.members().iter().any(|member| member.node == node);
        let is_known = is_member || self.cluster.has_departed(node);
        self.change(|layout, up| {
            if layout.is_or_was_core(node) || is_known {
                layout.remove(node, up)
            } else {
                Err(InvalidChange::Unknown(node))
            }
        })
        .await
    }

    /// Makes `new` a core node in place of `old`, which is removed for good.
    ///
    /// # Errors
    /// Fails as [`LayoutManager::add`] does.
    pub async fn replace(&self, old: NodeId, new: NodeId) -> Result<(), ChangeError> {
        self.check_removal(old).await?;
        self.change(|layout, up| layout.replace(old, new, up)).await
    }

    async fn change(
        &self,
        change: impl Fn(&Layout, &BTreeSet<NodeId>) -> Result<Layout, InvalidChange>,
    ) -> Result<(), ChangeError> {
        for _ in 0..ATTEMPTS_MAX {
            let pair = self.read_stored().await?;
            let mut layout: Layout = serde_json::from_slice(&pair.value)?;
            if self.has_controller() {
                layout.take_control();
                self.record_zones(&mut layout);
            }
            let mut next = change(&layout, &self.cores_up())?;
            let is_changed = next != layout;
            next.placement.retain(&(&next.cores | &next.leaving));
            if !is_changed || self.store(&layout, &next, pair.revision).await? {
                return Ok(());
            }
            tracing::debug!(revision = pair.revision.0, "another node has changed the layout meanwhile, retrying");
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

    /// Records the zones that the core nodes have announced.
    fn record_zones(&self, layout: &mut Layout) {
        let members = self.cluster.members().into_iter().filter(|member| member.role == Role::Core);
        let zones = members.map(|member| (member.node, member.info.zone));
        layout.placement.zones.extend(zones.filter(|(_, zone)| !zone.is_empty()));
    }

    /// Replaces `stored` by `next`, unless the layout has changed since `revision`. Returns whether it did.
    pub(crate) async fn store(&self, stored: &Layout, next: &Layout, revision: Revision) -> Result<bool, ChangeError> {
        let mut txn = Txn::put_if(LAYOUT_KEY, revision, serde_json::to_vec(next)?);
        txn.then.extend(next.placement.assignments.writes(&stored.placement.assignments)?);
        let is_done = matches!(self.kv.txn(&txn).await?, TxnReply::Done(_));
        let nodes = |layout: &Layout| {
            [&layout.cores, &layout.voters, &layout.leaving, &layout.placement.draining].map(BTreeSet::clone)
        };
        if is_done && nodes(next) != nodes(stored) {
            let Layout { cores, voters, leaving, removed, placement, .. } = next;
            tracing::info!(?cores, ?voters, ?leaving, ?removed, draining = ?placement.draining, "layout changed");
        }
        Ok(is_done)
    }

    /// Stores the layout of a new cluster, with the zones of its founders.
    async fn store_first(&self) -> Result<(), ChangeError> {
        let mut layout = Layout::clone(&self.layout());
        let began = tiebeam_world::now();
        while self.may_found_over_zones() && tiebeam_world::now().since(began) < ZONES_TIMEOUT {
            let mut zoned = layout.clone();
            zoned.take_control();
            self.record_zones(&mut zoned);
            zoned.placement.retain(&layout.cores);
            if self.has_controller() && zoned.placement.zones.len() == zoned.cores.len() {
                zoned.placement.found_over_zones(&layout.founders);
                layout = zoned;
                break;
            }
            tiebeam_world::sleep(POLL_PAUSE_MIN).await;
        }
        self.store(&Layout::default(), &layout, Revision(0)).await.map(drop)
    }

    /// Returns the core nodes that are up, with the spares.
    #[must_use]
    pub fn cores_up(&self) -> BTreeSet<NodeId> {
        let members = self.cluster.members().into_iter();
        members.filter(|member| member.live && member.role == Role::Core).map(|member| member.node).collect()
    }

    /// Polls the layout and applies its changes. Never returns.
    pub fn follow(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                let read = tokio::select! {
                    biased;
                    read = self.kv.get_stale_if_newer(LAYOUT_KEY, self.revision()) => read,
                    never = self.look_beyond_founders() => match never {},
                };

                match read {
                    Ok(Some(pair)) => match self.apply(&pair).await {
                        Ok(()) => {}
                        Err(ChangeError::Layout(error)) => {
                            tracing::error!(%error, "layout can't be decoded; keeping the previous one");
                        }
                        Err(error) => tracing::debug!(%error, "assignments of the layout can't be read yet"),
                    },
                    Ok(None) => self.overtake_foreign_voters().await,
                    // All replicas of `meta` that this node knows may be gone. Any core that is up can find the current
                    // ones.
                    Err(error) => {
                        tracing::debug!(%error, "layout can't be read from its replicas; asking all cores that are up");
                        self.ask_all_cores();
                    }
                }

                let earliest = tiebeam_world::now() + POLL_PAUSE_MIN;
                let interval = self.current.borrow().poll_interval();
                tokio::select! {
                    biased;
                    // Leases would expire if this node were slow to learn of new voters.
                    () = self.cluster.wait_for_newer_voters() => tiebeam_world::sleep_until(earliest).await,
                    () = tiebeam_world::tick(interval) => {}
                }
            }
        })
    }

    /// Keeps the first read from waiting for its timeout. A node that starts knows only the founders, which may be
    /// gone.
    async fn look_beyond_founders(&self) -> Infallible {
        if self.revision() == Revision(0) {
            tiebeam_world::sleep(FOUNDERS_TIMEOUT).await;
        }
        while self.revision() == Revision(0) {
            self.ask_all_cores();
            tiebeam_world::sleep(FOUNDERS_TIMEOUT).await;
        }
        std::future::pending().await
    }

    /// Sends requests for keys to all cores that are up, until the next layout is known.
    fn ask_all_cores(&self) {
        let cores = self.cores_up().into_iter().collect();
        self.current.send_modify(|current| current.fallback_nodes = cores);
    }

    /// Adopts the layout in `pair` with its assignments, unless a later one is known.
    async fn apply(&self, pair: &Pair) -> Result<(), ChangeError> {
        if pair.revision <= self.revision() {
            return Ok(());
        }

        let mut layout: Layout = serde_json::from_slice(&pair.value)?;
        let before = self.layout();
        // The voters don't depend on the assignments, and are adopted even if those can't be loaded.
        self.cluster.set_voters(Voters { version: layout.version, nodes: layout.voters.clone() });
        layout.placement.assignments.load(&self.kv, pair.revision, &before.placement.assignments).await?;

        // The current layout is read again, because another call may have adopted one during the load.
        // Forgetting a node also puts it on the deny list, which is the only part that can fail.
        for gone in layout.removed.difference(&self.layout().removed) {
            if *gone == self.cluster.node() {
                self.cluster.set_removed();
            } else if let Err(error) = self.cluster.forget(*gone) {
                tracing::error!(node = %gone, %error, "removed node can't be added to the deny list");
            }
        }

        let has_moves = layout.placement.assignments.iter().any(|(_, assignment)| assignment.is_moving());
        let next =
            CurrentLayout { layout: Arc::new(layout), revision: pair.revision, has_moves, fallback_nodes: Vec::new() };
        self.current.send_if_modified(|current| {
            let is_later = next.revision > current.revision;
            if is_later {
                tracing::debug!(revision = next.revision.0, voters = ?next.layout.voters, has_moves, "layout adopted");
                *current = next;
            }
            is_later
        });
        Ok(())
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
            let mut down_since = BTreeMap::new();
            let mut departures = Departures::default();
            let mut in_place: Option<InPlace> = None;
            loop {
                let known = self.current.borrow().clone();
                let interval = known.poll_interval();
                let CurrentLayout { layout: current, revision, has_moves, .. } = known;
                if revision > Revision(0) {
                    departures.observe(&current.leaving, &self.cores_up(), tiebeam_world::now());
                }

                let count = groups.count();
                let now = tiebeam_world::now();
                let pause = if has_moves { interval } else { POLL_INTERVAL } * (count / REPLICAS_PER_POLL) as u32;
                let mut misplaced = Vec::new();
                let is_check_due = in_place.is_none_or(|last| {
                    last.revision != revision || last.replicas != count || now.since(last.checked_at) >= pause
                });
                if is_check_due {
                    groups.set_learners(GroupId::META, current.learners());
                    misplaced = groups.set_holders(|group, founders| Some(target_holders(&current, group, founders)));
                    in_place = misplaced.is_empty().then_some(InPlace { revision, replicas: count, checked_at: now });
                }

                let has_changed =
                    if misplaced.is_empty() { false } else { self.move_replicas(&groups, misplaced).await };
                if !has_changed {
                    tiebeam_world::tick(interval).await;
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
        let layout = self.layout();
        let up = self.cores_up();
        let now = tiebeam_world::now();
        down_since.retain(|node, _| layout.cores.contains(node) && !up.contains(node));
        layout.cores.difference(&up).for_each(|node| _ = down_since.entry(*node).or_insert(now));

        let lost = down_since.iter().find(|(_, since)| now.since(**since) >= replace_after).map(|(node, _)| *node);
        let (Some(lost), Some(spare)) = (lost, layout.spare(&up)) else { return };
        // Replace one core at a time, since the others may only be cut off together with it.
        if layout.voters != layout.intended_voters() {
            tracing::debug!(%lost, "lost core isn't replaced yet, because the voters are still changing");
            return;
        }

        tracing::warn!(%lost, %spare, ?replace_after, "replacing a lost core by a spare one");
        let replaced = self.change(|layout, up| {
            if layout.cores.contains(&lost) && !up.contains(&lost) {
                layout.replace(lost, spare, up)
            } else {
                Ok(layout.clone())
            }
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
                let should_leave = |current: &CurrentLayout| current.layout.with_departed(|node| *node == me).is_some();
                // The sender lives as long as this future, so this can't fail.
                let _ = current.wait_for(should_leave).await;

                // The controller has found that no other group needs this node.
                let is_needed = if self.layout().placement.is_controlled {
                    groups.is_needed_by(GroupId::META).await
                } else {
                    groups.is_needed().await
                };

                let depart = |layout: &Layout, _: &BTreeSet<NodeId>| {
                    Ok(layout.with_departed(|node| *node == me).unwrap_or_else(|| layout.clone()))
                };
                // It reads the result at once, since cores of earlier releases refuse it without saying why.
                if !is_needed && let Err(error) = self.change(depart).and_then(|()| self.read_latest()).await {
                    tracing::debug!(%error, "this node can't record yet that it has left");
                }
                tiebeam_world::sleep(POLL_INTERVAL).await;
            }
        })
    }

    async fn move_replicas(&self, groups: &Groups, misplaced: Vec<Misplaced>) -> bool {
        // The layout in memory may be older than the one that a previous leader has acted on.
        let (latest, revision) = match self.read_latest().await {
            Ok(latest) => latest,
            Err(error) => {
                tracing::debug!(%error, "replicas don't move yet, because the latest layout can't be read");
                return false;
            }
        };

        let latest = (revision > Revision(0)).then_some(latest);
        let voters = |group, founders: &[NodeId]| Some(target_holders(latest.as_ref()?, group, founders).voters);
        let is_move = |misplaced: &Misplaced| latest.as_ref().is_some_and(|layout| layout.is_moving(misplaced.group()));
        let steps =
            independent_batches(misplaced, is_move).into_iter().map(|batch| groups.move_replicas(batch, voters));
        join_all(steps).await.contains(&true)
    }

    /// Carries out the next step if the one before is complete: the members of `meta` have changed, and a majority
    /// knows the voters.
    async fn take_next_step(&self, groups: &Groups, departures: &Departures) -> Result<(), ChangeError> {
        let Some(pair) = self.kv.get(LAYOUT_KEY).await? else {
            return self.store_first().await;
        };

        let layout: Layout = serde_json::from_slice(&pair.value)?;
        if current_voters(groups, GroupId::META) != layout.voters {
            return Ok(());
        }

        let next = match layout.next_voters(&self.cores_up()) {
            Some(voters)
                if self.cluster.voters().version == layout.version && self.cluster.majority_knows_voters().await =>
            {
                Some(Layout { voters, version: layout.version + 1, ..layout.clone() })
            }
            Some(voters) => {
                tracing::debug!(next = ?voters, "voters change once a majority knows the present ones");
                None
            }
            // A node that is up records by itself that it has left.
            None => {
                let up = self.cores_up();
                let may_have_replicas = |node: NodeId| !layout.placement.is_controlled && departures.may_return(node);
                layout.with_departed(|node| !up.contains(node) && !may_have_replicas(*node))
            }
        };

        if let Some(next) = next {
            self.store(&layout, &next, pair.revision).await?;
        }
        Ok(())
    }
}

/// The last check that found all replicas of this node in place.
#[derive(Clone, Copy)]
struct InPlace {
    /// The revision of the layout that was checked.
    revision: Revision,
    /// How many replicas the node had then.
    replicas: usize,
    checked_at: Instant,
}

/// Reads the stored layout with its assignments, for a program that isn't a node. Returns `None` while the cluster is
/// being founded.
///
/// # Errors
/// Returns [`ChangeError::Kv`], or [`ChangeError::Layout`] if a key can't be decoded.
pub async fn read_layout(kv: &Kv) -> Result<Option<Layout>, ChangeError> {
    let Some(pair) = kv.get(LAYOUT_KEY).await? else { return Ok(None) };
    let mut layout: Layout = serde_json::from_slice(&pair.value)?;
    layout.placement.assignments.load(kv, pair.revision, &Assignments::default()).await?;
    Ok(Some(layout))
}

/// Splits `groups` into batches that advance at the same time. A batch ends at its fourth group with a new replica that
/// is behind. The controller limits its moves itself, so each has a batch of its own, and can't block another group.
fn independent_batches<T>(groups: Vec<T>, is_move: impl Fn(&T) -> bool) -> Vec<Vec<T>> {
    let (moves, others): (Vec<T>, Vec<T>) = groups.into_iter().partition(is_move);
    std::iter::once(others).chain(moves.into_iter().map(|group| vec![group])).collect()
}

fn target_holders(layout: &Layout, group: GroupId, founders: &[NodeId]) -> Holders {
    let (voters, before) = layout.locate(group, founders);
    Holders { voters: voters.into_iter().collect(), before: before.into_iter().collect() }
}

/// Returns the voters of a group, as this node's replica knows them.
fn current_voters(groups: &Groups, group: GroupId) -> BTreeSet<NodeId> {
    groups.status_of(group).map(|status| status.members.into_iter().collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a node that was cut off can't reach the key store when it is back, until its next read has timed out.
    #[test]
    fn known_replicas_are_asked_whichever_cores_were_up_when_a_read_failed() {
        let locate = |group, cores_up: &[u64]| {
            let layout = Arc::new(Layout::founded([1, 2, 3].map(NodeId).into()));
            let fallback_nodes = cores_up.iter().copied().map(NodeId).collect();
            let current = CurrentLayout { layout, fallback_nodes, ..CurrentLayout::default() };
            let nodes = current.locate(&Route { group, replicas: [1, 2, 3].map(NodeId).into() });
            nodes.into_iter().map(|node| node.0).collect::<Vec<_>>()
        };
        assert_eq!(locate(GroupId::META, &[]), [1, 2, 3]);
        assert_eq!(locate(GroupId::META, &[2, 7]), [2, 7, 1, 3]);
        assert_eq!(locate(GroupId(1_000_000), &[7]), [1, 2, 3]);
    }

    #[test]
    fn move_shares_its_batch_with_no_other_group() {
        let batches = independent_batches(vec![1, 2, 3, 4, 5], |group| group % 2 == 0);
        assert_eq!(batches, [vec![1, 3, 5], vec![2], vec![4]]);
    }
}
