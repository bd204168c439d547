use tiebeam_kv::KvError;
use tiebeam_wire::{NodeId, UpgradeNeeded};

/// The largest number of core nodes that vote in `meta`. Each write of a key waits for a majority of them.
pub const CORE_NODES_MAX: usize = 9;

/// How often a change is tried when others change the layout at the same time.
pub(crate) const ATTEMPTS_MAX: u32 = 10;

/// Why a change of the layout is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidChange {
    /// The node must be up to receive replicas.
    #[error("node {} is not a core node that is up; hint: start it with a certificate of role core", .0.0)]
    Away(NodeId),
    /// The node was removed for good.
    #[error("node {} was removed, and node ids are never reused; hint: give the machine a new id", .0.0)]
    Gone(NodeId),
    /// No node with this id is known.
    #[error("node {} is unknown; hint: tiebeam cluster members lists the nodes", .0.0)]
    Unknown(NodeId),
    /// Before cluster version 3 all cores vote, and each further voter makes every write slower.
    #[error("cluster already has {CORE_NODES_MAX} cores, which is the limit")]
    TooMany,
    /// A cluster needs at least one core.
    #[error("node {} is the only core", .0.0)]
    Last(NodeId),
    /// A set of voters on the way would have no majority, and the cluster could not recover.
    #[error("group {group} would lose its majority: of its voters {voters:?} only {up:?} are up")]
    Lost {
        /// The group's name for the message, such as `meta`.
        group: &'static str,
        /// The voters at that step.
        voters: Vec<u64>,
        /// The voters that are up.
        up: Vec<u64>,
    },
    /// The node holds no replicas.
    #[error("node {} is not a core that holds replicas; hint: tiebeam cluster members", .0.0)]
    NoCore(NodeId),
    /// Some replicas of the node couldn't move. The text names them, and a way out.
    #[error("{0}")]
    Immovable(String),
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
    /// The cluster's version has no controller.
    #[error(transparent)]
    Upgrade(#[from] UpgradeNeeded),
    /// The controller, which runs on the leader of `meta`, gives no answer.
    #[error("controller of replicas gives no answer: {0}; hint: try again when the group meta has a leader")]
    Controller(String),
}
