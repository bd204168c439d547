//! Moves task groups between shards by their load.
//!
//! Groups begin on the first shard, where they pass work to each other without waking a thread. A busy shard gives some
//! of them to the least busy one. They return when an earlier shard has ample room. Each shard decides for itself,
//! while it works, so there is neither a timer nor a lock for all shards.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tiebeam_wire::Instant;

use crate::lock;

/// Loads are the busy time in a window of at least this length, in millionths.
const WINDOW: Duration = Duration::from_millis(100);
const FULL: u32 = 1_000_000;

/// From this load on, a shard gives groups away. Above it, the time that work waits grows steeply.
const BUSY: u32 = FULL / 100 * 70;

/// Two shards are merged if they have less load than this together. The distance to [`BUSY`] keeps groups from moving
/// back and forth.
const QUIET: u32 = FULL / 100 * 40;

/// A group moves only if its new shard then has this much less load than its old one had.
const GAIN: u32 = FULL / 100 * 10;

/// Where a group runs, and how long it has run in its shard's current window.
#[derive(Default)]
pub(super) struct Placement {
    shard: AtomicUsize,
    busy_nanos: AtomicU64,
    is_pinned: bool,
}

impl Placement {
    /// Returns the placement of a group that never leaves the first shard.
    pub(super) fn pinned() -> Self {
        Self { is_pinned: true, ..Self::default() }
    }

    pub(super) fn shard(&self) -> usize {
        self.shard.load(Ordering::SeqCst)
    }

    pub(super) fn move_to(&self, shard: usize) {
        self.shard.store(shard, Ordering::SeqCst);
    }
}

/// The loads of all shards of one kind.
pub(super) struct Loads(Box<[ShardLoad]>);

/// Aligned, so that no two shards write to the same cache line.
#[derive(Default)]
#[repr(align(128))]
struct ShardLoad {
    window_began_nanos: AtomicU64,
    /// The groups that have run in the current window.
    active: Mutex<Vec<Weak<Placement>>>,
    /// The load that other shards see, and when it was published.
    load: AtomicU32,
    published_nanos: AtomicU64,
    /// Whether groups have come during the current window, which then shows only a part of their load.
    has_new_groups: AtomicBool,
    /// When the shard began its current poll; 0 between polls.
    polling_since_nanos: AtomicU64,
}

impl ShardLoad {
    fn window_age(&self, now: Instant) -> Duration {
        now.since(Instant { nanos: self.window_began_nanos.load(Ordering::Relaxed) })
    }

    /// An idle shard doesn't end its window, so an old load no longer counts. Neither does one that is stuck in a poll.
    fn recent_load(&self, now: Instant) -> u32 {
        let polling_since = Instant { nanos: self.polling_since_nanos.load(Ordering::Relaxed) };
        if polling_since.nanos != 0 && now.since(polling_since) > WINDOW {
            return FULL;
        }

        let age = now.since(Instant { nanos: self.published_nanos.load(Ordering::Relaxed) });
        if age < 2 * WINDOW { self.load.load(Ordering::Relaxed) } else { 0 }
    }

    fn publish(&self, load: u32, now: Instant) {
        self.load.store(load, Ordering::Relaxed);
        self.published_nanos.store(now.nanos, Ordering::Relaxed);
    }
}

/// Ends a poll when it is dropped.
pub(super) struct Polling<'a>(&'a ShardLoad);

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        self.0.polling_since_nanos.store(0, Ordering::Relaxed);
    }
}

impl Loads {
    pub(super) fn new(shards: usize) -> Self {
        Self((0..shards).map(|_| ShardLoad::default()).collect())
    }

    pub(super) fn begin_poll(&self, shard: usize, now: Instant) -> Polling<'_> {
        self.0[shard].polling_since_nanos.store(now.nanos, Ordering::Relaxed);
        Polling(&self.0[shard])
    }

    /// Records that `group` has run from `began` until `now`.
    pub(super) fn charge(&self, group: &Arc<Placement>, began: Instant, now: Instant) {
        if self.0.len() == 1 {
            return;
        }

        // The shard is read second: `end_window` moves a group before it resets the time, so the group is never listed
        // at a shard that it has left.
        let nanos = now.nanos.saturating_sub(began.nanos).max(1);
        let is_first = group.busy_nanos.fetch_add(nanos, Ordering::SeqCst) == 0;
        let here = group.shard();

        if is_first {
            lock(&self.0[here].active).push(Arc::downgrade(group));
        }
        if self.0[here].window_age(now) >= WINDOW {
            self.end_window(here, now);
        }
    }

    fn end_window(&self, here: usize, now: Instant) {
        let shard = &self.0[here];
        let mut active = lock(&shard.active);
        let window = shard.window_age(now);
        if window < WINDOW {
            return;
        }

        let groups: Vec<_> = active.drain(..).filter_map(|group| group.upgrade()).collect();
        if !shard.has_new_groups.swap(false, Ordering::Relaxed) {
            self.rebalance(here, &groups, window, now);
        }

        for group in groups {
            group.busy_nanos.store(0, Ordering::SeqCst);
        }
        shard.window_began_nanos.store(now.nanos, Ordering::Relaxed);
    }

    /// Moves `groups`, which have run on the shard `here` during `window`, as [`plan`] says. Publishes the new loads.
    fn rebalance(&self, here: usize, groups: &[Arc<Placement>], window: Duration, now: Instant) {
        let group_loads: Vec<_> = groups.iter().map(|group| GroupLoad::of(group, window)).collect();
        let mut loads: Vec<u32> = self.0.iter().map(|shard| shard.recent_load(now)).collect();
        loads[here] = group_loads.iter().fold(0, |sum, group| sum.saturating_add(group.load));

        if let Some(Move { to, groups: moved }) = plan(here, &loads, &group_loads) {
            tracing::debug!(from = here, to, groups = moved.len(), ?loads, "task groups move to another thread");
            self.0[to].has_new_groups.store(true, Ordering::Relaxed);
            for index in moved {
                groups[index].move_to(to);
                loads[here] = loads[here].saturating_sub(group_loads[index].load);
                loads[to] = loads[to].saturating_add(group_loads[index].load);
            }
            // Otherwise all busy shards would choose the same one.
            self.0[to].publish(loads[to], now);
        }

        self.0[here].publish(loads[here], now);
    }
}

