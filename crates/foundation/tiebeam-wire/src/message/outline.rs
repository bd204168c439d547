//! Writes the structure of a type as text, whose checksum is the type's fingerprint. The text is part of the wire
//! format.

use super::probe::{Find, Kind, Part};

/// How many parts of a type are visited. The other parts count as hidden.
const PARTS_MAX: usize = 10_000;
/// How deep the parts of a type are visited. Deeper parts count as hidden.
const DEPTH_MAX: usize = 64;

/// The structure of a type: its fields and variants with their names, in order. Names of types are not part of it.
pub(super) struct Outline {
    pub(super) text: String,
    /// Whether all parts were seen, and none of them needs a format that describes itself.
    pub(super) is_positional: bool,
    find: Find,
    path: Vec<usize>,
    seen: Vec<(&'static str, Kind)>,
    parts: usize,
}

impl Outline {
    pub(super) fn new(find: Find) -> Self {
        let text = String::new();
        let path = Vec::new();
        let seen = Vec::new();
        let mut outline = Self { text, is_positional: true, find, path, seen, parts: 0 };
        outline.visit();
        outline
    }

    fn visit(&mut self) {
        self.parts += 1;
        let is_within_limits = self.parts <= PARTS_MAX && self.path.len() <= DEPTH_MAX;
        let part = if is_within_limits { (self.find)(&self.path) } else { None };
        let Part { kind, type_name } = part.unwrap_or(Part { kind: Kind::Any, type_name: None });

        if let Some(name) = type_name {
            if let Some(index) = self.seen.iter().position(|seen| *seen == (name, kind)) {
                return self.text.push_str(&format!("#{index}"));
            }
            self.seen.push((name, kind));
        }

        match kind {
            Kind::Scalar(name) => self.text.push_str(name),
            // Both have the same encoding.
            Kind::Bytes => self.text.push_str("seq(u8,)"),
            Kind::Any => {
                self.is_positional = false;
                self.text.push('?');
            }
            Kind::Newtype => self.visit_child(0),
            Kind::Option => self.visit_children("option", 1, &[]),
            Kind::Seq => self.visit_children("seq", 1, &[]),
            Kind::Map => self.visit_children("map", 2, &[]),
            Kind::Tuple(count) => self.visit_children("tuple", count.min(PARTS_MAX), &[]),
            Kind::Struct(names) => self.visit_children("struct", names.len(), names),
            Kind::Enum(names) => self.visit_children("enum", names.len(), names),
        }
    }

    fn visit_children(&mut self, kind: &str, count: usize, names: &[&str]) {
        self.text.extend([kind, "("]);
        for index in 0..count {
            if let Some(name) = names.get(index) {
                self.text.extend([name, ":"]);
            }
            self.visit_child(index);
            self.text.push(',');
        }
        self.text.push(')');
    }

    fn visit_child(&mut self, index: usize) {
        self.path.push(index);
        self.visit();
        self.path.pop();
    }
}
