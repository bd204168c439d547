//! Answers the requests of a recovery's coordinator.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_kv::{KvState, Pair};
use tiebeam_layout::Layout;
use tiebeam_log::ForceError;
use tiebeam_subsystem::{Context, Replicas, uninterrupted};
use tiebeam_wire::{GroupId, NodeId, Role, codec};

use super::foreign_cores::first_epoch;
use super::message::{Forced, Inventory, Report, Request, VERSION};
use crate::lost_cores::LostCores;

/// Why a request of the coordinator isn't carried out. The coordinator gets only the text.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("an edge has no replicas")]
    Edge,
    #[error("a node can't refuse itself")]
    RefusesItself,
    #[error("lost cores can't be recorded: {error}")]
    LostCores { error: io::Error },
    #[error("logs can't be read: {error}")]
    Logs { error: io::Error },
    #[error("its replica of meta isn't open")]
    MetaClosed,
    #[error("layout can't be decoded: {error}")]
    Layout { error: serde_json::Error },
    #[cfg(feature = "durable")]
    #[error("{key} can't be decoded: {error}")]
    Topic { key: String, error: codec::DecodeError },
    #[error(transparent)]
    Force(ForceError),
}

pub(super) struct Survivor {
    pub(super) context: Context,
    /// `None` on an edge.
    pub(super) replicas: Option<Replicas>,
    pub(super) lost: Arc<LostCores>,
}

impl Survivor {
    pub(super) async fn answer(self: Arc<Self>, body: Bytes) -> Result<Bytes, String> {
        let request = codec::decode(VERSION, &body).map_err(|error| format!("request can't be decoded: {error}"))?;
        // The coordinator may stop waiting, but a step that has begun must end.
        let answer = uninterrupted(async move { self.carry_out(request).await }).await;
        answer.map(Bytes::from).map_err(|error| error.to_string())
    }

    async fn carry_out(&self, request: Request) -> Result<Vec<u8>, StepError> {
        Ok(match request {
            Request::Report => codec::encode(VERSION, &self.report().await?),
            Request::Inventory => codec::encode(VERSION, &self.inventory()?),
            Request::FirstEpoch => codec::encode(VERSION, &first_epoch(self.replicas()?)),
            Request::Refuse(cores) if cores.contains(&self.context.cluster.node()) => {
                return Err(StepError::RefusesItself);
            }
            Request::Refuse(cores) => {
                self.lost.add(&cores).await.map_err(|error| StepError::LostCores { error })?;
                codec::encode(VERSION, &())
            }
            Request::Force(order) => match self.replicas()?.groups().force_voter(order).await {
                Ok(()) => codec::encode(VERSION, &Forced::Leads),
                Err(ForceError::LacksCommitted(_)) => codec::encode(VERSION, &Forced::LacksCommitted),
                Err(error) => return Err(StepError::Force(error)),
            },
        })
    }

    fn replicas(&self) -> Result<&Replicas, StepError> {
        self.replicas.as_ref().ok_or(StepError::Edge)
    }

    async fn report(&self) -> Result<Report, StepError> {
        let replicas = self.replicas()?;
        let logs = replicas.groups().logs().await.map_err(|error| StepError::Logs { error })?;
        let ends = logs.iter().filter_map(|log| Some((log.group, end(replicas, log.group)?))).collect();
        let refused = self.lost.watch().borrow().clone();
        Ok(Report { logs, ends, connected: connected_cores(&self.context), refused })
    }

    /// Reads the applied state of this replica of `meta`, which needs no majority.
    fn inventory(&self) -> Result<Inventory, StepError> {
        let meta = self.replicas()?.get::<KvState>(GroupId::META).ok_or(StepError::MetaClosed)?;
        let (layout, topics) = meta.read(|keys| (keys.get("layout"), keys.list("topics/").collect::<Vec<_>>()));
        let layout: Arc<Layout> = match layout {
            Some(pair) => Arc::new(serde_json::from_slice(&pair.value).map_err(|error| StepError::Layout { error })?),
            None => self.context.layout.layout(),
        };
        Ok(Inventory {
            cores: layout.cores.iter().chain(&layout.voters).chain(&layout.leaving).copied().collect(),
            removed: layout.removed.clone(),
            topics: topics.into_iter().map(topic_groups).collect::<Result<_, _>>()?,
        })
    }
}

/// Returns the revision of this core's replica of `meta`, or the end of its replica of a topic's partition.
fn end(replicas: &Replicas, group: GroupId) -> Option<u64> {
    #[cfg(feature = "durable")]
    if group != GroupId::META {
        let partition = replicas.get::<tiebeam_topics::partition::Partition>(group)?;
        return Some(partition.read(|partition| partition.end().get()));
    }
    Some(replicas.get::<KvState>(group)?.read(|keys| keys.revision().0))
}

/// Returns the name and the groups of the topic in `pair`.
#[cfg(feature = "durable")]
fn topic_groups(pair: Pair) -> Result<(String, Vec<GroupId>), StepError> {
    let topic = tiebeam_topics::catalog::TopicMeta::decode(&pair.value);
    let topic = topic.map_err(|error| StepError::Topic { key: pair.key, error })?;
    Ok((topic.name, topic.partitions.iter().map(|partition| partition.group).collect()))
}

/// A client may have declared a topic, but these cores have never stored it.
#[cfg(not(feature = "durable"))]
fn topic_groups(pair: Pair) -> Result<(String, Vec<GroupId>), StepError> {
    Ok((pair.key, Vec::new()))
}

/// Returns the cores to which this node is connected, itself among them if it is one.
pub(super) fn connected_cores(context: &Context) -> BTreeSet<NodeId> {
    let members = context.cluster.members().into_iter();
    members.filter(|member| member.live && member.role == Role::Core).map(|member| member.node).collect()
}
