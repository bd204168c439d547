//! Finds out whether a reader accepts each value that a writer accepts. In doubt the answer is no. The exceptions are
//! those of Confluent's registry: `oneOf` is compared as `anyOf`, so that a union can get further members, and a
//! property with a default may become required.

use std::collections::{BTreeMap, BTreeSet};

use jsonschema::Validator;
use serde_json::{Value, json};

use super::documents::Documents;

/// The most pairs of subschemas that are compared. References can multiply them.
const STEPS_MAX: usize = 200_000;
/// The deepest nesting of subschemas that is compared. References can deepen it.
const DEPTH_MAX: usize = 128;

const LOWER_BOUNDS: [&str; 5] = ["minimum", "exclusiveMinimum", "minLength", "minItems", "minProperties"];
const UPPER_BOUNDS: [&str; 5] = ["maximum", "exclusiveMaximum", "maxLength", "maxItems", "maxProperties"];

/// The keywords that a reader may only have if the writer has them with the same value.
const EXACT: [&str; 12] = [
    "$dynamicRef",
    "$recursiveRef",
    "contains",
    "else",
    "if",
    "maxContains",
    "minContains",
    "pattern",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];

static ANYTHING: Value = Value::Bool(true);

pub(super) fn schemas(reader: (&Value, &Documents), writer: (&Value, &Documents)) -> Vec<String> {
    let mut comparison = Comparison { open: Vec::new(), patterns: BTreeMap::new(), steps: 0, is_cut_short: false };
    let reasons = comparison.compare(Node::root(reader), Node::root(writer), "#");
    if comparison.is_cut_short { vec!["the schemas are too complex to compare".to_owned()] } else { reasons }
}

/// A subschema, with what its references can reach.
#[derive(Clone, Copy)]
struct Node<'a> {
    value: &'a Value,
    document: &'a Value,
    references: &'a Documents,
}

impl<'a> Node<'a> {
    const fn root((document, references): (&'a Value, &'a Documents)) -> Self {
        Self { value: document, document, references }
    }

    const fn at(self, value: &'a Value) -> Self {
        Self { value, ..self }
    }

    fn get(self, keyword: &str) -> Option<&'a Value> {
        self.value.get(keyword)
    }

    fn child(self, keyword: &str) -> Self {
        self.at(self.get(keyword).unwrap_or(&ANYTHING))
    }

    /// Returns the items of a list, or a single value as a list.
    fn list(self, keyword: &str) -> Option<&'a [Value]> {
        self.get(keyword).map(|value| value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice))
    }

    fn union(self) -> Option<&'a [Value]> {
        self.list("anyOf").or_else(|| self.list("oneOf"))
    }

    fn values(self) -> Option<&'a [Value]> {
        self.get("const").map(std::slice::from_ref).or_else(|| self.list("enum"))
    }

    fn member(self, keyword: &str, name: &str) -> Option<Self> {
        self.get(keyword)?.get(name).map(|value| self.at(value))
    }

    fn members(self, keyword: &str) -> Vec<(&'a str, Self)> {
        let members = self.get(keyword).and_then(Value::as_object).into_iter().flatten();
        members.map(|(name, value)| (name.as_str(), self.at(value))).collect()
    }

    /// Returns the subschemas of an array's first items, and that of the others.
    fn items(self) -> (&'a [Value], Self) {
        match self.get("items") {
            Some(Value::Array(first)) => (first.as_slice(), self.child("additionalItems")),
            _ => (self.list("prefixItems").unwrap_or_default(), self.child("items")),
        }
    }

    fn target(self) -> Option<Self> {
        let (value, document) = self.references.follow(self.get("$ref")?.as_str()?, self.document)?;
        Some(Self { value, document, ..self })
    }

    /// Returns the target if the keywords beside the `$ref` don't count, as up to draft 7.
    fn replacement(self) -> Option<Self> {
        let draft = self.document.get("$schema").and_then(Value::as_str);
        self.target().filter(|_| draft.is_none_or(|draft| draft.contains("draft-0")))
    }
}

