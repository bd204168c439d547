//! Finds instances, and sets the attributes by which they are found.

use futures::future::{BoxFuture, try_join_all};
use tiebeam_wire::ClusterVersion;

use super::operate::reply_error;
use super::{OperateError, Workflows, WorkflowsError};
use crate::command::{Command, Refusal, Reply};
use crate::dispatcher::WaitReason;
use crate::limits::PAGE_MAX;
use crate::operation::Operation;
use crate::query::{InstanceFilter, InstanceView};
use crate::search::{Attributes, Found, IndexAnswer, IndexQuery, Search};
use crate::statistics::Statistics;
use crate::waiting::{WaitCause, Waiting};

impl Workflows {
    /// Returns the instances that meet the conditions of `search`, the newest first. It reads indexes, so its time
    /// doesn't depend on the number of other instances. A page is full unless it is the last; [`Search::after`] asks
    /// for the next.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError) of the first partition that failed.
    pub fn search<'a>(&'a self, search: &'a Search) -> BoxFuture<'a, Result<Vec<Found>, WorkflowsError>> {
        Box::pin(async move {
            if !self.is_upgraded(0).await? {
                return self.search_by_list(search).await;
            }
            let each = (0..self.partition_count()).map(|partition| self.search_partition(partition, search.clone()));
            let mut all: Vec<Found> = self.gather(each.collect()).await?;
            all.sort_by_cached_key(|found| std::cmp::Reverse(found.rank()));
            all.truncate(search.limit.min(PAGE_MAX) as usize);
            Ok(all)
        })
    }

