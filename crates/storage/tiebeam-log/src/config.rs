use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::GroupId;

/// The maximum number of groups that a node holds: 10,000 partitions of topics, and room for its own groups.
pub const GROUPS_MAX: usize = 10_240;

/// The policy for when a replica writes a snapshot and purges old entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Snapshots {
    /// Writes no snapshots, because the log itself is the data. Each start rebuilds the state from it.
    Never,
    /// Writes a snapshot after this many entries, or after [`GroupConfig::snapshot_log_bytes`] of commands. The log
    /// keeps up to [`GroupConfig::entries_kept`] entries behind it.
    Every(u64),
}

/// The maximum number of entries in one append. It is so high that small entries can fill
/// [`GroupConfig::append_bytes_max`].
const APPEND_ENTRIES_MAX: u64 = 16 * 1024;

/// Which replicas must be reachable when a group is founded, that is, when all reachable replicas have empty disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founding {
    /// This replica never founds the group, because the group exists and the replica joins it.
    Never,
    /// All members, because an unreachable one may be the only one with data. A majority is enough if its nodes have
    /// run since the cluster was founded, because they know then that nothing was ever committed.
    Everyone,
    /// A majority, if the others stay unreachable for two seconds. For groups that are created while a node may be
    /// down. If a majority loses its disks while the others are unreachable, the group is founded anew and its data is
    /// lost.
    Majority,
}

/// The timing and the size limits of a group.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// How often a leader sends heartbeats. Default 250 ms.
    pub heartbeat_interval: Duration,
    /// The election timeout. A follower that received no heartbeat for the upper bound, which is the leader's lease,
    /// waits for another random time within this range and then becomes a candidate. Default 700 ms to 1.1 s: a dead
    /// leader has a successor after 1.8 s to 2.2 s. Votes and heartbeats must be answered within the lower bound.
    pub election_timeout: (Duration, Duration),
    /// Default: every 200,000 entries.
    pub snapshots: Snapshots,
    /// The maximum number of entries that the log keeps behind a snapshot. A follower that lacks more receives the
    /// snapshot. Default 100,000.
    pub entries_kept: u64,
    /// The size of the commands after which a snapshot is due, or the size of the state if that is larger. One is also
    /// due when the buffer of a [`StoredState`](crate::StoredState) has a sixteenth of this. Default 64 MiB.
    pub snapshot_log_bytes: u64,
    /// The maximum size of the entries that the log keeps behind a snapshot, or the size of the state if that is
    /// larger. A follower that lacks more receives the snapshot. Default 32 MiB.
    pub log_bytes_kept: u64,
    /// The maximum size of the entries in one append to a follower, unless a single entry is larger. Default 4 MiB.
    pub append_bytes_max: usize,
    /// Default: everyone.
    pub founding: Founding,
    /// How long a group must be idle until its replicas quiesce: they send no heartbeats until the next request. If the
    /// leader's node is lost meanwhile, the election starts one heartbeat later than usual. After as long again they
    /// hibernate, which frees most of their memory. Up to 64 leaders of a node don't; for any other, the next request
    /// costs an election. While a node has many active replicas, its groups quiesce sooner. None: they never quiesce.
    /// Default 5 s.
    pub rest_after: Option<Duration>,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(250),
            election_timeout: (Duration::from_millis(700), Duration::from_millis(1_100)),
            snapshots: Snapshots::Every(200_000),
            entries_kept: 100_000,
            snapshot_log_bytes: 64 * 1024 * 1024,
            log_bytes_kept: 32 * 1024 * 1024,
            append_bytes_max: 4 * 1024 * 1024,
            founding: Founding::Everyone,
            rest_after: Some(Duration::from_secs(5)),
        }
    }
}

impl GroupConfig {
    /// Returns the configuration of the metadata group: it fails over in 1.1 s to 1.4 s and never quiesces.
    #[must_use]
    pub fn fast() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: (Duration::from_millis(400), Duration::from_millis(700)),
            rest_after: None,
            ..Self::default()
        }
    }

    /// Returns the configuration of the Raft core of `group`. It never becomes a candidate by itself.
    pub(crate) fn raft(&self, group: GroupId) -> Result<Arc<openraft::Config>, openraft::ConfigError> {
        let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let (election_timeout_min, election_timeout_max) = self.election_timeout;

        let config = openraft::Config {
            cluster_name: group.to_string(),
            // A heartbeat times out after this time, and a leader without answers serves nothing. So it is as long as a
            // vote may take.
            heartbeat_interval: ms(election_timeout_min).saturating_sub(1).max(ms(self.heartbeat_interval)),
            election_timeout_min: ms(election_timeout_min),
            election_timeout_max: ms(election_timeout_max),
            install_snapshot_timeout: 30_000,
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_payload_entries: APPEND_ENTRIES_MAX,
            // `compaction` decides which entries are purged, because openraft doesn't consider their size.
            max_in_snapshot_log_to_keep: u64::MAX,
            // The replicas run the timers themselves.
            enable_tick: false,
            enable_elect: false,
            enable_pre_vote: Some(true),
            // A follower whose disk has gone back in time gets its entries again.
            allow_log_reversion: Some(true),
            // A replica first finds out whether it may lead.
            enable_leader_restore: Some(false),
            ..openraft::Config::default()
        };
        config.validate().map(Arc::new)
    }
}
