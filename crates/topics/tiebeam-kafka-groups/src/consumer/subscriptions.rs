//! Resolves the names and patterns to which members subscribe.

use std::collections::{BTreeMap, BTreeSet};

use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use super::catalog::{Catalog, Topic};

/// The most memory of a compiled pattern, in bytes; a larger one is refused. It bounds the time for a match too.
pub const PATTERN_BYTES_MAX: usize = 256 * 1024;

/// About how many bytes the name of a topic takes in a set.
const NAME_BYTES: usize = 128;

/// A regular expression in the syntax of RE2, which has to match the whole name of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pattern(String);

/// The text is not a valid [`Pattern`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("pattern of topics is invalid: {0}")]
pub struct InvalidPattern(regex_lite::Error);

impl Pattern {
    /// Checks a pattern.
    ///
    /// # Errors
    /// [`InvalidPattern`] if its syntax is wrong, or if it exceeds [`PATTERN_BYTES_MAX`].
    pub fn new(text: &str) -> Result<Self, InvalidPattern> {
        let pattern = Self(text.to_owned());
        // The parentheses around it would make `a)(b` valid.
        compile(text).and_then(|_| pattern.regex()).map(|_| pattern).map_err(InvalidPattern)
    }

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn regex(&self) -> Result<Regex, regex_lite::Error> {
        compile(&format!("^(?:{})$", self.0))
    }

    fn matches(&self, catalog: &impl Catalog) -> BTreeSet<String> {
        let Ok(regex) = self.regex() else { return BTreeSet::new() };
        catalog.names().filter(|name| regex.is_match(name)).map(str::to_owned).collect()
    }
}

fn compile(text: &str) -> Result<Regex, regex_lite::Error> {
    RegexBuilder::new(text).size_limit(PATTERN_BYTES_MAX).build()
}

/// The topics that a member wants to read. They need not exist.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Subscription {
    /// Topics by name.
    pub topics: BTreeSet<String>,
    /// The pattern for further topics.
    pub pattern: Option<Pattern>,
}

/// Returns about how many bytes the parts of a subscription take.
pub(super) fn subscription_bytes(topics: &BTreeSet<String>, pattern: Option<&Pattern>) -> usize {
    topics.len() * NAME_BYTES + pattern.map_or(0, |pattern| pattern.0.len())
}

/// The existing topics to which any member of a group subscribes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SubscribedTopics {
    topics: BTreeMap<String, Topic>,
    matches: BTreeMap<Pattern, BTreeSet<String>>,
    /// The version of the catalog in which they were looked up.
    #[serde(skip)]
    version: Option<u64>,
}

impl SubscribedTopics {
    pub(super) fn is_current(&self, catalog: &impl Catalog) -> bool {
        self.version == Some(catalog.version())
    }

    /// Looks up the topics of all `subscriptions`. Returns whether the result differs from the last one.
    pub(super) fn refresh<'a>(
        &mut self,
        subscriptions: impl Iterator<Item = &'a Subscription>,
        catalog: &impl Catalog,
    ) -> bool {
        let mut names = BTreeSet::new();
        let mut matches = BTreeMap::new();
        for Subscription { topics, pattern } in subscriptions {
            names.extend(topics);
            if let Some(pattern) = pattern.as_ref().filter(|pattern| !matches.contains_key(*pattern)) {
                let known = self.matches.get(pattern).filter(|_| self.is_current(catalog));
                matches.insert(pattern.clone(), known.cloned().unwrap_or_else(|| pattern.matches(catalog)));
            }
        }
        let find = |name: &String| Some((name.clone(), catalog.find(name)?));
        let mut topics: BTreeMap<String, Topic> = names.into_iter().filter_map(find).collect();
        topics.extend(matches.values().flatten().filter_map(find));
        let is_changed = (&topics, &matches) != (&self.topics, &self.matches);
        *self = Self { topics, matches, version: Some(catalog.version()) };
        is_changed
    }

    pub(super) const fn all(&self) -> &BTreeMap<String, Topic> {
        &self.topics
    }

    /// Returns the names of the topics of one member. A name may appear twice.
    pub(super) fn names_of<'a>(&'a self, subscription: &'a Subscription) -> impl Iterator<Item = &'a String> {
        let matched = subscription.pattern.as_ref().and_then(|pattern| self.matches.get(pattern));
        subscription.topics.iter().chain(matched.into_iter().flatten())
    }

    pub(super) fn bytes(&self) -> usize {
        let matches = self.matches.iter().map(|(pattern, names)| subscription_bytes(names, Some(pattern)));
        self.topics.len() * NAME_BYTES + matches.sum::<usize>()
    }
}
