//! Answers searches from the indexes.

use std::iter::Peekable;

use super::Partition;
use super::keys::{self, Key, State};
use super::listing::Listing;
use crate::limits::PAGE_MAX;
use crate::query::Status;
use crate::search::{Found, IndexAnswer, IndexQuery, JOURNAL_ATTRIBUTE, LARGE, Rank, Search};
use crate::statistics::Statistics;

/// The maximum number of instances that one answer looks at, because no command is applied meanwhile.
const EXAMINED_MAX: usize = 2 * PAGE_MAX as usize;

/// This many deleted rows of an index count as one instance.
const DELETED_PER_EXAMINED: usize = 16;

/// Instances that may be results, the newest first, each with whether it is one or only a deleted row of an index.
type Candidates<'a> = Peekable<Box<dyn Iterator<Item = (Rank, bool)> + 'a>>;

impl Partition {
    pub(super) fn answer_index(&self, query: IndexQuery) -> IndexAnswer {
        match query {
            IndexQuery::Search(search) => {
                let (found, resume) = self.search(&search);
                IndexAnswer::Found { found, resume }
            }
            IndexQuery::Attributes { id } => IndexAnswer::Attributes(self.find(&id).map(|(found, _)| found.attributes)),
            IndexQuery::Statistics => IndexAnswer::Statistics(self.statistics()),
            IndexQuery::Waiting { id } => IndexAnswer::Waiting(self.waiting(&id)),
            IndexQuery::Reports { id } => IndexAnswer::Reports(self.unhandled_reports(&id)),
            IndexQuery::Signals { id } => IndexAnswer::Signals(self.unread_signals(&id)),
        }
    }

    /// Returns the newest instances that match. If it gives up before the page is full, it also returns the rank after
    /// which to continue.
    pub(super) fn search(&self, search: &Search) -> (Vec<Found>, Option<Rank>) {
        let mut sources = self.candidates(search);
        let mut found = Vec::new();
        let newest = std::iter::from_fn(|| {
            // Of equal ranks the listed one comes first, since a search that gives up continues below its last rank.
            let newest = sources.iter_mut().filter_map(|source| Some((source.peek()?.clone(), source)));
            let (_, source) = newest.max_by(|(a, _), (b, _)| a.cmp(b))?;
            source.next()
        });

        let mut work = 0;
        for (rank, is_listed) in newest.take_while(|((ms, _), _)| search.started_from_ms.is_none_or(|from| *ms >= from))
        {
            if found.len() >= search.limit.min(PAGE_MAX) as usize {
                break;
            }
            let (_, id) = &rank;
            if is_listed
                && let Some((candidate, listing)) = self.find(id)
                && matches(search, &listing)
            {
                found.push(candidate);
            }

            work += if is_listed { DELETED_PER_EXAMINED } else { 1 };
            if work >= EXAMINED_MAX * DELETED_PER_EXAMINED {
                return (found, Some(rank));
            }
        }
        (found, None)
    }

    /// Counts the unfinished instances whose journal is more than half full.
    #[must_use]
    pub fn large_journals(&self) -> u64 {
        let active =
            self.instances.active().filter(|(_, instance, _)| instance.attributes.contains_key(JOURNAL_ATTRIBUTE));
        (active.count()
            + self.ranks(Key::by_attribute(JOURNAL_ATTRIBUTE, LARGE), None).filter(|(_, is_listed)| *is_listed).count())
            as u64
    }

    /// Returns the ids of the instances that aren't active and have `status`.
    pub(super) fn listed_as(&self, status: Status) -> impl Iterator<Item = String> {
        self.ranks(Key::by_state(None, State::Plain(status)), None)
            .filter_map(|((_, id), is_listed)| is_listed.then_some(id))
    }

    /// As [`Partition::listed_as`] for one definition, the newest first. It gives up after [`EXAMINED_MAX`] rows.
    pub(super) fn newest_listed(&self, definition: &str, status: Status) -> impl Iterator<Item = String> {
        let ranks = self.ranks(Key::by_state(Some(definition), State::Plain(status)), None);
        ranks.take(EXAMINED_MAX).filter_map(|((_, id), is_listed)| is_listed.then_some(id))
    }

