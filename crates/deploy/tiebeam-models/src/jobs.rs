//! The slow path's jobs: a queue of requests for each model, one topic of results, and for each finished job a key with
//! the offset of its result. The id of a job says where its record is, so a submission is one write.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use serde::Serialize;
use serde_json::value::RawValue;
use tiebeam_api::model::{MODELS_PREFIX, ModelJob, ModelJobState, check_model_name};
use tiebeam_kv::{Compare, Keys, Kv, Op, Revision, Txn};
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::{TopicError, TopicMeta};
use tiebeam_topics::internal::InternalTopic;
use tiebeam_topics::queue::{DELIVERIES_MAX, Queue, QueueError, QueueOptions};
use tiebeam_topics::{Cursor, Offset, PublishError, ReadError, ReadOptions, Topics};

use crate::error::ModelErrorKind::{Invalid, NotFound, Overloaded, Unavailable};
use crate::error::{ModelError, unavailable};

/// The name of a model follows this in the topic of its requests.
const JOBS_PREFIX: &str = InternalTopic::MODEL_JOBS_PREFIX;

/// The topic of the results. A record has the id of its job as its key, and a [`ModelJob`] as its value.
const RESULTS_TOPIC: &str = InternalTopic::MODEL_RESULTS;

/// How long a job and its result are kept, from its submission.
pub const RETENTION: Duration = Duration::from_hours(7 * 24);
const RETENTION_MS: i64 = RETENTION.as_millis() as i64;

/// The number of a model's jobs that are kept. Each has a key, and keys are in the memory of the cores. Further ones
/// are refused.
const JOBS_MAX: u64 = 1_000_000;

/// The largest result of a job. A larger one fails the job.
const RESULT_BYTES_MAX: usize = 15 * 1024 * 1024;
/// The largest batch in a topic of jobs or results. It has room for the largest result and its headers.
const BATCH_BYTES_MAX: usize = RESULT_BYTES_MAX + 64 * 1024;

/// How long a job stays with a core that has died.
const LEASE: Duration = Duration::from_secs(10);

/// The jobs of a cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Jobs {
    pub(crate) kv: Kv,
    pub(crate) topics: Topics,
}

/// Identifies a job. Its text sorts by time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobId {
    /// The timestamp of its record.
    pub submitted_ms: i64,
    /// The offset of its record.
    pub offset: Offset,
    /// The name of the model, whose topic of jobs has the request.
    pub model: String,
}

