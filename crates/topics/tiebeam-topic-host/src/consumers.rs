//! The consumers that run beside this node's partitions. Consumers and partitions can be added at any time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_actor::{ChildError, Strategy};
use tiebeam_subsystem::{Subtree, uninterrupted};
use tiebeam_topics::consumer::{ConsumerConfig, ConsumerHostArgs, ConsumerSpec};
use tiebeam_topics::internal::InternalGroup;
use tiebeam_wire::GroupId;
use tiebeam_world::{lock, undo};

use crate::hosted_partition::HostedPartition;

/// All consumers and all partitions of a node. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Consumers {
    /// Runs each consumer of each partition as a child.
    supervisor: Subtree,
    state: Arc<Mutex<State>>,
    /// Held during a removal. A topic that is created again has the same ids of children as the deleted one.
    removal: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct State {
    specs: Vec<ConsumerSpec>,
    partitions: BTreeMap<GroupId, HostedPartition>,
}

impl Consumers {
    pub(crate) fn new() -> Self {
        Self {
            supervisor: Subtree::new("consumers", Strategy::OneForOne),
            state: Arc::default(),
            removal: Arc::default(),
        }
    }

    pub(crate) const fn supervisor(&self) -> &Subtree {
        &self.supervisor
    }

    /// Returns the partitions that this node holds, in the order of their groups.
    pub(crate) fn partitions(&self) -> Vec<HostedPartition> {
        self.state().partitions.values().cloned().collect()
    }

    /// Returns the partitions of the topics whose name satisfies `is_wanted`.
    pub(crate) fn partitions_where(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<HostedPartition> {
        self.state().partitions.values().filter(|partition| is_wanted(&partition.name.topic)).cloned().collect()
    }

    /// Returns the names of the consumers of `topic`.
    pub(crate) fn names(&self, topic: &str) -> Vec<String> {
        self.state().specs.iter().filter(|spec| spec.topic == topic).map(|spec| spec.name.clone()).collect()
    }

    /// Starts a consumer beside the partitions of its topic. [`add_partition`](Self::add_partition) starts it beside
    /// later ones.
    pub(crate) async fn add(&self, spec: ConsumerSpec) -> Result<(), ChildError> {
        if let Some(internal) = InternalGroup::of(&spec.name) {
            let reason = format!("{internal} uses the name {}; hint: give the consumer another", spec.name);
            return Err(ChildError::Start { reason: tiebeam_actor::ExitReason::Other(reason) });
        }
        let partitions: Vec<HostedPartition> = {
            let mut state = self.state();
            if state.specs.iter().any(|other| (&other.name, &other.topic) == (&spec.name, &spec.topic)) {
                return Err(ChildError::Exists { id: format!("consumer/{}/{}", spec.name, spec.topic) });
            }
            state.specs.push(spec.clone());
            state.partitions.values().filter(|partition| *partition.name.topic == *spec.topic).cloned().collect()
        };
        undo::record("consumer", || self.clone().remove(spec.clone()));

        for partition in partitions {
            self.start(&spec, &partition).await?;
        }
        Ok(())
    }

    /// Stops a consumer beside all partitions, and forgets it.
    async fn remove(self, spec: ConsumerSpec) {
        self.state().specs.retain(|other| (&other.name, &other.topic) != (&spec.name, &spec.topic));
        for partition in self.partitions_where(|topic| topic == spec.topic) {
            self.supervisor.remove(&child_id(&spec, &partition)).await;
        }
    }

    /// Starts the consumers of a partition that this node holds, unless they run.
    pub(crate) async fn add_partition(&self, partition: HostedPartition) -> Result<(), ChildError> {
        drop(self.removal.lock().await);
        let specs: Vec<ConsumerSpec> = {
            let mut state = self.state();
            state.partitions.insert(partition.group.id(), partition.clone());
            state.specs.iter().filter(|spec| *spec.topic == *partition.name.topic).cloned().collect()
        };
        for spec in specs {
            self.start(&spec, &partition).await?;
        }
        Ok(())
    }

    /// Stops the consumers of a partition.
    pub(crate) async fn remove_partition(&self, group: GroupId) {
        let removal = Arc::clone(&self.removal).lock_owned().await;
        let stopped: Vec<String> = {
            let mut state = self.state();
            let Some(partition) = state.partitions.remove(&group) else { return };
            let of_topic = state.specs.iter().filter(|spec| *spec.topic == *partition.name.topic);
            of_topic.map(|spec| child_id(spec, &partition)).collect()
        };
        let supervisor = self.supervisor.clone();
        uninterrupted(async move {
            for id in stopped {
                supervisor.remove(&id).await;
            }
            drop(removal);
        })
        .await;
    }

    /// Forgets all consumers. Their processors may own handles of the node, and each handle owns the consumers, so
    /// neither would be freed otherwise.
    pub(crate) fn clear(&self) {
        // The lock is released before the consumers are dropped, since that may drop other clones of this list.
        let state = std::mem::take(&mut *self.state());
        drop(state);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    async fn start(&self, spec: &ConsumerSpec, partition: &HostedPartition) -> Result<(), ChildError> {
        let args = ConsumerHostArgs {
            consumer: spec.name.clone(),
            partitions: vec![(partition.name.clone(), partition.group.clone())],
            processor: Arc::clone(&spec.processor),
            config: ConsumerConfig::default(),
        };
        match self.supervisor.add(args.child_spec(child_id(spec, partition))).await {
            // An earlier attempt to open the partition has already started this consumer.
            Ok(()) | Err(ChildError::Exists { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Names the child that hosts a consumer of a partition.
fn child_id(spec: &ConsumerSpec, partition: &HostedPartition) -> String {
    format!("{}/{}", spec.name, partition.name)
}
