//! Admits a node that presents a token: gives it an id, a name and the cluster's settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures::future::BoxFuture;
use tiebeam_api::JoinRole;
use tiebeam_kv::{Compare, Op, Revision, Txn};
use tiebeam_net::ca::Authority;
use tiebeam_net::join::{Admission, Admissions, Denial, JoinRequest};
use tiebeam_net::{Identity, Trust};
use tiebeam_wire::{NodeId, Role};
use tokio::sync::{Mutex, watch};

use super::ids::IdCounter;
use super::record::{Decision, TokenRecord, node_role};
use super::{JoinTokenError, JoinTokens, new_core, token_key};
use crate::config::{ClusterSection, Config};

const COUNTER_KEY: &str = "tiebeam/join/next-id";

/// How many addresses of cores a new node gets. It learns the others from the first that answers.
const SEEDS: usize = 16;

/// Decides for the join server of a core.
pub(crate) struct TokenAdmissions {
    tokens: JoinTokens,
    authority: Authority,
    config: watch::Receiver<Config>,
    /// All admissions write the counter, so those of one core take turns instead of failing each other's comparisons.
    turn: Mutex<()>,
}

/// Omits the authority and the configuration, which hold secrets.
impl fmt::Debug for TokenAdmissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenAdmissions").finish_non_exhaustive()
    }
}

impl Admissions for TokenAdmissions {
    fn admit<'a>(&'a self, request: &'a JoinRequest<'a>) -> BoxFuture<'a, Result<Admission, Denial>> {
        Box::pin(async move {
            let assigned = self.assign_id(request).await;
            let (node, join_role) = assigned.inspect_err(|error| tracing::debug!(%error, "node isn't admitted"))?;
            tracing::debug!(%node, role = %join_role, "node is admitted by its token");
            let role = node_role(join_role);
            let trust = if join_role == JoinRole::ConfinedEdge { Trust::Confined } else { Trust::Full };

            let cluster = self.authority.cluster().to_owned();
            let identity = Identity { node, name: format!("{role}-{}", node.0), role, cluster };
            Ok(Admission::new(identity, self.settings()).with_trust(trust))
        })
    }
}

impl TokenAdmissions {
    pub(crate) fn new(tokens: JoinTokens, authority: Authority, config: watch::Receiver<Config>) -> Self {
        Self { tokens, authority, config, turn: Mutex::new(()) }
    }

    async fn assign_id(&self, request: &JoinRequest<'_>) -> Result<(NodeId, JoinRole), JoinTokenError> {
        // Before the turn, so that callers without a token don't delay the others.
        self.authenticate(request).await?;
        let fingerprint = request.key_fingerprint().ok_or(JoinTokenError::SigningRequest)?;

        let _turn = self.turn.lock().await;
        // Each repetition means that another core has made progress, and the join server limits the time.
        loop {
            let (record, revision) = self.authenticate(request).await?;
            let role = record.role;
            let node = match record.decide(&fingerprint, self.tokens.now_ms()) {
                Decision::Expired => return Err(JoinTokenError::Expired),
                Decision::UsedUp => return Err(JoinTokenError::UsedUp),
                Decision::Repeat(node) => {
                    tracing::debug!(%node, "node repeats its request to join, and gets the same id");
                    Some(node)
                }
                Decision::Admit => self.store_admission(&request.token_id(), record, revision, &fingerprint).await?,
            };
            match node {
                Some(node) => return Ok((node, role)),
                None => tracing::debug!("another core has changed the token or taken the id; trying again"),
            }
        }
    }

    /// Returns the stored token, if the request has its secret.
    async fn authenticate(&self, request: &JoinRequest<'_>) -> Result<(TokenRecord, Revision), JoinTokenError> {
        let stored = self.tokens.read(&request.token_id()).await?;
        let stored = stored.filter(|(record, _)| record.is_sealed_by(&self.authority));
        let valid =
            stored.filter(|(record, _)| request.has_token(&self.authority, node_role(record.role), &record.digest));
        valid.ok_or(JoinTokenError::Unknown)
    }

    /// Takes an id and counts the use. Returns none if the token or the counter has changed since it was read.
    async fn store_admission(
        &self,
        token_id: &str,
        mut record: TokenRecord,
        revision: Revision,
        fingerprint: &str,
    ) -> Result<Option<NodeId>, JoinTokenError> {
        let kv = &self.tokens.context.kv;
        let epoch = kv.epoch().await?.ok_or(JoinTokenError::Founding)?;
        let (mut counter, counter_revision) = match kv.get(COUNTER_KEY).await? {
            Some(pair) => (serde_json::from_slice(&pair.value)?, pair.revision),
            None => (IdCounter::new(epoch.first), Revision(0)),
        };

        let node = counter.take(epoch.number, &self.known_ids().await?);
        record.record_admission(fingerprint, node);
        let role = node_role(record.role);

        let mut txn = Txn::put_if(COUNTER_KEY, counter_revision, serde_json::to_vec(&counter)?);
        txn.compare.push(Compare::changed(token_key(token_id), revision));
        txn.then.push(Op::put(token_key(token_id), record.encode_sealed(&self.authority)?));
        if role == Role::Core {
            txn.then.push(Op::put(new_core::key(node), Vec::new()));
        }
        Ok(self.tokens.commit(&txn).await?.then_some(node))
    }

    /// Returns the ids of the nodes that are or were in the cluster, as far as it remembers them.
    async fn known_ids(&self) -> Result<BTreeSet<NodeId>, JoinTokenError> {
        let context = &self.tokens.context;
        let layout = context.layout.latest().await?;

        let mut known: BTreeSet<NodeId> = context.cluster.members().iter().map(|member| member.node).collect();
        for nodes in [&layout.founders, &layout.cores, &layout.leaving, &layout.removed] {
            known.extend(nodes);
        }
        known.extend(self.config.borrow().cluster.revoked_nodes.iter().copied().map(NodeId));
        Ok(known)
    }

    fn settings(&self) -> String {
        let members = self.tokens.context.cluster.members();
        let cores = members.iter().filter(|member| member.live && member.role == Role::Core);
        let seeds = cores.take(SEEDS).map(|core| core.address.to_string()).collect();
        settings(self.config.borrow().cluster.clone(), seeds)
    }
}

/// Returns the section `[cluster]` of a new node. Its seeds are the cores that are up, since the founders may be gone.
fn settings(section: ClusterSection, seeds: Vec<String>) -> String {
    toml::to_string(&BTreeMap::from([("cluster", section.for_other_node(seeds))])).expect("it was read from TOML")
}
