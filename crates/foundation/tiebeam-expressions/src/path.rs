//! JSONPath in the dialect of AWS Step Functions.
//!
//! It is Jayway's, not RFC 9535: `$.detail-type` is a name with a hyphen, a path that can only find one value returns
//! that value and fails without it, any other returns an array. `$$` is the context object and `$name` a variable.

mod filter;
mod parser;

use std::fmt::Write as _;
use std::sync::Arc;

use self::filter::Filter;
use crate::cursor::SyntaxError;
use crate::limits::{PATH_DEPTH_MAX, PATH_VISITS_MAX, VALUE_BYTES_MAX};
use crate::value::{Fields, Value};
use crate::work::{STEP_BYTES, Work};

/// A parsed path.
#[derive(Clone, Debug, PartialEq)]
pub struct Path {
    text: Arc<str>,
    root: Root,
    segments: Vec<Segment>,
    has_newer_syntax: bool,
}

/// Where a path begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Root {
    /// `$`: the input.
    Input,
    /// `$$`: the context object.
    Context,
    /// `$name`: a variable.
    Variable(Arc<str>),
}

#[derive(Clone, Debug, PartialEq)]
enum Segment {
    Name(Arc<str>),
    Names(Vec<Arc<str>>),
    Index(i64),
    Indexes(Vec<i64>),
    Slice {
        start: Option<i64>,
        end: Option<i64>,
        step: i64,
    },
    All,
    /// The value and everything within it.
    Descend,
    Filter(Box<Filter>),
    /// `.length()` of an array, object or text.
    Length,
}

/// Why a path found nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The last part is missing.
    #[error("No results for path: {0}")]
    NoResults(String),
    /// A part before the last is missing.
    #[error("Missing property in path {0}")]
    MissingProperty(String),
    /// A part of the path is not what the next part needs.
    #[error("Expected to find an object with property ['{property}'] in path {path} but found '{found}'")]
    NotAnObject {
        /// The name that the path asks for next.
        property: String,
        /// The path so far.
        path: String,
        /// What is there.
        found: &'static str,
    },
    /// The path would visit more nodes than [`PATH_VISITS_MAX`], or exceed the limit of its depth, its work or its
    /// result.
    #[error("the path visits more than {PATH_VISITS_MAX} values, or is too deep, or reads or finds too many bytes")]
    TooManySteps,
}

/// The values at which paths begin.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The value of `$`.
    pub input: &'a Value,
    /// The value of `$$`.
    pub context: &'a Value,
    /// The variables, for `$name`.
    pub variables: &'a Fields,
}

