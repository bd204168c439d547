//! How long finished instances are kept.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;

/// Specifies how long finished instances of a definition are kept. Failed instances are kept until they are retried or
/// resolved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// How long an instance is kept after it has finished.
    pub max_age: Option<Duration>,
    /// The approximate number of instances that are kept, the newest ones. Instances are spread over partitions,
    /// each of which keeps its share.
    pub max_count: Option<u64>,
}

/// Retention by the name of the definition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionRules {
    /// For definitions with a rule of their own.
    pub definitions: BTreeMap<String, Retention>,
    /// For all others.
    pub others: Retention,
}

/// Returns the current rules, or `None` if they can't be read.
pub trait RetentionSource: Send + Sync + 'static {
    /// Each node that leads a partition calls this periodically.
    fn rules(&self) -> BoxFuture<'static, Option<RetentionRules>>;
}

impl RetentionRules {
    /// Returns whether all instances are kept forever.
    pub(crate) fn keeps_everything(&self) -> bool {
        self.definitions.values().chain([&self.others]).all(|rule| *rule == Retention::default())
    }

    /// The rule for one definition.
    pub(crate) fn of(&self, definition: &str) -> Retention {
        self.definitions.get(definition).copied().unwrap_or(self.others)
    }
}

impl Retention {
    /// Returns whether to remove an instance that finished `age_ms` ago, if `newer` other instances of its definition
    /// have finished later in the same one of `partitions`.
    pub(crate) fn is_expired(self, age_ms: i64, newer: u64, partitions: u32) -> bool {
        let is_old =
            self.max_age.is_some_and(|max_age| u128::try_from(age_ms).is_ok_and(|age| age > max_age.as_millis()));
        let is_surplus = self.max_count.is_some_and(|max_count| newer >= max_count.div_ceil(partitions.into()));
        is_old || is_surplus
    }
}
