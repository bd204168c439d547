//! Applies the rules of "Schema Resolution" in Avro's specification as Avro for Java does, which Confluent's registry
//! uses: logical types don't count, nor does the namespace of a type that keeps its name.

use std::collections::{BTreeMap, BTreeSet};

use super::layout::{Definition, Field, Layout, Named, Type};

/// The most pairs of types that are compared. Unions multiply them.
const STEPS_MAX: usize = 1_000_000;
/// The deepest nesting of types that is compared.
const DEPTH_MAX: usize = 256;
/// The most reasons that are kept for one type.
const REASONS_MAX: usize = 20;

pub(super) fn layouts(reader: &Layout, writer: &Layout) -> Vec<String> {
    let mut comparison =
        Comparison { reader, writer, verdicts: BTreeMap::new(), steps: 0, depth: 0, is_cut_short: false };
    let reasons = comparison.compare(&reader.root, &writer.root, "the value");
    if comparison.is_cut_short { vec!["the schemas are too complex to compare".to_owned()] } else { reasons }
}

struct Comparison<'a> {
    reader: &'a Layout,
    writer: &'a Layout,
    /// Whether a named type of the reader reads one of the writer. A pair that is met again within itself does.
    verdicts: BTreeMap<(usize, usize), bool>,
    steps: usize,
    depth: usize,
    is_cut_short: bool,
}

impl Comparison<'_> {
    /// Returns the reasons why a value of `written` can't be read as `read`. An empty result proves nothing once
    /// `is_cut_short` is set.
    fn compare(&mut self, read: &Type, written: &Type, place: &str) -> Vec<String> {
        self.steps += 1;
        self.is_cut_short |= self.steps > STEPS_MAX || self.depth > DEPTH_MAX;
        if self.is_cut_short {
            return Vec::new();
        }

        self.depth += 1;
        let reasons = match (read, written) {
            (_, Type::Union(branches)) => {
                branches.iter().flat_map(|branch| self.compare(read, branch, place)).take(REASONS_MAX).collect()
            }
            (Type::Union(branches), _) => self.union(branches, written, place),
            _ if !self.corresponds(read, written) => {
                let written = self.writer.name_of(written);
                vec![format!("{place} is written as {written} and read as {}", self.reader.name_of(read))]
            }
            (Type::Array(read), Type::Array(written)) | (Type::Map(read), Type::Map(written)) => {
                self.compare(read, written, place)
            }
            (Type::Named(read), Type::Named(written)) => self.named(*read, *written, place),
            _ => Vec::new(),
        };
        self.depth -= 1;
        reasons
    }

    /// Compares two types that aren't unions, without what they contain.
    fn corresponds(&self, read: &Type, written: &Type) -> bool {
        match (read, written) {
            (Type::Named(read), Type::Named(written)) => {
                let read = &self.reader.named[*read];
                let written = &self.writer.named[*written].name;
                read.name.rsplit('.').next() == written.rsplit('.').next() || read.aliases.contains(written)
            }
            (Type::Long, Type::Int)
            | (Type::Float, Type::Int | Type::Long)
            | (Type::Double, Type::Int | Type::Long | Type::Float)
            | (Type::String, Type::Bytes(_))
            | (Type::Bytes(_), Type::String) => true,
            _ => std::mem::discriminant(read) == std::mem::discriminant(written),
        }
    }

    fn union(&mut self, branches: &[Type], written: &Type, place: &str) -> Vec<String> {
        self.steps += branches.len();
        let name = self.writer.name_of(written);
        let mut reasons = vec![format!("{place} may be written as {name}, which the reader's union lacks")];
        for branch in branches {
            if !reasons.is_empty() && self.corresponds(branch, written) {
                reasons = self.compare(branch, written, place);
            }
        }
        reasons
    }

    /// Compares two named types, given by their indexes, and remembers the verdict. A pair counts as compatible while
    /// it is being compared, which ends the recursion of a type that contains itself.
    fn named(&mut self, read: usize, written: usize, place: &str) -> Vec<String> {
        let pair = (read, written);
        let Self { reader, writer, .. } = *self;
        let Named { name, definition, .. } = &reader.named[read];

        match self.verdicts.get(&pair) {
            Some(true) => return Vec::new(),
            Some(false) => return vec![format!("{place} can't be read as {name}")],
            None => {}
        }

        self.verdicts.insert(pair, true);
        let reasons = match (definition, &writer.named[written].definition) {
            (Definition::Record(read), Definition::Record(written)) => self.fields(name, read, written),
            (Definition::Enum { has_default: true, .. }, Definition::Enum { .. }) => Vec::new(),
            (Definition::Enum { symbols: read, .. }, Definition::Enum { symbols: written, .. }) => {
                self.steps += read.len() + written.len();
                let read: BTreeSet<_> = read.iter().collect();
                let lacking = written.iter().filter(|symbol| !read.contains(symbol)).take(REASONS_MAX);
                lacking.map(|symbol| format!("the reader's enum {name} lacks {symbol}, and has no default")).collect()
            }
            (Definition::Fixed { size: read, .. }, Definition::Fixed { size: written, .. }) => {
                if read == written {
                    Vec::new()
                } else {
                    vec![format!("{place} is written with {written} bytes and read with {read}")]
                }
            }
            _ => vec![format!("{place} is written as another kind of type than the reader's {name}")],
        };
        self.verdicts.insert(pair, reasons.is_empty());
        reasons
    }

    fn fields(&mut self, record: &str, read: &[Field], written: &[Field]) -> Vec<String> {
        self.steps += read.len() + written.len();
        let written: BTreeMap<_, _> = written.iter().map(|field| (&field.name, &field.schema)).collect();
        let mut reasons = Vec::new();
        for field in read {
            let place = format!("field {record}.{}", field.name);
            let names: BTreeSet<&String> = field.aliases.iter().chain([&field.name]).collect();
            let found: Vec<&Type> = names.iter().filter_map(|name| written.get(name).copied()).collect();
            match found[..] {
                [] if field.default.is_some() => {}
                [] => reasons.push(format!("{place} isn't written, and has no default in the reader")),
                [schema] => reasons.extend(self.compare(&field.schema, schema, &place)),
                _ => reasons.push(format!("{place} stands for several of the writer's fields through its aliases")),
            }
            reasons.truncate(REASONS_MAX);
        }
        reasons
    }
}
