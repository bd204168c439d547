//! Answers the [`LeaderRequest`]s that reach a replica.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use tiebeam_log::{BatchingGuard, Group};

use super::leader_request::{LeaderRequest, decode, encode};
use super::pages;
use super::record_cache::RecordCache;
use super::takes::Takes;
use crate::partition::Partition;

/// Answers the requests for `group` until the guard is dropped.
pub(super) fn serve(group: &Group<Partition>, records: Arc<RecordCache>) -> BatchingGuard {
    let takes = Arc::new(Takes::new(group.clone(), records));
    let replica = group.clone();

    group.intercept_proposals(move |command: Bytes| {
        let Some(request) = decode::<LeaderRequest>(&command) else { return Err(command) };
        let takes = Arc::clone(&takes);
        let replica = replica.clone();

        let answer = async move {
            let answer = match request {
                LeaderRequest::Take(take) => takes.answer(take).await.as_ref().map(encode),
                LeaderRequest::Page(page) => pages::answer(&replica, page).await.as_ref().map(encode),
            };
            Ok(answer.unwrap_or_default())
        };
        Ok(answer.boxed())
    })
}