impl Path {
    /// Returns whether interpreters before cluster version 3 refuse the path.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_newer_syntax(&self) -> bool {
        self.has_newer_syntax
    }

    /// Parses a path.
    ///
    /// # Errors
    /// If the text isn't a valid path.
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        Self::parse_counted(text, &mut 0)
    }

    /// Parses a path, and adds the memory that this takes to `bytes`.
    #[doc(hidden)]
    pub fn parse_counted(text: &str, bytes: &mut usize) -> Result<Self, SyntaxError> {
        parser::parse(text, bytes)
    }

    /// The path as it was written.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Where the path begins.
    #[must_use]
    pub const fn root(&self) -> &Root {
        &self.root
    }

    /// Whether the path can only find one value: a reference path.
    #[must_use]
    pub fn is_reference(&self) -> bool {
        self.segments.iter().all(|segment| matches!(segment, Segment::Name(_) | Segment::Index(_)))
    }

    /// Returns the value that the path selects.
    ///
    /// # Errors
    /// [`PathError`] if the path can only find one value and that is missing.
    pub fn find(&self, scope: Scope<'_>) -> Result<Value, PathError> {
        self.find_counted(scope, &mut Work::default())
    }

    /// Returns the value that the path selects, and adds the work of that to `work`.
    #[doc(hidden)]
    pub fn find_counted(&self, scope: Scope<'_>, work: &mut Work) -> Result<Value, PathError> {
        let root = match &self.root {
            Root::Input => scope.input,
            Root::Context => scope.context,
            Root::Variable(name) => match scope.variables.get(name) {
                Some(value) => value,
                None => return Err(PathError::NoResults(self.text.to_string())),
            },
        };
        self.find_in(root, &mut Budget { visits: 0, depth: 0, work })
    }

    fn find_in(&self, root: &Value, budget: &mut Budget<'_>) -> Result<Value, PathError> {
        budget.count_work(STEP_BYTES + self.text.len())?;

        let ends_with_length = self.segments.last() == Some(&Segment::Length);
        let segments = &self.segments[..self.segments.len() - usize::from(ends_with_length)];
        let found = if segments.iter().all(|segment| matches!(segment, Segment::Name(_) | Segment::Index(_))) {
            find_one(segments, root)?.clone()
        } else {
            let mut search = Search { root, budget, found: Vec::new() };
            search.visit(segments, root)?;
            Value::from(search.found)
        };
        if !ends_with_length {
            return if found.expanded_bytes() > VALUE_BYTES_MAX { Err(PathError::TooManySteps) } else { Ok(found) };
        }

        budget.count_work(found.as_str().map_or(0, str::len))?;
        Ok(match &found {
            Value::Array(items) => items.len().into(),
            Value::Object(fields) if !fields.is_number() => fields.len().into(),
            Value::String(text) => text.chars().count().into(),
            _ => Value::Null,
        })
    }

    /// Puts `value` where the path points to within `root`, and makes the objects on the way there.
    ///
    /// # Errors
    /// If something on the way is neither an object nor an existing index of an array.
    pub fn put(&self, root: Value, value: Value) -> Result<Value, PathError> {
        if self.segments.len() > PATH_DEPTH_MAX {
            return Err(PathError::TooManySteps);
        }
        put(&self.segments, 0, root, value)
    }

    /// Returns the bytes of the arrays and objects that [`Path::put`] copies or makes.
    #[doc(hidden)]
    #[must_use]
    pub fn put_bytes(&self, root: &Value) -> usize {
        let depth = self.segments.len().min(PATH_DEPTH_MAX);
        let parents = (0..depth).map_while(|done| find_one(&self.segments[..done], root).ok());
        parents.map(Value::shallow_bytes).sum::<usize>() + depth * STEP_BYTES
    }
}

fn find_one<'a>(segments: &[Segment], root: &'a Value) -> Result<&'a Value, PathError> {
    let mut value = root;
    for (done, segment) in segments.iter().enumerate() {
        let next = match (segment, value) {
            (Segment::Name(name), Value::Object(fields)) if !fields.is_number() => fields.get(name),
            (Segment::Name(name), _) if !matches!(value, Value::Null) => {
                let property = name.to_string();
                let path = normalized(&segments[..done]);
                return Err(PathError::NotAnObject { property, path, found: value.kind() });
            }
            (Segment::Index(index), Value::Array(items)) => {
                resolve_index(*index, items.len()).and_then(|at| items.get(at))
            }
            _ => None,
        };

        value = match next {
            Some(next) => next,
            None if done + 1 == segments.len() => return Err(PathError::NoResults(normalized(segments))),
            None => return Err(PathError::MissingProperty(normalized(&segments[..=done]))),
        };
    }
    Ok(value)
}

/// Returns `root` with `value` at the segments after the first `done`, which have led to `root`. Missing fields are
/// created as objects; missing items of arrays are errors.
fn put(segments: &[Segment], done: usize, root: Value, value: Value) -> Result<Value, PathError> {
    let Some(segment) = segments.get(done) else { return Ok(value) };

    match (segment, root) {
        (Segment::Name(name), Value::Object(fields)) if !fields.is_number() => {
            let mut fields = fields.into_fields();
            let below = fields.get_mut(name).map_or_else(Value::empty_object, std::mem::take);
            fields.insert(Arc::clone(name), put(segments, done + 1, below, value)?);
            Ok(fields.into())
        }
        (Segment::Index(index), Value::Array(items))
            if resolve_index(*index, items.len()).is_some_and(|at| at < items.len()) =>
        {
            let mut items = items.into_items();
            let at = resolve_index(*index, items.len()).unwrap_or_default();
            let below = std::mem::take(&mut items[at]);
            items[at] = put(segments, done + 1, below, value)?;
            Ok(items.into())
        }
        (Segment::Name(name), other) => {
            let property = name.to_string();
            let path = normalized(&segments[..done]);
            Err(PathError::NotAnObject { property, path, found: other.kind() })
        }
        _ => Err(PathError::MissingProperty(normalized(&segments[..=done]))),
    }
}

