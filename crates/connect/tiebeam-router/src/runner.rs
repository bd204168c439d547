//! Runs the stored routes on a core, each as a member of its consumer group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{BoxFuture, OptionFuture, Shared, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tiebeam_api::RecordPosition;
use tiebeam_api::route::{ROUTES_PREFIX, RouteSource, RouteTarget};
use tiebeam_declared::{Listing, StoreError};
use tiebeam_kv::{Keys, Watch};
use tiebeam_resilience::Backoff;
use tiebeam_subsystem::{Context, drill};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::consumer::ProcessError;
use tiebeam_topics::group::{
    Batching, BreakerConfig, ConsumeError, ConsumeOptions, Consumption, Delivery, Forwarder, Handled, Handler,
    OutageError, PermanentError,
};
use tiebeam_topics::schema::keep_schemas;
use tiebeam_world::error_chain;
use tokio::sync::watch;
use tracing::Instrument as _;

use crate::activity::{Activities, Activity};
use crate::offsets;
use crate::rule::{Input, Rule};
use crate::stored::{ROUTES, StoredRoute, group, source_topics};
use crate::targets::{SendError, Targets};
use crate::throttle::{PAUSE_MAX, Throttle};

/// The pauses while the routes can't be read, or a group can't be joined.
const RETRY: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

/// How long records in progress may take after their route was changed or deleted. Then the route stops waiting for
/// them.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The group's timeout exceeds the route's by this, so that the route notices its timeouts and reports them.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

/// Runs all routes on this core. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Runner {
    pub(crate) context: Context,
    pub(crate) targets: Targets,
    pub(crate) activities: Activities,
    /// Is set when the node stops, and is closed when all routes have stopped.
    pub(crate) stop: watch::Sender<bool>,
}

/// Runs one version of a route, and completes when it and all former versions have stopped.
type Ended = Shared<BoxFuture<'static, ()>>;

/// The newest version of a route. Dropping this stops it.
struct Started {
    stored: StoredRoute,
    ended: Ended,
    _stop: oneshot::Sender<()>,
}

/// One version of a route on this core.
struct RunningRoute {
    runner: Runner,
    stored: StoredRoute,
    throttle: Throttle,
}

/// What a core waits for before it reads the routes.
enum Wait {
    FirstRoute,
    Change(Watch),
    ChangeOrEndOfDrill(Watch),
}

impl Runner {
    /// Starts and stops routes as their keys change, until the node stops.
    ///
    /// A new version starts when the former one has finished its records and has left the group.
    pub(crate) async fn run(self) {
        let mut current: BTreeMap<String, Started> = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        let mut changes = read_after_change(self.context.clone(), Wait::FirstRoute);
        let mut stop = self.stop.subscribe();
        loop {
            let (listing, wait) = tokio::select! {
                biased;
                _ = stop.wait_for(|is_stopped| *is_stopped) => break,
                changed = &mut changes => changed,
                Some(()) = running.next() => continue,
            };
            changes = read_after_change(self.context.clone(), wait);

            let mut routes: Vec<StoredRoute> = listing.readable.into_values().collect();
            for name in listing.unreadable {
                tracing::warn!(route = name, "route can't be read, so it stays as it is on this core");
                routes.extend(current.get(&name).map(|started| started.stored.clone()));
            }
            self.activities.set_routes(routes.iter().map(|route| (route.spec.name.as_str(), route.id)));

            let mut former = std::mem::take(&mut current);
            for stored in routes {
                let started = match former.remove(&stored.spec.name) {
                    Some(same) if same.stored == stored => same,
                    former => {
                        let started = self.start(stored, former.map(|former| former.ended));
                        running.push(started.ended.clone());
                        started
                    }
                };
                current.insert(started.stored.spec.name.clone(), started);
            }
            for name in former.keys() {
                tracing::debug!(route = name, "route was deleted, stopping it");
            }
        }

        tracing::debug!(routes = current.len(), "node stops, so its routes finish their records");
        drop(current);
        running.count().await;
    }

