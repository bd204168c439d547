use crate::operation::format::{Json, NoContent};
use crate::{RebalanceView, TopicView};

crate::operations! {
    tag = "cluster";

    /// Returns the replicas that move or would move in a rebalancing, and the load of each core.
    GetRebalance: GET "/api/rebalance" -> Json<RebalanceView> {
        role: Viewer,
        optional {
            /// The only topic whose moves are returned.
            topic: String,
        }
    }

    /// Evens out the replicas and leaders of the cores.
    ///
    /// The answer comes when the request is stored. Replicas move afterwards.
    Rebalance: POST "/api/rebalance" -> NoContent {
        role: Administrator,
    }

    /// Moves all replicas off a core node, which gets no new ones.
    DrainCore: PUT "/api/cores/{node}/drain" -> NoContent {
        role: Administrator,
        path {
            /// The id of the node.
            node: u64,
        }
    }

    /// Lets a drained core node hold replicas again.
    CancelDrain: DELETE "/api/cores/{node}/drain" -> NoContent {
        role: Administrator,
        path {
            /// The id of the node.
            node: u64,
        }
    }

    /// Sets the number of replicas of each partition of a topic, and returns the topic as it will be.
    ///
    /// Prefer `POST /api/topics/{topic}/update`, which makes any change of a topic.
    SetTopicReplicas: PUT "/api/topics/{topic}/replicas" -> Json<TopicView> {
        role: Operator,
        path {
            /// The name of the topic.
            topic: String,
        }
        required {
            /// The number of replicas. Two become three where the cluster has three cores.
            count: usize,
        }
    }
}
