//! The slow path's jobs: a queue of requests, a topic of results, and for each finished job a key with the offset of its
//! result. The id of a job is the timestamp and the offset of its record, so a submission is one write.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;
use tiebeam_api::model::{MODELS_PREFIX, ModelJob, ModelJobState};
use tiebeam_kv::{Compare, Keys, Kv, Op, Revision, Txn};
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::{NewTopic, TopicError};
use tiebeam_topics::queue::{DELIVERIES_MAX, Queue, QueueOptions};
use tiebeam_topics::settings::SettingChanges;
use tiebeam_topics::{Cursor, Offset, PublishError, ReadError, ReadOptions, Topics};

use crate::error::ModelErrorKind::{Invalid, NotFound, Overloaded, Unavailable};
use crate::error::{ModelError, unavailable};

/// The topic of the requests.
pub const JOBS_TOPIC: &str = "tiebeam.model-jobs";

/// The topic of the results. A record has the id of its job as its key, and a [`ModelJob`] as its value.
pub const RESULTS_TOPIC: &str = "tiebeam.model-results";

/// The header of a job's record that names its model.
pub const MODEL_HEADER: &str = "model";

/// How long a job and its result are kept, from its submission.
const RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// The number of jobs that are kept. Each has a key, and keys are in the memory of the cores.
const JOBS_MAX: u64 = 1_000_000;

/// The size of a result, and that of a batch which holds one.
const RESULT_BYTES_MAX: usize = 15 * 1024 * 1024;
const BATCH_BYTES_MAX: usize = RESULT_BYTES_MAX + 64 * 1024;

/// How long a job stays with a core that has died.
const LEASE: Duration = Duration::from_secs(10);

