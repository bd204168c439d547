//! Applies, pauses, resumes and deletes bridges, on any node.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_admin::Problem;
use tiebeam_api::bridge::{AppliedBridge, BridgeEnd, BridgeSpec, STATE_PREFIX};
use tiebeam_api::route::RouteStart;
use tiebeam_bridge::{dead_letter_topic, ensure_position, group, is_internal};
use tiebeam_declared::{Attempts, Entry, Store, Write};
use tiebeam_kv::{Compare, Keys, Op, Revision};
use tiebeam_topic_host::{DroppedBacklog, read_problem, topic_problem};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::internal::check_writable;
use tiebeam_topics::{GroupError, ReadError, Start};
use tiebeam_world::error_chain;

use crate::peers::{self, Checked};
use crate::runner::Runner;
use crate::stored::{self, BRIDGES, StoredBridge, local_end, mark_key, owner_key, remote_end};

/// How long a change waits until a former version has stopped. A bridge drains or loses its lease in less time.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// How often a change looks whether it has stopped.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why the offsets of a bridge remain.
#[derive(Debug, thiserror::Error)]
enum RemovalError {
    #[error(transparent)]
    List(#[from] TopicError),
    #[error(transparent)]
    Delete(#[from] GroupError),
}

/// The bridges of the cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Bridges(pub(crate) Runner);

impl Bridges {
    pub(crate) async fn apply(&self, spec: BridgeSpec, by: &str) -> Result<AppliedBridge, Problem> {
        let name = &spec.name;
        self.store().check_version().await?;
        let remote = self.check(&spec).await?;

        // Of two callers that create a bridge, the second one would otherwise reset the position of the first.
        let lock = self.store().lock(&format!("tiebeam/bridge.{name}"), name).await?;
        let stored = Box::pin(self.put(&spec, &remote, by)).await;
        lock.release().await;
        let (applied, revision) = stored?;

        // This also waits if nothing has changed, since the caller may be trying again.
        self.wait_for_stop(name, revision, "stored").await?;
        Ok(applied)
    }

    /// Returns the revision up to which claims are for a former version.
    async fn put(&self, spec: &BridgeSpec, remote: &str, by: &str) -> Result<(AppliedBridge, Revision), Problem> {
        let name = &spec.name;
        let mut attempts = Attempts::new(&BRIDGES, name);
        loop {
            let (entry, mark) = self.read(name).await?;
            let former: Option<StoredBridge> = entry.decode()?;

            let mut applied = AppliedBridge::default();
            applied.paused = former.is_some() && mark.is_none();
            applied.version = former.as_ref().map_or(0, |former| former.version);
            match &former {
                Some(same) if same.spec == *spec => return Ok((applied, entry.revision())),
                Some(former) => check_change(&former.spec, spec)?,
                None => {
                    self.store().check_put(&entry).await?;
                    self.begin(spec).await?;
                }
            }

            applied.changed = true;
            applied.version += 1;
            let author = self.store().author(by);
            let bridge = StoredBridge {
                id: former.map_or_else(tiebeam_world::random, |former| former.id),
                version: applied.version,
                by: by.to_owned(),
                at_ms: author.at_ms,
                remote: remote.to_owned(),
                spec: spec.clone(),
            };

            let mut write = Write::put(&entry, bridge.encode()).by(author);
            if !applied.paused {
                write = write.with_ops(vec![put_mark(spec)]);
            }
            if let Some(revision) = self.commit(name, mark, write).await? {
                return Ok((applied, revision));
            }
            attempts.back_off().await?;
        }
    }

    /// Pauses a bridge, even an unreadable one.
    pub(crate) async fn pause(&self, name: &str, by: &str) -> Result<(), Problem> {
        let mut attempts = Attempts::new(&BRIDGES, name);
        loop {
            let (entry, mark) = self.read(name).await?;
            let mut write = Write::keep(&entry).with_ops(vec![Op::Delete(mark_key(name).into())]);
            if mark.is_some() {
                write = write.by(self.store().author(by));
            }
            if self.commit(name, mark, write).await?.is_some() {
                break;
            }
            attempts.back_off().await?;
        }

        // No claim can follow, unless the bridge is resumed.
        let Some(owner) = self.0.context.kv.get(&owner_key(name)).await? else { return Ok(()) };
        self.wait_for_stop(name, owner.created, "paused").await
    }

    pub(crate) async fn resume(&self, name: &str, by: &str) -> Result<(), Problem> {
        let mut attempts = Attempts::new(&BRIDGES, name);
        loop {
            let (entry, mark) = self.read(name).await?;
            let bridge: StoredBridge = entry.require()?;
            if mark.is_some() {
                return Ok(());
            }

            let write = Write::keep(&entry).by(self.store().author(by)).with_ops(vec![put_mark(&bridge.spec)]);
            if self.commit(name, None, write).await?.is_some() {
                return Ok(());
            }
            attempts.back_off().await?;
        }
    }

    /// The declaration goes last, so that a deletion which was interrupted leaves a paused bridge, and can be repeated.
    /// Returns a warning if records still waited for the bridge.
    pub(crate) async fn delete(&self, name: &str, by: &str) -> Result<Option<String>, Problem> {
        let mut attempts = Attempts::new(&BRIDGES, name);
        let mut warning = None;
        loop {
            let entry = self.store().read(name).await?;
            self.pause(name, by).await?;
            let source = entry.require::<StoredBridge>().ok().map(|bridge| bridge.spec.from);
            let mut backlog = DroppedBacklog::default();
            let removed = self.remove_offsets(name, source.as_ref(), &mut backlog).await;
            warning = warning.or(backlog.report(&self.0.context.events, &format!("bridge {name} was deleted")).await);
            removed.map_err(|error| {
                let reason = format!("its position remains: {}; hint: try again", error_chain(&error));
                Problem::unavailable(format!("bridge {name} is paused, but {reason}"))
            })?;

            let state = Keys::Prefix(format!("{STATE_PREFIX}{name}/"));
            let write = Write::delete(&entry).with_ops(vec![Op::Delete(state)]);
            if self.commit(name, None, write).await?.is_some() {
                return Ok(warning);
            }
            attempts.back_off().await?;
        }
    }

    /// Refuses the usual mistakes now, since a bridge would only retry them. Returns the description of the other side.
    async fn check(&self, spec: &BridgeSpec) -> Result<String, Problem> {
        let Checked { remote, secrets } = self.check_spec(spec).await?;
        if let Some(topic) = stored::topic(local_end(spec)) {
            self.0.topics.find_latest(topic).await.map_err(topic_problem)?;
        }
        self.0.read_secrets(secrets).await.map_err(|error| invalid(error.0))?;
        Ok(remote)
    }

    /// Checks everything except that the topic and the secrets exist.
    pub(crate) async fn check_spec(&self, spec: &BridgeSpec) -> Result<Checked, Problem> {
        spec.check().map_err(|error| invalid(error.to_string()))?;
        let checked = self.ask_connector(spec).await?;
        if let Some(topic) = stored::topic(&spec.to) {
            check_writable(topic).map_err(|error| invalid(format!("to.topic: {error}")))?;
        }

        if let Some(topic) = stored::topic(local_end(spec)) {
            if is_internal(topic) {
                return Err(invalid(format!("the topic {topic} belongs to the cluster")));
            }
            if topic == dead_letter_topic(&spec.name) {
                return Err(invalid(format!("{topic} holds its own dead letters")));
            }
        }
        Ok(checked)
    }

    /// Sets the position of a new bridge, before it is stored, so that it misses no record that is published later.
    async fn begin(&self, spec: &BridgeSpec) -> Result<(), Problem> {
        let not_stored = |reason: String| Problem::unavailable(format!("bridge {} isn't stored: {reason}", spec.name));
        let Some(topic) = stored::topic(&spec.from) else { return Ok(()) };

        // An earlier attempt may have left offsets behind.
        self.delete_group(&spec.name, topic).await.map_err(|error| not_stored(error_chain(&error)))?;
        if spec.start == Some(RouteStart::End) {
            let topics = &self.0.topics;
            let group = group(&spec.name);
            let meta = topics.find_latest(topic).await.map_err(topic_problem)?;
            let ends = topics.cursor(topic, Start::End, None).await.map_err(read_problem)?;
            let commits = meta.partitions.iter().zip(ends.0.into_values());
            let commits =
                commits.map(|(partition, end)| topics.commit_offset(partition, &group, None, end, STOP_TIMEOUT));
            try_join_all(commits.collect::<Vec<_>>()).await.map_err(|error| not_stored(error_chain(&error)))?;
        }

        ensure_position(&self.0.topics, &spec.name, topic).await.map_err(|error| not_stored(error.0))
    }

    /// Lets a node with the connector check `spec`.
    async fn ask_connector(&self, spec: &BridgeSpec) -> Result<Checked, Problem> {
        let cluster = &self.0.context.cluster;
        let connectors = &self.0.local.connectors;
        let kind = remote_end(spec).kind();
        if connectors.contains(kind) {
            let bridge = connectors.prepare(spec).map_err(|error| invalid(error.0))?;
            return Ok(Checked { remote: bridge.remote(), secrets: bridge.secrets() });
        }

        let reports = peers::reports(cluster, |member| member.live).await;
        let Some((member, _)) = reports.iter().find(|(_, report)| report.kinds.contains(kind)) else {
            let kinds: BTreeSet<_> = reports.iter().flat_map(|(_, report)| &report.kinds).collect();
            let hint =
                if kind == "kafka" { "; hint: build a node's program with the feature kafka-bridge" } else { "" };
            return Err(invalid(format!("no node has a connector {kind:?}, only {kinds:?}{hint}")));
        };

        let unanswered = |reason| Problem::unavailable(format!("{} can't check the bridge: {reason}", member.name));
        peers::check(cluster, member, spec).await.map_err(unanswered)?.map_err(invalid)
    }

    pub(crate) fn store(&self) -> Store {
        self.0.context.store(&BRIDGES)
    }

    /// Returns the entry of a bridge, and the revision of its mark if it is to run.
    async fn read(&self, name: &str) -> Result<(Entry, Option<Revision>), Problem> {
        let entry = self.store().read(name).await?;
        let mark = self.0.context.kv.get(&mark_key(name)).await?;
        Ok((entry, mark.map(|pair| pair.revision)))
    }

    /// Commits `write` if the bridge still has this `mark`, and tells the nodes. Returns none after a conflict.
    async fn commit(&self, name: &str, mark: Option<Revision>, write: Write<'_>) -> Result<Option<Revision>, Problem> {
        let unchanged = Compare::changed(mark_key(name), mark.unwrap_or_default());
        let revision = self.store().commit(write.only_if(vec![unchanged])).await?;
        if revision.is_some() {
            peers::wake(&self.0.context.cluster);
        }
        Ok(revision)
    }

    /// Waits until no node holds the bridge by a claim up to `revision`, after it was `done`.
    async fn wait_for_stop(&self, name: &str, revision: Revision, done: &str) -> Result<(), Problem> {
        let deadline = tiebeam_world::now() + STOP_TIMEOUT;
        while let Some(owner) = self.0.context.kv.get(&owner_key(name)).await?.filter(|owner| owner.created <= revision)
        {
            if tiebeam_world::now() >= deadline {
                tracing::debug!(
                    bridge = name,
                    done,
                    "former version hasn't stopped in time, so the change isn't confirmed"
                );
                let reason = format!("still runs as before on {}", String::from_utf8_lossy(&owner.value));
                return Err(Problem::unavailable(format!("bridge {name} is {done}, but {reason}; hint: try again")));
            }
            tiebeam_world::sleep(STOP_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Adds the records behind the offsets to `backlog`. `source` is none if the bridge's record can't be read.
    async fn remove_offsets(
        &self,
        name: &str,
        source: Option<&BridgeEnd>,
        backlog: &mut DroppedBacklog,
    ) -> Result<(), RemovalError> {
        let topics = &self.0.topics;
        let group = group(name);
        let sources = match source.and_then(stored::topic) {
            Some(topic) => vec![topic.to_owned()],
            // The pattern may have changed or be unknown, so any topic may have offsets.
            None if source.is_none_or(BridgeEnd::is_local) => {
                topics.list().await?.into_iter().map(|topic| topic.name).collect()
            }
            None => Vec::new(),
        };

        for topic in sources {
            let is_named = source.and_then(stored::topic).is_some();
            if is_named || topics.group(&topic, &group).await.is_ok() {
                backlog.add_group(topics, &topic, &group).await;
            }
            self.delete_group(name, &topic).await?;
        }
        Ok(())
    }

    async fn delete_group(&self, name: &str, topic: &str) -> Result<(), GroupError> {
        match self.0.topics.delete_group(topic, &group(name)).await {
            Err(GroupError::NotFound { .. } | GroupError::Read(ReadError::Topic(TopicError::NotFound(_)))) => Ok(()),
            result => result,
        }
    }
}

fn invalid(reason: String) -> Problem {
    Problem::invalid(format!("the bridge is not valid: {reason}"))
}

/// Returns the operation that lets a bridge run.
fn put_mark(spec: &BridgeSpec) -> Op {
    Op::put(mark_key(&spec.name), remote_end(spec).kind().to_owned())
}

/// Refuses a change after which the bridge's position would mean something else. The pattern of sources may change.
pub(crate) fn check_change(former: &BridgeSpec, spec: &BridgeSpec) -> Result<(), Problem> {
    let kinds = |spec: &BridgeSpec| (spec.from.kind().to_owned(), spec.to.kind().to_owned(), spec.start);
    if kinds(former) == kinds(spec) && (spec.from.kind() == "topics" || local_end(former) == local_end(spec)) {
        return Ok(());
    }
    let name = &spec.name;
    let reason = "keeps its position, so its kind, its direction, its start and its topic can't change";
    Err(Problem::conflict(format!("bridge {name} {reason}; hint: tiebeam bridge delete {name}")))
}
