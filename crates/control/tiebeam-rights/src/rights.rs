//! Changes the stored rights, and keeps a node's copy of them up to date.

pub mod actor_tokens;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_api::declared::owner_key;
use tiebeam_api::rights::{Acl, CallAcl, Callee, Effect, Quota, QuotaSubject, RIGHTS_PREFIX, WILDCARD};
use tiebeam_cluster::Cluster;
use tiebeam_kv_client::{Compare, Keys, Kv, KvError, Op, Revision, Txn, TxnReply, VALUE_BYTES_MAX};
use tiebeam_wire::ClusterVersion;
use tokio::sync::watch;

use crate::error::{RightsError, check_name};
use crate::instance_token::InstanceIdentity;
use crate::policy::{Policy, acls_key, call_acls_key, decode, deletion_key, quota_key, user_key};
use crate::quota::{Balances, Direction, Meter};
use crate::user::User;
use crate::{acl, quota};

/// The most users, the most users with ACLs, and the most quotas. Every node has all of them in memory. Further ones
/// are refused.
const ENTRIES_MAX: usize = 10_000;

/// The most names of deleted users that the cluster remembers. Beyond that it forgets the oldest.
const DELETED_USERS_MAX: usize = 10_000;

/// The most ACLs that name one user. Each check reads all of them. Further ones are refused.
const USER_ACLS_MAX: usize = 5_000;

/// The pause after the rights could not be read.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long a change waits until it applies on its own node.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The rights of a cluster as one node knows them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Rights {
    kv: Kv,
    cluster: Cluster,
    policy: watch::Sender<Arc<Policy>>,
    balances: Balances,
    trusts_local: Arc<AtomicBool>,
}

impl Rights {
    /// Makes the handle. Its policy is empty until [`Rights::follow`] runs.
    #[must_use]
    pub fn new(kv: Kv, cluster: Cluster) -> Self {
        Self {
            kv,
            cluster,
            policy: watch::Sender::default(),
            balances: Balances::default(),
            trusts_local: Arc::default(),
        }
    }

    /// Returns whether programs on this node's machine administer the cluster without signing in. Default false.
    #[must_use]
    pub fn trusts_local(&self) -> bool {
        self.trusts_local.load(Ordering::Relaxed)
    }

    /// Sets [`Rights::trusts_local`] for all clones.
    pub fn set_trusts_local(&self, trusts_local: bool) {
        self.trusts_local.store(trusts_local, Ordering::Relaxed);
    }

