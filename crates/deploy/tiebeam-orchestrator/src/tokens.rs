//! Stores and deletes the grants that make the tokens of instances valid, and tells agents when theirs are.

use tiebeam_deployments::{
    Assignment, AssignmentId, Planner, StoredToken, TokenChange, TokenReport, Tokens, Version, keys,
};
use tiebeam_kv::{Compare, Keys, Kv, KvState, OPS_MAX, Op, Pair, Revision, Txn, TxnReply};
use tiebeam_log::Group;
use tiebeam_rights::{INSTANCE_GRANTS_PREFIX, InstanceGrant};
use tiebeam_wire::NodeId;
use tiebeam_world::now;
use tokio::sync::oneshot;

use crate::store::{RoundError, decode};

/// The question of an agent, which the next round answers.
pub(crate) struct PendingCheck {
    pub(crate) from: NodeId,
    pub(crate) token: TokenReport,
    pub(crate) reply: oneshot::Sender<bool>,
}

/// The tokens of instances during one leadership. Only the holder of the fence writes them.
#[derive(Default)]
pub(crate) struct Grants {
    tokens: Tokens,
    checks: Vec<PendingCheck>,
}

impl Grants {
    /// Begins with the keys below [`INSTANCE_GRANTS_PREFIX`]. One that can't be read allows nothing, and is replaced
    /// when its instance is reported.
    pub(crate) fn load(pairs: &[Pair]) -> Self {
        let mut grants = Self::default();
        for pair in pairs {
            let id = AssignmentId::parse(&pair.key[INSTANCE_GRANTS_PREFIX.len()..]);
            if let (Some(id), Ok(grant)) = (id, decode(pair)) {
                grants.tokens.insert(stored_token(id, grant), now());
            }
        }
        grants
    }

    pub(crate) fn add_check(&mut self, check: PendingCheck) {
        self.checks.push(check);
    }

    /// Stores the changes that are due. After an error, the caller must [`load`](Self::load) the grants again.
    pub(crate) async fn update(
        &mut self,
        planner: &Planner,
        meta: &Group<KvState>,
        kv: &Kv,
        fence: Revision,
    ) -> Result<(), RoundError> {
        let read = |key: &str| meta.read(|state| state.get(key)).map(|pair| pair.value);
        let changes = self.tokens.step(planner, read, now());

        let mut ops = Vec::new();
        for change in changes {
            match change {
                TokenChange::Grant { assignment, sha256 } => {
                    let Some(grant) = grant_for(meta, &assignment, sha256) else { continue };
                    let Assignment { id, deployment, instance, node, .. } = &assignment;
                    tracing::debug!(assignment = %id, %deployment, instance, %node, "token of an instance becomes valid");
                    ops.push(Op::put(key(*id), serde_json::to_vec(&grant)?));
                    self.tokens.insert(stored_token(*id, grant), now());
                }
                TokenChange::End(id, reason) => {
                    tracing::debug!(assignment = %id, ?reason, "token of an instance ends");
                    ops.push(Op::Delete(Keys::One(key(id))));
                    self.tokens.remove(id);
                }
            }
        }

        for ops in ops.chunks(OPS_MAX) {
            let txn = Txn { compare: vec![Compare::changed(keys::FENCE, fence)], ..Txn::of(ops.to_vec()) };
            if !matches!(kv.txn(&txn).await?, TxnReply::Done(_)) {
                return Err(RoundError::Fenced);
            }
        }
        Ok(())
    }

    /// Answers the agents. Call it only after an [`update`](Self::update) that has succeeded.
    pub(crate) fn answer_checks(&mut self) {
        for PendingCheck { from, token, reply } in self.checks.drain(..) {
            // The agent may have given up.
            let _ = reply.send(self.tokens.is_valid(from, &token));
        }
    }
}

/// Returns `None` unless the assignment's version declares rights.
fn grant_for(meta: &Group<KvState>, assignment: &Assignment, sha256: String) -> Option<InstanceGrant> {
    let key = keys::version(&assignment.deployment, assignment.version);
    let Version { spec, .. } = decode(&meta.read(|state| state.get(&key))?).ok()?;
    Some(InstanceGrant {
        deployment: assignment.deployment.clone(),
        instance: assignment.instance,
        node: assignment.node,
        sha256,
        stop_timeout: spec.update.stop_timeout,
        rights: spec.rights?,
    })
}

fn stored_token(assignment: AssignmentId, grant: InstanceGrant) -> StoredToken {
    let InstanceGrant { deployment, instance, node, sha256, stop_timeout, .. } = grant;
    let report = TokenReport { assignment, deployment, instance, sha256 };
    StoredToken { node, report, stop_timeout: stop_timeout.duration() }
}

fn key(id: AssignmentId) -> String {
    format!("{INSTANCE_GRANTS_PREFIX}{id}")
}
