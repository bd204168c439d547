//! Regular expressions of JSONata, matched in linear time.

mod partial;

use std::sync::Arc;

use regex_lite::RegexBuilder;

use self::partial::partial_pattern;
use crate::regex::{RegexError, SizedRegex};
use crate::work::{TooMuchWork, Work};

/// Maximum number of bytes of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of levels of a pattern for partial matches: the library's default, and those that the rewriting adds.
const PARTIAL_NESTING_MAX: u32 = 60;

/// A compiled pattern. Look-around and back-references are refused, since they can take exponential time.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    source: Arc<str>,
    regex: Arc<SizedRegex>,
    read_ahead: ReadAhead,
}

/// How far a search reads beyond its match. `a.*z|a` reads to the end of the line, and the next search reads that
/// again.
#[derive(Clone, Debug)]
enum ReadAhead {
    /// The pattern has no alternative that could fail far behind a match.
    Short,
    /// This pattern for partial matches finds out how far.
    Measured(Arc<SizedRegex>),
    Unknown,
}

/// One match: the whole, where it begins and ends, and its groups.
pub(super) struct Match<'t> {
    pub(super) text: &'t str,
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) groups: Vec<Option<&'t str>>,
}

impl Pattern {
    pub(super) fn new(source: &str, flags: &str) -> Result<Self, RegexError> {
        let compile = |text: &str, nesting_max: Option<u32>, bytes_max: usize| {
            let mut builder = RegexBuilder::new(text);
            builder.case_insensitive(flags.contains('i')).multi_line(flags.contains('m'));
            if let Some(nesting_max) = nesting_max {
                builder.nest_limit(nesting_max);
            }
            SizedRegex::new(&mut builder, bytes_max).map(Arc::new)
        };

        let text = remove_needless_escapes(source);
        let regex = compile(&text, None, PATTERN_BYTES_MAX)?;

        let read_ahead = if ["|", ")?", ")*", ")+", "){"].iter().any(|choice| text.contains(choice)) {
            let partial = partial_pattern(&text);
            let partial =
                partial.and_then(|text| compile(&text, Some(PARTIAL_NESTING_MAX), 4 * PATTERN_BYTES_MAX).ok());
            partial.map_or(ReadAhead::Unknown, ReadAhead::Measured)
        } else {
            ReadAhead::Short
        };

        Ok(Self { source: source.into(), regex, read_ahead })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        match &self.read_ahead {
            ReadAhead::Measured(partial) => self.regex.memory_bytes() + partial.memory_bytes(),
            ReadAhead::Short | ReadAhead::Unknown => self.regex.memory_bytes(),
        }
    }

    /// The work of reading `text` once.
    pub(super) fn search_work(&self, text: &str) -> usize {
        self.regex.search_work(text.len())
    }

    /// Counts what the search in `text` that began at `start` has read beyond the `end` of its match. Without this, the
    /// work of finding all matches could be quadratic.
    pub(super) fn count_read_ahead(
        &self,
        text: &str,
        (start, end): (usize, usize),
        work: &mut Work,
    ) -> Result<(), TooMuchWork> {
        let partial = match &self.read_ahead {
            ReadAhead::Short => return Ok(()),
            ReadAhead::Unknown => return work.add(self.search_work(&text[end..])),
            ReadAhead::Measured(partial) => partial,
        };
        // Each attempt counts more than the search took for the same bytes, since its pattern is larger.
        let mut length = end - start + 2;
        loop {
            let cut = text.ceil_char_boundary(start + length);
            work.add(partial.search_work(cut - start))?;
            if cut == text.len() || partial.find_at(&text[..cut], start).is_some_and(|found| found.end() < cut) {
                return Ok(());
            }
            length *= 2;
        }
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

impl Match<'_> {
    /// The bytes of a copy of the match and its groups.
    pub(super) fn bytes(&self) -> usize {
        self.text.len() + self.groups.iter().flatten().map(|group| group.len()).sum::<usize>()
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
