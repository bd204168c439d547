//! The keys and settings as one caller may use them.

use serde_json::Value;
use tiebeam_api::SECRETS_PREFIX;
use tiebeam_kv_client::settings::{Setting, Settings, SettingsError};
use tiebeam_kv_client::{Changes, Keys, Kv, KvError, Op, Page, Pair, Revision, Txn, TxnReply, Watch};
use tiebeam_rights::{Action, Permissions, ResourceType};

use super::secret::{
    CURRENT_SETTINGS, SETTING_TABLES, is_schema_of_secrets, is_secret_key, is_secret_setting, poses_as_secret,
};
use crate::access::AccessRole;
use crate::problem::Problem;

/// The keys and settings as a role may use them: secrets, deployments, routes and rights are for administrators alone.
///
/// For other roles, lists leave them out, and a request that names one fails with status 403, whether it exists or not.
/// Every route and page that takes a key or a path from its request must use this type.
#[derive(Clone, Debug)]
pub struct GuardedKeys {
    kv: Kv,
    role: Option<AccessRole>,
    /// The caller's permissions, if only ACLs admit it to the keys.
    by_acls: Option<Permissions>,
}

impl GuardedKeys {
    /// Limits `kv` to what `role` may see.
    #[must_use]
    pub const fn new(kv: Kv, role: Option<AccessRole>) -> Self {
        Self { kv, role, by_acls: None }
    }

    pub(crate) fn limited_to(self, by_acls: Option<Permissions>) -> Self {
        Self { by_acls, ..self }
    }

    /// Returns whether `key` may hold a secret, so that only administrators get its value.
    #[must_use]
    pub fn may_hold_secret(key: &str) -> bool {
        is_secret_key(key)
    }

    /// Returns whether the value of `setting` is a secret.
    #[must_use]
    pub fn holds_secret(setting: &Setting) -> bool {
        is_secret_setting(setting.node.as_deref(), &setting.path)
    }

    /// Reads a key.
    ///
    /// # Errors
    /// Returns a [`Problem`] if the role may not read it, or the store fails.
    pub async fn get(&self, key: &str) -> Result<Option<Pair>, Problem> {
        self.check_key(Action::Read, key)?;
        Ok(self.kv.get(key).await?)
    }

    /// Returns up to `limit` keys after the key `after`. The page is empty only if the role may see no further key.
    ///
    /// # Errors
    /// Returns a [`Problem`] if the store fails.
    pub async fn range(&self, keys: &Keys, after: &str, limit: u32) -> Result<Page, Problem> {
        let mut page = self.kv.range(keys, after, limit).await?;
        while let Some(last) = page.pairs.last().filter(|_| page.pairs.iter().all(|pair| self.hides(&pair.key))) {
            page = self.kv.range(keys, &last.key, u32::MAX).await?;
        }
        page.pairs.retain(|pair| !self.hides(&pair.key));
        page.pairs.truncate(limit.max(1) as usize);
        Ok(page)
    }

    pub(crate) async fn snapshot(&self, keys: &Keys) -> Result<Page, Problem> {
        let mut page = self.kv.snapshot(keys).await?;
        page.pairs.retain(|pair| !self.hides(&pair.key));
        Ok(page)
    }

    pub(crate) async fn watch(&self, keys: Keys, after: Option<Revision>) -> Result<GuardedWatch, Problem> {
        Ok(GuardedWatch { watch: self.kv.watch(keys, after).await?, keys: self.clone() })
    }

    /// Runs a transaction.
    ///
    /// # Errors
    /// Returns a [`Problem`] if it compares or changes a key that the role may not see, or the store fails.
    pub async fn txn(&self, txn: &Txn) -> Result<TxnReply, Problem> {
        // A comparison tests a guess, and a failed one returns the value.
        for compare in &txn.compare {
            self.check_key(Action::Read, &compare.key)?;
        }
        if self.is_restricted() {
            for op in txn.then.iter().chain(&txn.or_else) {
                self.check_op(op).await?;
            }
        }
        Ok(self.kv.txn(txn).await?)
    }

    /// Returns the current version of each setting that the role may see, and the keys of unreadable ones.
    ///
    /// # Errors
    /// Returns a [`Problem`] if the store fails.
    pub async fn settings(&self) -> Result<(Vec<Setting>, Vec<String>), Problem> {
        let mut settings = Vec::new();
        let mut unreadable = Vec::new();
        for pair in self.kv.snapshot(&Keys::Prefix(CURRENT_SETTINGS.to_owned())).await?.pairs {
            match serde_json::from_slice::<Setting>(&pair.value) {
                Ok(setting) => settings.push(setting),
                Err(_) => unreadable.push(pair.key),
            }
        }
        unreadable.retain(|key| !self.hides(key));
        settings.retain(|setting| self.check_setting(setting.node.as_deref(), &setting.path).is_ok());
        Ok((settings, unreadable))
    }

    /// Returns the kept versions of a setting, the newest first.
    ///
    /// # Errors
    /// Returns a [`Problem`] if there is none, the role may not read it, or the store fails.
    pub async fn versions(&self, node: Option<&str>, path: &str) -> Result<Vec<Setting>, Problem> {
        let versions = self.check_setting(node, path)?.versions(node, path).await?;
        if versions.is_empty() {
            return Err(Problem::not_found(format!("there is no setting {path:?}")));
        }
        Ok(versions)
    }