/// A [`ModelJob`] whose result is written as the model gave it.
#[derive(Serialize)]
struct Finished<'a> {
    id: &'a str,
    state: ModelJobState,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Jobs {
    /// Returns the queue from which workers take the jobs of a model.
    #[must_use]
    pub fn queue(&self, model: &str) -> Queue {
        self.topics.queue(&jobs_topic(model), InternalTopic::MODEL_QUEUE)
    }

    /// Creates that queue, unless it exists. It begins with the oldest job.
    ///
    /// # Errors
    /// If its topic doesn't answer.
    pub async fn create_queue(&self, model: &str) -> Result<(), ModelError> {
        // The worker decides when a job has failed, since it must get a result.
        let options = QueueOptions::default().lease(LEASE).deliveries_max(DELIVERIES_MAX);
        self.queue(model).create(options).await.map_err(unavailable)
    }

    /// Returns the models that have had jobs, with the number of those without a result if their queue answers.
    ///
    /// # Errors
    /// If the key store doesn't answer.
    pub async fn pending(&self) -> Result<BTreeMap<String, Option<u64>>, ModelError> {
        let count = |model: String| {
            let queue = self.queue(&model);
            async move {
                match queue.status().await {
                    Err(QueueError::Topic(TopicError::NotFound(_))) => None,
                    status => Some((
                        model,
                        status.ok().map(|queue| queue.counts.ready + queue.counts.leased + queue.counts.delayed),
                    )),
                }
            }
        };
        let prefix = queue_key("");
        let keys = self.kv.list(&queue_key("")).await.map_err(unavailable)?;
        let counts: Vec<_> = keys.iter().map(|pair| count(pair.key[prefix.len()..].to_owned())).collect();
        Ok(stream::iter(counts).buffer_unordered(32).collect::<Vec<_>>().await.into_iter().flatten().collect())
    }

    /// Waits until a model has a queue of jobs.
    ///
    /// # Errors
    /// Fails if the key store can't be read.
    pub async fn wait_for_queue(&self) -> Result<(), ModelError> {
        self.kv.wait_for_any(&Keys::Prefix(queue_key(""))).await.map_err(unavailable)
    }

    pub(crate) async fn submit(&self, model: &str, request: Bytes) -> Result<JobId, ModelError> {
        let topic = self.find_or_create(&jobs_topic(model)).await?;
        let kept = self.topics.watermarks(&topic.partitions[0]).await.map_err(|reason| Unavailable.because(reason))?;
        if kept.end.since(kept.start) >= JOBS_MAX {
            let hint = "a route sends a topic to a model without this limit";
            return Err(Overloaded.because(format!("it has had {JOBS_MAX} jobs in 7 days, the limit; hint: {hint}")));
        }

        if kept.end == Offset::ZERO {
            self.create_queue(model).await?;
            self.kv.put(&queue_key(model), Vec::new()).await.map_err(unavailable)?;
        }

        let submitted_ms = self.topics.timestamp_ms().await.map_err(unavailable)?;
        let record = Record { timestamp_ms: submitted_ms, ..Record::new(request) };
        let positions =
            self.topics.publish_all(&topic.name, vec![(Some(0), record)]).await.map_err(|error| match error {
                PublishError::Record { .. } => Invalid.because(tiebeam_world::error_chain(&error)),
                _ => unavailable(error),
            })?;
        Ok(JobId { submitted_ms, offset: positions[0].offset, model: model.to_owned() })
    }

    pub(crate) async fn get(&self, id: &JobId) -> Result<ModelJob, ModelError> {
        let mut job = ModelJob::default();
        let missing = || JobId::missing(&id.to_string());
        job.id = id.to_string();
        if id.submitted_ms < self.topics.now_ms() - RETENTION_MS {
            return Err(missing());
        }
        if let Some(pair) = self.kv.get(&result_key(id)).await.map_err(unavailable)? {
            let offset = str::from_utf8(&pair.value).ok().and_then(|text| Offset::new(text.parse().ok()?));
            let record = self.read(RESULTS_TOPIC, offset.ok_or_else(missing)?).await?;
            let record =
                record.filter(|record| record.key.as_deref() == Some(job.id.as_bytes())).ok_or_else(missing)?;
            return serde_json::from_slice(&record.value.unwrap_or_default()).map_err(unavailable);
        }
        let record = self.read(&jobs_topic(&id.model), id.offset).await?;
        record.filter(|record| record.timestamp_ms == id.submitted_ms).map(|_| job).ok_or_else(missing)
    }

    /// Returns whether a job has its result.
    ///
    /// # Errors
    /// If the key store doesn't answer.
    pub async fn is_finished(&self, id: &JobId) -> Result<bool, ModelError> {
        Ok(self.kv.get(&result_key(id)).await.map_err(unavailable)?.is_some())
    }

    /// Stores the outcome of a job. If it has one already, that stays.
    ///
    /// # Errors
    /// If the cluster doesn't answer.
    pub async fn finish(&self, id: &JobId, outcome: Result<Bytes, ModelError>) -> Result<(), ModelError> {
        let record = Record::new(encode_result(&id.to_string(), &outcome)).with_key(id.to_string());
        self.find_or_create(RESULTS_TOPIC).await?;
        let positions = self.topics.publish_all(RESULTS_TOPIC, vec![(Some(0), record)]).await.map_err(unavailable)?;
        let put = Op::put(result_key(id), positions[0].offset.to_string());
        let compare = vec![Compare::changed(result_key(id), Revision(0))];
        self.kv.txn(&Txn { compare, ..Txn::of(vec![put]) }).await.map(drop).map_err(unavailable)
    }

    /// Deletes the keys of the jobs that have expired, a page at a time. Does nothing while the time is unverified.
    ///
    /// # Errors
    /// If the key store doesn't answer.
    pub async fn expire(&self) -> Result<(), ModelError> {
        let Some(now_ms) = self.topics.verified_now_ms() else { return Ok(()) };
        let oldest = format!("{:012x}", (now_ms - RETENTION_MS).max(0));
        let expired = Keys::Range(result_key(""), result_key(&oldest));
        while let Some(last) = self.kv.range(&expired, "", 1_000).await.map_err(unavailable)?.pairs.pop() {
            self.kv.delete(Keys::Range(result_key(""), format!("{} ", last.key))).await.map_err(unavailable)?;
        }
        Ok(())
    }

    async fn find_or_create(&self, name: &str) -> Result<TopicMeta, ModelError> {
        match self.topics.find(name).await {
            Err(TopicError::NotFound(_)) => {}
            found => return found.map_err(unavailable),
        }
        let creation = self.topics.create(name, 1);
        creation.set("retention.ms", RETENTION_MS).set("max.message.bytes", BATCH_BYTES_MAX).await.map_err(unavailable)
    }

    async fn read(&self, topic: &str, offset: Offset) -> Result<Option<Record>, ModelError> {
        let cursor = Cursor([(0, offset)].into());
        let options = ReadOptions { records_max: 1, ..ReadOptions::default() };
        match self.topics.read(topic, &cursor, &options).await {
            Ok(page) => Ok(page.records.into_iter().map(|(_, record)| record).find(|record| record.offset == offset)),
            Err(error @ (ReadError::Unavailable { .. } | ReadError::Topic(TopicError::Unavailable(_)))) => {
                Err(unavailable(error))
            }
            Err(_) => Ok(None),
        }
    }
}

