//! This node's decision against a connection whose peer has authenticated itself.

use tiebeam_net::{Candidate, Reason, Refusal};

/// Why a candidate doesn't become the connection to its node. The peer learns both fields.
#[derive(Debug)]
pub(super) struct Rejection {
    reason: Reason,
    /// For the logs of both nodes.
    detail: String,
}

impl Rejection {
    pub(super) const fn new(reason: Reason, detail: String) -> Self {
        Self { reason, detail }
    }

    /// Closes the candidate. Returns the peer's refusal instead of this one if the peer has closed it first.
    pub(super) fn close(self, candidate: Candidate) -> Refusal {
        candidate.reject(self.reason, &self.detail)
    }
}
