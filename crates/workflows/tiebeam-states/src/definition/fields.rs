//! Reads the fields of one object of a definition, and collects problems.

use std::sync::Arc;

use super::problem::{Location, Problem, ProblemCode, Severity, Step};
use crate::SyntaxError;
use crate::limits::{DEFINITION_BYTES_MAX, EXPRESSIONS_MEMORY_BYTES_MAX, PROBLEMS_MAX};
use crate::value::{self, Value};

/// The problems of a definition.
#[derive(Debug, Default)]
pub(super) struct Problems {
    pub(super) found: Vec<Problem>,
    /// The length of all messages and locations, which quote the definition.
    text_bytes: usize,
    /// The memory of the expressions that were parsed.
    expression_bytes: usize,
}

impl Problems {
    pub(super) fn add(&mut self, code: ProblemCode, location: &Location, message: impl Into<String>) {
        if self.found.len() == PROBLEMS_MAX || self.text_bytes > DEFINITION_BYTES_MAX {
            return;
        }
        let location = location.clone();
        let message = message.into();
        let names = location.0.iter().map(|step| if let Step::Field(name) = step { name.len() } else { 0 });
        self.text_bytes += message.len() + names.sum::<usize>();
        self.found.push(Problem { code, severity: Severity::Error, location, message });
    }

    /// Returns whether another expression may be parsed. If not, the definition already has a problem.
    pub(super) const fn may_parse(&self) -> bool {
        self.expression_bytes <= EXPRESSIONS_MEMORY_BYTES_MAX
    }

    /// Counts the memory of a parsed expression.
    pub(super) fn count_expression(&mut self, bytes: usize, location: &Location) {
        self.expression_bytes += bytes;
        if !self.may_parse() {
            let message = format!(
                "The expressions of the definition take more than {EXPRESSIONS_MEMORY_BYTES_MAX} bytes of memory"
            );
            self.schema(location, message);
        }
    }

    /// Returns a suggestion for the misspelt `name`, as the end of a message. Only the first problems get one, because
    /// finding it takes a comparison with all known names.
    pub(super) fn hint<'k>(&self, name: &str, known: impl IntoIterator<Item = &'k str>) -> String {
        const HINTED_MAX: usize = 20;
        let similar = if self.found.len() < HINTED_MAX { similar(name, known) } else { None };
        similar.map(|similar| format!("; did you mean '{similar}'?")).unwrap_or_default()
    }

    pub(super) fn schema(&mut self, location: &Location, message: impl Into<String>) {
        self.add(ProblemCode::SchemaValidationFailed, location, message);
    }

    /// Reports that a JSONPath or an intrinsic function can't be parsed.
    pub(super) fn syntax(&mut self, location: &Location, text: &str, error: &SyntaxError) {
        self.add(ProblemCode::InvalidJsonPath, location, format!("'{text}' is not valid: {error}"));
    }
}

/// An object of a definition.
#[derive(Clone, Debug)]
pub(super) struct Fields<'v> {
    fields: &'v value::Fields,
    pub(super) location: Location,
}

impl<'v> Fields<'v> {
    pub(super) fn new(value: &'v Value, location: &Location, problems: &mut Problems) -> Option<Self> {
        match value.as_object() {
            Some(fields) => Some(Self { fields, location: location.clone() }),
            None => {
                problems.schema(location, format!("Expected an object, not {} {}", article(value), value.kind()));
                None
            }
        }
    }

