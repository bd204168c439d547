use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_api::model::{ModelJob, ModelJobState};
use tiebeam_cluster::Cluster;
use tiebeam_kv::Kv;
use tiebeam_metrics::Scrape;
use tiebeam_topics::Topics;
use tiebeam_topics::internal::Owner;
use tiebeam_world::{now, sleep};

use crate::call::{Answer, CallOptions, Caller};
use crate::declaration::Declaration;
use crate::error::{ModelError, ModelErrorKind};
use crate::exchange::Permits;
use crate::jobs::{JobId, Jobs};
use crate::locations::Locations;
use crate::protocol::Priority;
use crate::request::Request;

/// How often a caller that waits for a job looks for its result.
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The models of a cluster, and their jobs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Models {
    caller: Caller,
    jobs: Jobs,
}

/// Calls one model. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Model {
    models: Models,
    name: Arc<str>,
    options: CallOptions,
}

impl Models {
    /// Makes the client of a node.
    #[must_use]
    #[doc(hidden)]
    pub fn new(cluster: Cluster, kv: Kv, topics: Topics) -> Self {
        Self {
            caller: Caller { locations: Locations::new(cluster), permits: Permits::default() },
            jobs: Jobs { kv, topics: topics.acting_for(Owner::Models) },
        }
    }

    /// Returns the model `name`, which need not exist yet. Its calls take the fast path.
    #[must_use]
    pub fn get(&self, name: &str) -> Model {
        let options = CallOptions { priority: Priority::Fast, timeout: None, has_alternative: false };
        Model { models: self.clone(), name: name.into(), options }
    }

    /// Returns the job `id` once it has finished, or as it is after `wait`.
    ///
    /// # Errors
    /// [`ModelErrorKind::NotFound`] if there is no such job, or it is older than 7 days.
    pub fn job<'a>(&'a self, id: &'a str, wait: Duration) -> BoxFuture<'a, Result<ModelJob, ModelError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let id = &JobId::parse(id)?;
            let deadline = now() + wait;
            let job = self.jobs.get(id).await?;
            while job.state == ModelJobState::Pending && now() < deadline {
                sleep(JOB_POLL_INTERVAL.min(deadline.since(now()))).await;
                if self.jobs.is_finished(id).await? {
                    return self.jobs.get(id).await;
                }
            }
            Ok(job)
        })
    }

    /// Returns the store of the jobs.
    #[must_use]
    #[doc(hidden)]
    pub const fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// Sends a request that came to an endpoint of OpenAI's API.
    #[doc(hidden)]
    pub fn respond<'a>(
        &'a self,
        model: &'a str,
        request: Request,
        options: CallOptions,
    ) -> BoxFuture<'a, Result<Answer, ModelError>> {
        Box::pin(self.caller.call(model, |_| Ok(request), options))
    }

    /// Names the models whose counters exist before their first call.
    #[doc(hidden)]
    pub fn declare_metrics(&self, models: BTreeSet<String>) {
        *tiebeam_world::lock(&self.caller.locations.declared) = models;
    }

    /// Writes the metrics of the calls of this node.
    #[doc(hidden)]
    pub fn measure(&self, scrape: &mut Scrape) {
        self.caller.locations.measure(scrape);
    }
}

impl Model {
    /// Sets the deadline of each call, up to an hour. Default: the model's `timeout`, or an hour on the slow path.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// Lets the calls take the slow path: they wait while the fast path has requests, and aren't refused for lack of
    /// time. They end with this node; [`submit`](Self::submit) stores a request.
    #[must_use]
    pub const fn slow(mut self) -> Self {
        self.options.priority = Priority::Slow;
        self
    }

    /// Sends a request in OpenAI's format, a text or a list of texts, and returns the answer in OpenAI's format.
    /// Dropping the future cancels the request.
    ///
    /// # Errors
    /// [`ModelError`]; of the kind [`ModelErrorKind::Overloaded`] at once if the answer would be too late.
    pub async fn call<R: DeserializeOwned>(&self, request: &(impl Serialize + Sync + ?Sized)) -> Result<R, ModelError> {
        tiebeam_world::consume_budget().await;
        let answer = self.call_bytes(encode(request)?).await?;
        let unexpected = |error| ModelErrorKind::Invalid.because(format!("its answer has another type: {error}"));
        serde_json::from_slice(&answer).map_err(|error| unexpected(error).of_model(&self.name))
    }

    /// Returns the vector of each text, in the same order.
    ///
    /// # Errors
    /// As [`call`](Self::call).
    pub async fn embed(&self, texts: &[impl AsRef<str> + Sync]) -> Result<Vec<Vec<f32>>, ModelError> {
        #[derive(Deserialize)]
        struct List {
            data: Vec<Item>,
        }
        #[derive(Deserialize)]
        struct Item {
            index: usize,
            embedding: Vec<f32>,
        }
        if texts.is_empty() {
            tiebeam_world::consume_budget().await;
            return Ok(Vec::new());
        }
        let input: Vec<_> = texts.iter().map(AsRef::as_ref).collect();
        let List { mut data } = self.call(&serde_json::json!({ "input": input })).await?;
        data.sort_by_key(|item| item.index);
        Ok(data.into_iter().map(|item| item.embedding).collect())
    }

    /// Stores a request as a job of the slow path, and returns its id for [`Models::job`].
    ///
    /// # Errors
    /// [`ModelError`]. After [`ModelErrorKind::Unavailable`] the job may run nevertheless.
    pub async fn submit(&self, request: &(impl Serialize + Sync + ?Sized)) -> Result<String, ModelError> {
        tiebeam_world::consume_budget().await;
        self.submit_bytes(encode(request)?).await
    }

    /// As [`call`](Self::call), for JSON or a plain text.
    #[doc(hidden)]
    pub fn call_bytes(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, ModelError>> {
        Box::pin(async move {
            let answer = self.models.caller.call(&self.name, |spec| Request::for_model(spec, request), self.options);
            answer.await?.bytes().await
        })
    }

    /// As [`submit`](Self::submit), for JSON or a plain text.
    #[doc(hidden)]
    pub fn submit_bytes(&self, request: Bytes) -> BoxFuture<'_, Result<String, ModelError>> {
        let submitted = async move {
            tiebeam_world::consume_budget().await;
            let jobs = &self.models.jobs;
            let name = &self.name;
            let request = Request::for_model(&Declaration::get(&jobs.kv, name).await?.spec, request)?;
            jobs.submit(name, request.body).await.map(|id| id.to_string())
        };
        Box::pin(async move { submitted.await.map_err(|error| error.of_model(&self.name)) })
    }
}

fn encode(request: &(impl Serialize + ?Sized)) -> Result<Bytes, ModelError> {
    let invalid = |error| ModelErrorKind::Invalid.because(format!("the request is no JSON: {error}"));
    serde_json::to_vec(request).map(Into::into).map_err(invalid)
}