impl JobId {
    pub(crate) fn parse(text: &str) -> Result<Self, ModelError> {
        let parse = || {
            let (submitted_ms, rest) = text.split_once('-')?;
            let (offset, model) = rest.split_once('-')?;
            let submitted_ms = i64::from_str_radix(submitted_ms, 16).ok()?;
            let offset = Offset::new(offset.parse().ok()?)?;
            check_model_name("model", model).ok().map(|()| Self { submitted_ms, offset, model: model.to_owned() })
        };
        parse().filter(|id| id.to_string() == text).ok_or_else(|| Self::missing(text))
    }

    fn missing(text: &str) -> ModelError {
        NotFound.because(format!("there is no job {text:?}; a job is kept for 7 days"))
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012x}-{}-{}", self.submitted_ms, self.offset, self.model)
    }
}

fn jobs_topic(model: &str) -> String {
    format!("{JOBS_PREFIX}{model}")
}

/// Returns the key that says that a model has a queue. Workers would otherwise have to list all topics.
fn queue_key(model: &str) -> String {
    format!("{MODELS_PREFIX}queues/{model}")
}

fn result_key(id: &(impl fmt::Display + ?Sized)) -> String {
    format!("{MODELS_PREFIX}results/{id}")
}

fn encode_result(id: &str, outcome: &Result<Bytes, ModelError>) -> Vec<u8> {
    let result = match outcome {
        Ok(answer) if answer.len() > RESULT_BYTES_MAX => {
            Err(format!("the answer has {} bytes, the limit of a job is {RESULT_BYTES_MAX}", answer.len()))
        }
        Ok(answer) => {
            serde_json::from_slice::<&RawValue>(answer).map_err(|error| format!("the answer is no JSON: {error}"))
        }
        Err(error) => Err(error.to_string()),
    };
    let state = if result.is_ok() { ModelJobState::Succeeded } else { ModelJobState::Failed };
    let finished = Finished { id, state, result: result.as_ref().ok().copied(), error: result.err() };
    serde_json::to_vec(&finished).expect("it has no maps")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must read these keys and bytes.
    #[test]
    fn ids_and_results_match_golden_bytes() {
        let id = JobId { submitted_ms: 0x19b_0000_0001, offset: Offset::new(17).unwrap(), model: "a-b".to_owned() };
        assert_eq!(result_key(&id), "tiebeam/models/results/019b00000001-17-a-b");
        assert_eq!([jobs_topic("a"), queue_key("a")], ["tiebeam.model-jobs.a", "tiebeam/models/queues/a"]);
        assert_eq!(JobId::parse("019b00000001-17-a-b"), Ok(id));
        assert!(["019b00000001-+17-a", "019b00000001-17-", "a"].into_iter().all(|id| JobId::parse(id).is_err()));
        let encode = |outcome| String::from_utf8(encode_result("a", &outcome)).unwrap();
        assert_eq!(encode(Ok("[0.10]".into())), r#"{"id":"a","state":"succeeded","result":[0.10]}"#);
        assert_eq!(encode(Err(Invalid.because("no"))), r#"{"id":"a","state":"failed","error":"no"}"#);
        assert!(encode(Ok(vec![b'1'; RESULT_BYTES_MAX + 1].into())).contains("the limit of a job"));
    }
}