    /// Stops all routes, and waits a limited time until they have finished and committed their records in progress.
    pub(crate) async fn drain(&self) {
        self.stop.send_replace(true);
        if tiebeam_world::timeout(DRAIN_TIMEOUT + TIMEOUT_MARGIN, self.stop.closed()).await.is_err() {
            tracing::warn!("routes haven't stopped in time, so their last records may be sent again");
        }
    }

    fn start(&self, stored: StoredRoute, former: Option<Ended>) -> Started {
        let StoredRoute { version, spec, .. } = &stored;
        tracing::debug!(
            route = spec.name,
            version,
            paused = spec.paused,
            waits_for_former = former.is_some(),
            "starting a version of the route"
        );
        let span = tracing::debug_span!("route", route = spec.name);

        let (stop, stopped) = oneshot::channel();
        let route =
            Arc::new(RunningRoute { runner: self.clone(), stored: stored.clone(), throttle: Throttle::default() });
        let ended = OptionFuture::from(former).then(move |_| route.run(stopped)).instrument(span).boxed().shared();
        Started { stored, ended, _stop: stop }
    }
}

/// Waits, and then returns all routes with what to wait for next. During a drill, they all count as paused.
fn read_after_change(context: Context, wait: Wait) -> BoxFuture<'static, (Listing<StoredRoute>, Wait)> {
    async move {
        let store = context.store(&ROUTES);
        let kv = context.kv;
        let is_idle = matches!(wait, Wait::FirstRoute);
        let keys = Keys::Prefix(ROUTES_PREFIX.to_owned());

        // An error of a watch means that changes were missed, which reading all routes makes up for.
        match wait {
            Wait::FirstRoute => {}
            Wait::Change(mut watch) => drop(watch.next().await),
            Wait::ChangeOrEndOfDrill(mut watch) => tokio::select! {
                biased;
                _ = watch.next() => {}
                () = drill::ended(&kv) => {}
            },
        }

        let read = async || {
            // A watch makes its node read the changes of all keys, which a cluster without routes shouldn't pay for.
            if is_idle {
                kv.wait_for_any(&keys).await?;
            }
            // The watch starts first, so that no change in between is missed.
            let watch = kv.watch(keys.clone(), None).await?;
            let mut listing = store.list::<StoredRoute>().await?;
            let next = if listing.readable.is_empty() && listing.unreadable.is_empty() {
                Wait::FirstRoute
            } else if drill::is_active(&kv).await? {
                tracing::debug!("a drill is active, so all routes count as paused");
                for route in listing.readable.values_mut() {
                    route.spec.paused = true;
                }
                Wait::ChangeOrEndOfDrill(watch)
            } else {
                Wait::Change(watch)
            };
            Ok::<_, StoreError>((listing, next))
        };

        let mut attempt = 0_u32;
        loop {
            match read().await {
                Ok(found) => return found,
                Err(error) => tracing::debug!(%error, "routes can't be read, trying again"),
            }
            tiebeam_world::sleep(RETRY.delay(attempt, tiebeam_world::random())).await;
            attempt = attempt.saturating_add(1);
        }
    }
    .boxed()
}

impl RunningRoute {
    async fn run(self: Arc<Self>, stopped: oneshot::Receiver<()>) {
        let StoredRoute { id, version, spec, .. } = &self.stored;
        let rule = match Rule::new(spec.clone(), *id) {
            Ok(rule) => Arc::new(rule),
            Err(error) => return self.fail_to_start(&error_chain(&error)),
        };

        let topics = source_topics(spec).into_iter().filter(|_| !spec.paused);
        let route = &self;
        let rule = &rule;
        let stopped = &stopped.shared();
        self.update(|activity| {
            activity.version = *version;
            activity.resumes_at_ms = 0;
        });

        join_all(topics.map(|topic| async move {
            let consumption = tokio::select! {
                biased;
                _ = stopped.clone() => return,
                consumption = route.join(rule, topic) => consumption,
            };
            tracing::debug!(route = spec.name, version, topic, "route has joined its group");

            let _ = stopped.clone().await;
            consumption.stop().await;
            tracing::debug!(route = spec.name, version, topic, "route has left its group");
        }))
        .await;
    }

