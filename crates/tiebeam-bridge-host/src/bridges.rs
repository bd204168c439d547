//! Applies, pauses, resumes and deletes bridges, on any node.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_admin::Problem;
use tiebeam_api::bridge::{AppliedBridge, BridgeSpec, DECLARED_PREFIX, STATE_PREFIX};
use tiebeam_api::route::RouteStart;
use tiebeam_bridge::{dead_letter_topic, ensure_position, group, is_internal};
use tiebeam_kv::{Compare, Keys, Op, Revision, Txn, TxnReply};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::internal::check_writable;
use tiebeam_topics::{GroupError, ReadError, Start};
use tiebeam_wire::ClusterVersion;
use tiebeam_world::error_chain;

use crate::peers::{self, Checked};
use crate::runner::Runner;
use crate::stored::{self, StoredBridge, declared_key, ends, mark_key, owner_key};

/// The number of bridges of a cluster.
const BRIDGES_MAX: usize = 256;

/// How long a change waits until a former version has stopped. A bridge drains or loses its lease in less time.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the lock of a change outlasts a node that dies.
const LOCK_LEASE: Duration = Duration::from_secs(10);

/// How often a change looks whether it has stopped.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The bridges of the cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Bridges(pub(crate) Runner);

impl Bridges {
    pub(crate) async fn apply(&self, spec: BridgeSpec, by: &str) -> Result<AppliedBridge, Problem> {
        let (kv, name) = (&self.0.context.kv, spec.name.clone());
        self.0.context.cluster.version().require(ClusterVersion::V3, "bridges").map_err(Problem::conflict)?;
        let remote = self.check(&spec).await?;
        // Of two callers that create a bridge, the second one would otherwise reset the position of the first.
        let lease = kv.lease(LOCK_LEASE).await?;
        let stored =
            match tiebeam_world::timeout(STOP_TIMEOUT, kv.lock(&format!("tiebeam/bridge.{name}"), &lease)).await {
                Ok(Ok(_)) => Box::pin(self.store(spec, remote, by)).await,
                Ok(Err(error)) => Err(error.into()),
                Err(_) => Err(Problem::conflict(format!("bridge {name} is being changed; hint: try again"))),
            };
        // If this fails, the lock is released when the lease expires.
        let _ = lease.revoke().await;
        let (applied, revision) = stored?;
        // This also waits if nothing has changed, since the caller may be trying again.
        self.wait_for_stop(&name, revision, "stored").await.map(|()| applied)
    }

    /// Returns the revision up to which claims are for a former version.
    async fn store(&self, spec: BridgeSpec, remote: String, by: &str) -> Result<(AppliedBridge, Revision), Problem> {
        let (kv, cluster, name) = (&self.0.context.kv, &self.0.context.cluster, spec.name.clone());
        let (pair, mark) = futures::try_join!(self.revision(declared_key(&name)), self.revision(mark_key(&name)))?;
        let former = if pair == Revision(0) { None } else { Some(stored::get(kv, &name).await?.0) };
        let mut applied = AppliedBridge::default();
        (applied.paused, applied.changed) = (former.is_some() && mark == Revision(0), true);
        let (id, mut revision) = (former.as_ref().map_or_else(tiebeam_world::random, |former| former.id), pair);
        match former {
            Some(same) if same.spec == spec => (applied.version, applied.changed) = (same.version, false),
            Some(former) => {
                check_change(&former.spec, &spec)?;
                applied.version = former.version + 1;
            }
            None if kv.list(DECLARED_PREFIX).await?.len() >= BRIDGES_MAX => {
                return Err(Problem::conflict(format!("the cluster has {BRIDGES_MAX} bridges, the limit")));
            }
            None => {
                self.begin(&spec).await?;
                applied.version = 1;
            }
        }
        if applied.changed {
            let (kind, at_ms) = (ends(&spec).1.kind().to_owned(), cluster.clock().now_ms());
            let bridge = StoredBridge { id, version: applied.version, by: by.to_owned(), at_ms, remote, spec };
            let mut then = vec![Op::put(declared_key(&name), bridge.encode())];
            then.extend((!applied.paused).then(|| Op::put(mark_key(&name), kind)));
            revision = self.change(&name, [(declared_key(&name), pair), (mark_key(&name), mark)], then).await?;
        }
        Ok((applied, revision))
    }