    /// Returns the value that this node has in memory.
    pub(crate) fn live_value(&self, path: &str) -> Result<Value, Problem> {
        let value = self.check_setting(None, path)?.live_value(path);
        value.ok_or_else(|| Problem::not_found(format!("this node has no value of {path:?} in memory")))
    }

    /// As [`Settings::set_first_valid`].
    pub(crate) async fn set(
        &self,
        node: Option<&str>,
        path: &str,
        values: &[Option<Value>],
        by: &str,
    ) -> Result<(u64, Option<Value>), Problem> {
        Ok(self.check_setting(node, path)?.set_first_valid(node, path, values, by).await?)
    }

    /// Restores a version of a setting, and returns the new version.
    ///
    /// # Errors
    /// Returns a [`Problem`] if the role may not change it, or as [`Settings::roll_back`] fails.
    pub async fn roll_back(&self, node: Option<&str>, path: &str, version: u64, by: &str) -> Result<u64, Problem> {
        Ok(self.check_setting(node, path)?.roll_back(node, path, version, by).await?)
    }

    pub(crate) async fn set_schema(&self, path: &str, schema: Option<Value>) -> Result<(), Problem> {
        if self.is_restricted() && is_schema_of_secrets(path) {
            return Err(refusal(&format!("a schema of {path:?} applies to secrets")));
        }
        match Settings::new(self.kv.clone(), "").set_schema(path, schema).await {
            // All settings are checked again, and the error quotes the first value that violates its own schema.
            Err(SettingsError::Refused { path, .. }) if self.is_restricted() && path.contains(SECRETS_PREFIX) => {
                Err(Problem::invalid("a secret violates its schema; hint: ask an administrator to fix that first"))
            }
            result => Ok(result?),
        }
    }

    fn is_restricted(&self) -> bool {
        self.role.is_none_or(|role| role < AccessRole::Administrator)
    }

    fn is_secret(&self, key: &str) -> bool {
        self.is_restricted() && is_secret_key(key)
    }

    fn is_denied(&self, action: Action, key: &str) -> bool {
        // Settings need a role, also by way of their keys.
        let changes_setting = action == Action::Write && SETTING_TABLES.iter().any(|table| key.starts_with(table));
        self.by_acls
            .as_ref()
            .is_some_and(|permissions| changes_setting || !permissions.allows(action, ResourceType::Key, key))
    }

    fn hides(&self, key: &str) -> bool {
        self.is_secret(key) || self.is_denied(Action::Read, key)
    }

    fn check_key(&self, action: Action, key: &str) -> Result<(), Problem> {
        if self.is_secret(key) {
            Err(refusal(&format!("key {key:?} may hold a secret")))
        } else if self.is_denied(action, key) {
            Err(Problem::forbidden(format!("no ACL allows {action} on key {key:?}")))
        } else {
            Ok(())
        }
    }

    /// Returns the settings if the role may use this one.
    fn check_setting(&self, node: Option<&str>, path: &str) -> Result<Settings, Problem> {
        if self.is_restricted() && is_secret_setting(node, path) {
            return Err(refusal(&format!("setting {path:?} is a secret")));
        }
        // The node's name only matters for reading the value that applies to a node.
        Ok(Settings::new(self.kv.clone(), ""))
    }

    async fn check_op(&self, op: &Op) -> Result<(), Problem> {
        match op {
            Op::Put { key, value, .. } if poses_as_secret(key, value) => {
                Err(refusal(&format!("the value for key {key:?} names the path of a secret")))
            }
            Op::Put { key, .. } | Op::Delete(Keys::One(key)) => self.check_key(Action::Write, key),
            Op::Delete(keys) => self.check_deletion(keys).await,
        }
    }

    /// Looks at the existing keys, so that operators can delete tables and settings by prefix where no secret is. The
    /// reserved prefixes protect deployments.
    async fn check_deletion(&self, keys: &Keys) -> Result<(), Problem> {
        let overlaps = |table: &&str| match keys {
            Keys::Prefix(prefix) => table.starts_with(prefix) || prefix.starts_with(table),
            _ => true,
        };
        let covers = |permissions: &Permissions| {
            let prefix = if let Keys::Prefix(prefix) = keys { prefix.as_str() } else { "" };
            permissions.allows_whole_prefix(Action::Write, ResourceType::Key, prefix)
                && !SETTING_TABLES.iter().any(overlaps)
        };
        if !self.by_acls.as_ref().is_none_or(covers) {
            return Err(Problem::forbidden("no ACL allows write on all keys to delete"));
        }

        for table in SETTING_TABLES.into_iter().filter(overlaps) {
            let pairs = self.kv.list(table).await?;
            if pairs.iter().any(|pair| keys.contains(&pair.key) && self.is_secret(&pair.key)) {
                return Err(refusal("the keys to delete include secrets"));
            }
        }
        Ok(())
    }
}

/// Receives the changes that a role may see.
pub(crate) struct GuardedWatch {
    watch: Watch,
    keys: GuardedKeys,
}

impl GuardedWatch {
    /// Returns the changes of the next revision; there are none if all are hidden.
    pub(crate) async fn next(&mut self) -> Result<Changes, KvError> {
        let mut batch = self.watch.next().await?;
        batch.changes.retain(|change| !self.keys.hides(&change.key));
        Ok(batch)
    }
}

fn refusal(reason: &str) -> Problem {
    Problem::forbidden(format!("{reason}, so this needs the role administrator"))
}
