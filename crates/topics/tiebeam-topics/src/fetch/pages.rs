//! Reads a partition's share of a page on its leader.

use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::Group;
use tiebeam_world::error_chain;

use super::leader_request::{PageAnswer, PageRequest};
use super::{FETCH_BYTES_MAX, FetchError, View, blocking, is_quick_to_read, read_raw};
use crate::partition::Partition;

/// How long an answer waits for the disk. Its client can fetch the records from another replica.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How many bytes are read first. Each further read is larger, so that few records cost little and many need few reads.
const FIRST_READ_BYTES: usize = 32 * 1024;

/// Answers with all that was acknowledged before, within the limits. Returns `None` if this replica doesn't lead.
pub(super) async fn answer(group: &Group<Partition>, request: PageRequest) -> Option<PageAnswer> {
    if let Err(error) = group.linearize().await {
        tracing::debug!(group = %group.id(), %error, "page isn't read, because this replica may not lead");
        return None;
    }

    let read = if is_quick_to_read(group, request.offset) {
        Ok(read_wanted(group, request))
    } else {
        let replica = group.clone();
        tiebeam_world::timeout(READ_TIMEOUT, blocking(move || read_wanted(&replica, request))).await
    };

    let batches = match read {
        Ok(Ok(batches)) => batches,
        Ok(Err(error)) => {
            tracing::debug!(group = %group.id(), error = error_chain(&error), "records of a page can't be read");
            Bytes::new()
        }
        Err(_) => {
            tracing::debug!(group = %group.id(), "records of a page weren't read in time, answering without them");
            Bytes::new()
        }
    };

    // Read after the batches, so that the client leaves out the records that were deleted meanwhile.
    Some(PageAnswer { watermarks: group.read(Partition::watermarks), batches })
}

/// Returns the batches for [`PageAnswer::batches`]. Blocks.
fn read_wanted(group: &Group<Partition>, request: PageRequest) -> Result<Bytes, FetchError> {
    let bytes_max = (request.bytes_max as usize).min(FETCH_BYTES_MAX);
    let mut bytes = Vec::new();
    let mut records = 0;
    let mut next = request.offset.max(group.read(Partition::start));
    let mut read_bytes = FIRST_READ_BYTES;

    loop {
        let batches = read_raw(group, next, read_bytes, View::Records)?;
        if batches.is_empty() {
            return Ok(bytes.into());
        }

        for batch in batches {
            let size = bytes.len() + batch.bytes.len();
            if size > bytes_max && !bytes.is_empty() {
                return Ok(bytes.into());
            }
            batch.write_to(&mut bytes);

            // A compacted batch may have fewer records before `next`, but never more.
            records += u64::from(batch.records_count()).saturating_sub(next.since(batch.base));
            if records >= request.records_max {
                return Ok(bytes.into());
            }
            next = batch.end();
        }

        read_bytes = (4 * read_bytes).min(bytes_max.saturating_sub(bytes.len()));
    }
}
