//! Grants, renews and ends leases for clients that renew them by themselves.

use std::time::Duration;

use tiebeam_api::LeaseView;
use tiebeam_api::operations::{GrantLease, RenewLease, RevokeLease};
use tiebeam_kv_client::LeaseId;

use crate::call::Call;
use crate::problem::Problem;

pub(super) async fn grant(call: Call, request: GrantLease) -> Result<LeaseView, Problem> {
    let LeaseId(lease) = call.source().keys().kv.grant_lease(Duration::from_millis(request.ms)).await?;
    Ok(LeaseView { lease })
}

pub(super) async fn renew(call: Call, RenewLease { lease, .. }: RenewLease) -> Result<LeaseView, Problem> {
    if call.source().keys().kv.keep_lease_alive(LeaseId(lease)).await? {
        Ok(LeaseView { lease })
    } else {
        Err(Problem::not_found(format!("lease {lease} has ended or never existed")))
    }
}

pub(super) async fn revoke(call: Call, RevokeLease { lease, .. }: RevokeLease) -> Result<LeaseView, Problem> {
    call.source().keys().kv.revoke_lease(LeaseId(lease)).await?;
    Ok(LeaseView { lease })
}
