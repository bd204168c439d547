//! Answers confined edges, which may hold only the leases of their own work.

use std::sync::Arc;

use bytes::Bytes;
use tiebeam_registry::request::PeerIdentity;
use tiebeam_wire::codec;
use tiebeam_world::lock;

use super::fence::Fence;
use super::message::{AcquireRequest, Decision, LeaseId, Refusal, Request, Response, VERSION};
use super::{LeasesContext, handle_request};

/// How far a confined edge's clock may be ahead. All later fences of a voter must exceed its fence, so one near the end
/// of the numbers would stop all leases.
const CLOCK_LEAD_MS: u64 = 365 * 24 * 3_600_000;

/// How far its fence may exceed the highest known one, if that is even further ahead.
const FENCE_STEP: u64 = 1 << 20;

/// Why a confined edge's request about leases gets no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfinedLeaseError {
    /// The request can't be decoded.
    #[error(transparent)]
    Undecodable(#[from] codec::DecodeError),
    /// The request is one between voters.
    #[error("only a voter may send this")]
    VotersOnly,
}

/// Answers the request of a confined edge. `may_hold` says whether it may hold a resource.
///
/// # Errors
/// The request can't be decoded, or only voters may send it.
#[doc(hidden)]
pub fn answer_confined(
    node: &Arc<dyn LeasesContext>,
    from: &PeerIdentity,
    body: &[u8],
    may_hold: &dyn Fn(&str) -> bool,
) -> Result<Bytes, ConfinedLeaseError> {
    let request = codec::decode::<Request>(VERSION, body)?;

    let wall_ms = u64::try_from(tiebeam_world::wall_clock_ms()).unwrap_or(0);
    let highest = lock(&node.leases().acceptor).highest();
    let fence_max = fence_max(highest, wall_ms);
    let is_permitted = |lease: &LeaseId| lease.fence <= fence_max && may_hold(&lease.resource);

    let response = match request {
        Request::Acquire(acquire) => acquire_permitted(node, from, acquire, &is_permitted),
        Request::Release { were_held, mut lease_ids } => {
            lease_ids.retain(is_permitted);
            handle_request(node, from, Request::Release { were_held, lease_ids })
        }
        Request::Available { .. } | Request::QueryFences => return Err(ConfinedLeaseError::VotersOnly),
    };
    Ok(codec::encode(VERSION, &response).into())
}

fn fence_max(highest: Fence, wall_ms: u64) -> Fence {
    Fence(highest.0.saturating_add(FENCE_STEP)).next(wall_ms.saturating_add(CLOCK_LEAD_MS))
}

fn acquire_permitted(
    node: &Arc<dyn LeasesContext>,
    from: &PeerIdentity,
    mut request: AcquireRequest,
    is_permitted: &dyn Fn(&LeaseId) -> bool,
) -> Response {
    // A voter that hears of later voters grants nothing until it knows them.
    let version = node.voters().now().version;
    if request.voters_version > version {
        return Response::Refused(Refusal::Voters { version });
    }

    let verdicts: Vec<bool> = request.lease_ids.iter().map(is_permitted).collect();
    let mut remaining = verdicts.iter();
    request.lease_ids.retain(|_| remaining.next() == Some(&true));
    if request.lease_ids.len() < verdicts.len() {
        tracing::debug!(peer = %from.node, "confined edge asks for a lease that isn't its own, or with a wrong fence");
    }

    match handle_request(node, from, Request::Acquire(request)) {
        Response::Decided(decisions) => {
            let mut decisions = decisions.into_iter();
            let decide =
                |is_permitted: bool| is_permitted.then(|| decisions.next()).flatten().unwrap_or(Decision::Full);
            Response::Decided(verdicts.into_iter().map(decide).collect())
        }
        refused => refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_may_follow_a_fast_clock_or_the_highest_one_but_not_leap_to_the_end() {
        let now_ms = 1_800_000_000_000;
        let usual = Fence(0).next(now_ms);
        let far_ahead = Fence(0).next(2 * now_ms);

        assert!(usual.next(now_ms + 7 * 24 * 3_600_000) <= fence_max(usual, now_ms));
        assert!(far_ahead > fence_max(usual, now_ms));
        assert!(far_ahead.next(now_ms) <= fence_max(far_ahead, now_ms));
    }
}