struct Comparison {
    /// The pairs that are being compared. One that is met again within itself adds no reason.
    open: Vec<(*const Value, *const Value)>,
    /// The compiled keys of `patternProperties`.
    patterns: BTreeMap<String, Option<Validator>>,
    steps: usize,
    is_cut_short: bool,
}

impl Comparison {
    /// Returns the reasons why `reader` may reject a value that `writer` accepts. An empty result proves nothing once
    /// `is_cut_short` is set, so [`schemas`] checks that.
    fn compare(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Vec<String> {
        let pair = (std::ptr::from_ref(reader.value), std::ptr::from_ref(writer.value));
        self.steps += 1;
        self.is_cut_short |= self.steps > STEPS_MAX || self.open.len() > DEPTH_MAX;
        // The schema `true` accepts each value, and `false` none.
        let is_trivial = *reader.value == true || *writer.value == false;
        if self.is_cut_short || is_trivial || self.open.contains(&pair) {
            return Vec::new();
        }

        self.open.push(pair);
        let read = reader.replacement();
        let written = writer.replacement();
        if read.is_some() || written.is_some() {
            let reasons = self.compare(read.unwrap_or(reader), written.unwrap_or(writer), path);
            self.open.pop();
            return reasons;
        }

        let mut reasons = self.keywords(reader, writer, path);
        // The writer's values also match the subschemas that it combines.
        if let Some(target) = writer.target().filter(|_| !reasons.is_empty()) {
            reasons = self.compare(reader, target, path);
        }
        if !reasons.is_empty() {
            let mut accepts = |member: &Value| self.compare(reader, writer.at(member), path).is_empty();
            if writer.union().is_some_and(|members| members.iter().all(&mut accepts))
                || writer.list("allOf").is_some_and(|members| members.iter().any(&mut accepts))
            {
                reasons.clear();
            }
        }

        self.open.pop();
        reasons
    }

    /// Returns up to 100 reasons why the keywords of `reader` may reject a value that `writer` accepts.
    fn keywords(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Vec<String> {
        if *reader.value == false {
            return vec![format!("{path} may be written, but the reader forbids it")];
        }

        let mut reasons: Vec<_> = constraints(reader, writer).iter().map(|why| format!("{path} {why}")).collect();
        match (reader.target(), reader.get("$ref")) {
            (Some(target), _) => reasons.extend(self.compare(target, writer.target().unwrap_or(writer), path)),
            (None, Some(_)) if reader.document != writer.document => {
                reasons.push(format!("{path} has a $ref that can't be compared; hint: use a JSON pointer"));
            }
            _ => {}
        }

        // The reader must exclude no more than the writer does.
        if let Some(excluded) = reader.get("not")
            && (writer.get("not").is_none() || !self.compare(writer.child("not"), reader.at(excluded), path).is_empty())
        {
            reasons.push(format!("{path} has another not in the reader"));
        }

        for keyword in EXACT {
            let Some(value) = reader.get(keyword) else { continue };
            if writer.get(keyword) != Some(value) || !self.has_same_targets(reader.at(value), writer) {
                reasons.push(format!("{path} has another {keyword} in the reader"));
            }
        }

        // What these limit depends on all other keywords.
        if ["unevaluatedItems", "unevaluatedProperties"].iter().any(|keyword| reader.get(keyword).is_some())
            && (reader.value != writer.value || !self.has_same_targets(reader, writer))
        {
            reasons.push(format!("{path} limits unevaluated members in the reader, so it can't change"));
        }

        reasons.extend(self.items(reader, writer, path));
        reasons.extend(self.dependencies(reader, writer, path));
        for member in reader.list("allOf").unwrap_or_default() {
            reasons.extend(self.compare(reader.at(member), writer, path));
        }

        for members in ["anyOf", "oneOf"].into_iter().filter_map(|keyword| reader.list(keyword)) {
            let mut accepts = |written: Node<'_>| {
                members.iter().any(|member| self.compare(reader.at(member), written, path).is_empty())
            };
            if !writer.union().is_some_and(|all| all.iter().all(|member| accepts(writer.at(member))))
                && !accepts(writer)
            {
                reasons.push(format!("{path} may be written in a form that none of the reader's alternatives has"));
            }
        }

        reasons.extend(self.undeclared_properties(reader, writer, path));
        reasons.extend(self.properties(reader, writer, path));
        reasons.truncate(100);
        reasons
    }

    fn items(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Vec<String> {
        let (read_first, read_others) = reader.items();
        let (written_first, written_others) = writer.items();
        let mut reasons = self.compare(read_others, written_others, &format!("{path}/*"));
        // Without `items` this keyword limits nothing, but Confluent's registry compares it.
        if reader.get("items").is_none() {
            reasons.extend(self.compare(reader.child("additionalItems"), writer.child("additionalItems"), path));
        }
        for index in 0..read_first.len().max(written_first.len()) {
            let read = read_first.get(index).map_or(read_others, |item| reader.at(item));
            let written = written_first.get(index).map_or(written_others, |item| writer.at(item));
            reasons.extend(self.compare(read, written, &format!("{path}/{index}")));
        }
        reasons
    }

    fn dependencies(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Vec<String> {
        let mut reasons = Vec::new();
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, read) in reader.members(keyword) {
                let is_met = writer.member(keyword, name).is_some_and(|written| {
                    match (read.value.as_array(), written.value.as_array()) {
                        (Some(needed), Some(present)) => needed.iter().all(|name| present.contains(name)),
                        (None, None) => self.compare(read, written, path).is_empty(),
                        _ => false,
                    }
                });
                if !is_met {
                    reasons.push(format!("{path}/{name} has stricter {keyword} in the reader"));
                }
            }
        }
        reasons
    }

    fn undeclared_properties(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Vec<String> {
        let read_others = reader.child("additionalProperties");
        // A name that matches none of the common patterns has one of these in the writer.
        let mut others = vec![("any other property", writer.child("additionalProperties"))];
        let patterns = writer.members("patternProperties").into_iter();
        others.extend(patterns.filter(|(pattern, _)| reader.member("patternProperties", pattern).is_none()));

        let mut reasons = Vec::new();
        for (names, written) in &others {
            reasons.extend(self.compare(read_others, *written, &format!("{path}/({names})")));
        }

        for (pattern, read) in reader.members("patternProperties") {
            let path = format!("{path}/({pattern})");
            match writer.member("patternProperties", pattern) {
                Some(written) => reasons.extend(self.compare(read, written, &path)),
                None => {
                    reasons.extend(others.iter().flat_map(|(_, written)| self.compare(read, *written, &path)).take(1))
                }
            }
        }
        reasons
    }

    fn properties(&mut self, reader: Node<'_>, writer: Node<'_>, path: &str) -> Vec<String> {
        let declared = [reader.get("properties"), writer.get("properties")].into_iter().flatten();
        let names: BTreeSet<_> =
            declared.filter_map(Value::as_object).flat_map(|properties| properties.keys()).collect();
        let mut reasons = Vec::new();
        for name in names {
            let path = format!("{path}/{name}");
            let written = self.subschemas_of(writer, name);
            let is_open = writer.member("properties", name).is_none() && written.iter().all(|node| *node.value == true);

            for read in self.subschemas_of(reader, name) {
                // The value matches all of the writer's subschemas, so one that the reader accepts is enough.
                let found = written.iter().map(|written| self.compare(read, *written, &path)).min_by_key(Vec::len);
                let found = found.unwrap_or_default();
                if is_open && !found.is_empty() {
                    let hint = "hint: set additionalProperties to false from the first version on";
                    reasons.push(format!("{path} may be written with any value, but the reader limits it; {hint}"));
                } else {
                    reasons.extend(found);
                }
            }
        }
        reasons
    }

    /// Returns the subschemas of `object` that apply to its property `name`.
    fn subschemas_of<'a>(&mut self, object: Node<'a>, name: &str) -> Vec<Node<'a>> {
        if self.is_cut_short {
            return Vec::new();
        }
        let mut found = Vec::from_iter(object.member("properties", name));
        for (pattern, subschema) in object.members("patternProperties") {
            self.steps += 1;
            let compile = || jsonschema::draft7::new(&json!({ "pattern": pattern })).ok();
            let compiled = self.patterns.entry(pattern.to_owned()).or_insert_with(compile);
            if compiled.as_ref().is_some_and(|compiled| compiled.is_valid(&Value::from(name))) {
                found.push(subschema);
            }
        }
        if found.is_empty() {
            found.push(object.child("additionalProperties"));
        }
        found
    }

