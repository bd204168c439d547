//! Finds the topic with an id.

use kafka_protocol::ResponseError;
use tiebeam_topics::catalog::{TopicError, TopicMeta};
use uuid::Uuid;

use super::{TopicNames, topic_id};
use crate::broker::Broker;
use crate::error_code::code_of;

impl Broker {
    /// Finds the topic with `id`. An unknown id costs a list of all topics, so look several up concurrently.
    pub(crate) async fn topic_with_id(&self, id: Uuid) -> Result<TopicMeta, ResponseError> {
        let name = self.name_of(id).await.map_err(|error| code_of(&error))?;
        match self.topics.find(&name.ok_or(ResponseError::UnknownTopicId)?).await {
            Ok(topic) if topic_id(&topic) == id => Ok(topic),
            Ok(_) | Err(TopicError::NotFound(_)) => Err(ResponseError::UnknownTopicId),
            Err(error) => Err(code_of(&error)),
        }
    }

    async fn name_of(&self, id: Uuid) -> Result<Option<String>, TopicError> {
        let TopicNames { by_id, listed_at } = &self.topic_names;
        let asked_at = tiebeam_world::now();
        let known = || by_id.read().get(&id).cloned();
        if let Some(name) = known() {
            return Ok(Some(name));
        }
        let mut listed_at = listed_at.lock().await;
        if listed_at.is_none_or(|at| at < asked_at) {
            let began = tiebeam_world::now();
            let topics = self.topics.admin().list().await?;
            *by_id.write() = topics.into_iter().map(|topic| (topic_id(&topic), topic.name)).collect();
            *listed_at = Some(began);
        }
        Ok(known())
    }
}
