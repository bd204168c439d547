//! Finds the cluster through any one member.
//!
//! Edges don't gossip, so a node that reaches only an edge would hear of no one else. It asks that edge for the cores
//! and connects to them, and they spread the rest. The answer also names the founders, which a configuration without
//! `cluster.cores` lacks. The node stores them, so that it later starts as if they were configured.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{Cluster, Reach, RequestError, SEED_ADDRESSES_MAX, Service, Voters};
use tiebeam_subsystem::Context;
use tiebeam_wire::{NodeId, Role, codec};

use crate::config::Config;
use crate::data_dir::{self, DataDirError, FOUNDERS_FILE};
use crate::error::StartError;

/// Asks a member for an [`Answer`]. No other request to the admin service begins with this byte.
pub(crate) const REQUEST: &[u8] = &[FORMAT];

const FORMAT: u8 = 0xf3;

/// How long the first start waits for a seed.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two questions at the first start.
const START_INTERVAL: Duration = Duration::from_millis(100);
/// How often a running node checks that it reaches a core.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Answer {
    founders: BTreeSet<NodeId>,
    /// The cores that are up.
    cores: BTreeMap<NodeId, SocketAddr>,
}

/// Why no member has named the cores.
#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error("no seed accepts a connection")]
    NotConnected,
    #[error("{member} is starting, or its program is too old: {error}")]
    Unanswered { member: String, error: RequestError },
    #[error("the answer of {member} can't be decoded")]
    Undecodable { member: String },
}

/// Returns this node's answer to a [`REQUEST`].
pub(crate) fn answer(Context { cluster, layout, .. }: &Context) -> Bytes {
    let up = cluster.members().into_iter().filter(|member| member.live && member.role == Role::Core);
    let cores = up.take(SEED_ADDRESSES_MAX).map(|core| (core.node, core.address)).collect();
    codec::encode(FORMAT, &Answer { founders: layout.layout().founders.clone(), cores }).into()
}

/// Returns the cores that have founded the cluster: those of the configuration, or the stored ones, or those that a
/// seed names.
pub(crate) async fn founders(config: &Config, cluster: &Cluster) -> Result<Vec<NodeId>, StartError> {
    if is_only_founder(config) {
        // Earlier releases stored the cores that an only founder had rejoined.
        let mut founders = data_dir::read_ids(&config.node.dir, FOUNDERS_FILE)?;
        founders.insert(config.id());
        return Ok(founders.into_iter().collect());
    }
    if !config.cluster.cores.is_empty() {
        return Ok(config.cores().into_keys().collect());
    }

    // The configuration names only seeds.
    let dir = config.node.dir.clone();
    let stored = data_dir::read_ids(&dir, FOUNDERS_FILE)?;
    let founders = if stored.is_empty() { wait_for_answer(cluster).await?.founders } else { stored.clone() };

    // With an empty directory, a sole founder would found a second cluster.
    if founders.contains(&cluster.node()) {
        tracing::debug!(?founders, "this node is a founder, but its configuration names no cores");
        return Err(StartError::FounderWithoutCores);
    }

    if stored.is_empty() {
        tracing::debug!(?founders, "a seed has named the founders, storing them");
        store_founders(&dir, &founders)?;
    }
    cluster.set_voters(Voters { version: 0, nodes: founders.clone() });
    Ok(founders.into_iter().collect())
}

fn is_only_founder(config: &Config) -> bool {
    config.cores().into_keys().eq([config.id()])
}

fn store_founders(dir: &Path, founders: &BTreeSet<NodeId>) -> Result<(), DataDirError> {
    let text: String = founders.iter().map(|founder| format!("{}\n", founder.0)).collect();
    let written = data_dir::replace_file(dir, FOUNDERS_FILE, text.as_bytes());
    written.map_err(|source| DataDirError::Unwritable { dir: dir.to_owned(), source })
}

/// Asks for the cores whenever this node reaches none. Never returns.
pub(crate) async fn find_cores(cluster: &Cluster) {
    loop {
        let mut others = cluster.members().into_iter().filter(|member| member.live && member.node != cluster.node());
        if others.all(|member| member.role != Role::Core)
            && let Err(reason) = ask(cluster).await
        {
            tracing::debug!(%reason, "no core node is found");
        }
        tiebeam_world::tick(CHECK_INTERVAL).await;
    }
}

async fn wait_for_answer(cluster: &Cluster) -> Result<Answer, StartError> {
    tracing::info!("asking the seeds for the cluster");
    let began = tiebeam_world::now();
    loop {
        match ask(cluster).await {
            Ok(answer) => return Ok(answer),
            Err(reason) if tiebeam_world::now().since(began) >= START_TIMEOUT => {
                return Err(StartError::NoSeed(reason.to_string()));
            }
            Err(reason) => {
                tracing::debug!(%reason, pause = ?START_INTERVAL, "no seed has named the founders, asking again");
                tiebeam_world::sleep(START_INTERVAL).await;
            }
        }
    }
}

/// Asks a random connected member, and connects to the cores that it names.
async fn ask(cluster: &Cluster) -> Result<Answer, AskError> {
    let mut members = cluster.members();
    members.retain(|member| member.live && member.reach == Reach::Connected && member.node != cluster.node());
    // It could name any founders.
    members.retain(|member| !cluster.is_confined(member.node));
    let index = tiebeam_world::random().checked_rem(members.len() as u64).ok_or(AskError::NotConnected)?;
    let asked = &members[index as usize];

    let answer = cluster.request(asked.node, Service::ADMIN, REQUEST.into(), ANSWER_TIMEOUT).await;
    let answer = answer.map_err(|error| AskError::Unanswered { member: asked.name.clone(), error })?;
    let answer = codec::decode(FORMAT, &answer).ok().filter(|answer: &Answer| !answer.founders.is_empty());
    let answer = answer.ok_or_else(|| AskError::Undecodable { member: asked.name.clone() })?;

    let others = answer.cores.iter().filter(|(core, _)| **core != cluster.node());
    for (core, address) in others {
        cluster.dial_core(*core, *address);
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_bytes_are_golden() {
        let answer = Answer { founders: [NodeId(1)].into(), cores: [(NodeId(4), ([10, 0, 0, 4], 44).into())].into() };
        assert_eq!(codec::encode(FORMAT, &answer), [0xf3, 1, 1, 1, 4, 0, 10, 0, 0, 4, 44]);
    }
}
