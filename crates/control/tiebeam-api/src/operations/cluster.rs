use crate::operation::format::{Json, NoContent};
use crate::{ChaosLevel, ChaosView, ClusterView, EpochView, StateChecksum, UpgradeView};

crate::operations! {
    tag = "cluster";

    /// Returns the members, groups, partitions and workflow counts, as this node sees them.
    GetCluster: GET "/api/cluster" -> Json<ClusterView> {
        role: Public,
    }

    /// Returns the cluster's epoch, which each founding, recovery and restore changes.
    GetEpoch: GET "/api/epoch" -> Json<EpochView> {
        role: Viewer,
    }

    /// Founds a new, empty cluster with cores that have no data, and that refuse to found one by themselves.
    ///
    /// The node must be a core. All founders must be up, and no core that is up may have data. Otherwise the status is
    /// 409.
    FoundCluster: POST "/api/founding" -> NoContent {
        role: Administrator,
    }

    /// Keeps the founders from ever founding a cluster by themselves again. The node must be a core.
    ForbidFounding: DELETE "/api/founding" -> NoContent {
        role: Administrator,
    }

    /// Lets a core node hold replicas, and vote unless enough others do.
    ///
    /// The answer comes when the change is stored. Replicas move afterwards.
    AddCore: PUT "/api/cores/{node}" -> NoContent {
        role: Administrator,
        path {
            /// The id of the node.
            node: u64,
        }
        optional {
            /// The id of a core node that it replaces, and that is removed permanently.
            of: u64,
        }
    }

    /// Removes a node permanently.
    RemoveNode: DELETE "/api/cores/{node}" -> NoContent {
        role: Administrator,
        path {
            /// The id of the node.
            node: u64,
        }
    }

    /// Transfers the leadership of this node's groups to other nodes.
    StepDown: POST "/api/hand-over" -> NoContent {
        role: Administrator,
    }

    /// Returns the cluster's version, and the versions and clocks of its nodes.
    GetUpgrade: GET "/api/upgrade" -> Json<UpgradeView> {
        role: Viewer,
    }

    /// Raises the cluster's version to the newest. Status 409 names the nodes that prevent it.
    FinalizeUpgrade: POST "/api/upgrade/finalize" -> NoContent {
        role: Administrator,
    }

    /// Computes a checksum of the state of each replica on this node. Idle replicas of a Raft group have equal
    /// checksums.
    ComputeChecksums: POST "/api/upgrade/checksums" -> Json<Vec<StateChecksum>> {
        role: Administrator,
    }

    /// Returns whether chaos mode injects faults, and how workflows have ended since it began.
    GetChaos: GET "/api/chaos" -> Json<ChaosView> {
        role: Viewer,
    }

    /// Starts chaos mode.
    StartChaos: PUT "/api/chaos" -> Json<ChaosView> {
        role: Administrator,
        required {
            /// How often each node gets a fault.
            level: ChaosLevel,
        }
        optional {
            /// How long it lasts, in milliseconds: 1,000 to 3,600,000. Default: ten minutes.
            ms: i64,
        }
    }

    /// Ends chaos mode.
    StopChaos: DELETE "/api/chaos" -> Json<ChaosView> {
        role: Administrator,
    }
}