    /// Returns the attributes of an instance, or `None` if there is no such instance or it was removed.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    pub async fn attributes(&self, id: &str) -> Result<Option<Attributes>, WorkflowsError> {
        let partition = self.partition_of(id);
        if !self.is_upgraded(partition).await? {
            return Ok(self.status(id).await?.map(|_| Attributes::new()));
        }
        match self.query_index(partition, IndexQuery::Attributes { id: id.to_owned() }).await? {
            IndexAnswer::Attributes(attributes) => Ok(attributes),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Returns what holds an instance back. Before cluster version 3, only the missing code of a new one is known.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    #[doc(hidden)]
    pub async fn waiting(&self, instance: &InstanceView) -> Result<Waiting, WorkflowsError> {
        let mut waiting = self.query_waiting(instance).await?;
        // The engine reports missing code only at its first sweep after the start.
        if waiting.cause.is_none() && self.is_new_without_code(instance).await? {
            waiting.cause = Some(WaitCause::Backlog(WaitReason::Code));
        }
        Ok(waiting)
    }

    async fn query_waiting(&self, instance: &InstanceView) -> Result<Waiting, WorkflowsError> {
        let partition = self.partition_of(&instance.id);
        if instance.status.is_finished() || !self.is_upgraded(partition).await? {
            return Ok(Waiting::default());
        }
        match self.query_index(partition, IndexQuery::Waiting { id: instance.id.clone() }).await? {
            IndexAnswer::Waiting(waiting) => Ok(waiting),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Sets attributes of an instance, finished or not, and waits until that is durable. An empty value removes its
    /// attribute; those that aren't named stay.
    ///
    /// # Errors
    /// [`OperateError`]; attributes need cluster version 3.
    pub async fn set_attributes(&self, id: &str, attributes: Attributes) -> Result<(), OperateError> {
        match self.operate(self.partition_of(id), Operation::SetAttributes { id: id.to_owned(), attributes }).await? {
            Reply::Sent => Ok(()),
            other => Err(reply_error(self, id, "given attributes", other)),
        }
    }

    /// Continues a failed, timed-out or cancelled instance of a definition as AWS Step Functions does: its history
    /// stays, and the states that didn't succeed run again. A repetition with the `token` of the last redrive changes
    /// nothing.
    ///
    /// # Errors
    /// [`OperateError`]; this needs cluster version 3.
    pub async fn redrive(&self, id: &str, token: &str) -> Result<(), OperateError> {
        self.check_not_replaced(id).await?;
        let at_ms = self.timestamp_ms(self.partition_of(id)).await?;
        match self
            .operate(self.partition_of(id), Operation::Redrive { id: id.to_owned(), token: token.to_owned(), at_ms })
            .await?
        {
            Reply::Resumed => Ok(()),
            Reply::NotDeployed => Err(OperateError::NoDefinition(id.to_owned())),
            other => Err(reply_error(self, id, "redriven", other)),
        }
    }

    /// Returns the statistics of all instances; `None` before cluster version 3.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError) of the first partition that failed.
    #[doc(hidden)]
    pub fn statistics(&self) -> BoxFuture<'_, Result<Option<Statistics>, WorkflowsError>> {
        Box::pin(async move {
            if !self.is_upgraded(0).await? {
                return Ok(None);
            }
            let each = (0..self.partition_count()).map(|partition| async move {
                match self.query_index(partition, IndexQuery::Statistics).await? {
                    IndexAnswer::Statistics(statistics) => Ok(statistics),
                    other => Err(unexpected(partition, &other)),
                }
            });
            Ok(try_join_all(each).await?.into_iter().reduce(Statistics::plus))
        })
    }

    /// Proposes one operation, and returns the reply to it.
    pub(super) async fn operate(&self, partition: u32, operation: Operation) -> Result<Reply, WorkflowsError> {
        match operation {
            Operation::Command(command) => self.propose(partition, &command).await,
            operation => match self.operate_all(partition, vec![operation]).await? {
                Reply::Batch(mut replies) if replies.len() == 1 => Ok(replies.remove(0)),
                other => Ok(other),
            },
        }
    }

    /// Proposes operations for the same entry. The reply is a [`Reply::Batch`], unless all are refused.
    pub(super) fn operate_all(
        &self,
        partition: u32,
        all: Vec<Operation>,
    ) -> BoxFuture<'_, Result<Reply, WorkflowsError>> {
        Box::pin(async move {
            let command = |operation: &Operation| {
                if let Operation::Command(command) = operation { Some(command.clone()) } else { None }
            };
            if let Some(commands) = all.iter().map(command).collect() {
                return self.propose(partition, &Command::Batch(commands)).await;
            }
            let version = self.cluster_version(partition).await?;
            if version < ClusterVersion::V4 && all.iter().any(Operation::needs_version_4) {
                return Ok(Reply::Refused(Refusal::NeedsVersion4));
            }
            if version < ClusterVersion::V3 {
                return Ok(Reply::Refused(Refusal::NeedsUpgrade));
            }
            self.propose_encoded(partition, Operation::encode_all(&all)).await
        })
    }

    async fn search_partition(&self, partition: u32, mut search: Search) -> Result<Vec<Found>, WorkflowsError> {
        let mut all = Vec::new();
        loop {
            let answer = self.query_index(partition, IndexQuery::Search(search.clone())).await?;
            let IndexAnswer::Found { found, resume } = answer else { return Err(unexpected(partition, &answer)) };
            search.limit = search.limit.min(PAGE_MAX).saturating_sub(found.len() as u32);
            all.extend(found);
            if resume.is_none() || search.limit == 0 {
                return Ok(all);
            }
            search.filter.before = resume;
        }
    }

    /// Answers a search with the query that earlier releases know. No instance has attributes yet.
    async fn search_by_list(&self, search: &Search) -> Result<Vec<Found>, WorkflowsError> {
        let limit = if search.attributes.is_empty() { search.limit } else { 0 };
        let all = self.list(&InstanceFilter { before: search.bound(), ..search.filter.clone() }, limit).await?;
        let recent = all
            .into_iter()
            .take_while(|instance| search.started_from_ms.is_none_or(|from| instance.started_ms >= from));
        Ok(recent.map(|details| Found { details, attributes: Attributes::new() }).collect())
    }

    pub(super) async fn query_index(&self, partition: u32, query: IndexQuery) -> Result<IndexAnswer, WorkflowsError> {
        let answer = self.client.query(&self.routes[partition as usize], &query.encode(), self.timeout).await;
        let answer = answer.map_err(|source| WorkflowsError::from_client(partition, source))?;
        IndexAnswer::decode(&answer).map_err(|source| WorkflowsError::Decode { partition, source })
    }
}

pub(super) fn unexpected(partition: u32, answer: &IndexAnswer) -> WorkflowsError {
    WorkflowsError::Unexpected { partition, answer: format!("{answer:?}") }
}
