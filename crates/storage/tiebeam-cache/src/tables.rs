use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tiebeam_views::CacheUsage;
use tokio::sync::watch;

use crate::error::{CACHES_MAX, OpenCacheError, check_name};
use crate::options::CacheOptions;
use crate::table::{AnyTable, Confirmation, Table};

/// The caches of a node by name. They last until the node stops, so a restarted actor finds its entries.
#[derive(Default)]
pub(crate) struct Tables {
    by_name: watch::Sender<BTreeMap<String, TypedTable>>,
    pub(crate) confirmation: Arc<Confirmation>,
}

/// A table with the type of its keys.
type TypedTable = (TypeId, Arc<dyn AnyTable>);

impl fmt::Debug for Tables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.by_name.borrow().keys()).finish()
    }
}

impl Tables {
    /// Returns the table of `name`, and creates it if there is none.
    pub(crate) fn open<K: 'static, V: Clone + Send + Sync + 'static>(
        &self,
        name: &str,
        options: CacheOptions<V>,
    ) -> Result<Arc<Table<V>>, OpenCacheError> {
        check_name(name)?;
        let limits = options.limits;
        limits.check().map_err(|error| OpenCacheError::Options { name: name.to_owned(), reason: error.to_string() })?;
        self.by_name.send_if_modified(|tables| {
            let is_new = !tables.contains_key(name) && tables.len() < CACHES_MAX;
            if is_new {
                let table = Arc::new(Table::new(options, Arc::clone(&self.confirmation)));
                tables.insert(name.to_owned(), (TypeId::of::<K>(), table));
            }
            is_new
        });
        let found = self.by_name.borrow().get(name).cloned();
        let (keys, table) = found.ok_or_else(|| OpenCacheError::TooMany(name.to_owned()))?;
        let table = (table as Arc<dyn Any + Send + Sync>).downcast::<Table<V>>().ok();
        let same = table.filter(|table| keys == TypeId::of::<K>() && table.limits() == limits);
        same.ok_or_else(|| OpenCacheError::Conflict(name.to_owned()))
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<dyn AnyTable>> {
        self.by_name.borrow().get(name).map(|(_, table)| Arc::clone(table))
    }

    pub(crate) fn all(&self) -> Vec<Arc<dyn AnyTable>> {
        self.by_name.borrow().values().map(|(_, table)| Arc::clone(table)).collect()
    }

    pub(crate) fn usage(&self) -> Vec<(String, CacheUsage)> {
        self.by_name.borrow().iter().map(|(name, (_, table))| (name.clone(), table.usage())).collect()
    }

    pub(crate) async fn wait_for_first(&self) {
        // The sender lives as long as `self`.
        let _ = self.by_name.subscribe().wait_for(|tables| !tables.is_empty()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{DURATION_MAX, ENTRY_OVERHEAD_BYTES, NAME_BYTES_MAX, STALENESS_MIN};

    fn options() -> CacheOptions<String> {
        CacheOptions::new(ENTRY_OVERHEAD_BYTES, String::len)
    }

    #[test]
    fn name_opens_the_same_table_only_with_the_same_types_and_options() {
        let tables = Tables::default();
        let first = tables.open::<u32, _>("a", options()).unwrap();
        assert!(Arc::ptr_eq(&first, &tables.open::<u32, _>("a", options()).unwrap()));
        let conflict = Some(OpenCacheError::Conflict("a".to_owned()));
        assert_eq!(tables.open::<u64, _>("a", options()).err(), conflict);
        assert_eq!(tables.open::<u32, Vec<u8>>("a", CacheOptions::new(ENTRY_OVERHEAD_BYTES, Vec::len)).err(), conflict);
        assert_eq!(tables.open::<u32, _>("a", options().time_to_live(DURATION_MAX)).err(), conflict);
    }

    #[test]
    fn caches_open_up_to_each_limit() {
        let tables = Tables::default();
        let open =
            |name: &str, options| tables.open::<u32, _>(name, options).map(drop).map_err(|error| error.to_string());
        for name in ["", "a b", "a/b", "..", &"n".repeat(NAME_BYTES_MAX + 1)] {
            assert!(open(name, options()).unwrap_err().starts_with("cache name"), "{name}");
        }
        let refused = [
            ("bytes_max is 399", CacheOptions::new(ENTRY_OVERHEAD_BYTES - 1, String::len)),
            ("time_to_live is 0ns", options().time_to_live(Duration::ZERO)),
            ("time_to_idle is", options().time_to_idle(Duration::MAX)),
            ("staleness_max is 1s, expected 2s", options().staleness_max(STALENESS_MIN / 2)),
        ];
        for (reason, options) in refused {
            assert!(open("a", options).unwrap_err().contains(reason), "{reason}");
        }
        open(&"n".repeat(NAME_BYTES_MAX), options().time_to_idle(DURATION_MAX).staleness_max(STALENESS_MIN)).unwrap();
        (1..CACHES_MAX).for_each(|number| open(&number.to_string(), options()).unwrap());
        assert!(open("more", options()).unwrap_err().contains("limit of 1000 caches"));
        open("1", options()).unwrap();
    }
}