    pub(super) fn at(&self, name: &str) -> Location {
        self.location.field(name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    pub(super) fn get(&self, name: &str) -> Option<&'v Value> {
        self.fields.get(name)
    }

    /// Reports every field that isn't one of `known`.
    pub(super) fn refuse_others(&self, known: &[&str], what: &str, problems: &mut Problems) {
        for name in self.fields.keys().filter(|name| !known.contains(&&***name) && &***name != "Comment") {
            let hint = problems.hint(name, known.iter().copied());
            let space = if name.contains('\u{a0}') { ", which has a no-break space," } else { "" };
            problems.schema(&self.at(name), format!("The field '{name}'{space} is not supported in {what}{hint}"));
        }
    }

    /// Reports which of `names` are missing.
    pub(super) fn require(&self, names: &[&str], problems: &mut Problems) {
        let missing: Vec<&str> = names.iter().copied().filter(|name| !self.has(name)).collect();
        if !missing.is_empty() {
            problems.schema(&self.location, format!("These fields are required: [{}]", missing.join(", ")));
        }
    }

    /// Reports a problem if more than one of `names` is present.
    pub(super) fn require_at_most_one(&self, names: &[&str], problems: &mut Problems) {
        let found: Vec<&str> = names.iter().copied().filter(|name| self.has(name)).collect();
        if found.len() > 1 {
            problems.schema(&self.location, format!("Only one of these fields is allowed: [{}]", found.join(", ")));
        }
    }

    /// Reads a field with `read`. If that fails, reports that the field must be `wanted`.
    fn read<T>(
        &self,
        name: &str,
        wanted: &str,
        problems: &mut Problems,
        read: impl Fn(&'v Value) -> Option<T>,
    ) -> Option<T> {
        let value = self.get(name)?;
        let found = read(value);
        if found.is_none() {
            problems.schema(&self.at(name), format!("The field '{name}' must be {wanted}, not {}", value.kind()));
        }
        found
    }

    pub(super) fn text(&self, name: &str, problems: &mut Problems) -> Option<Arc<str>> {
        self.read(name, "a string", problems, |value| value.as_str().map(Arc::from))
    }

    /// Reads a field whose text is one of `choices`, and returns the value of that choice.
    pub(super) fn one_of<T: Copy>(&self, name: &str, choices: &[(&str, T)], problems: &mut Problems) -> Option<T> {
        let text = self.text(name, problems)?;
        let found = choices.iter().find(|(choice, _)| *choice == &*text).map(|(_, value)| *value);
        if found.is_none() {
            let known = choices.iter().map(|(choice, _)| *choice).collect::<Vec<_>>().join(", ");
            problems.schema(&self.at(name), format!("The field '{name}' should have one of these values: [{known}]"));
        }
        found
    }

    pub(super) fn boolean(&self, name: &str, problems: &mut Problems) -> Option<bool> {
        self.read(name, "a boolean", problems, Value::as_bool)
    }

    pub(super) fn array(&self, name: &str, problems: &mut Problems) -> Option<&'v [Value]> {
        self.read(name, "an array", problems, Value::as_array)
    }

    /// Reads an integer from `min` to `max`.
    pub(super) fn integer(&self, name: &str, min: u64, max: u64, problems: &mut Problems) -> Option<u64> {
        let wanted = format!("an integer from {min} to {max}");
        self.read(name, &wanted, problems, |value| {
            value.as_i64().and_then(|number| u64::try_from(number).ok()).filter(|number| (min..=max).contains(number))
        })
    }

    pub(super) fn number(&self, name: &str, min: f64, problems: &mut Problems) -> Option<f64> {
        let wanted = format!("a number of at least {min}");
        self.read(name, &wanted, problems, |value| value.as_f64().filter(|number| *number >= min))
    }

    /// The objects of an array.
    pub(super) fn objects(&self, name: &str, problems: &mut Problems) -> Vec<Self> {
        let items = self.array(name, problems).unwrap_or_default().iter().enumerate();
        items.filter_map(|(at, item)| Self::new(item, &self.at(name).index(at), problems)).collect()
    }
}

fn article(value: &Value) -> &'static str {
    match value {
        Value::Array(_) => "an",
        Value::Null => "",
        _ => "a",
    }
}

/// Returns the name in `known` that is most similar to `name`, if one is similar enough.
fn similar<'k>(name: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    const SIMILARITY_MIN: f64 = 0.7;
    // A comparison takes time and memory for each pair of characters.
    const NAME_BYTES_MAX: usize = 128;
    const NAMES_MAX: usize = 1_000;
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let known = known.into_iter().take(NAMES_MAX).filter(|known| known.len() <= NAME_BYTES_MAX);
    let rated = known.map(|known| (strsim::normalized_damerau_levenshtein(name, known), known));
    let best = rated.max_by(|(a, _), (b, _)| a.total_cmp(b));
    best.filter(|(similarity, _)| *similarity >= SIMILARITY_MIN).map(|(_, known)| known)
}
