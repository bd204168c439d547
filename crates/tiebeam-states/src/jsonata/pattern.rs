//! Regular expressions of JSONata, matched in linear time.

use std::sync::Arc;

use regex_lite::RegexBuilder;

use crate::regex::SizedRegex;

/// Maximum number of bytes of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 256 * 1024;

/// A compiled pattern. Look-around and back-references are refused, since they can take exponential time.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    source: Arc<str>,
    regex: Arc<SizedRegex>,
    /// Whether a search may read far beyond its match, as `a.*z|a` does, so that the next one reads that again.
    may_read_ahead: bool,
}

/// One match: the whole, where it begins and ends, and its groups.
pub(super) struct Match<'t> {
    pub(super) text: &'t str,
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) groups: Vec<Option<&'t str>>,
}

impl Pattern {
    pub(super) fn new(source: &str, flags: &str) -> Result<Self, String> {
        let mut builder = RegexBuilder::new(&remove_needless_escapes(source));
        builder.case_insensitive(flags.contains('i')).multi_line(flags.contains('m'));
        let regex = SizedRegex::new(&mut builder, PATTERN_BYTES_MAX);
        let regex = regex.map_err(|error| format!("Unsupported regular expression: {error}"))?;
        let has_choice = ["|", ")?", ")*", ")+", "){"].iter().any(|choice| source.contains(choice));
        let may_read_ahead = has_choice && source.contains(['*', '+', '{']);
        Ok(Self { source: source.into(), regex: Arc::new(regex), may_read_ahead })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.regex.memory_bytes()
    }

    /// The work of reading `text` once.
    pub(super) fn search_work(&self, text: &str) -> usize {
        self.regex.search_work(text.len())
    }

    /// The work of copying a match in `text`, and of what its search may have read beyond it.
    pub(super) fn match_work(&self, found: &Match<'_>, text: &str) -> usize {
        // Most searches end right after their match, so only a part of the worst case counts.
        const READ_AHEAD_DIVISOR: usize = 32;
        let ahead = if self.may_read_ahead { self.search_work(&text[found.end..]) / READ_AHEAD_DIVISOR } else { 0 };
        let groups: usize = found.groups.iter().flatten().map(|group| group.len()).sum();
        ahead.saturating_add(found.text.len() + groups)
    }

    pub(super) fn source(&self) -> &str {
        &self.source
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    pub(super) fn matches<'t>(&'t self, text: &'t str) -> impl Iterator<Item = Match<'t>> {
        self.regex.captures_iter(text).filter_map(|captures| {
            let whole = captures.get(0)?;
            let groups = captures.iter().skip(1).map(|group| group.map(|group| group.as_str())).collect();
            Some(Match { text: whole.as_str(), start: whole.start(), end: whole.end(), groups })
        })
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.regex.as_str() == other.regex.as_str()
    }
}

/// Removes unnecessary escapes, which JavaScript allows and `regex_lite` doesn't.
fn remove_needless_escapes(source: &str) -> String {
    let mut text = String::with_capacity(source.len());
    let mut rest = source.chars();
    while let Some(next) = rest.next() {
        if next != '\\' {
            text.push(next);
            continue;
        }
        match rest.next() {
            Some(plain) if !plain.is_ascii_alphanumeric() && !r"\.+*?()|[]{}^$#&-~".contains(plain) => text.push(plain),
            Some(escaped) => text.extend(['\\', escaped]),
            None => text.push('\\'),
        }
    }
    text
}