/// Resolves `index` in an array of `length` items; negative ones count from the end.
fn resolve_index(index: i64, length: usize) -> Option<usize> {
    if index < 0 { length.checked_sub(usize::try_from(index.unsigned_abs()).ok()?) } else { index.try_into().ok() }
}

/// Writes a path as Jayway does in its messages: `$['a'][0]`.
fn normalized(segments: &[Segment]) -> String {
    let mut text = "$".to_owned();
    for segment in segments {
        // Writing to a string can't fail.
        let _ = match segment {
            Segment::Name(name) => write!(text, "['{name}']"),
            Segment::Index(index) => write!(text, "[{index}]"),
            _ => write!(text, "[*]"),
        };
    }
    text
}

/// What a path and the paths in its filters have used together.
struct Budget<'w> {
    visits: usize,
    depth: usize,
    work: &'w mut Work,
}

impl Budget<'_> {
    fn count_work(&mut self, bytes: usize) -> Result<(), PathError> {
        self.work.add(bytes).map_err(|_| PathError::TooManySteps)
    }

    fn count_visits(&mut self, visits: usize) -> Result<(), PathError> {
        self.visits += visits;
        if self.visits > PATH_VISITS_MAX {
            return Err(PathError::TooManySteps);
        }
        self.count_work(visits * STEP_BYTES)
    }

    /// Counts a visit and a level of recursion. The caller must call [`Budget::ascend`] afterwards.
    fn descend(&mut self) -> Result<(), PathError> {
        self.depth += 1;
        if self.depth > PATH_DEPTH_MAX { Err(PathError::TooManySteps) } else { self.count_visits(1) }
    }

    const fn ascend(&mut self) {
        self.depth -= 1;
    }
}

/// Collects what a path with several possible results finds.
struct Search<'a, 'w> {
    root: &'a Value,
    budget: &'a mut Budget<'w>,
    found: Vec<Value>,
}

impl Search<'_, '_> {
    fn visit(&mut self, segments: &[Segment], value: &Value) -> Result<(), PathError> {
        self.budget.descend()?;
        let visited = self.follow(segments, value);
        self.budget.ascend();
        visited
    }

