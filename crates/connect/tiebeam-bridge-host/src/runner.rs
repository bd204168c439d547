//! Holds one bridge under a lease, and runs it again after each failure.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_bridge::{
    Bridge, BridgeContext, BridgeError, DRAIN_TIMEOUT, Direction, Secrets, ensure_position, group, redrive,
};
use tiebeam_kv::settings::{Settings, SettingsError};
use tiebeam_kv::{Compare, Lease, Op, Revision, Txn, TxnReply};
use tiebeam_resilience::Backoff;
use tiebeam_subsystem::Context;
use tiebeam_topics::Topics;
use tiebeam_world::{error_chain, sleep};
use tokio::sync::watch;
use tracing::Instrument as _;

use crate::activity::{Activity, FAILURES_MAX};
use crate::peers::Responder;
use crate::stored::{self, StoredBridge};

/// How long a bridge stays with a node that has died.
const LEASE: Duration = Duration::from_secs(6);

/// The pauses between the runs of a bridge that fails.
const RETRY: Backoff = Backoff { first: Duration::from_millis(200), max: Duration::from_secs(5) };

/// The pause between the runs while the circuit breaker is open.
const OPEN_PAUSE: Duration = Duration::from_secs(10);

/// How often the lag of a bridge that reads one topic is measured.
const LAG_INTERVAL: Duration = Duration::from_secs(5);

/// What the bridges of this node need. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Runner {
    pub(crate) context: Context,
    pub(crate) topics: Topics,
    pub(crate) cluster_name: String,
    pub(crate) local: Responder,
}

impl Runner {
    /// Becomes the owner of a bridge unless it has one or its `mark` has changed, and runs it until `stop` is true.
    pub(crate) async fn hold(self, name: String, mark: Revision, stop: watch::Receiver<bool>) {
        let lease = match self.context.kv.lease(LEASE).await {
            Ok(lease) => lease,
            Err(error) => return tracing::debug!(bridge = name, %error, "bridge can't be claimed"),
        };

        match self.claim(&name, mark, &lease).await {
            Ok(Some(bridge)) => tokio::select! {
                biased;
                () = lease.ended() => tracing::warn!(bridge = name, "bridge stops here, since its lease has ended"),
                () = self.run_until_stopped(&bridge, stop) => tracing::info!(bridge = name, "bridge has stopped"),
            },
            Ok(None) => tracing::debug!(bridge = name, "bridge isn't claimed: it has an owner, or has changed"),
            Err(error) => tracing::warn!(bridge = name, %error, "bridge can't be claimed"),
        }

        match tiebeam_world::timeout(LEASE / 3, lease.revoke()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(bridge = name, %error, "lease can't be revoked, so it expires"),
            Err(_) => tracing::debug!(bridge = name, "lease wasn't revoked in time, so it expires"),
        }
    }

    async fn claim(
        &self,
        name: &str,
        mark: Revision,
        lease: &Lease,
    ) -> Result<Option<StoredBridge>, tiebeam_admin::Problem> {
        let kv = &self.context.kv;
        let key = stored::owner_key(name);
        // A later declaration comes with a later mark.
        let bridge = stored::get(&self.context, name).await?;

        let compare = vec![Compare::changed(stored::mark_key(name), mark), Compare::changed(&key, Revision(0))];
        let put = Op::Put { key, value: self.context.name.to_string().into(), lease: Some(lease.id()) };
        let reply = kv.txn(&Txn { compare, ..Txn::of(vec![put]) }).await?;
        Ok(matches!(reply, TxnReply::Done(_)).then_some(bridge))
    }

    async fn run_until_stopped(&self, bridge: &StoredBridge, mut stop: watch::Receiver<bool>) {
        let name = &bridge.spec.name;
        let activity = Arc::new(Activity::new(bridge.version));
        let _listed = self.local.activities.list(name, Arc::clone(&activity));
        tracing::info!(bridge = name, version = bridge.version, "bridge starts");

        // Only once, since a connector may remember something of its earlier runs.
        let prepared = self.local.connectors.prepare(&bridge.spec).map_err(|error| BridgeError(error.0));
        loop {
            activity.begin_run();
            let run = async { self.run(prepared.clone()?, bridge, &activity, stop.clone()).await };
            let Err(error) = run.await else { return };

            let failures = activity.fail(&self.context.name, self.context.cluster.clock().now_ms(), &error.0);
            if failures <= FAILURES_MAX {
                tracing::warn!(bridge = name, %error, failures, "bridge has failed, and will run again");
            } else {
                tracing::debug!(bridge = name, %error, failures, "bridge has failed again while its breaker is open");
            }

            let pause =
                if failures < FAILURES_MAX { RETRY.delay(failures - 1, tiebeam_world::random()) } else { OPEN_PAUSE };
            tracing::debug!(bridge = name, failures, ?pause, "bridge waits before its next run");
            if tiebeam_world::timeout(pause, stop.wait_for(|is_stopped| *is_stopped)).await.is_ok() {
                return;
            }
        }
    }

