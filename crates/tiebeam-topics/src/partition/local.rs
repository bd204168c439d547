use std::sync::Arc;

use super::full::Room;
use crate::settings::SharedSettings;

/// What one replica knows beside the replicated state. It is in no snapshot, and doesn't count in comparisons.
#[derive(Clone, Debug, Default)]
pub(super) struct Local {
    pub(super) settings: SharedSettings,
    /// `None`: the storage has no limit.
    pub(super) room: Option<Arc<dyn Room>>,
}

impl PartialEq for Local {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Local {}
