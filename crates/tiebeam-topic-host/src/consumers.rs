//! The consumers that run beside this node's partitions. Consumers and partitions can be added at any time.

use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_actor::{Addr, ChildError, Supervisor};
pub use tiebeam_topics::consumer::{BoxProcessor, ConsumerSpec};
use tiebeam_topics::consumer::{ConsumerConfig, ConsumerHostArgs};
use tiebeam_wire::GroupId;
use tiebeam_world::lock;

use crate::topics::HostedPartition;

/// All consumers and all partitions of a node. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Consumers {
    /// The node's root supervisor, which runs each consumer of each partition as a child.
    root: Addr<Supervisor>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    specs: Vec<ConsumerSpec>,
    partitions: Vec<HostedPartition>,
}

impl Consumers {
    pub(crate) fn new(root: Addr<Supervisor>) -> Self {
        Self { root, state: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Starts a consumer beside the partitions of its topic. [`add_partition`](Self::add_partition) starts it beside
    /// later ones.
    pub(crate) async fn add(&self, spec: ConsumerSpec) -> Result<(), ChildError> {
        let partitions: Vec<HostedPartition> = {
            let mut state = self.state();
            if state.specs.iter().any(|other| (&other.name, &other.topic) == (&spec.name, &spec.topic)) {
                return Err(ChildError::Exists { id: format!("consumer/{}/{}", spec.name, spec.topic) });
            }
            state.specs.push(spec.clone());
            state.partitions.iter().filter(|partition| *partition.name.topic == *spec.topic).cloned().collect()
        };
        for partition in partitions {
            self.start(&spec, &partition).await?;
        }
        Ok(())
    }

    /// Starts the consumers of a partition that this node holds.
    pub(crate) async fn add_partition(&self, partition: HostedPartition) -> Result<(), ChildError> {
        let specs: Vec<ConsumerSpec> = {
            let mut state = self.state();
            state.partitions.push(partition.clone());
            state.specs.iter().filter(|spec| *spec.topic == *partition.name.topic).cloned().collect()
        };
        for spec in specs {
            self.start(&spec, &partition).await?;
        }
        Ok(())
    }

    /// Stops the consumers of a partition.
    pub(crate) async fn remove_partition(&self, group: GroupId) {
        let stopped: Vec<String> = {
            let State { specs, partitions } = &mut *self.state();
            let removed: Vec<HostedPartition> = partitions.extract_if(.., |other| other.group.id() == group).collect();
            let pairs = removed.iter().flat_map(|partition| specs.iter().map(move |spec| (spec, partition)));
            let of_topic = pairs.filter(|(spec, partition)| *spec.topic == *partition.name.topic);
            of_topic.map(|(spec, partition)| child_id(spec, partition)).collect()
        };
        for id in stopped {
            // An error means that the child or the root supervisor has already ended.
            let _ = self.root.stop_child(&id).await;
            let _ = self.root.delete_child(&id).await;
        }
    }

    async fn start(&self, spec: &ConsumerSpec, partition: &HostedPartition) -> Result<(), ChildError> {
        let args = ConsumerHostArgs {
            consumer: spec.name.clone(),
            partitions: vec![(partition.name.clone(), partition.group.clone())],
            processor: Arc::clone(&spec.processor),
            config: ConsumerConfig::default(),
        };
        match self.root.start_child(args.child_spec(child_id(spec, partition))).await {
            // An earlier attempt to open the partition has already started this consumer.
            Ok(_) | Err(ChildError::Exists { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Names the child of the root supervisor that hosts a consumer of a partition.
fn child_id(spec: &ConsumerSpec, partition: &HostedPartition) -> String {
    format!("consumer/{}/{}", spec.name, partition.name)
}

/// Removes all consumers when the node is dropped. Their processors may own handles of the node, and each handle owns
/// the consumers, so neither would be freed otherwise.
#[derive(Debug)]
pub(crate) struct ClearOnDrop(pub(crate) Consumers);

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        // The lock is released before the consumers are dropped, since that may drop other clones of this list.
        let state = std::mem::take(&mut *self.0.state());
        drop(state);
    }
}