    /// Runs a bridge once. Returns `Ok` only after `stop`.
    async fn run(
        &self,
        bridge: Arc<dyn Bridge>,
        stored: &StoredBridge,
        activity: &Activity,
        stop: watch::Receiver<bool>,
    ) -> Result<(), BridgeError> {
        if let Some(topic) = stored::topic(&stored.spec.from) {
            ensure_position(&self.topics, &stored.spec.name, topic).await?;
        }

        let context = BridgeContext {
            name: stored.spec.name.clone(),
            id: stored.id,
            cluster: self.cluster_name.clone(),
            topics: self.topics.clone(),
            kv: self.context.kv.clone(),
            secrets: self.read_secrets(bridge.secrets()).await?,
            progress: activity.progress.clone(),
            stop,
        };

        // In a task of its own, a bridge that is busy or panics affects no other.
        let run = Arc::clone(&bridge).run(context.clone()).in_current_span();
        let (sender, mut result) = tokio::sync::oneshot::channel();
        let _task = tiebeam_world::spawn("bridge.run", async move { drop(sender.send(run.await)) }).into_guard();

        let direction = if stored.spec.from.is_local() { Direction::Outbound } else { Direction::Inbound };
        let topic = stored::topic(stored::local_end(&stored.spec));
        let ended = async {
            let mut redriven = Box::pin(redrive(&context, &*bridge, direction, topic));
            tokio::select! {
                result = &mut result => {
                    // Letters that are sent, but not marked as done, would come again.
                    if *context.stop.borrow() {
                        redriven.await;
                    }
                    result
                }
                () = &mut redriven => result.await,
            }
        };

        // Until the stop, this measures the lag. Then it waits for the time to drain.
        let drain_timed_out = async {
            tokio::select! {
                () = context.stopped() => sleep(DRAIN_TIMEOUT).await,
                () = self.measure_lag(stored, activity) => {}
            }
        };

        let error = tokio::select! {
            result = ended => match result {
                Ok(Ok(())) if *context.stop.borrow() => return Ok(()),
                Ok(Ok(())) => "the connector has ended without an error".to_owned(),
                Ok(Err(error)) => error.0,
                Err(_) => "the connector has panicked".to_owned(),
            },
            () = drain_timed_out => {
                tracing::debug!(bridge = context.name, "connector hasn't drained in time, dropping its run");
                return Ok(());
            }
        };
        Err(BridgeError(context.secrets.redact(&error)))
    }

    /// Reads the settings at `paths` from the key store, since the node's copy may lack a new one.
    pub(crate) async fn read_secrets(&self, paths: Vec<String>) -> Result<Secrets, BridgeError> {
        let settings = &Settings::new(self.context.kv.clone(), &*self.context.name);
        let values = paths.into_iter().map(|path| async move {
            let read = settings.secret(&path).await;
            match read {
                Ok(secret) => Ok((path, secret.into_text())),
                Err(SettingsError::MissingSecret(missing)) => Err(BridgeError(missing.to_string())),
                Err(error) => Err(BridgeError(format!("setting {path} can't be read: {}", error_chain(&error)))),
            }
        });
        Ok(try_join_all(values).await?.into_iter().collect())
    }

    /// Keeps the lag in the metrics up to date, unless the connector does. Never returns.
    async fn measure_lag(&self, bridge: &StoredBridge, activity: &Activity) {
        let Some(topic) = stored::topic(&bridge.spec.from) else { return std::future::pending().await };
        loop {
            match self.topics.backlog(topic, &group(&bridge.spec.name)).await {
                Ok(lag) => activity.progress.set_lag(topic, lag),
                Err(reason) => tracing::debug!(bridge = bridge.spec.name, topic, reason, "lag can't be measured"),
            }
            sleep(LAG_INTERVAL).await;
        }
    }
}