    pub(crate) async fn pause(&self, name: &str) -> Result<(), Problem> {
        let (_, declared) = stored::get(&self.0.context.kv, name).await?;
        let paused = self.change(name, [(declared_key(name), declared)], vec![Op::Delete(mark_key(name).into())]);
        paused.await?;
        // No claim can follow, unless the bridge is resumed.
        let Some(owner) = self.0.context.kv.get(&owner_key(name)).await? else { return Ok(()) };
        self.wait_for_stop(name, owner.created, "paused").await
    }

    pub(crate) async fn resume(&self, name: &str) -> Result<(), Problem> {
        let (bridge, declared) = stored::get(&self.0.context.kv, name).await?;
        if self.revision(mark_key(name)).await? == Revision(0) {
            let mark = Op::put(mark_key(name), ends(&bridge.spec).1.kind().to_owned());
            self.change(name, [(declared_key(name), declared)], vec![mark]).await?;
        }
        Ok(())
    }

    /// The declaration goes last, so that a deletion which was interrupted leaves a paused bridge, and can be repeated.
    pub(crate) async fn delete(&self, name: &str) -> Result<(), Problem> {
        let (bridge, declared) = stored::get(&self.0.context.kv, name).await?;
        self.pause(name).await?;
        self.remove_offsets(&bridge.spec).await.map_err(|reason| {
            Problem::unavailable(format!(
                "bridge {name} is paused, but its position remains: {reason}; hint: try again"
            ))
        })?;
        let keys = [declared_key(name).into(), Keys::Prefix(format!("{STATE_PREFIX}{name}/"))];
        let unchanged = [(declared_key(name), declared), (mark_key(name), Revision(0))];
        self.change(name, unchanged, keys.map(Op::Delete).into()).await.map(drop)
    }

    /// Refuses the usual mistakes now, since a bridge would only retry them. Returns the description of the other side.
    async fn check(&self, spec: &BridgeSpec) -> Result<String, Problem> {
        let invalid = |reason: String| Problem::invalid(format!("the bridge is not valid: {reason}"));
        spec.check().map_err(|error| invalid(error.to_string()))?;
        let Checked { remote, secrets } = self.ask_connector(spec).await?.map_err(invalid)?;
        if let Some(topic) = stored::topic(&spec.to) {
            check_writable(topic).map_err(|error| invalid(format!("to.topic: {error}")))?;
        }
        if let Some(topic) = stored::topic(ends(spec).0) {
            if is_internal(topic) {
                return Err(invalid(format!("the topic {topic} belongs to the cluster")));
            }
            if topic == dead_letter_topic(&spec.name) {
                return Err(invalid(format!("{topic} holds its own dead letters")));
            }
            self.0.topics.find_latest(topic).await?;
        }
        self.0.read_secrets(secrets).await.map_err(|error| invalid(error.0))?;
        Ok(remote)
    }

    /// Sets the position of a new bridge, before it is stored, so that it misses no record that is published later.
    async fn begin(&self, spec: &BridgeSpec) -> Result<(), Problem> {
        let not_stored = |reason: String| Problem::unavailable(format!("bridge {} isn't stored: {reason}", spec.name));
        let Some(topic) = stored::topic(&spec.from) else { return Ok(()) };
        // An earlier attempt may have left offsets behind.
        self.remove_offsets(spec).await.map_err(not_stored)?;
        if spec.start == Some(RouteStart::End) {
            let (topics, group) = (&self.0.topics, group(&spec.name));
            let (meta, ends) = (topics.find_latest(topic).await?, topics.cursor(topic, Start::End, None).await?);
            let commits = meta.partitions.iter().zip(ends.0.into_values());
            let commits =
                commits.map(|(partition, end)| topics.commit_offset(partition, &group, None, end, STOP_TIMEOUT));
            try_join_all(commits.collect::<Vec<_>>()).await.map_err(|error| not_stored(error_chain(&error)))?;
        }
        ensure_position(&self.0.topics, &spec.name, topic).await.map_err(|error| not_stored(error.0))
    }

