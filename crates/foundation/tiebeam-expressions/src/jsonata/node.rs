//! The tree that is evaluated.

use std::sync::Arc;

use super::pattern::Pattern;
use super::signature::Signature;
use crate::value::Value;

/// A part of an expression.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) kind: NodeKind,
    pub(super) at: usize,
    /// Filters that belong to the part itself.
    pub(super) predicates: Vec<Self>,
    /// Filters and positions that apply to what the part, as a step of a path, finds.
    pub(super) stages: Vec<Stage>,
    pub(super) group: Option<Vec<(Self, Self)>>,
    /// Whether a single result stays in an array.
    pub(super) keep_array: bool,
    /// Whether an array made here is one item of the path's result.
    pub(super) constructs: bool,
    /// `@$name`: the variable that each result is bound to, while the context stays.
    pub(super) focus: Option<Arc<str>>,
    /// `#$name`: the variable that each result's position is bound to.
    pub(super) index: Option<Arc<str>>,
    /// The ancestor that a later `%` refers to.
    pub(super) ancestor: Option<AncestorId>,
    /// Whether results carry bindings.
    pub(super) binds: bool,
    /// The ancestors that `%` refers to and that aren't resolved yet. Only the resolver uses them.
    pub(super) unresolved: Vec<AncestorId>,
}

/// Names an ancestor; see `Resolved::labels`.
pub(super) type AncestorId = usize;

#[derive(Debug)]
pub(super) enum Stage {
    Filter(Node),
    Index(Arc<str>),
}

#[derive(Debug)]
pub(super) enum NodeKind {
    Path {
        steps: Vec<Node>,
        keep_single: bool,
    },
    Name(Arc<str>),
    Variable(Arc<str>),
    Literal(Value),
    /// A text, which is a name within a path.
    Text(Arc<str>),
    Pattern(Pattern),
    Wildcard,
    Descendants,
    Parent(AncestorId),
    Binary(&'static str, Box<Node>, Box<Node>),
    Sort(Vec<(Direction, Node)>),
    Bind(Arc<str>, Box<Node>),
    Negate(Box<Node>),
    Array(Vec<Node>),
    Object(Vec<(Node, Node)>),
    Call(Box<Node>, Vec<Node>),
    Partial(Box<Node>, Vec<Option<Node>>),
    Lambda(Arc<Lambda>),
    Block(Vec<Node>),
    Condition(Box<Node>, Box<Node>, Option<Box<Node>>),
    Transform(Arc<Transform>),
}

/// The order in which one key of a sort arranges the items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Ascending,
    Descending,
}

#[derive(Debug)]
pub(super) struct Lambda {
    pub(super) parameters: Vec<Arc<str>>,
    pub(super) signature: Option<Arc<Signature>>,
    pub(super) body: Node,
}

#[derive(Debug)]
pub(super) struct Transform {
    pub(super) pattern: Node,
    pub(super) update: Node,
    pub(super) delete: Option<Node>,
}

impl Node {
    pub(super) const fn new(kind: NodeKind, at: usize) -> Self {
        Self {
            kind,
            at,
            predicates: Vec::new(),
            stages: Vec::new(),
            group: None,
            keep_array: false,
            constructs: false,
            focus: None,
            index: None,
            ancestor: None,
            binds: false,
            unresolved: Vec::new(),
        }
    }

    /// Whether no filter, grouping or `[]` follows the part.
    pub(super) const fn is_plain(&self) -> bool {
        self.predicates.is_empty() && self.group.is_none() && !self.keep_array
    }
}