#[derive(Clone, Copy)]
struct GroupLoad {
    load: u32,
    is_pinned: bool,
}

impl GroupLoad {
    fn of(group: &Placement, window: Duration) -> Self {
        let busy = u128::from(group.busy_nanos.load(Ordering::SeqCst));
        let load = (busy * u128::from(FULL) / window.as_nanos()).min(FULL.into());
        Self { load: load as u32, is_pinned: group.is_pinned }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Move {
    to: usize,
    /// Indexes into the list that [`plan`] has got.
    groups: Vec<usize>,
}

/// Chooses which `groups` of the shard `here` go where, by the `loads` of all shards.
fn plan(here: usize, loads: &[u32], groups: &[GroupLoad]) -> Option<Move> {
    let mut movable: Vec<usize> = (0..groups.len()).filter(|index| !groups[*index].is_pinned).collect();

    if loads[here] < BUSY {
        let to = (0..here).find(|earlier| loads[*earlier].saturating_add(loads[here]) < QUIET)?;
        return Some(Move { to, groups: movable });
    }

    let to = (0..loads.len()).min_by_key(|shard| loads[*shard])?;
    let mut gap = loads[here] - loads[to];
    // All datagrams wait for the socket's thread, so any gain counts there.
    let gain = if movable.len() < groups.len() { 1 } else { GAIN };

    movable.sort_by_key(|index| std::cmp::Reverse(groups[*index].load));
    movable.retain(|index| {
        let load = groups[*index].load;
        let helps = load + gain <= gap;
        if helps {
            gap = gap.saturating_sub(2 * load);
        }
        helps
    });
    (!movable.is_empty()).then_some(Move { to, groups: movable })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets each group work for its share of the next `windows`, in percent. Returns their shards after each window.
    fn run(loads: &Loads, clock: &mut Instant, groups: &[(&Arc<Placement>, u32)], windows: u32) -> Vec<Vec<usize>> {
        let step = WINDOW / 10;
        let mut shards = Vec::new();
        for _ in 0..windows {
            for _ in 0..10 {
                let began = *clock;
                *clock = began + step;
                for (group, percent) in groups {
                    loads.charge(group, began + step * (100 - percent) / 100, *clock);
                }
            }
            shards.push(groups.iter().map(|(group, _)| group.shard()).collect());
        }
        shards
    }

    fn settled(shards: usize, percents: &[u32]) -> Vec<usize> {
        let groups: Vec<Arc<Placement>> = percents.iter().map(|_| Arc::default()).collect();
        let groups: Vec<_> = groups.iter().zip(percents.iter().copied()).collect();
        let history = run(&Loads::new(shards), &mut Instant { nanos: 0 }, &groups, 40);
        assert!(history[20..].iter().all(|shards| *shards == history[20]), "groups keep moving: {history:?}");
        history[20].clone()
    }

    #[test]
    fn groups_share_the_first_shard_until_it_is_busy() {
        assert_eq!(settled(4, &[30, 20, 10]), [0, 0, 0]);
        assert_eq!(settled(4, &[50, 20, 10]), [1, 0, 0]);
    }

    #[test]
    fn lone_busy_group_stays() {
        assert_eq!(settled(4, &[100]), [0]);
    }

    #[test]
    fn busy_groups_get_a_shard_each() {
        let mut shards = settled(8, &[90; 8]);
        shards.sort_unstable();
        assert_eq!(shards, [0, 1, 2, 3, 4, 5, 6, 7]);
    }

    #[test]
    fn many_small_groups_leave_no_shard_busy() {
        let shards = settled(32, &[1; 1_000]);
        let fullest = (0..32).map(|shard| shards.iter().filter(|placed| **placed == shard).count()).max();
        assert!(fullest < Some(70), "{fullest:?}");
    }

    #[test]
    fn group_that_fills_the_shard_leaves_the_socket_alone_but_goes_to_no_shard_that_is_stuck() {
        let loads = Loads::new(3);
        let clock = &mut Instant { nanos: 1 };
        let _stuck = loads.begin_poll(1, *clock);
        *clock = *clock + 2 * WINDOW;

        let groups = [Arc::new(Placement::pinned()), Arc::default()];
        assert_eq!(run(&loads, clock, &[(&groups[0], 5), (&groups[1], 92)], 5)[4], [0, 2]);
    }

    #[test]
    fn pinned_group_stays_and_the_others_return_when_the_load_has_gone() {
        let loads = Loads::new(2);
        let clock = &mut Instant { nanos: 0 };
        let pinned = Arc::new(Placement::pinned());
        let other = Arc::default();

        assert_eq!(run(&loads, clock, &[(&pinned, 60), (&other, 30)], 5)[4], [0, 1]);
        assert_eq!(run(&loads, clock, &[(&pinned, 30), (&other, 20)], 5)[4], [0, 1]);
        assert_eq!(run(&loads, clock, &[(&pinned, 20), (&other, 10)], 5)[4], [0, 0]);
    }
}
