//! The service at the end of a chain. It remembers idempotency keys, as the manual advises.

use std::collections::{BTreeMap, BTreeSet};

use super::ledger::Item;

/// A request after which an item no longer has exactly one effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum KeyError {
    #[error("item {} has a second effect: it came with the key {first}, and now with {second}", item.number)]
    SecondKey { item: Item, first: String, second: String },
    #[error("item {} has no effect: its key {key} is that of item {}", item.number, owner.number)]
    SharedKey { item: Item, owner: Item, key: String },
    #[error("the key {key} came with the body {first}, and now with {second}")]
    OtherBody { key: String, first: String, second: String },
}

/// The effects so far. The service runs outside of the cluster, so it keeps them through restores and recoveries.
#[derive(Debug, Default)]
pub(super) struct Service {
    keys: BTreeMap<Item, String>,
    owners: BTreeMap<String, Item>,
    bodies: BTreeMap<String, String>,
    /// The items that may have several effects.
    repeatable: BTreeSet<Item>,
}

impl Service {
    /// Handles a request for an item. A repetition with the same key has no effect.
    pub(super) fn call(&mut self, item: Item, key: &str) -> Result<(), KeyError> {
        let owner = *self.owners.entry(key.to_owned()).or_insert(item);
        if owner != item {
            return Err(KeyError::SharedKey { item, owner, key: key.to_owned() });
        }

        let first = self.keys.entry(item).or_insert_with(|| key.to_owned());
        if first != key && !self.repeatable.contains(&item) {
            return Err(KeyError::SecondKey { item, first: first.clone(), second: key.to_owned() });
        }
        Ok(())
    }

    /// Refuses a known key with another body. A service would answer with the result of the first one.
    pub(super) fn compare_body(&mut self, key: &str, body: &str) -> Result<(), KeyError> {
        let first = self.bodies.entry(key.to_owned()).or_insert_with(|| body.to_owned());
        if first != body {
            return Err(KeyError::OtherBody { key: key.to_owned(), first: first.clone(), second: body.to_owned() });
        }
        Ok(())
    }

    /// Lets `items` come with further keys, after a step that the manual says gives them new ones.
    pub(super) fn allow_new_keys(&mut self, items: impl IntoIterator<Item = Item>) {
        self.repeatable.extend(items);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Item = Item { number: 1 };
    const SECOND: Item = Item { number: 2 };

    #[test]
    fn item_may_come_again_only_with_its_key() {
        let mut service = Service::default();
        service.call(FIRST, "a").unwrap();
        assert_eq!(service.call(FIRST, "a"), Ok(()));

        let error = KeyError::SecondKey { item: FIRST, first: "a".into(), second: "b".into() };
        assert_eq!(service.call(FIRST, "b"), Err(error));
    }

    #[test]
    fn new_keys_are_allowed_only_for_the_named_items() {
        let mut service = Service::default();
        service.allow_new_keys([FIRST]);
        let calls = [(FIRST, "a"), (FIRST, "b"), (SECOND, "c"), (SECOND, "d")];
        assert_eq!(calls.map(|(item, key)| service.call(item, key).is_ok()), [true, true, true, false]);
    }

    #[test]
    fn key_may_come_again_only_with_its_body() {
        let mut service = Service::default();
        let calls = [("a", "1"), ("b", "2"), ("a", "1"), ("a", "2")];
        assert_eq!(calls.map(|(key, body)| service.compare_body(key, body).is_ok()), [true, true, true, false]);
    }

    #[test]
    fn two_items_may_not_share_a_key() {
        let mut service = Service::default();
        service.call(FIRST, "a").unwrap();
        assert_eq!(service.call(SECOND, "a"), Err(KeyError::SharedKey { item: SECOND, owner: FIRST, key: "a".into() }));
    }
}
