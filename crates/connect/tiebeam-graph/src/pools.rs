//! The pool of each database that is in use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tiebeam_world::lock;

use crate::config::{Config, SettingSource};
use crate::error::GraphError;
use crate::pool::Pool;

pub(crate) struct Pools {
    source: Box<dyn SettingSource>,
    open: Mutex<BTreeMap<String, Arc<Pool>>>,
}

impl Pools {
    pub(crate) fn new(source: impl SettingSource) -> Self {
        Self { source: Box::new(source), open: Mutex::default() }
    }

    /// Returns the pool for the present settings of a database. A former one closes after its last call.
    pub(crate) async fn get(&self, name: &str) -> Result<Arc<Pool>, GraphError> {
        let config = Config::read(&*self.source, name).await;
        let mut open = lock(&self.open);
        if matches!(config, Err(GraphError::Invalid(_))) && open.remove(name).is_some() {
            tracing::debug!(database = name, "setting is missing or invalid, closing the pool");
        }

        let config = config?;
        if let Some(pool) = open.get(name).filter(|pool| *pool.config == config) {
            return Ok(Arc::clone(pool));
        }

        tracing::debug!(database = name, setting_has_changed = open.contains_key(name), "opening a pool");
        let pool = Arc::new(Pool::new(name, config));
        open.insert(name.to_owned(), Arc::clone(&pool));
        Ok(pool)
    }

    pub(crate) fn all(&self) -> BTreeMap<String, Arc<Pool>> {
        lock(&self.open).clone()
    }
}
