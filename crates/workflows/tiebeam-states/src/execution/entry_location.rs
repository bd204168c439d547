//! The place of an entry into a state, from which its idempotency key follows.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::request::fnv1a;
use crate::encoding::encoded_struct;
use crate::random::Random;

/// The most characters of a state's name that a key shows.
const LABEL_CHARS_MAX: usize = 40;

/// Identifies an entry into a state, whichever other states the execution has entered.
#[derive(Debug, Default)]
pub(super) struct EntryLocation {
    /// A hash of the attempt of the state that has started the branch, and of its item; 0 for the outermost branch.
    origin: u64,
    /// The number of earlier branches of the same `Parallel` state that have a state of this name.
    namesakes: u64,
    state: Arc<str>,
    /// How often the branch has entered this state, from 1.
    occurrence: u64,
    /// The same for all its states, by the hash of their name. Only the newest place of a branch has them.
    occurrences: BTreeMap<u64, u64>,
}

encoded_struct!(EntryLocation: origin, namesakes, state, occurrence, occurrences);

impl EntryLocation {
    /// Returns the place before the first state of a branch.
    pub(super) fn start(origin: u64) -> Self {
        Self { origin, ..Self::default() }
    }

    /// Returns the place at which the branch enters `state` next.
    pub(super) fn advance(&mut self, state: Arc<str>, namesakes: u64) -> Self {
        let mut occurrences = std::mem::take(&mut self.occurrences);
        let occurrence = *occurrences.entry(fnv1a(&state)).and_modify(|count| *count += 1).or_insert(1);
        Self { origin: self.origin, namesakes, state, occurrence, occurrences }
    }

    pub(super) fn number(&self) -> u64 {
        hash(&[self.origin, self.namesakes, fnv1a(&self.state), self.occurrence])
    }

    /// Returns the part of a key after the id, such as `Charge.1`. It has only letters, digits, `_`, `-` and `.`, and
    /// ends with a hash unless the name and the occurrence say everything.
    pub(super) fn label(&self) -> String {
        let is_plain = |character: &char| character.is_ascii_alphanumeric() || matches!(character, '_' | '-');
        let name: String = self.state.chars().filter(is_plain).take(LABEL_CHARS_MAX).collect();
        if self.origin == 0 && name == *self.state {
            format!("{name}.{}", self.occurrence)
        } else {
            format!("{name}.{}.{:016x}", self.occurrence, self.number())
        }
    }
}

pub(super) fn hash(words: &[u64]) -> u64 {
    words.iter().fold(0, |hash, word| Random::new([hash, *word]).next())
}