    /// Reads the rights, and applies each change. The future never ends; it may be dropped, and made again.
    pub fn follow(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                let Err(error) = self.read_and_follow().await;
                tracing::debug!(%error, "rights can't be followed; reading them again");
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        })
    }

    async fn read_and_follow(&self) -> Result<Infallible, KvError> {
        let page = self.kv.snapshot(&all_keys()).await?;
        let mut seen = page.revision;
        self.policy.send_replace(Arc::new(Policy::from_page(&page)));
        tracing::debug!(revision = seen.0, entries = page.pairs.len(), "rights are loaded");

        loop {
            let batches = self.kv.wait_for_changes(&all_keys(), &mut seen).await?;
            let mut policy = Policy::clone(&self.policy());
            for change in batches.iter().flat_map(|batch| &batch.changes) {
                policy.apply(&change.key, change.value.as_deref());
            }
            policy.revision = Some(seen);
            self.policy.send_replace(Arc::new(policy));
            if !batches.is_empty() {
                tracing::debug!(revision = seen.0, "rights have changed");
            }
        }
    }

    /// Returns the rights in this node's memory.
    #[must_use]
    pub fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.policy.borrow())
    }

    /// As [`Rights::policy`], but waits up to `timeout` until the node has read the rights once.
    pub async fn loaded_policy(&self, timeout: Duration) -> Option<Arc<Policy>> {
        if !self.policy.borrow().is_loaded() {
            self.wait_for(Revision(0), timeout).await;
        }
        Some(self.policy()).filter(|policy| policy.is_loaded())
    }

    async fn wait_for(&self, revision: Revision, timeout: Duration) {
        let mut policy = self.policy.subscribe();
        let applied =
            async { policy.wait_for(|policy| policy.revision.is_some_and(|read| read >= revision)).await.is_ok() };
        let _ = tiebeam_world::timeout(timeout, applied).await;
    }

    /// Waits until the user `name`, or the ACLs for that user, are no longer as in `before`.
    pub fn wait_for_change(&self, name: &str, before: Arc<Policy>) -> BoxFuture<'static, ()> {
        let mut policy = self.policy.subscribe();
        let name = name.to_owned();
        Box::pin(async move { drop(policy.wait_for(|now| !now.agrees_on(&name, &before)).await) })
    }

    /// Waits until the token of `instance` has ended, or the ACLs for all users are no longer as in `before`.
    pub fn wait_for_instance_change(
        &self,
        instance: Arc<InstanceIdentity>,
        before: Arc<Policy>,
    ) -> BoxFuture<'static, ()> {
        let mut policy = self.policy.subscribe();
        let has_changed = move |now: &Arc<Policy>| !now.has_instance(&instance) || !now.agrees_on(WILDCARD, &before);
        Box::pin(async move { drop(policy.wait_for(has_changed).await) })
    }

    /// Waits up to `timeout` until this node knows `token` as that of an instance.
    pub async fn wait_for_instance_token(&self, token: &str, timeout: Duration) {
        let mut policy = self.policy.subscribe();
        let known = async { policy.wait_for(|policy| policy.instance_of_token(token).is_some()).await.is_ok() };
        let _ = tiebeam_world::timeout(timeout, known).await;
    }

    /// Reads the rights with every change that was acknowledged before.
    ///
    /// # Errors
    /// [`RightsError::Store`].
    pub async fn latest_policy(&self) -> Result<Policy, RightsError> {
        Ok(Policy::from_page(&self.kv.snapshot(&all_keys()).await?))
    }

    /// Returns the meter for the records of a user, if a quota applies. Only Kafka's clients have a `client` id.
    #[must_use]
    pub fn meter(&self, direction: Direction, user: &str, client: Option<&str>) -> Option<Meter> {
        Meter::find(&self.policy().quotas, &self.balances, direction, (user, client))
    }

    /// Creates, changes or removes a user. `change` runs again if somebody else changes the user meanwhile.
    ///
    /// # Errors
    /// [`RightsError`], or the error of `change`.
    pub async fn change_user<R>(
        &self,
        name: &str,
        change: impl Fn(&mut Option<User>) -> Result<R, RightsError>,
    ) -> Result<R, RightsError> {
        check_name("user", name)?;
        if name == WILDCARD {
            return Err(RightsError::Invalid(format!("name of the user is {name:?}, which stands for all users")));
        }
        self.update(&user_key(name), owner_key("users", name), ("users", self.policy().users.len()), change).await
    }

    /// Removes a user, and the ACLs that allow the user something, so that a later user with this name doesn't inherit
    /// them. Those that deny stay. From cluster version 4 on, no certificate with this name signs in afterwards.
    ///
    /// # Errors
    /// [`RightsError`].
    pub async fn delete_user(&self, name: &str) -> Result<(), RightsError> {
        check_name("user", name)?;
        let not_found = || RightsError::NotFound(format!("user {name:?}"));
        if name == WILDCARD {
            return Err(not_found());
        }

        // The bearer of a certificate may have only ACLs.
        let policy = self.latest_policy().await?;
        let exists = self.kv.get(&user_key(name)).await?.is_some()
            || policy.acls().any(|acl| acl.user == name && acl.effect == Effect::Allow)
            || policy.call_acls().any(|acl| acl.user == name && acl.effect == Effect::Allow);
        if !exists {
            if policy.is_deleted(name) {
                return Err(not_found());
            }
            let hint = "to shut out certificates with this name, create the user first";
            return Err(RightsError::NotFound(format!("user {name:?}; hint: {hint}")));
        }

        // In this order, a deletion that has failed in the middle can be repeated.
        self.record_deletion(name, &policy).await?;
        self.remove_acls(name, |acl| acl.effect == Effect::Allow).await?;
        self.remove_call_acls(name, |acl| acl.effect == Effect::Allow).await?;
        self.change_user(name, |stored| Ok(stored.take())).await.map(drop)
    }

    async fn record_deletion(&self, name: &str, policy: &Policy) -> Result<(), RightsError> {
        if self.version().await < ClusterVersion::V4 {
            tracing::warn!(
                user = name,
                "certificates of a user who is deleted before cluster version 4 still sign in; hint: revoke them"
            );
            return Ok(());
        }

        let now_ms = tiebeam_world::wall_clock_ms();
        let mut ops = vec![Op::put(deletion_key(name), now_ms.to_string())];
        let is_full = policy.deletions.len() >= DELETED_USERS_MAX && !policy.deletions.contains_key(name);
        if is_full && let Some((oldest, _)) = policy.deletions.iter().min_by_key(|(_, at_ms)| **at_ms) {
            tracing::warn!(
                user = oldest.as_str(),
                "cluster forgets its oldest deleted user, whose certificates sign in again; hint: revoke them"
            );
            ops.push(Op::Delete(deletion_key(oldest).as_str().into()));
        }

        self.commit(&Txn::of(ops)).await.map(drop)
    }

    /// Adds those of `acls` that don't exist, all or none. They must all name `user`.
    ///
    /// # Errors
    /// [`RightsError`].
    pub async fn add_acls(&self, user: &str, acls: &[Acl]) -> Result<(), RightsError> {
        debug_assert!(acls.iter().all(|acl| acl.user == user));
        acls.iter().try_for_each(acl::check)?;
        self.change_acls(user, acls_key, self.policy().acls.len(), |stored| add_missing(user, stored, acls)).await
    }

    /// Removes the ACLs of `user` that `matches` selects, and returns them.
    ///
    /// # Errors
    /// [`RightsError`].
    pub async fn remove_acls(&self, user: &str, matches: impl Fn(&Acl) -> bool) -> Result<Vec<Acl>, RightsError> {
        let remove = |stored: &mut Vec<Acl>| Ok(stored.extract_if(.., |acl| matches(acl)).collect());
        self.change_acls(user, acls_key, self.policy().acls.len(), remove).await
    }

    /// Adds an ACL for calls, unless it exists.
    ///
    /// # Errors
    /// [`RightsError`].
    pub async fn add_call_acl(&self, acl: &CallAcl) -> Result<(), RightsError> {
        acl::check_call(acl)?;
        let version = self.version().await;
        version.require(ClusterVersion::V4, "ACLs for calls")?;
        if matches!(acl.resource, Callee::Actor | Callee::SharedData) {
            version.require(ClusterVersion::V5, "an ACL for actors or shared data")?;
        }

        let add = |stored: &mut Vec<CallAcl>| add_missing(&acl.user, stored, std::slice::from_ref(acl));
        self.change_acls(&acl.user, call_acls_key, self.policy().call_acls.len(), add).await
    }

    /// Removes the ACLs for calls of `user` that `matches` selects, and returns them.
    ///
    /// # Errors
    /// [`RightsError`].
    pub async fn remove_call_acls(
        &self,
        user: &str,
        matches: impl Fn(&CallAcl) -> bool,
    ) -> Result<Vec<CallAcl>, RightsError> {
        let remove = |stored: &mut Vec<CallAcl>| Ok(stored.extract_if(.., |acl| matches(acl)).collect());
        self.change_acls(user, call_acls_key, self.policy().call_acls.len(), remove).await
    }

    /// Changes the list at the `key` of `user`. As many as `users` have such a list.
    async fn change_acls<A: Serialize + DeserializeOwned, R>(
        &self,
        user: &str,
        key: fn(&str) -> String,
        users: usize,
        change: impl Fn(&mut Vec<A>) -> Result<R, RightsError>,
    ) -> Result<R, RightsError> {
        check_name("user", user)?;
        self.update(&key(user), owner_key("acls", user), ("users with ACLs", users), |stored: &mut Option<Vec<A>>| {
            let result = change(stored.get_or_insert_default());
            stored.take_if(|acls| acls.is_empty());
            result
        })
        .await
    }

    /// Changes the limits of `subject`, and returns the quota before and after. One without limits is removed.
    ///
    /// # Errors
    /// [`RightsError`].
    pub async fn change_quota(
        &self,
        subject: &QuotaSubject,
        change: impl Fn(&mut Quota),
    ) -> Result<(Option<Quota>, Quota), RightsError> {
        let unlimited = Quota { subject: subject.clone(), ..Quota::default() };
        quota::check(&unlimited)?;
        let owner = owner_key("quotas", &quota::name(subject));
        self.update(&quota_key(subject), owner, ("quotas", self.policy().quotas.len()), |stored: &mut Option<Quota>| {
            let mut quota = stored.clone().unwrap_or_else(|| unlimited.clone());
            change(&mut quota);
            quota::check(&quota)?;
            Ok((std::mem::replace(stored, (quota != unlimited).then(|| quota.clone())), quota))
        })
        .await
    }

    /// Changes the value of `key`, which is one of `count` entries of its kind.
    async fn update<T: Serialize + DeserializeOwned, R>(
        &self,
        key: &str,
        owner: String,
        (kind, count): (&str, usize),
        change: impl Fn(&mut Option<T>) -> Result<R, RightsError>,
    ) -> Result<R, RightsError> {
        loop {
            let before = self.kv.get(key).await?;
            let mut value = before.as_ref().and_then(|pair| decode(key, &pair.value));
            let result = change(&mut value)?;

            let ops = match value.map(|value| serde_json::to_vec(&value).expect("rights are plain data")) {
                after if after.as_deref() == before.as_ref().map(|pair| &*pair.value) => return Ok(result),
                // No application may prune a later entry of this name.
                None => vec![Op::Delete(key.into()), Op::Delete(owner.as_str().into())],
                Some(_) if before.is_none() && count >= ENTRIES_MAX => {
                    return Err(RightsError::Invalid(format!("cluster has {ENTRIES_MAX} {kind}, which is the limit")));
                }
                Some(after) if after.len() > VALUE_BYTES_MAX => {
                    let reason = format!("{key} would have {} bytes, the limit is {VALUE_BYTES_MAX}", after.len());
                    return Err(RightsError::Invalid(reason));
                }
                Some(after) => match key.strip_prefix(user_key("").as_str()).filter(|_| before.is_none()) {
                    Some(new_user) => vec![Op::put(key, after), Op::Delete(deletion_key(new_user).as_str().into())],
                    None => vec![Op::put(key, after)],
                },
            };

            let unchanged = Compare::changed(key, before.map_or(Revision(0), |pair| pair.revision));
            if self.commit(&Txn { compare: vec![unchanged], ..Txn::of(ops) }).await? {
                return Ok(result);
            }
            tracing::debug!(key, "another change of these rights has interfered, retrying");
        }
    }

    async fn version(&self) -> ClusterVersion {
        let version = tiebeam_world::timeout(APPLY_TIMEOUT, self.cluster.known_version()).await;
        version.unwrap_or_else(|_| self.cluster.version())
    }

    /// Returns whether the comparisons of `txn` held. If so, waits until the change applies on this node.
    async fn commit(&self, txn: &Txn) -> Result<bool, RightsError> {
        self.version().await.require(ClusterVersion::V3, "users, ACLs and quotas")?;
        let TxnReply::Done(revision) = self.kv.txn(txn).await? else { return Ok(false) };
        self.wait_for(revision, APPLY_TIMEOUT).await;
        Ok(true)
    }
}

fn add_missing<A: Clone + PartialEq>(user: &str, stored: &mut Vec<A>, acls: &[A]) -> Result<(), RightsError> {
    for acl in acls {
        if !stored.contains(acl) {
            stored.push(acl.clone());
        }
        if stored.len() > USER_ACLS_MAX {
            let reason = format!("user {user:?} would have more than the limit of {USER_ACLS_MAX} ACLs");
            return Err(RightsError::Invalid(format!("{reason}; hint: name resources by a prefix")));
        }
    }
    Ok(())
}

fn all_keys() -> Keys {
    Keys::Prefix(RIGHTS_PREFIX.to_owned())
}
