use crate::operation::format::Json;
use crate::{RecoveryRequest, RecoveryView};

crate::operations! {
    tag = "cluster";

    /// Plans or carries out the recovery of all groups that have lost their majority permanently.
    ///
    /// A confirmed request works for up to 30 seconds. Repeat it until the answer says that it is complete. Status 409
    /// says why a recovery is refused.
    RecoverCluster: POST "/api/cluster/recovery" -> Json<RecoveryView> {
        role: Administrator,
        body {
            /// The lost cores, and whether to go ahead.
            request: RecoveryRequest as Json,
        }
    }
}