    /// Joins the route's group of `topic`, and retries until that succeeds.
    async fn join(self: &Arc<Self>, rule: &Arc<Rule>, topic: &str) -> Consumption {
        let spec = &self.stored.spec;
        // Applying a route commits its first offsets. Partitions without one are new, so all their records are sent.
        let options = ConsumeOptions {
            concurrency: spec.concurrency as usize,
            retries: spec.retries.iter().map(|pause| pause.duration()).collect(),
            handler_timeout: PAUSE_MAX + spec.timeout.duration() + TIMEOUT_MARGIN,
            drain_timeout: DRAIN_TIMEOUT,
            ..ConsumeOptions::default()
        };

        let route = Arc::clone(self);
        let rule = Arc::clone(rule);
        let handler: Handler = Arc::new(move |origin, first, followers| {
            let span = tracing::debug_span!("route", route = route.stored.spec.name);
            Arc::clone(&route).handle(Arc::clone(&rule), origin.to_owned(), first, followers).instrument(span).boxed()
        });
        let batching = if matches!(spec.to, RouteTarget::Topic(_)) { Batching::Ordered } else { Batching::Single };
        let letters = offsets::dead_letters(&self.runner.targets.topics, spec, topic);
        let forwarder = Forwarder { handler, batching, letters };

        let topics = self.runner.targets.topics.with_breaker(BreakerConfig::default());
        let group = group(&spec.name);
        let mut attempt = 0_u32;
        loop {
            match topics.join_group(topic, &group, options.clone(), forwarder.clone()).await {
                Ok(consumption) => return consumption,
                // The cluster creates the topics of events by itself.
                Err(ConsumeError::Topic(TopicError::NotFound(_))) if matches!(spec.from, RouteSource::Events(_)) => {}
                Err(error) if attempt == 0 => self.fail_to_start(&error_chain(&error)),
                Err(error) => {
                    tracing::debug!(route = spec.name, topic, attempt, %error, "group can't be joined, retrying");
                    self.set_error(&error_chain(&error));
                }
            }
            tiebeam_world::sleep(RETRY.delay(attempt, tiebeam_world::random())).await;
            attempt = attempt.saturating_add(1);
        }
    }

    /// Sends a record, and returns how many of its followers are done too.
    async fn handle(
        self: Arc<Self>,
        rule: Arc<Rule>,
        topic: String,
        first: Delivery,
        followers: Vec<Delivery>,
    ) -> Result<Handled, ProcessError> {
        let deliveries: Vec<_> = std::iter::once(first).chain(followers).collect();
        match self.throttle.send(|| self.attempt(&rule, &topic, &deliveries)).await {
            Ok(handled) => Ok(handled),
            Err(SendError::Outage(reason) | SendError::Throttled { reason, .. }) => Err(OutageError(reason).into()),
            Err(error @ SendError::Permanent(_)) => Err(PermanentError::new(error).into()),
            Err(error) => Err(error.into()),
        }
    }

    /// Calls [`RunningRoute::deliver`] within the route's timeout, and reports a failure.
    async fn attempt(&self, rule: &Arc<Rule>, topic: &str, deliveries: &[Delivery]) -> Result<Handled, SendError> {
        let partition = deliveries[0].partition;
        let offset = deliveries[0].offset;
        let spec = &self.stored.spec;
        // These targets apply the timeout themselves, and know better what it means.
        let has_timeout = matches!(spec.to, RouteTarget::Service(_) | RouteTarget::Webhook(_));
        let timeout = spec.timeout.duration() + if has_timeout { TIMEOUT_MARGIN / 2 } else { Duration::ZERO };
        let delivered = tiebeam_world::timeout(timeout, self.deliver(Arc::clone(rule), topic, deliveries)).await;

        let timed_out = |_| {
            let reason = format!("{} gave no answer within {}", spec.to, spec.timeout);
            // These targets run no code of users before they answer. They may be down for some keys only.
            let is_storage =
                matches!(spec.to, RouteTarget::Topic(_) | RouteTarget::Workflow(_) | RouteTarget::WorkflowCode(_));
            Err(if is_storage { SendError::Outage(reason) } else { SendError::Retryable(reason) })
        };

        delivered.unwrap_or_else(timed_out).inspect_err(|error| {
            tracing::debug!(
                route = spec.name,
                topic,
                partition,
                %offset,
                reason = error.summary(),
                "attempt has failed"
            );
            self.update(|activity| activity.failed += 1);
            if let SendError::Throttled { pause, .. } = error {
                let at_ms = self.now_ms() + PAUSE_MAX.min(*pause).as_millis() as i64;
                self.update(|activity| activity.resumes_at_ms = at_ms.max(activity.resumes_at_ms));
            }
            let record = RecordPosition { partition, offset: offset.get() };
            let now_ms = self.now_ms();
            self.update(|activity| activity.set_record_error(&self.runner.context.name, now_ms, record, error));
        })
    }