/// The jobs of a cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Jobs {
    pub(crate) kv: Kv,
    pub(crate) topics: Topics,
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
    /// Returns the queue from which workers take the jobs.
    #[must_use]
    pub fn queue(&self) -> Queue {
        self.topics.queue(JOBS_TOPIC, "workers")
    }

    /// Creates the topics and the queue, unless they exist.
    ///
    /// # Errors
    /// If the cluster doesn't answer.
    pub async fn create(&self) -> Result<(), ModelError> {
        for name in [RESULTS_TOPIC, JOBS_TOPIC] {
            if let Err(TopicError::NotFound(_)) = self.topics.find_latest(name).await {
                let topic =
                    NewTopic { name: name.to_owned(), partitions: 1, replicas: None, retention: Default::default() };
                let settings =
                    SettingChanges::new().set("retention.ms", RETENTION_MS).set("max.message.bytes", BATCH_BYTES_MAX);
                self.topics.create_with_settings(topic, settings).await.map_err(unavailable)?;
            }
        }
        // A job is delivered again while its model has no room, so deliveries don't count failures.
        self.queue()
            .create(QueueOptions::default().lease(LEASE).deliveries_max(DELIVERIES_MAX))
            .await
            .map_err(unavailable)
    }

    pub(crate) async fn submit(&self, model: &str, request: Bytes) -> Result<String, ModelError> {
        let topic = match self.topics.find(JOBS_TOPIC).await {
            Err(TopicError::NotFound(_)) => {
                self.create().await?;
                self.topics.find_latest(JOBS_TOPIC).await
            }
            topic => topic,
        };
        let kept = self.topics.watermarks(&topic.map_err(unavailable)?.partitions[0]).await;
        let kept = kept.map_err(|reason| Unavailable.because(reason))?;
        if kept.end.since(kept.start) >= JOBS_MAX {
            let hint = "a route sends a topic to a model without this limit";
            return Err(Overloaded.because(format!("the cluster keeps {JOBS_MAX} jobs, the limit; hint: {hint}")));
        }
        let timestamp_ms = self.topics.now_ms();
        let record = Record { timestamp_ms, ..Record::new(request).with_header(MODEL_HEADER, model.to_owned()) };
        let positions =
            self.topics.publish_all(JOBS_TOPIC, vec![(Some(0), record)]).await.map_err(|error| match error {
                PublishError::Record { .. } => Invalid.because(tiebeam_world::error_chain(&error)),
                _ => unavailable(error),
            })?;
        Ok(job_id(timestamp_ms, positions[0].offset))
    }

    pub(crate) async fn get(&self, id: &str) -> Result<ModelJob, ModelError> {
        let missing = || NotFound.because(format!("there is no job {id:?}; a job is kept for 7 days"));
        let (submitted_ms, offset) = parse_id(id).ok_or_else(missing)?;
        if submitted_ms < self.topics.now_ms() - RETENTION_MS {
            return Err(missing());
        }
        if let Some(pair) = self.kv.get(&result_key(id)).await.map_err(unavailable)? {
            let offset = str::from_utf8(&pair.value).ok().and_then(|text| Offset::new(text.parse().ok()?));
            let record = self.read(RESULTS_TOPIC, offset.ok_or_else(missing)?).await?;
            let record = record.filter(|record| record.key.as_deref() == Some(id.as_bytes())).ok_or_else(missing)?;
            return serde_json::from_slice(&record.value.unwrap_or_default()).map_err(unavailable);
        }
        self.read(JOBS_TOPIC, offset).await?.filter(|job| job.timestamp_ms == submitted_ms).ok_or_else(missing)?;
        let mut job = ModelJob::default();
        id.clone_into(&mut job.id);
        Ok(job)
    }

    /// Returns whether a job has its result.
    ///
    /// # Errors
    /// If the key store doesn't answer.
    pub async fn is_finished(&self, id: &str) -> Result<bool, ModelError> {
        Ok(self.kv.get(&result_key(id)).await.map_err(unavailable)?.is_some())
    }

    /// Stores the outcome of a job. If it has one already, that stays.
    ///
    /// # Errors
    /// If the cluster doesn't answer.
    pub async fn finish(&self, id: &str, outcome: Result<Bytes, ModelError>) -> Result<(), ModelError> {
        let record = Record::new(encode_result(id, &outcome)).with_key(id.to_owned());
        let positions = self.topics.publish_all(RESULTS_TOPIC, vec![(Some(0), record)]).await.map_err(unavailable)?;
        let put = Op::put(result_key(id), positions[0].offset.to_string());
        let compare = vec![Compare::changed(result_key(id), Revision(0))];
        self.kv.txn(&Txn { compare, ..Txn::of(vec![put]) }).await.map(drop).map_err(unavailable)
    }

    /// Deletes the keys of the jobs that have expired, a page at a time.
    ///
    /// # Errors
    /// If the key store doesn't answer.
    pub async fn expire(&self) -> Result<(), ModelError> {
        let oldest = job_id((self.topics.now_ms() - RETENTION_MS).max(0), Offset::default());
        let expired = Keys::Range(result_key(""), result_key(&oldest));
        while let Some(last) = self.kv.range(&expired, "", 1_000).await.map_err(unavailable)?.pairs.pop() {
            self.kv.delete(Keys::Range(result_key(""), format!("{} ", last.key))).await.map_err(unavailable)?;
        }
        Ok(())
    }

    async fn read(&self, topic: &str, offset: Offset) -> Result<Option<Record>, ModelError> {
        let (cursor, options) =
            (Cursor([(0, offset)].into()), ReadOptions { records_max: 1, ..ReadOptions::default() });
        match self.topics.read(topic, &cursor, &options).await {
            Ok(page) => Ok(page.records.into_iter().map(|(_, record)| record).find(|record| record.offset == offset)),
            Err(error @ (ReadError::Unavailable { .. } | ReadError::Topic(TopicError::Unavailable(_)))) => {
                Err(unavailable(error))
            }
            Err(_) => Ok(None),
        }
    }
}

/// Returns the id of the job whose record has this timestamp and offset. Ids sort by their time.
#[must_use]
pub fn job_id(timestamp_ms: i64, offset: Offset) -> String {
    format!("{timestamp_ms:012x}-{offset}")
}

fn parse_id(id: &str) -> Option<(i64, Offset)> {
    let (timestamp_ms, offset) = id.split_once('-')?;
    let parsed = (i64::from_str_radix(timestamp_ms, 16).ok()?, Offset::new(offset.parse().ok()?)?);
    (job_id(parsed.0, parsed.1) == id).then_some(parsed)
}

fn result_key(id: &str) -> String {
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
        let id = job_id(0x19b_0000_0001, Offset::new(17).unwrap());
        assert_eq!(result_key(&id), "tiebeam/models/results/019b00000001-17");
        assert_eq!([&id, "19b00000001-17", "019b00000001-+17"].map(|id| parse_id(id).is_some()), [true, false, false]);
        let encode = |outcome| String::from_utf8(encode_result("a", &outcome)).unwrap();
        assert_eq!(encode(Ok("[0.10]".into())), r#"{"id":"a","state":"succeeded","result":[0.10]}"#);
        assert_eq!(encode(Err(Invalid.because("no"))), r#"{"id":"a","state":"failed","error":"no"}"#);
        assert!(encode(Ok(vec![b'1'; RESULT_BYTES_MAX + 1].into())).contains("the limit of a job"));
    }
}