    /// Returns whether each `$ref` within `reader` means the same in the document of `writer`.
    fn has_same_targets(&mut self, reader: Node<'_>, writer: Node<'_>) -> bool {
        let is_same = match (reader.target(), writer.at(reader.value).target()) {
            (Some(read), Some(written)) => {
                self.compare(read, written, "").is_empty() && self.compare(written, read, "").is_empty()
            }
            (read, written) => read.is_none() && written.is_none(),
        };
        let items = reader.value.as_array().into_iter().flatten();
        let mut children = items.chain(reader.value.as_object().into_iter().flat_map(|object| object.values()));
        is_same && children.all(|child| self.has_same_targets(reader.at(child), writer))
    }
}

/// Asks the validator, because the remainder of two doubles is inexact.
fn is_multiple(number: &Value, factor: &Value) -> bool {
    number == factor
        || jsonschema::draft7::new(&json!({ "multipleOf": factor })).is_ok_and(|schema| schema.is_valid(number))
}

/// Compares the keywords that have no subschemas.
fn constraints(reader: Node<'_>, writer: Node<'_>) -> Vec<String> {
    let mut reasons = Vec::new();
    if let Some(types) = reader.list("type") {
        let is_read = |name: &Value| types.contains(name) || (name == "integer" && types.contains(&"number".into()));
        if !writer.list("type").is_some_and(|written| written.iter().all(is_read)) {
            let written = writer.get("type").map_or_else(|| "any type".to_owned(), Value::to_string);
            reasons.push(format!("is written as {written} and read as {}", reader.child("type").value));
        }
    }

    if let Some(values) = reader.values() {
        match writer.values().map(|written| written.iter().find(|value| !values.contains(value))) {
            None => reasons.push("has a list of values only in the reader".to_owned()),
            Some(lacking) => reasons.extend(lacking.map(|value| format!("may be {value}, which the reader refuses"))),
        }
    }

    for (keywords, sign) in [(LOWER_BOUNDS, 1.0), (UPPER_BOUNDS, -1.0)] {
        for keyword in keywords {
            let Some(read) = reader.get(keyword) else { continue };
            let written = writer.get(keyword);
            let bounds = read.as_f64().zip(written.and_then(Value::as_f64));
            if written != Some(read) && !bounds.is_some_and(|(read, written)| sign * read <= sign * written) {
                reasons.push(format!("has a stricter {keyword} in the reader: {read}"));
            }
        }
    }

    if let Some(factor) = reader.get("multipleOf")
        && !writer.get("multipleOf").is_some_and(|written| is_multiple(written, factor))
    {
        reasons.push(format!("has a stricter multipleOf in the reader: {factor}"));
    }

    let is_unique = |node: Node<'_>| node.get("uniqueItems").and_then(Value::as_bool) == Some(true);
    if is_unique(reader) && !is_unique(writer) {
        reasons.push("has uniqueItems only in the reader".to_owned());
    }

    let has_default = |name: &str| reader.member("properties", name).is_some_and(|node| node.get("default").is_some());
    let written: BTreeSet<_> = writer.list("required").unwrap_or_default().iter().filter_map(Value::as_str).collect();
    let required = reader.list("required").unwrap_or_default().iter().filter_map(Value::as_str);
    let optional = required.filter(|name| !written.contains(name) && !has_default(name));
    reasons.extend(optional.map(|name| format!("needs the property {name}, but the writer may leave it out")));
    reasons
}
