//! Checks an offset ahead of its commit, for adapters that promise a commit before they make it.

use std::time::Duration;

use super::{CommitError, Topics};
use crate::Offset;
use crate::catalog::PartitionMeta;
use crate::partition::{CONSUMERS_MAX, Query, QueryReply};

/// How long a partition may take to answer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

impl Topics {
    /// Checks whether [`Topics::commit_offset`] would accept this offset of a group now. Changes nothing.
    ///
    /// # Errors
    /// [`CommitError::Refused`] with the reason if it would not, or [`CommitError::Unavailable`].
    #[doc(hidden)]
    pub async fn check_offset(&self, partition: &PartitionMeta, group: &str, to: Offset) -> Result<(), CommitError> {
        let extent = self.extent(partition).await.map_err(CommitError::Unavailable)?;
        let refuse = |reason| Err(CommitError::Refused(reason));
        if to > extent.end {
            return refuse(format!("offset {to} lies beyond the end of the partition, {}", extent.end));
        }
        let query = Query::Consumer { consumer: group.to_owned() }.encode();
        let answer = self.inner.client.query(&partition.route(), &query, QUERY_TIMEOUT).await;
        match QueryReply::decode(&answer?) {
            Ok(QueryReply::Consumer(Some(found))) if !found.state.is_empty() && found.offset != to => {
                refuse(format!("consumer {group} keeps state that follows from the records before its offset"))
            }
            Ok(QueryReply::Consumer(None)) if extent.consumers.len() >= CONSUMERS_MAX => {
                refuse(format!("partition has {CONSUMERS_MAX} consumers, the most it may"))
            }
            Ok(QueryReply::Consumer(_)) => Ok(()),
            other => Err(CommitError::Unavailable(format!("partition answered {other:?}, not an offset"))),
        }
    }
}