    fn follow(&mut self, segments: &[Segment], value: &Value) -> Result<(), PathError> {
        let Some((segment, rest)) = segments.split_first() else {
            self.found.push(value.clone());
            return Ok(());
        };
        let work = match segment {
            Segment::Name(name) => name.len(),
            Segment::Names(names) => names.iter().map(|name| STEP_BYTES + name.len()).sum(),
            Segment::Indexes(indexes) => indexes.len() * size_of::<i64>(),
            _ => 0,
        };
        self.budget.count_work(work)?;

        match (segment, value) {
            (Segment::Name(name), Value::Object(fields)) => self.visit_all(rest, fields.get(name)),
            (Segment::Names(names), Value::Object(fields)) => {
                self.visit_all(rest, names.iter().filter_map(|name| fields.get(name)))
            }
            (Segment::Index(index), Value::Array(items)) => {
                self.visit_all(rest, resolve_index(*index, items.len()).and_then(|at| items.get(at)))
            }
            (Segment::Indexes(indexes), Value::Array(items)) => {
                let found = indexes.iter().filter_map(|index| items.get(resolve_index(*index, items.len())?));
                self.visit_all(rest, found)
            }
            (Segment::Slice { start, end, step }, Value::Array(items)) => {
                let (start, end) = bounds(*start, *end, items.len());
                let step = usize::try_from(*step).unwrap_or(1).max(1);
                self.visit_all(rest, items.get(start..end).unwrap_or_default().iter().step_by(step))
            }
            (Segment::All, Value::Array(items)) => self.visit_all(rest, items.iter()),
            (Segment::All, Value::Object(fields)) => self.visit_all(rest, fields.values()),
            (Segment::Filter(filter), Value::Array(items)) => {
                for item in items.iter() {
                    if filter.accepts(item, self.root, self.budget)? {
                        self.visit(rest, item)?;
                    }
                }
                Ok(())
            }
            (Segment::Filter(filter), Value::Object(fields)) if !fields.is_number() => {
                if filter.accepts(value, self.root, self.budget)? { self.visit(rest, value) } else { Ok(()) }
            }
            (Segment::Descend, _) => {
                self.visit(rest, value)?;
                match value {
                    Value::Array(items) => self.visit_all(segments, items.iter()),
                    Value::Object(fields) => self.visit_all(segments, fields.values()),
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn visit_all<'v>(
        &mut self,
        rest: &[Segment],
        values: impl IntoIterator<Item = &'v Value>,
    ) -> Result<(), PathError> {
        values.into_iter().try_for_each(|value| self.visit(rest, value))
    }
}

/// Returns the bounds of a slice within an array of `length`.
fn bounds(start: Option<i64>, end: Option<i64>, length: usize) -> (usize, usize) {
    let clamp = |at: i64| {
        if at < 0 { resolve_index(at, length).unwrap_or(0) } else { usize::try_from(at).unwrap_or(length).min(length) }
    };
    let start = start.map_or(0, clamp);
    let end = end.map_or(length, clamp);
    (start.min(end), end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(path: &str, input: &str) -> Result<String, String> {
        let input = Value::parse(input).unwrap();
        let nothing = Value::Null;
        let scope = Scope { input: &input, context: &nothing, variables: &Fields::new() };
        Path::parse(path).unwrap().find(scope).map(|value| value.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn paths_find_what_jayway_finds() {
        let store = r#"{"detail-type":"t","a":{"b":[1,2,3]},"book":[{"t":"x","p":5},{"t":"y","p":15,"i":1}]}"#;
        for (path, expected) in [
            ("$.detail-type", r#""t""#),
            ("$.a.b[-1]", "3"),
            ("$['a']['b'][0]", "1"),
            ("$.a.b[1:]", "[2,3]"),
            ("$.a.b[0,2]", "[1,3]"),
            ("$.a.b.length()", "3"),
            ("$..p", "[5,15]"),
            ("$.book[*].t", r#"["x","y"]"#),
            ("$.book[?(@.p < 10)].t", r#"["x"]"#),
            ("$.book[?(@.i)].t", r#"["y"]"#),
            ("$.book[?(@.p > 1 && !(@.t == 'x'))].t", r#"["y"]"#),
            ("$.book[?(@.t in ['x','z'])].p", "[5]"),
            ("$.book[?(@.t =~ /Y/i)].p", "[15]"),
            ("$.no[*]", "[]"),
            ("$.book.[0].['t'] ", r#""x""#),
            ("$.book.[*].p", "[5,15]"),
            ("$.book[?(@.t==y)].p", "[15]"),
            ("$.book[?(@.t !== 'y' && @.t size 1 && @.t empty false)].p", "[5]"),
            ("$.a[?(@.b contains 2 && @.b subsetof [0,1,2,3] && @.b anyof [3] && @.b noneof [4])].b[0]", "[1]"),
            ("$.a[?(@.b contains 4 || @.b subsetof [1,2] || @.b anyof [4] || @.b noneof [3])].b[0]", "[]"),
        ] {
            assert_eq!(find(path, store).as_deref(), Ok(expected), "{path}");
        }
        assert_eq!(find("$.no", store).unwrap_err(), "No results for path: $['no']");
        assert_eq!(find("$.no.such", store).unwrap_err(), "Missing property in path $['no']");
    }

    #[test]
    fn values_are_put_where_reference_paths_point() {
        let put = |path: &str, root: &str| {
            let put = Path::parse(path).unwrap().put(Value::parse(root).unwrap(), true.into());
            put.map(|value| value.to_string()).map_err(|error| error.to_string())
        };
        assert_eq!(put("$", "1").unwrap(), "true");
        assert_eq!(put("$.a.b", r#"{"a":{"c":1}}"#).unwrap(), r#"{"a":{"c":1,"b":true}}"#);
        assert_eq!(put("$.a.b", "{}").unwrap(), r#"{"a":{"b":true}}"#);
        assert_eq!(put("$.a[1]", r#"{"a":[1,2]}"#).unwrap(), r#"{"a":[1,true]}"#);
        assert!(put("$.a.b", r#"{"a":5}"#).is_err());
    }

    #[test]
    fn a_search_ends_at_its_limit() {
        let numbers = format!("[{}0]", "0,".repeat(2_000));
        assert_eq!(find("$[?(@ in $)]", &numbers).unwrap_err(), PathError::TooManySteps.to_string());
    }
}
