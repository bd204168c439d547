use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_actor::{Addr, Handler, System};
use tiebeam_secrets::READ_SECRETS;
use tokio::sync::watch;

use super::error::SettingsError;
use super::state::LiveState;
use super::subscription::{SettingChanged, SettingWatch, Subscription};
use super::values::{Scope, Update};
use super::{Setting, check_path};
use crate::client::{Kv, KvError};
use crate::table::{parse_row_key, row_keys};
use crate::txn::Revision;

/// The pause before the settings are read again after an error.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The settings that apply to this node, in its memory. Cheap to clone.
///
/// A change that is made through this node is visible here when it returns. Other changes usually arrive within
/// milliseconds. Without a majority the last values stay, also over a restart; only secrets aren't kept on disk.
#[derive(Clone, Debug)]
pub struct LiveSettings {
    kv: Kv,
    system: System,
    state: Arc<LiveState>,
}

impl Kv {
    /// Makes the settings in memory of the node with this name, and a client whose changes they reflect at once.
    #[must_use]
    #[doc(hidden)]
    pub fn with_live_settings(mut self, node: &str, system: System) -> (Self, LiveSettings) {
        let state = Arc::new(LiveState::new(node));
        self.live_settings = Some(Arc::clone(&state));
        (self.clone(), LiveSettings { kv: self, system, state })
    }
}

impl LiveSettings {
    /// Returns the value that applies to this node, if there is one.
    ///
    /// # Errors
    /// Returns [`SettingsError::Type`].
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, SettingsError> {
        let value = self.state.values().get(path).cloned();
        let decoded = value.map(|value| T::deserialize(&*value)).transpose();
        decoded.map_err(|source| SettingsError::Type { path: path.to_owned(), source })
    }

    /// Returns the values at and below `path` by their full paths. An empty path returns all values.
    #[must_use]
    pub fn list(&self, path: &str) -> BTreeMap<String, Arc<Value>> {
        self.state.values().list(path)
    }

    /// Waits until the node has read the store since it started, which needs a majority. Before that it has the values
    /// of its last run, or none at its first start. Cancel safe.
    pub async fn wait_until_current(&self) {
        // The sender lives as long as `self`.
        let _ = self.changes().wait_for(|is_current| *is_current).await;
    }

    /// Watches the value of `path`, for code outside of actors. `default` applies while the setting has no value.
    ///
    /// # Errors
    /// Returns [`SettingsError::Path`].
    pub fn watch<T: DeserializeOwned + Clone>(&self, path: &str, default: T) -> Result<SettingWatch<T>, SettingsError> {
        check_path(path)?;
        Ok(SettingWatch::new(Arc::clone(&self.state), path, default))
    }

    /// Sends `actor` a [`SettingChanged`] with the current value of `path`, and another one after each change, until
    /// the actor ends. The values are those of [`SettingWatch::next`].
    ///
    /// A full mailbox delays only this subscription, and loses no value even if it drops other messages. An actor that
    /// subscribes in its `init` does so again after each restart.
    ///
    /// # Errors
    /// Returns [`SettingsError::Path`] and [`SettingsError::Subscriber`].
    pub fn subscribe<T>(
        &self,
        path: &str,
        default: T,
        actor: Addr<impl Handler<SettingChanged<T>>>,
    ) -> Result<Subscription, SettingsError>
    where
        T: DeserializeOwned + Clone + Send + 'static,
    {
        if !self.system.is_alive(actor.pid()) {
            return Err(SettingsError::Subscriber(actor.pid()));
        }
        Ok(Subscription::start(self.watch(path, default)?, &self.system, actor))
    }

    /// Refuses values at and below `path` that aren't a `T` or that `check` rejects, for rules that a schema can't
    /// express. A panic refuses the value too. Replaces an earlier check of the same path.
    ///
    /// The check applies to changes through this node, by Rust, HTTP or command, so add it on all nodes. Values that
    /// are already stored aren't checked.
    pub fn add_check<T: DeserializeOwned>(
        &self,
        path: &str,
        check: impl Fn(T) -> Result<(), String> + Send + Sync + 'static,
    ) {
        let decode_and_check = move |value: &Value| check(T::deserialize(value).map_err(|error| error.to_string())?);
        self.state.set_check(path, Arc::new(decode_and_check));
    }

    /// Lets this node refuse a new setting below `path` while it knows `count_max` of them. Concurrent changes can
    /// exceed that number.
    #[doc(hidden)]
    pub fn set_limit(&self, path: &str, count_max: usize) {
        tiebeam_world::lock(&self.state.limits).insert(path.to_owned(), count_max);
    }

    /// Returns a receiver that wakes at each change. Its value is whether the store was read since the node started.
    #[must_use]
    #[doc(hidden)]
    pub fn changes(&self) -> watch::Receiver<bool> {
        self.state.is_current.subscribe()
    }

    /// Adopts the values of the node's last run, until the store is read. Call it before [`Self::follow`].
    #[doc(hidden)]
    pub fn preload(&self, values: BTreeMap<String, Value>) {
        let revision = Revision::default();
        let update = |(path, value)| Update { scope: Scope::AllNodes, path, value: Some(value), revision };
        self.state.replace(values.into_iter().map(update).collect(), revision, revision);
    }

    /// Keeps the values up to date. Never returns.
    #[doc(hidden)]
    pub fn follow(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                let Err(error) = self.read_and_follow().await;
                tracing::debug!(%error, "settings can't be followed; reading all of them again");
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        })
    }

    async fn read_and_follow(&self) -> Result<Infallible, KvError> {
        let keys = row_keys::<Setting>();
        let known = self.state.values().newest();
        let page = self.kv.snapshot(&keys).await?;
        let copy = page.pairs.into_iter().filter_map(|pair| self.update(&pair.key, Some(pair.value), pair.revision));
        self.state.replace(copy.collect(), page.revision, known);
        self.state.is_current.send_replace(true);
        let mut seen = page.revision;
        loop {
            for batch in self.kv.wait_for_changes(&keys, &mut seen).await? {
                let changes = batch.changes.into_iter();
                let updates = changes.filter_map(|change| self.update(&change.key, change.value, batch.revision));
                self.state.apply(updates.collect());
            }
        }
    }

    /// Returns the update that a stored row means for this node, if any.
    fn update(&self, key: &str, row: Option<Bytes>, revision: Revision) -> Option<Update> {
        let row_key = parse_row_key::<Setting>(key);
        let (node, path) = Setting::split_row_key(&row_key)?;
        let scope = self.state.scope(node)?;
        // One key that was written by hand must not stop all other settings.
        let value = row.map(|row| serde_json::from_slice::<Setting>(&row)).transpose().unwrap_or_else(|_| {
            tracing::warn!(key, "key doesn't hold a setting, so the setting has no value; delete the key");
            None
        });
        let value = value.and_then(|setting| setting.value);
        if let Some(value) = &value {
            READ_SECRETS.add_setting(path, value);
        }
        Some(Update { scope, path: path.to_owned(), value, revision })
    }
}