    /// Lets a node with the connector check `spec`.
    async fn ask_connector(&self, spec: &BridgeSpec) -> Result<Result<Checked, String>, Problem> {
        let (cluster, connectors, kind) = (&self.0.context.cluster, &self.0.local.connectors, ends(spec).1.kind());
        if connectors.contains(kind) {
            let bridge = connectors.prepare(spec).map_err(|error| error.0);
            return Ok(bridge.map(|bridge| Checked { remote: bridge.remote(), secrets: bridge.secrets() }));
        }
        let reports = peers::reports(cluster, |member| member.live).await;
        let Some((member, _)) = reports.iter().find(|(_, report)| report.kinds.contains(kind)) else {
            let kinds: BTreeSet<_> = reports.iter().flat_map(|(_, report)| &report.kinds).collect();
            let hint =
                if kind == "kafka" { "; hint: build a node's program with the feature kafka-bridge" } else { "" };
            return Ok(Err(format!("no node has a connector {kind:?}, only {kinds:?}{hint}")));
        };
        let unanswered = |reason| Problem::unavailable(format!("{} can't check the bridge: {reason}", member.name));
        peers::check(cluster, member, spec).await.map_err(unanswered)
    }

    /// Returns the revision of a key, or 0 if it doesn't exist.
    async fn revision(&self, key: String) -> Result<Revision, Problem> {
        Ok(self.0.context.kv.get(&key).await?.map_or(Revision(0), |pair| pair.revision))
    }

    /// Applies `then` if the keys still have their revisions, and tells the nodes.
    async fn change<const N: usize>(
        &self,
        name: &str,
        unchanged: [(String, Revision); N],
        then: Vec<Op>,
    ) -> Result<Revision, Problem> {
        let compare = unchanged.map(|(key, revision)| Compare::changed(key, revision)).into();
        let TxnReply::Done(revision) = self.0.context.kv.txn(&Txn { compare, ..Txn::of(then) }).await? else {
            return Err(Problem::conflict(format!("bridge {name} was changed at the same time; hint: try again")));
        };
        peers::wake(&self.0.context.cluster);
        Ok(revision)
    }

    /// Waits until no node holds the bridge by a claim up to `revision`, after it was `done`.
    async fn wait_for_stop(&self, name: &str, revision: Revision, done: &str) -> Result<(), Problem> {
        let deadline = tiebeam_world::now() + STOP_TIMEOUT;
        while let Some(owner) = self.0.context.kv.get(&owner_key(name)).await?.filter(|of| of.created <= revision) {
            if tiebeam_world::now() >= deadline {
                let reason = format!("still runs as before on {}", String::from_utf8_lossy(&owner.value));
                return Err(Problem::unavailable(format!("bridge {name} is {done}, but {reason}; hint: try again")));
            }
            tiebeam_world::sleep(STOP_POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn remove_offsets(&self, spec: &BridgeSpec) -> Result<(), String> {
        let (topics, group) = (&self.0.topics, group(&spec.name));
        let sources = match stored::topic(&spec.from) {
            Some(topic) => vec![topic.to_owned()],
            // The pattern may have changed, so any topic may have offsets.
            None if spec.from.is_local() => {
                topics.list().await.map_err(|error| error_chain(&error))?.into_iter().map(|topic| topic.name).collect()
            }
            None => Vec::new(),
        };
        for topic in sources {
            match topics.delete_group(&topic, &group).await {
                Ok(())
                | Err(GroupError::NotFound { .. } | GroupError::Read(ReadError::Topic(TopicError::NotFound(_)))) => {}
                Err(error) => return Err(error_chain(&error)),
            }
        }
        Ok(())
    }
}

/// Refuses a change after which the bridge's position would mean something else. The pattern of sources may change.
fn check_change(former: &BridgeSpec, spec: &BridgeSpec) -> Result<(), Problem> {
    let kinds = |spec: &BridgeSpec| (spec.from.kind().to_owned(), spec.to.kind().to_owned(), spec.start);
    if kinds(former) == kinds(spec) && (spec.from.kind() == "topics" || ends(former).0 == ends(spec).0) {
        return Ok(());
    }
    let (name, reason) =
        (&spec.name, "keeps its position, so its kind, its direction, its start and its topic can't change");
    Err(Problem::conflict(format!("bridge {name} {reason}; hint: tiebeam bridge delete {name}")))
}
