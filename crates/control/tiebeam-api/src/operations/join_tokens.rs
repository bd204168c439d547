use crate::operation::format::{Json, NoContent};
use crate::{JoinRole, JoinTokenView, NewJoinToken};

crate::operations! {
    tag = "cluster";

    /// Creates a token with which hosts join the cluster. The node must be a core with `join.authority`; other nodes
    /// answer with status 409.
    CreateJoinToken: POST "/api/join-tokens" -> Json<NewJoinToken> {
        role: Administrator,
        required {
            /// The role of the nodes that it admits.
            role: JoinRole,
        }
        optional {
            /// How many nodes it admits, from 1 to 1,000. Required for cores. Default: any number.
            uses: u32,
            /// How long it is valid, in milliseconds, from a second to ten years. Default: a day.
            ttl_ms: u64,
        }
    }

    /// Lists the join tokens that have neither expired nor been revoked.
    ListJoinTokens: GET "/api/join-tokens" -> Json<Vec<JoinTokenView>> {
        role: Viewer,
    }

    /// Revokes a join token. The nodes that it has admitted stay.
    RevokeJoinToken: DELETE "/api/join-tokens/{id}" -> NoContent {
        role: Administrator,
        path {
            /// The id of the token.
            id: String,
        }
    }
}
