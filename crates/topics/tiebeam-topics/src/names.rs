//! Which topics a bridge copies, and their names on the other side.

use std::collections::BTreeMap;
use std::fmt;

use regex_lite::{Regex, RegexBuilder};

use crate::catalog::TOPIC_NAME_BYTES_MAX;
use crate::internal::InternalTopic;

/// The longest pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 16 * 1024;

/// The largest compiled pattern, in bytes.
const COMPILED_PATTERN_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What stands for the name of the source in a template.
const PLACEHOLDER: &str = "{topic}";

/// A regular expression that must match a whole name.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    regex: Regex,
}

/// The topics that a bridge copies.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Selection {
    /// The topic with this name.
    One(String),
    /// The topics whose names match.
    Matching(Pattern),
}

/// The name of a copy.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Template {
    /// This name, whatever the source.
    Fixed(String),
    /// The name of the source between two texts.
    Around {
        /// The text before the name.
        prefix: String,
        /// The text after the name.
        suffix: String,
    },
}

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// The reason, if it is too long or no regular expression.
    pub fn new(text: &str) -> Result<Self, String> {
        if !(1..=PATTERN_BYTES_MAX).contains(&text.len()) {
            return Err(format!("pattern has {} bytes; it must have 1 to {PATTERN_BYTES_MAX}", text.len()));
        }
        let build = |text: &str| RegexBuilder::new(text).size_limit(COMPILED_PATTERN_BYTES_MAX).build();
        // On its own first, since `a)|(b` is valid within the group.
        let regex = build(text).and_then(|_| build(&format!("^(?:{text})$")));
        let invalid = |error| format!("{text:?} is no regular expression: {error}; hint: .* stands for any text");
        Ok(Self { text: text.to_owned(), regex: regex.map_err(invalid)? })
    }

    /// Returns whether all of `name` matches.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name)
    }

    /// Returns all names that match, if the pattern only lists them, as `billing|shipping` does.
    #[must_use]
    pub fn names(&self) -> Option<impl Iterator<Item = &str>> {
        let is_list = self.text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-|".contains(&byte));
        is_list.then(|| self.text.split('|').filter(|name| !name.is_empty()))
    }
}

impl Selection {
    /// Selects a single topic.
    ///
    /// # Errors
    /// The reason, if no topic can have this name.
    pub fn one(topic: &str) -> Result<Self, String> {
        check_topic_name(topic).map(|()| Self::One(topic.to_owned()))
    }

    /// Returns the name of the topic, if there is only one.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::One(topic) => Some(topic),
            Self::Matching(_) => None,
        }
    }

    /// Removes the topics that aren't copied. A pattern selects no internal topics, no dead letters of bridges, and no
    /// copies of this bridge's copies: two bridges that rename all topics would otherwise create topics without end.
    pub fn retain<T>(&self, topics: &mut BTreeMap<String, T>, template: &Template) {
        let Self::Matching(pattern) = self else { return topics.retain(|name, _| self.name() == Some(name)) };
        let is_dead_letters = |name: &str| name.starts_with("bridge.") && name.ends_with(".dead-letter");
        let is_internal = |name: &str| name.starts_with("__") || InternalTopic::of(name).is_some();
        topics.retain(|name, _| pattern.matches(name) && !is_internal(name) && !is_dead_letters(name));
        let copies: Vec<String> = topics.keys().map(|name| template.render(name)).collect();
        topics.retain(|name, _| {
            !(template.may_have_renamed(name) && copies.iter().any(|copy| contains_words(name, copy)))
        });
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One(topic) => write!(f, "topic {topic}"),
            Self::Matching(pattern) => write!(f, "topics {}", pattern.text),
        }
    }
}

impl Template {
    /// Makes the template that always gives `topic`.
    ///
    /// # Errors
    /// The reason, if no topic can have this name.
    pub fn fixed(topic: &str) -> Result<Self, String> {
        check_topic_name(topic).map(|()| Self::Fixed(topic.to_owned()))
    }

    /// Parses a template such as `legacy.{topic}`.
    ///
    /// # Errors
    /// The reason, if it doesn't have `{topic}` once, or gives no valid name.
    pub fn new(text: &str) -> Result<Self, String> {
        let parts = text.split_once(PLACEHOLDER).filter(|(_, suffix)| !suffix.contains(PLACEHOLDER));
        let missing = || format!("{text:?} must contain {PLACEHOLDER} once, as in \"legacy.{PLACEHOLDER}\"");
        let (prefix, suffix) = parts.ok_or_else(missing)?;
        let template = Self::Around { prefix: prefix.to_owned(), suffix: suffix.to_owned() };
        check_topic_name(&template.render("topic")).map(|()| template)
    }

    /// Returns the template that keeps each name.
    #[must_use]
    pub const fn same() -> Self {
        Self::Around { prefix: String::new(), suffix: String::new() }
    }

    /// Returns whether `name` has the texts that the template adds. Only for such a topic does [`Selection::retain`]
    /// depend on the other topics.
    #[must_use]
    pub fn may_have_renamed(&self, name: &str) -> bool {
        let Self::Around { prefix, suffix } = self else { return false };
        let keeps_names = prefix.is_empty() && suffix.is_empty();
        !keeps_names && name.contains(prefix) && name.contains(suffix)
    }

    /// Returns the name of the copy of `source`.
    #[must_use]
    pub fn render(&self, source: &str) -> String {
        match self {
            Self::Fixed(topic) => topic.clone(),
            Self::Around { prefix, suffix } => format!("{prefix}{source}{suffix}"),
        }
    }
}

/// Returns whether `part` is in `name`, and neither begins nor ends within a word.
fn contains_words(name: &str, part: &str) -> bool {
    name.match_indices(part).any(|(at, _)| {
        !name[..at].ends_with(char::is_alphanumeric) && !name[at + part.len()..].starts_with(char::is_alphanumeric)
    })
}

fn check_topic_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=TOPIC_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(format!(
            "{name:?} is no name of a topic: 1 to {TOPIC_NAME_BYTES_MAX} letters, digits, dots, hyphens or underscores"
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn copies<'a>(pattern: &str, template: &str, topics: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        let mut topics = topics.into_iter().map(|name| (name.to_owned(), ())).collect();
        let template = Template::new(template).unwrap();
        Selection::Matching(Pattern::new(pattern).unwrap()).retain(&mut topics, &template);
        topics.keys().map(|name| template.render(name)).collect()
    }

    #[test]
    fn pattern_matches_whole_names_and_no_internal_topics() {
        let topics = ["orders", "orders2", "my-orders", "pay", "__consumer_offsets", "bridge.b.dead-letter"];
        assert_eq!(copies("orders|pay", "old.{topic}", topics), ["old.orders", "old.pay"]);
        assert_eq!(copies(".*", "{topic}", topics), ["my-orders", "orders", "orders2", "pay"]);
        assert_eq!(copies(".*", "a.{topic}", ["data.x", "x"]), ["a.data.x", "a.x"]);
    }

    #[test]
    fn opposite_bridges_that_rename_all_topics_stop_creating_topics() {
        let mut a = BTreeSet::from(["orders".to_owned()]);
        let mut b = BTreeSet::new();
        for _ in 0..5 {
            b.extend(copies(".*", "a.{topic}", a.iter().map(String::as_str)));
            a.extend(copies(".*", "{topic}-b", b.iter().map(String::as_str)));
        }
        assert_eq!(Vec::from_iter(a), ["a.orders-b", "orders"]);
        assert_eq!(Vec::from_iter(b), ["a.orders"]);
    }
}