    /// Sends the first of `deliveries`, at least one.
    async fn deliver(&self, rule: Arc<Rule>, topic: &str, deliveries: &[Delivery]) -> Result<Handled, SendError> {
        let targets = &self.runner.targets;
        let source = match targets.topics.entry(topic).await {
            Ok(entry) => Some(entry),
            // Dead letters outlive a former source.
            Err(TopicError::NotFound(_)) if !source_topics(&self.stored.spec).contains(topic) => None,
            Err(error) => return Err(SendError::Outage(error_chain(&error))),
        };

        let incarnation_of = |Delivery { record, partition, .. }: &Delivery| {
            let present = || source.as_ref().map_or(0, |source| source.incarnation_at(*partition, record.offset));
            tiebeam_topics::item::incarnation::noted(topic, *partition, record).unwrap_or_else(present)
        };
        let input = |delivery: &Delivery| Input {
            topic: topic.to_owned(),
            incarnation: incarnation_of(delivery),
            partition: delivery.partition,
            record: delivery.record.clone(),
            decoded: None,
        };
        let mut inputs: Vec<_> = deliveries.iter().map(input).collect();
        let now_ms = self.now_ms();
        let decoded = crate::decoding::decode(&targets.topics, &rule, &mut inputs).await;
        decoded.map_err(|error| SendError::Retryable(error.to_string()))?;

        // An expression may take long enough to delay the heartbeats of this thread.
        let applied = tiebeam_world::blocking(move || rule.apply_batch(inputs, now_ms)).await;
        let applied = applied.map_err(|error| SendError::Retryable(error_chain(&error)))?;
        let applied = applied.map_err(|error| SendError::Permanent(error.to_string()))?;

        let done = applied.len();
        let mut messages: Vec<_> = applied.into_iter().flatten().collect();
        if self.stored.spec.to.topic().is_some() {
            messages.iter_mut().for_each(|message| keep_schemas(&mut message.record, topic));
        }

        let sent = messages.len();
        // Deletions bypass a model.
        let is_model = matches!(self.stored.spec.to, RouteTarget::Model { .. });
        let has_reached_target = messages.iter().any(|message| !is_model || message.record.value.is_some());
        targets.send(&self.stored.spec, messages).await.map_err(|error| match error {
            // A follower may be the cause. The group finds it by trying each record alone.
            SendError::Permanent(reason) if done > 1 => SendError::Retryable(reason),
            error => error,
        })?;

        let now_ms = self.now_ms();
        self.update(|activity| {
            activity.filtered += (done - sent) as u64;
            if sent > 0 {
                activity.sent += sent as u64;
                activity.sent_at_ms = now_ms;
            }
        });
        Ok(Handled { followers: done - 1, has_reached_target })
    }

    fn fail_to_start(&self, error: &str) {
        tracing::warn!(route = self.stored.spec.name, error, "route can't start");
        self.set_error(error);
    }

    fn set_error(&self, error: &str) {
        let now_ms = self.now_ms();
        self.update(|activity| activity.set_error(&self.runner.context.name, now_ms, error));
    }

    fn update(&self, change: impl FnOnce(&mut Activity)) {
        self.runner.activities.update(&self.stored.spec.name, self.stored.id, change);
    }

    fn now_ms(&self) -> i64 {
        self.runner.context.cluster.clock().now_ms()
    }
}
