//! The requests of operators. They need no code of the actors.

use futures::future::{BoxFuture, try_join_all};
use serde::de::DeserializeOwned;
use tiebeam_views::durable::{ActorSummary, ActorView, DeadLetter, Overview};

use super::DurableActors;
use crate::effects::ActorId;
use crate::error::DurableError;
use crate::limits::{CALL_TIMEOUT, KEY_BYTES_MAX, NAME_BYTES_MAX, PAGE_MAX, check_length};
use crate::protocol::{Action, Query, Request, Response};

type Answer<'a, T> = BoxFuture<'a, Result<T, DurableError>>;

impl DurableActors {
    /// Returns all kinds with their numbers, and the outboxes in which rows wait.
    pub fn overview(&self) -> Answer<'_, Overview> {
        Box::pin(async move {
            let mut sum = Overview::default();
            for part in self.query_all(Query::Overview).await? {
                sum.add(part);
            }
            Ok(sum)
        })
    }

    /// Returns up to `limit` actors of a kind whose keys follow `after`, in order. Only the page after the last is
    /// empty.
    pub fn list<'a>(&'a self, kind: &'a str, after: &'a str, limit: u32) -> Answer<'a, Vec<ActorSummary>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            check_page(kind, limit)?;
            check_cursor(after)?;
            let parts = self.query_all(Query::List { kind: kind.to_owned(), after: after.to_owned(), limit }).await?;
            Ok(merge(parts, limit, |actor: &ActorSummary| actor.key.clone()))
        })
    }

    /// Returns an actor with its state, timers, waiting messages, first rows and latest events; `None` if it has stored
    /// nothing. `events_before` and `rows_after` select further pages.
    pub fn show<'a>(
        &'a self,
        kind: &'a str,
        key: &'a str,
        events_before: Option<u64>,
        rows_after: Option<&'a str>,
    ) -> Answer<'a, Option<ActorView>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let actor = ActorId::new(kind, key);
            let rows_after = rows_after.map(str::to_owned);
            actor.check().map_err(DurableError::Invalid)?;
            check_cursor(rows_after.as_deref().unwrap_or_default())?;
            self.query(self.partition_of(&actor), Query::Show { actor, events_before, rows_after }).await
        })
    }

    /// Deletes an actor with its state, rows, events, timers and waiting messages. Returns whether it had any.
    pub fn delete<'a>(&'a self, kind: &'a str, key: &'a str) -> Answer<'a, bool> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            parse(self.request_actor(ActorId::new(kind, key), Action::Delete, None, CALL_TIMEOUT).await)
        })
    }

    /// Returns up to `limit` dead letters of a kind whose ids follow `after`, in order. Only the page after the last is
    /// empty.
    pub fn dead_letters<'a>(&'a self, kind: &'a str, after: u64, limit: u32) -> Answer<'a, Vec<DeadLetter>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            check_page(kind, limit)?;
            let query = Query::DeadLetters { kind: kind.to_owned(), first: after.saturating_add(1), limit };
            Ok(merge(self.query_all(query).await?, limit, |letter: &DeadLetter| letter.id))
        })
    }

    /// Sends a dead letter again, behind the messages that wait for its receiver.
    pub fn retry_dead_letter<'a>(&'a self, kind: &'a str, id: u64) -> Answer<'a, ()> {
        self.resolve(kind, id, true)
    }

    /// Removes a dead letter.
    pub fn discard_dead_letter<'a>(&'a self, kind: &'a str, id: u64) -> Answer<'a, ()> {
        self.resolve(kind, id, false)
    }

    fn resolve<'a>(&'a self, kind: &'a str, id: u64, retries: bool) -> Answer<'a, ()> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            check_page(kind, 1)?;
            let number = id / u64::from(self.partition_count());
            let partition = (id % u64::from(self.partition_count())) as u32;
            let request = Request::Resolve { kind: kind.to_owned(), number, retries };
            let (response, was_repeated) = self.request(partition, &request, CALL_TIMEOUT).await;
            match parse(response)? {
                true => Ok(()),
                false if was_repeated => {
                    Err(DurableError::NoAnswer(format!("dead letter {id} is gone, perhaps through this request")))
                }
                false => Err(DurableError::NotFound(format!("{kind} has no dead letter {id}"))),
            }
        })
    }

    async fn query_all<T: DeserializeOwned>(&self, query: Query) -> Result<Vec<T>, DurableError> {
        try_join_all((0..self.partition_count()).map(|partition| self.query(partition, query.clone()))).await
    }

    async fn query<T: DeserializeOwned>(&self, partition: u32, query: Query) -> Result<T, DurableError> {
        parse(self.request(partition, &Request::Query(query), CALL_TIMEOUT).await.0)
    }
}

pub(super) fn parse<T: DeserializeOwned>(response: Response) -> Result<T, DurableError> {
    let json = response.map_err(|error| error.on_refusal(DurableError::BadReply))?;
    serde_json::from_str(&json).map_err(|error| DurableError::BadReply(format!("the answer can't be read: {error}")))
}

fn check_page(kind: &str, limit: u32) -> Result<(), DurableError> {
    check_length("the kind of an actor", kind, NAME_BYTES_MAX).map_err(DurableError::Invalid)?;
    let is_valid = (1..=PAGE_MAX).contains(&limit);
    is_valid.then_some(()).ok_or_else(|| DurableError::Invalid(format!("limit is {limit}, expected 1 to {PAGE_MAX}")))
}

fn check_cursor(after: &str) -> Result<(), DurableError> {
    let is_valid = after.len() <= KEY_BYTES_MAX;
    is_valid.then_some(()).ok_or_else(|| DurableError::Invalid(format!("no key has more than {KEY_BYTES_MAX} bytes")))
}

/// Merges the sorted pages of all partitions. The result ends where the first incomplete page does, so it has no gap.
fn merge<T, K: Ord>(pages: Vec<(Vec<T>, bool)>, limit: u32, key: impl Fn(&T) -> K) -> Vec<T> {
    let end = pages.iter().filter(|(_, is_last)| !is_last).filter_map(|(page, _)| page.last().map(&key)).min();
    let mut all: Vec<T> = pages.into_iter().flat_map(|(page, _)| page).collect();
    all.retain(|item| end.as_ref().is_none_or(|end| key(item) <= *end));
    all.sort_by_cached_key(key);
    all.truncate(limit as usize);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_page_skips_nothing_that_a_short_page_has_left_out() {
        let pages = || vec![(vec![1, 4], false), (vec![2, 7], true), (vec![], true), (vec![3], true)];
        assert_eq!((merge(pages(), 10, |n| *n), merge(pages(), 2, |n| *n)), (vec![1, 2, 3, 4], vec![1, 2]));
    }
}
