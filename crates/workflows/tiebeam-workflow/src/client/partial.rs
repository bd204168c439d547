//! Lets lists leave out the partitions that are offline.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_world::lock;

use super::{Workflows, WorkflowsError};

/// How long a partial list waits for a partition. An election takes less time.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The partitions that haven't answered.
pub(super) type Missing = Arc<Mutex<BTreeSet<u32>>>;

impl Workflows {
    /// Returns a client for one request, whose lists of instances and definitions fail only if no partition answers.
    /// The caller must pass [`Workflows::omission`] on.
    #[must_use]
    #[doc(hidden)]
    pub fn with_partial_lists(&self) -> Self {
        Self { missing: Some(Missing::default()), timeout: self.timeout.min(TIMEOUT), ..self.clone() }
    }

    /// Says what the lists of this client have left out, if anything.
    #[must_use]
    #[doc(hidden)]
    pub fn omission(&self) -> Option<String> {
        let names: Vec<_> = lock(self.missing.as_deref()?).iter().map(|number| format!("workflow/{number}")).collect();
        let count = names.len();
        let names = names.join(", ");
        let all = self.partition_count();
        (count > 0).then(|| format!("the list lacks {count} of {all} partitions, which gave no answer: {names}"))
    }

    /// Joins the parts of a list, of which `parts` has one for each partition.
    pub(super) async fn gather<T, F>(&self, parts: Vec<F>) -> Result<Vec<T>, WorkflowsError>
    where
        F: Future<Output = Result<Vec<T>, WorkflowsError>>,
    {
        let mut each = Vec::new();
        for (partition, part) in (0..).zip(parts) {
            if !self.missing.as_deref().is_some_and(|missing| lock(missing).contains(&partition)) {
                each.push(async move { part.await.or_else(|error| self.omit(partition, error).map(|()| Vec::new())) });
            }
        }
        Ok(try_join_all(each).await?.into_iter().flatten().collect())
    }

    fn omit(&self, partition: u32, error: WorkflowsError) -> Result<(), WorkflowsError> {
        let Some(missing) = self.missing.as_deref().filter(|_| error.is_retryable()) else { return Err(error) };
        let mut missing = lock(missing);
        missing.insert(partition);
        if missing.len() < self.routes.len() { Ok(()) } else { Err(error) }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_log::ClientError;
    use tiebeam_wire::GroupId;

    use super::*;
    use crate::limits::PARTITIONS;
    use crate::{Registry, TestKit};

    /// Lists the numbers of the partitions, of which only the first `online` answer.
    async fn list(workflows: &Workflows, online: u32) -> Option<Vec<u32>> {
        let part = |partition| async move {
            let source = ClientError { group: GroupId(0), waited: TIMEOUT, last: "no leader".to_owned() };
            if partition < online { Ok(vec![partition]) } else { Err(WorkflowsError::Client { partition, source }) }
        };
        workflows.gather((0..PARTITIONS).map(part).collect()).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_partial_list_leaves_out_a_partition_and_it_says_so() {
        let kit = TestKit::start(Registry::new()).await;
        assert_eq!(list(kit.workflows(), 15).await, None);
        let partial = kit.workflows().with_partial_lists();
        assert_eq!(partial.omission(), None);
        assert_eq!(list(&partial, 15).await, Some((0..15).collect()));
        assert_eq!(partial.omission().unwrap(), "the list lacks 1 of 16 partitions, which gave no answer: workflow/15");
        assert_eq!(list(&partial, 0).await, None);
    }
}
