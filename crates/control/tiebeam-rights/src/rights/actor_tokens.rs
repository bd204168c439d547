//! Issues, verifies and revokes the tokens for durable actors.

use std::time::Duration;

use tiebeam_wire::ClusterVersion;

use super::Rights;
use crate::actor_token::{ACTOR_TOKEN_KEY, ActorGrant, ActorTokenError, SigningKey, Unverified};
use crate::error::RightsError;
use crate::policy::Policy;

/// How long a token with an unknown key waits. Another node may have made that key a moment ago.
const NEW_KEY_WAIT: Duration = Duration::from_secs(1);

/// The longest pause between two looks at the clock, which may be set meanwhile.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Signs a token. The first one of a cluster creates the key; later ones need no other node.
///
/// # Errors
/// [`RightsError`].
pub async fn issue(rights: &Rights, grant: &ActorGrant) -> Result<String, RightsError> {
    if let Some(key) = &rights.policy().actor_token_key {
        return Ok(key.sign(grant));
    }

    rights.version().await.require(ClusterVersion::V5, "a token for an actor")?;
    let get_or_create = |key: &mut Option<SigningKey>| Ok(key.get_or_insert_with(SigningKey::generate).clone());
    let key = rights.update(ACTOR_TOKEN_KEY, String::new(), ("keys", 0), get_or_create).await?;
    Ok(key.sign(grant))
}

/// Ends all tokens for actors that exist, by replacing the key.
///
/// # Errors
/// [`RightsError`].
pub async fn revoke_all(rights: &Rights) -> Result<(), RightsError> {
    let replace = |key: &mut Option<SigningKey>| {
        *key = key.as_ref().map(|_| SigningKey::generate());
        Ok(())
    };
    rights.update(ACTOR_TOKEN_KEY, String::new(), ("keys", 0), replace).await
}

/// Returns what `token` grants, and a future that completes when it expires or is revoked.
///
/// # Errors
/// [`ActorTokenError`].
pub async fn verify(
    rights: &Rights,
    token: &str,
) -> Result<(ActorGrant, impl Future<Output = ()> + Send + use<>), ActorTokenError> {
    let token = Unverified::parse(token).ok_or(ActorTokenError::Invalid)?;
    let key_id = token.key_id;
    let has_key = move |policy: &Policy| policy.actor_token_key.as_ref().is_some_and(|key| key.id == key_id);

    let mut policies = rights.policy.subscribe();
    let known = async { policies.wait_for(|policy| has_key(policy)).await.is_ok() };
    let _ = tiebeam_world::timeout(NEW_KEY_WAIT, known).await;
    let grant = token.verify(rights.policy().actor_token_key.as_ref(), now_ms(rights))?;

    let expiry = wait_until(rights.clone(), grant.expires_ms);
    let end = async move {
        let revocation = async { policies.wait_for(|policy| !has_key(policy)).await.is_ok() };
        tokio::select! {
            biased;
            _ = revocation => {}
            () = expiry => {}
        }
    };
    Ok((grant, end))
}

/// Returns the time by which tokens expire: that of the cluster, or this node's while it knows no other.
#[must_use]
pub fn now_ms(rights: &Rights) -> i64 {
    rights.cluster.clock().verified_now_ms().unwrap_or_else(tiebeam_world::wall_clock_ms)
}

async fn wait_until(rights: Rights, moment_ms: i64) {
    while let Ok(left_ms @ 1..) = u64::try_from(moment_ms.saturating_sub(now_ms(&rights))) {
        tiebeam_world::sleep(Duration::from_millis(left_ms).min(CLOCK_CHECK_INTERVAL)).await;
    }
}
