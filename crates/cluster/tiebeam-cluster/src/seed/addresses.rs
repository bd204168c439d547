//! Tracks the addresses of each seed, and which changes to log. Does no IO.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::SEED_ADDRESSES_MAX;

/// The addresses of each seed, by its position in the configuration.
#[derive(Debug)]
pub(crate) struct SeedAddresses {
    /// Configured addresses, which remain whatever names and files yield.
    fixed: BTreeSet<SocketAddr>,
    seeds: BTreeMap<usize, Entry>,
}

#[derive(Debug, Default)]
struct Entry {
    addresses: BTreeSet<SocketAddr>,
    failed: bool,
}

/// The consequences of a resolution that may have failed with `E`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Change<E> {
    /// Addresses that this seed didn't yield before.
    pub(super) added: Vec<SocketAddr>,
    /// Addresses that no seed yields any more.
    pub(super) removed: Vec<SocketAddr>,
    /// What to log: that resolution fails, or that it works again; once each.
    pub(super) log: Option<Result<(), E>>,
}

impl SeedAddresses {
    pub(crate) const fn new(fixed: BTreeSet<SocketAddr>) -> Self {
        Self { fixed, seeds: BTreeMap::new() }
    }

    /// Applies the result of one resolution. After a failure, the seed keeps its addresses.
    pub(super) fn resolved<E>(&mut self, index: usize, found: Result<BTreeSet<SocketAddr>, E>) -> Change<E> {
        let entry = self.seeds.entry(index).or_default();
        let addresses = match found {
            Ok(addresses) => addresses.into_iter().take(SEED_ADDRESSES_MAX).collect(),
            Err(error) => {
                let log = (!std::mem::replace(&mut entry.failed, true)).then_some(Err(error));
                return Change { added: Vec::new(), removed: Vec::new(), log };
            }
        };
        let log = std::mem::replace(&mut entry.failed, false).then_some(Ok(()));
        let before = std::mem::replace(&mut entry.addresses, addresses);
        let added = self.seeds[&index].addresses.difference(&before).copied().collect();
        let removed = before.into_iter().filter(|address| !self.contains_address(*address)).collect();
        Change { added, removed, log }
    }

    fn contains_address(&self, address: SocketAddr) -> bool {
        self.fixed.contains(&address) || self.seeds.values().any(|entry| entry.addresses.contains(&address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    fn found(ports: impl IntoIterator<Item = u16>) -> Result<BTreeSet<SocketAddr>, String> {
        Ok(ports.into_iter().map(at).collect())
    }

    fn change(added: &[u16], removed: &[u16], log: Option<Result<(), &str>>) -> Change<String> {
        let addresses = |ports: &[u16]| ports.iter().copied().map(at).collect();
        let log = log.map(|log| log.map_err(str::to_owned));
        Change { added: addresses(added), removed: addresses(removed), log }
    }

    #[test]
    fn added_and_removed_addresses_are_reported_once() {
        let mut addresses_by_seed = SeedAddresses::new(BTreeSet::new());
        assert_eq!(addresses_by_seed.resolved(0, found([1, 2])), change(&[1, 2], &[], None));
        assert_eq!(addresses_by_seed.resolved(0, found([1, 2])), Change::default());
        assert_eq!(addresses_by_seed.resolved(1, found([2, 3])), change(&[2, 3], &[], None));
        assert_eq!(
            addresses_by_seed.resolved(0, found([4])),
            change(&[4], &[1], None),
            "the other seed still yields 2"
        );
    }

    /// A name server that is down for a minute must neither fill the log nor remove the seeds.
    #[test]
    fn failed_resolution_is_logged_once_and_keeps_the_addresses() {
        let mut addresses_by_seed = SeedAddresses::new(BTreeSet::new());
        let failed = || Err("no such host".to_owned());
        assert_eq!(addresses_by_seed.resolved(0, found([1])), change(&[1], &[], None));
        assert_eq!(addresses_by_seed.resolved(0, failed()), change(&[], &[], Some(Err("no such host"))));
        assert_eq!(addresses_by_seed.resolved(0, Err("another reason".to_owned())), Change::default());
        assert_eq!(addresses_by_seed.resolved(0, found([1])), change(&[], &[], Some(Ok(()))));
        assert_eq!(addresses_by_seed.resolved(0, failed()), change(&[], &[], Some(Err("no such host"))));
    }

    /// A configured address must remain when a DNS name that also yielded it changes.
    #[test]
    fn configured_address_remains_when_a_name_stops_yielding_it() {
        let mut addresses_by_seed = SeedAddresses::new([at(1)].into());
        assert_eq!(addresses_by_seed.resolved(0, found([1, 2])), change(&[1, 2], &[], None));
        assert_eq!(addresses_by_seed.resolved(0, found([])), change(&[], &[2], None));
    }

    /// When two pods exchange their addresses, the expected nodes change although no address is new.
    #[test]
    fn address_that_moves_between_seeds_is_reported_as_added() {
        let mut addresses_by_seed = SeedAddresses::new(BTreeSet::new());
        addresses_by_seed.resolved(0, found([1]));
        addresses_by_seed.resolved(1, found([2]));
        assert_eq!(addresses_by_seed.resolved(0, found([2])), change(&[2], &[1], None));
        assert_eq!(addresses_by_seed.resolved(1, found([1])), change(&[1], &[], None));
    }

    #[test]
    fn one_seed_yields_a_bounded_number_of_addresses() {
        let mut addresses_by_seed = SeedAddresses::new(BTreeSet::new());
        assert_eq!(addresses_by_seed.resolved(0, found(1..1_000)).added.len(), SEED_ADDRESSES_MAX);
    }
}
