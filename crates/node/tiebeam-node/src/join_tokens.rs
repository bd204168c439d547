//! Keeps the cluster's join tokens in the key store, so that every core with the authority's key can admit nodes.
//!
//! ```text
//! tiebeam/join/tokens/ID    a token, with a keyed hash in place of its secret
//! tiebeam/join/next-id      the counter of node ids
//! tiebeam/join/cores/ID     an admitted core that hasn't added itself to the layout yet
//! ```
//!
//! One transaction changes all three when a node is admitted. Nothing is written before cluster version 5.

mod admission;
mod error;
mod ids;
mod new_core;
mod record;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use tiebeam_api::operations::CreateJoinToken;
use tiebeam_api::{JoinRole, JoinTokenView, NewJoinToken};
use tiebeam_kv::{Keys, OPS_MAX, Op, Revision, Txn, TxnReply};
use tiebeam_net::ca::Authority;
use tiebeam_net::join::{ClusterToken, TOKENS_MAX};
use tiebeam_subsystem::Context;
use tiebeam_wire::ClusterVersion;

pub(crate) use self::admission::TokenAdmissions;
use self::error::JOIN_TOKEN_USES_MAX;
pub(crate) use self::error::JoinTokenError;
pub use self::ids::FIRST_ASSIGNED_ID;
pub(crate) use self::new_core::{add_again, add_to_layout};
use self::record::{TokenRecord, node_role};

const TOKENS_PREFIX: &str = "tiebeam/join/tokens/";

const DAY_MS: u64 = 24 * 3_600_000;
/// The lifetimes that a token may have. The longest is that of an authority.
const LIFETIMES_MS: RangeInclusive<u64> = 1_000..=3_650 * DAY_MS;

/// Creates, lists and revokes tokens. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct JoinTokens {
    context: Context,
}

impl JoinTokens {
    pub(crate) fn new(context: &Context) -> Self {
        Self { context: context.clone() }
    }

    pub(crate) fn require_version(&self) -> Result<(), JoinTokenError> {
        Ok(self.context.cluster.version().require(ClusterVersion::V5, "a join token of the cluster")?)
    }

    pub(crate) async fn create(
        &self,
        authority: &Authority,
        request: &CreateJoinToken,
    ) -> Result<NewJoinToken, JoinTokenError> {
        let lifetime_ms = request.ttl_ms.unwrap_or(DAY_MS);
        check_limits(request.role, request.uses, lifetime_ms)?;

        let now_ms = self.now_ms();
        let (expired, valid): (Vec<_>, Vec<_>) =
            self.read_all().await?.into_iter().partition(|(_, record)| record.has_expired(now_ms));
        if valid.len() >= TOKENS_MAX {
            return Err(JoinTokenError::TooMany);
        }

        let token = ClusterToken::generate(authority, node_role(request.role))?;
        let record = TokenRecord {
            role: request.role,
            digest: token.digest(authority),
            expires_at_ms: now_ms.saturating_add_unsigned(lifetime_ms),
            uses: request.uses,
            admitted: 0,
            nodes: BTreeMap::new(),
            seal: String::new(),
        };

        // Only a creation adds a record, so deleting the expired ones here bounds their number.
        let deletions = expired.iter().take(OPS_MAX - 1).map(|(id, _)| Op::Delete(Keys::One(token_key(id))));
        let mut ops: Vec<Op> = deletions.collect();
        ops.push(Op::put(token_key(&token.id()), record.clone().encode_sealed(authority)?));
        self.commit(&Txn::of(ops)).await?;

        tracing::info!(token_id = token.id(), role = %record.role, uses = record.uses, "join token created");
        Ok(NewJoinToken::new(token.id(), token.to_string(), record.expires_at_ms))
    }

    pub(crate) async fn list(&self) -> Result<Vec<JoinTokenView>, JoinTokenError> {
        let now_ms = self.now_ms();
        let mut tokens = self.read_all().await?;
        tokens.retain(|(_, record)| !record.has_expired(now_ms));
        tokens.sort_by_key(|(_, record)| record.expires_at_ms);
        Ok(tokens.iter().map(|(id, record)| record.view(id)).collect())
    }

    pub(crate) async fn revoke(&self, id: &str) -> Result<(), JoinTokenError> {
        // The error doesn't repeat another text, which may be a whole token.
        if id.len() != 16 || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(JoinTokenError::Id);
        }
        if self.context.kv.get(&token_key(id)).await?.is_none() {
            return Err(JoinTokenError::NotFound(id.to_owned()));
        }

        self.context.kv.delete(Keys::One(token_key(id))).await?;
        tracing::info!(token_id = id, "join token revoked");
        Ok(())
    }

    async fn read(&self, id: &str) -> Result<Option<(TokenRecord, Revision)>, JoinTokenError> {
        let Some(pair) = self.context.kv.get(&token_key(id)).await? else { return Ok(None) };
        Ok(Some((serde_json::from_slice(&pair.value)?, pair.revision)))
    }

    /// Returns the records with their ids.
    async fn read_all(&self) -> Result<Vec<(String, TokenRecord)>, JoinTokenError> {
        let mut tokens = Vec::new();
        for pair in self.context.kv.list(TOKENS_PREFIX).await? {
            let id = pair.key[TOKENS_PREFIX.len()..].to_owned();
            tokens.push((id, serde_json::from_slice(&pair.value)?));
        }
        Ok(tokens)
    }

    /// Returns whether the comparisons of `txn` held, so that it was applied.
    async fn commit(&self, txn: &Txn) -> Result<bool, JoinTokenError> {
        match self.context.kv.txn(txn).await? {
            TxnReply::Done(_) => Ok(true),
            TxnReply::Conflict(_) => Ok(false),
            TxnReply::Invalid(reason) => Err(JoinTokenError::Invalid(reason)),
        }
    }

    fn now_ms(&self) -> i64 {
        self.context.cluster.clock().now_ms()
    }
}

fn token_key(id: &str) -> String {
    format!("{TOKENS_PREFIX}{id}")
}

fn check_limits(role: JoinRole, uses: Option<u32>, lifetime_ms: u64) -> Result<(), JoinTokenError> {
    match uses {
        None if role == JoinRole::Core => Err(JoinTokenError::UsesMissing),
        Some(uses) if !(1..=JOIN_TOKEN_USES_MAX).contains(&uses) => Err(JoinTokenError::Uses(uses)),
        _ if !LIFETIMES_MS.contains(&lifetime_ms) => Err(JoinTokenError::Lifetime(lifetime_ms)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise clients could change tokens, and a backup would carry them into another cluster.
    #[test]
    fn keys_of_tokens_are_reserved() {
        assert!(tiebeam_api::RESERVED_PREFIXES.iter().any(|prefix| TOKENS_PREFIX.starts_with(prefix)));
    }
}