    fn candidates(&self, search: &Search) -> Vec<Candidates<'_>> {
        let bound = search.bound();
        let active = self.instances.active().filter(|(id, instance, _)| {
            let is_in_page = |(ms, before): &Rank| (instance.start.at_ms, *id) < (*ms, before);
            bound.as_ref().is_none_or(is_in_page) && matches(search, &instance.listing())
        });
        let mut active: Vec<Rank> = active.map(|(id, instance, _)| (instance.start.at_ms, id.clone())).collect();
        active.sort_unstable();
        let indexed =
            self.indexes(search).into_iter().map(|prefix| Box::new(self.ranks(prefix, bound.as_ref())) as Box<_>);
        let active: Box<dyn Iterator<Item = _>> = Box::new(active.into_iter().rev().map(|rank| (rank, true)));
        indexed.chain([active]).map(Iterator::peekable).collect()
    }

    /// Returns the prefixes of the index rows that have all results but the active ones.
    fn indexes(&self, search: &Search) -> Vec<Key> {
        let mut by_attribute = search.attributes.iter().map(|(name, value)| Key::by_attribute(name, value));
        let count = |prefix: &Key| self.instances.store.scan(&prefix.0).take(EXAMINED_MAX).count();
        let narrowest =
            if search.attributes.len() > 1 { by_attribute.min_by_key(count) } else { by_attribute.next_back() };
        if let Some(prefix) = narrowest.filter(|prefix| !self.is_status_narrower(search, prefix)) {
            return vec![prefix];
        }
        let definition = search.filter.definition.as_deref();
        let counted = &self.instances.indexes.statistics.definitions;
        let exists = |state: &State| match definition {
            Some(name) => counted.get(name).is_some_and(|statistics| statistics.count(state.status()) > 0),
            None => counted.values().any(|statistics| statistics.count(state.status()) > 0),
        };
        let states = State::all().filter(|state| matches_state(search, *state)).filter(exists);
        states.map(|state| Key::by_state(definition, state)).collect()
    }

    /// Returns whether a search is for unfinished instances, and these are fewer than the rows of an attribute.
    fn is_status_narrower(&self, search: &Search, attribute: &Key) -> bool {
        let Some(status) = search.filter.status.filter(|status| !status.is_finished()) else { return false };
        let definitions = self.instances.indexes.statistics.definitions.values();
        let listed: usize = definitions.map(|counts| counts.count(status) as usize).sum();
        listed < EXAMINED_MAX && self.instances.store.scan(&attribute.0).nth(listed).is_some()
    }

    /// Returns the instances in the index rows with `prefix` whose rank is below `bound`. The rows of active ones count
    /// as deleted.
    fn ranks<'a>(&'a self, prefix: Key, bound: Option<&Rank>) -> impl Iterator<Item = (Rank, bool)> + use<'a> {
        let first = bound.map_or_else(|| prefix.clone(), |(ms, id)| prefix.clone().rank(*ms, id).next());
        let keys = self.instances.store.scan_from(&prefix.0, &first.0).keys_with_deleted();
        keys.filter_map(move |(key, has_row)| {
            let rank = keys::rank(&key[prefix.0.len()..])?;
            let is_listed = has_row && !self.instances.is_active(&rank.1);
            Some((rank, is_listed))
        })
    }

    pub(super) fn find(&self, id: &str) -> Option<(Found, Listing)> {
        let (details, listing) = match self.instances.get(id) {
            Some(instance) => (instance.details(id), instance.listing()),
            None => self.instances.finished(id).map(|finished| (finished.details(id), finished.listing()))?,
        };
        Some((Found { details, attributes: listing.attributes.clone() }, listing))
    }

    fn statistics(&self) -> Statistics {
        let mut statistics = self.instances.indexes.statistics.clone();
        for (_, instance, listed) in self.instances.active() {
            statistics.add(&instance.start.definition, instance.status);
            if let Some(listed) = listed {
                statistics.remove(&listed.definition, listed.status);
            }
        }
        statistics
    }
}

fn matches(search: &Search, listing: &Listing) -> bool {
    matches_state(search, listing.state())
        && search.filter.definition.as_ref().is_none_or(|wanted| *wanted == listing.definition)
        && search.attributes.iter().all(|(name, value)| listing.attributes.get(name) == Some(value))
}

fn matches_state(Search { filter, .. }: &Search, state: State) -> bool {
    filter.status.is_none_or(|wanted| wanted == state.status()) && (state.is_dead_letter() || !filter.dead_letters)
}
