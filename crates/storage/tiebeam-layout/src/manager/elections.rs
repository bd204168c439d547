//! Makes chosen replicas the leaders of their groups.

use tiebeam_wire::{GroupId, NodeId};

use super::LayoutManager;
use crate::error::ChangeError;
use crate::protocol::Request;

/// How many rounds of the controller in a row may bring no further leader until an election ends.
const IDLE_ROUNDS_MAX: u32 = 5;

impl LayoutManager {
    /// Transfers the leadership of each of these groups to its node, and waits while that makes progress. Returns for
    /// each group its leaders before and afterwards. A node that is down, behind or no voter doesn't take over.
    ///
    /// # Errors
    /// Returns [`ChangeError::Upgrade`], [`ChangeError::Kv`] or [`ChangeError::Controller`]. Some leaders may have
    /// changed.
    pub async fn elect(&self, wanted: &[(GroupId, NodeId)]) -> Result<Vec<[Option<NodeId>; 2]>, ChangeError> {
        self.require_controller("electing leaders")?;
        let round = || self.ask_controller::<Vec<Option<NodeId>>>(Request::Elect(wanted.to_vec()));
        let count_left = |leaders: &[Option<NodeId>]| {
            wanted.iter().zip(leaders).filter(|((_, node), leader)| **leader != Some(*node)).count()
        };

        let before = round().await?;
        let mut after = before.clone();
        let mut least_left = count_left(&before);
        let mut idle_rounds = 0;
        while least_left > 0 && idle_rounds < IDLE_ROUNDS_MAX {
            after = round().await?;
            let left = count_left(&after);
            if left < least_left {
                least_left = left;
                idle_rounds = 0;
            } else {
                idle_rounds += 1;
            }
        }
        Ok(before.into_iter().zip(after).map(Into::into).collect())
    }
}
