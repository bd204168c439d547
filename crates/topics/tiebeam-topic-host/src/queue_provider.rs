//! Queues in the files of an application.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use serde_json::{Value, json};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::declared::{AppliedResource, QueueSpec, Relation};
use tiebeam_api::deployment::TimeSpan;
use tiebeam_declared::provider::{Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, parse};
use tiebeam_events::EventRecorder;
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::{TopicError, is_event_topic};
use tiebeam_topics::group::GroupStart;
use tiebeam_topics::internal::InternalTopic;
use tiebeam_topics::queue::{DELIVERIES_MAX_DEFAULT, LEASE_MS_DEFAULT, QueueError, QueueOptions};

use crate::declared_settings::DeclaredSettings;
use crate::operations::problems::{queue_problem, topic_problem};
use crate::operations::queues::delete_queue;

/// How many topics or queues are asked at the same time.
const READS_AT_ONCE: usize = 32;

const LEASE_DEFAULT: TimeSpan = TimeSpan { ms: LEASE_MS_DEFAULT };

pub(crate) struct QueueProvider {
    pub(crate) topics: Topics,
    pub(crate) events: EventRecorder,
}

impl Provider for QueueProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<QueueSpec>("queues").after(&["topics"]).changed_by_operators().holding_data()
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let mut topics = self.topics.admin().list().await.map_err(topic_problem)?;
            topics.retain(|topic| InternalTopic::of(&topic.name).is_none() || is_event_topic(&topic.name));

            let mut names = Vec::new();
            for chunk in topics.chunks(READS_AT_ONCE) {
                let reads: Vec<_> = chunk.iter().map(|topic| self.topics.queues(&topic.name)).collect();
                let answers = join_all(reads).await;
                for (topic, answer) in chunk.iter().zip(answers) {
                    let queues = unless_missing(answer)?.unwrap_or_default();
                    names.extend(queues.iter().map(|queue| format!("{}/{queue}", topic.name)));
                }
            }
            self.read(&names).await
        })
    }

    fn read<'a>(&'a self, names: &'a [String]) -> Outcome<'a, Specs> {
        Box::pin(async move {
            let mut specs = Specs::new();
            for chunk in names.chunks(READS_AT_ONCE) {
                let reads: Vec<_> = chunk.iter().map(|name| self.find(name)).collect();
                let found = try_join_all(reads).await?;
                specs.extend(chunk.iter().zip(found).filter_map(|(name, spec)| Some((name.clone(), spec?))));
            }
            Ok(specs)
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move {
            let spec: QueueSpec = parse(draft.spec)?;
            Ok(to_spec(spec.lease.unwrap_or(LEASE_DEFAULT), spec.deliveries_max.unwrap_or(DELIVERIES_MAX_DEFAULT)))
        })
    }

    fn references(&self, name: &str, _: &Value, _: &Resources) -> Vec<Reference> {
        match split(name) {
            Ok((topic, _)) if !is_event_topic(topic) => vec![Reference::new("name", Relation::Reads, "topics", topic)],
            _ => Vec::new(),
        }
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let (topic, queue) = split(draft.name)?;
            let is_in_memory = |spec: &Value| DeclaredSettings::of(spec).has("storage", "memory");
            if draft.planned.of("topics").get(topic).is_some_and(is_in_memory) {
                return Err(Problem::invalid(format!(
                    "topic {topic} is in memory, so a restart would delete the queue"
                )));
            }
            self.topics.queue(topic, queue).check_options(options(draft.spec)?).await.map_err(queue_problem)
        })
    }

    fn incarnation<'a>(&'a self, name: &'a str) -> Outcome<'a, Option<u64>> {
        Box::pin(async move {
            let (topic, queue) = split(name)?;
            let status = unless_missing(self.topics.queue(topic, queue).status().await)?;
            Ok(status.map(|status| status.created_ms.unsigned_abs()))
        })
    }

    fn apply<'a>(&'a self, _: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let (topic, queue) = split(name)?;
            self.topics.queue(topic, queue).create(options(spec)?).await.map_err(queue_problem)?;
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, call: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move {
            let (topic, queue) = split(name)?;
            delete_queue(&self.topics, &self.events, call, topic, queue).await
        })
    }
}

impl QueueProvider {
    async fn find(&self, name: &str) -> Result<Option<Value>, Problem> {
        let Ok((topic, queue)) = split(name) else { return Ok(None) };
        let status = unless_missing(self.topics.queue(topic, queue).status().await)?;
        Ok(status.map(|status| to_spec(TimeSpan { ms: status.lease.as_millis() as u64 }, status.deliveries_max)))
    }
}

/// A queue with an invalid name is missing too. The check of its spec reports the name.
fn unless_missing<T>(result: Result<T, QueueError>) -> Result<Option<T>, Problem> {
    match result {
        Err(QueueError::NotFound { .. } | QueueError::Invalid(_) | QueueError::Topic(TopicError::NotFound(_))) => {
            Ok(None)
        }
        result => result.map(Some).map_err(queue_problem),
    }
}

fn split(name: &str) -> Result<(&str, &str), Problem> {
    name.split_once('/').ok_or_else(|| Problem::invalid("expected the name TOPIC/QUEUE"))
}

/// Leaves out `from_end`, which matters only when the queue is created.
fn to_spec(lease: TimeSpan, deliveries_max: u32) -> Value {
    json!({ "lease": lease, "deliveries_max": deliveries_max })
}

/// Fills in the defaults, since a queue would otherwise keep its former options.
fn options(spec: &Value) -> Result<QueueOptions, Problem> {
    let spec: QueueSpec = parse(spec)?;
    let mut options =
        QueueOptions::default().start(if spec.from_end { GroupStart::End } else { GroupStart::Beginning });
    options.lease = Some(Duration::from_millis(spec.lease.unwrap_or(LEASE_DEFAULT).ms));
    options.deliveries_max = Some(spec.deliveries_max.unwrap_or(DELIVERIES_MAX_DEFAULT));
    Ok(options)
}
