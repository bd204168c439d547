//! Walks through a type, and notes its structure twice: as a [`Shape`], and as a text whose checksum is the type's
//! fingerprint. The text is part of the wire format.

use super::probe::{Find, Finding, Kind, Question};
use super::shape::{Member, Part, PartId, Shape};

/// How many parts of a type are visited. The other parts count as hidden.
const PARTS_MAX: usize = 10_000;
/// How deep the parts of a type are visited. Deeper parts count as hidden.
const DEPTH_MAX: usize = 64;

/// The structure of a type: its fields and variants with their names, in order. Names of types are not part of it.
pub(super) struct Outline {
    pub(super) text: String,
    pub(super) shape: Shape,
    /// Whether all parts were seen, and none of them needs a format that describes itself.
    pub(super) is_positional: bool,
    /// Whether a part is an untagged enum, in which a further field may mean another variant.
    pub(super) has_untagged_enum: bool,
    find: Find,
    path: Vec<usize>,
    seen: Vec<(&'static str, Kind, PartId)>,
    visited_count: usize,
    /// Whether the last named part was the tag of an adjacently tagged enum. Its content looks like an untagged enum.
    follows_tag: bool,
}

/// A part that was visited as the child of another.
struct Child {
    part: PartId,
    /// As [`Finding::member`].
    member: Option<u64>,
}

impl Outline {
    pub(super) fn new(find: Find) -> Self {
        let mut outline = Self {
            text: String::new(),
            shape: Shape::default(),
            is_positional: true,
            has_untagged_enum: false,
            find,
            path: Vec::new(),
            seen: Vec::new(),
            visited_count: 0,
            follows_tag: false,
        };
        outline.visit();
        outline
    }

    fn visit(&mut self) -> Child {
        self.visited_count += 1;
        let is_within_limits = self.visited_count <= PARTS_MAX && self.path.len() <= DEPTH_MAX;
        let finding = if is_within_limits { (self.find)(&self.path, Question::Kind) } else { None };
        let Finding { kind, type_name, member, .. } = finding.unwrap_or(Finding::of(Kind::Any, None));

        let id = self.shape.0.len();
        if let Some(name) = type_name {
            self.follows_tag = name.contains("AdjacentlyTagged");
            if let Some(index) = self.seen.iter().position(|seen| (seen.0, seen.1) == (name, kind)) {
                self.text.push_str(&format!("#{index}"));
                return Child { part: self.seen[index].2, member };
            }
            self.seen.push((name, kind, id));
        }

        // Its children may refer to the part, so it gets its place before them.
        self.shape.0.push(Part::Hidden);
        let part = self.describe(kind);
        self.shape.0[id] = part;
        Child { part: id, member }
    }

    fn describe(&mut self, kind: Kind) -> Part {
        match kind {
            Kind::Scalar(scalar) => {
                self.text.push_str(scalar.name());
                Part::Scalar(scalar)
            }
            Kind::Bytes => {
                // Both have the same encoding.
                self.text.push_str("seq(u8,)");
                Part::Bytes
            }
            Kind::Any | Kind::Buffered => {
                let follows_tag = std::mem::take(&mut self.follows_tag);
                self.has_untagged_enum |= kind == Kind::Buffered && !follows_tag;
                self.is_positional = false;
                self.text.push('?');
                Part::Hidden
            }

            Kind::Newtype => Part::Wrapper(self.visit_child(0).part),
            Kind::Option => Part::Option(self.visit_children("option", 1, &[])[0].part),
            Kind::Seq => Part::Seq(self.visit_children("seq", 1, &[])[0].part),
            Kind::Map => {
                let entry = self.visit_children("map", 2, &[]);
                Part::Map(entry[0].part, entry[1].part)
            }
            Kind::Tuple(count) => {
                let items = self.visit_children("tuple", count.min(PARTS_MAX), &[]);
                Part::Tuple(items.into_iter().map(|item| item.part).collect())
            }

            Kind::Struct(names) => {
                let mut fields = members(names, self.visit_children("struct", names.len(), names));
                for (index, field) in fields.iter_mut().enumerate() {
                    field.is_required = !self.shape.is_option(field.part) && self.is_required(index);
                }
                Part::Struct(fields)
            }
            Kind::Enum(names) => Part::Enum(members(names, self.visit_children("enum", names.len(), names))),
        }
    }

    fn visit_children(&mut self, kind: &str, count: usize, names: &[&str]) -> Vec<Child> {
        let mut children = Vec::new();
        self.text.extend([kind, "("]);
        for index in 0..count {
            if let Some(name) = names.get(index) {
                self.text.extend([name, ":"]);
            }
            children.push(self.visit_child(index));
            self.text.push(',');
        }
        self.text.push(')');
        children
    }

    fn visit_child(&mut self, index: usize) -> Child {
        self.path.push(index);
        let child = self.visit();
        self.path.pop();
        child
    }

    /// Returns whether the struct at the end of the path is known to have no default for a field.
    fn is_required(&self, field: usize) -> bool {
        (self.find)(&self.path, Question::IsRequired { field }).is_some_and(|finding| finding.is_required)
    }
}

/// Joins the names that are aliases of one member. serde lists them side by side.
fn members(names: &[&str], children: Vec<Child>) -> Vec<Member> {
    let mut members: Vec<Member> = Vec::new();
    let mut previous = None;
    for (name, child) in names.iter().zip(children) {
        let name = (*name).to_owned();
        match members.last_mut() {
            Some(last) if child.member.is_some() && child.member == previous => last.names.push(name),
            _ => members.push(Member { names: vec![name], part: child.part, is_required: false }),
        }
        previous = child.member;
    }
    members
}
