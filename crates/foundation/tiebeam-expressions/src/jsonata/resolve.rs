//! Converts the syntax tree to the tree that is evaluated: chains become paths, and each `%` is connected to its
//! ancestor.

use std::sync::Arc;

use super::error::Error;
use super::node::{AncestorId, Direction, Lambda, Node, NodeKind, Stage, Transform};
use super::syntax::{Term, TermKind};

/// A tree and the run-time labels of its ancestors. Ids with the same label refer to the same ancestor.
#[derive(Debug)]
pub(super) struct Resolved {
    pub(super) root: Node,
    pub(super) labels: Vec<Arc<str>>,
}

/// The ids of the ancestors begin at `first`, so that they differ from those of an expression that evaluates this one.
pub(super) fn resolve(term: Term, first: AncestorId) -> Result<Resolved, Error> {
    let mut resolver = Resolver { slots: (0..first).map(|label| Slot { label, level: 0 }).collect() };
    let root = resolver.node(term)?;
    if matches!(root.kind, NodeKind::Parent(_)) || !root.unresolved.is_empty() {
        return Err(no_parent(root.at));
    }
    let labels = resolver.slots[first..].iter().map(|slot| format!("!{}", slot.label).into()).collect();
    Ok(Resolved { root, labels })
}

fn no_parent(at: usize) -> Error {
    Error::new("S0217", "The object representing the 'parent' cannot be derived from this expression").at(at)
}

struct Slot {
    label: usize,
    /// How many steps up the ancestor is from where the search is.
    level: i32,
}

struct Resolver {
    slots: Vec<Slot>,
}

impl Resolver {
    fn node(&mut self, term: Term) -> Result<Node, Error> {
        let keep_array = term.keep_array;
        let mut node = self.by_kind(term)?;
        node.keep_array |= keep_array;
        Ok(node)
    }

    fn by_kind(&mut self, term: Term) -> Result<Node, Error> {
        let at = term.at;
        let kind = match term.kind {
            TermKind::Name(name) => {
                let step = Node { keep_array: term.keep_array, ..Node::new(NodeKind::Name(name), at) };
                NodeKind::Path { steps: vec![step], keep_single: term.keep_array }
            }
            TermKind::Variable(name) => NodeKind::Variable(name),
            TermKind::Text(text) => NodeKind::Text(text),
            TermKind::Literal(value) => NodeKind::Literal(value),
            TermKind::Pattern(pattern) => NodeKind::Pattern(pattern),
            TermKind::Wildcard => NodeKind::Wildcard,
            TermKind::Descendants => NodeKind::Descendants,
            TermKind::Parent => {
                let id = self.slots.len();
                self.slots.push(Slot { label: id, level: 1 });
                NodeKind::Parent(id)
            }
            TermKind::Binary(".", left, right) => return self.map(*left, *right, at),
            TermKind::Binary("@", left, right) => {
                let mut node = self.focus(*left, *right, at)?;
                last_step(&mut node).keep_array |= term.keep_array;
                return Ok(node);
            }
            TermKind::Binary("#", left, right) => return self.index(*left, *right, at),
            TermKind::Binary(operator, left, right) => {
                let left = self.node(*left)?;
                let right = self.node(*right)?;

                let unresolved = [&left, &right].into_iter().flat_map(unresolved_ancestors).collect();
                let keep_array = operator == "~>" && (left.keep_array || right.keep_array);
                let kind = NodeKind::Binary(operator, left.into(), right.into());
                return Ok(Node { unresolved, keep_array, ..Node::new(kind, at) });
            }
            TermKind::Filter(left, filter) => return self.filter(*left, *filter, at),
            TermKind::Group(left, pairs) => {
                let mut node = self.node(*left)?;
                if node.group.is_some() {
                    return Err(Error::new("S0210", "Each step can only have one grouping expression").at(at));
                }
                node.group = Some(self.pairs(pairs)?);
                return Ok(node);
            }
            TermKind::Sort(left, terms) => return self.sort(*left, terms, at),
            TermKind::Call(procedure, arguments) => return self.call(*procedure, arguments, at),
            TermKind::Lambda(parameters, signature, body) => {
                let body = self.node(*body)?;
                NodeKind::Lambda(Arc::new(Lambda { parameters, signature, body }))
            }
            TermKind::Transform(pattern, update, delete) => {
                let pattern = self.node(*pattern)?;
                let update = self.node(*update)?;
                let delete = delete.map(|term| self.node(*term)).transpose()?;
                NodeKind::Transform(Arc::new(Transform { pattern, update, delete }))
            }
            composed => return self.composed(composed, at),
        };

        Ok(Node::new(kind, at))
    }

    /// Resolves a composite term, which inherits the unresolved ancestors of its children.
    fn composed(&mut self, kind: TermKind, at: usize) -> Result<Node, Error> {
        let (kind, unresolved, constructs) = match kind {
            TermKind::Bind(name, value) => {
                let value = self.node(*value)?;
                let unresolved = unresolved_ancestors(&value).collect();
                (NodeKind::Bind(name, value.into()), unresolved, false)
            }
            TermKind::Negate(operand) => {
                let operand = self.node(*operand)?;
                if let NodeKind::Literal(value) = &operand.kind
                    && let Some(number) = value.as_f64()
                {
                    return Ok(Node::new(NodeKind::Literal((-number).into()), at));
                }

                let unresolved = unresolved_ancestors(&operand).collect();
                (NodeKind::Negate(operand.into()), unresolved, false)
            }
            TermKind::Array(items) => {
                let items = self.nodes(items)?;
                let unresolved = items.iter().flat_map(unresolved_ancestors).collect();
                (NodeKind::Array(items), unresolved, false)
            }
            TermKind::Object(pairs) => {
                let pairs = self.pairs(pairs)?;
                let unresolved = pairs
                    .iter()
                    .flat_map(|(key, value)| unresolved_ancestors(key).chain(unresolved_ancestors(value)))
                    .collect();
                (NodeKind::Object(pairs), unresolved, false)
            }
            TermKind::Block(terms) => {
                let nodes = self.nodes(terms)?;
                let unresolved = nodes.iter().flat_map(unresolved_ancestors).collect();
                let constructs = nodes.iter().any(|node| match &node.kind {
                    NodeKind::Path { steps, .. } => steps.first().is_some_and(|step| step.constructs),
                    _ => node.constructs,
                });
                (NodeKind::Block(nodes), unresolved, constructs)
            }
            TermKind::Condition(condition, then, otherwise) => {
                let condition = self.node(*condition)?;
                let then = self.node(*then)?;
                let otherwise = otherwise.map(|term| self.node(*term)).transpose()?;

                let parts = [&condition, &then].into_iter().chain(&otherwise);
                let unresolved = parts.flat_map(unresolved_ancestors).collect();
                (NodeKind::Condition(condition.into(), then.into(), otherwise.map(Box::new)), unresolved, false)
            }
            _ => return Err(Error::new("S0206", "Unknown expression type").at(at)),
        };

        Ok(Node { unresolved, constructs, ..Node::new(kind, at) })
    }

    fn nodes(&mut self, terms: Vec<Term>) -> Result<Vec<Node>, Error> {
        terms.into_iter().map(|term| self.node(term)).collect()
    }

    fn pairs(&mut self, pairs: Vec<(Term, Term)>) -> Result<Vec<(Node, Node)>, Error> {
        pairs.into_iter().map(|(key, value)| Ok((self.node(key)?, self.node(value)?))).collect()
    }

    /// `left.right`: steps of one path.
    fn map(&mut self, left: Term, right: Term, at: usize) -> Result<Node, Error> {
        let left = self.node(left)?;
        let mut path = as_path(left, at);
        let mut right = self.node(right)?;

        let NodeKind::Path { steps, keep_single } = &mut path.kind else { return Ok(path) };
        match right.kind {
            NodeKind::Path { steps: more, .. } => steps.extend(more),
            _ => {
                right.stages.extend(std::mem::take(&mut right.predicates).into_iter().map(Stage::Filter));
                steps.push(right);
            }
        }

        for step in steps.iter_mut() {
            match &step.kind {
                NodeKind::Literal(value) => {
                    let message =
                        format!("The literal value {value} cannot be used as a step within a path expression");
                    return Err(Error::new("S0213", message).at(step.at));
                }
                NodeKind::Text(text) => step.kind = NodeKind::Name(Arc::clone(text)),
                _ => {}
            }
        }

        *keep_single = steps.iter().any(|step| step.keep_array);
        let last = steps.len() - 1;
        for index in [0, last] {
            steps[index].constructs |= matches!(steps[index].kind, NodeKind::Array(_));
        }

        self.find_ancestors(&mut path)?;
        Ok(path)
    }

    fn filter(&mut self, left: Term, filter: Term, at: usize) -> Result<Node, Error> {
        let mut node = self.node(left)?;
        let filter = self.node(filter)?;

        let in_path = matches!(node.kind, NodeKind::Path { .. });
        let step = last_step(&mut node);
        if step.group.is_some() {
            return Err(Error::new("S0209", "A predicate cannot follow a grouping expression in a step").at(at));
        }

        for id in &filter.unresolved {
            if self.slots[*id].level == 1 {
                self.seek(step, *id)?;
            } else {
                self.slots[*id].level -= 1;
            }
        }
        step.unresolved.extend(unresolved_ancestors(&filter));
        if in_path {
            step.stages.push(Stage::Filter(filter));
        } else {
            step.predicates.push(filter);
        }
        Ok(node)
    }

    fn sort(&mut self, left: Term, terms: Vec<(Direction, Term)>, at: usize) -> Result<Node, Error> {
        let left = self.node(left)?;
        let mut path = as_path(left, at);
        let terms = terms.into_iter().map(|(direction, term)| Ok((direction, self.node(term)?)));
        let terms = terms.collect::<Result<Vec<_>, Error>>()?;
        let unresolved = terms.iter().flat_map(|(_, term)| unresolved_ancestors(term)).collect();
        if let NodeKind::Path { steps, .. } = &mut path.kind {
            steps.push(Node { unresolved, ..Node::new(NodeKind::Sort(terms), at) });
        }
        self.find_ancestors(&mut path)?;
        Ok(path)
    }

    fn focus(&mut self, left: Term, right: Term, at: usize) -> Result<Node, Error> {
        let mut node = self.node(left)?;
        let step = last_step(&mut node);
        if !step.stages.is_empty() || !step.predicates.is_empty() {
            let message = "A context variable binding must precede any predicates on a step";
            return Err(Error::new("S0215", message).at(at));
        }
        if matches!(step.kind, NodeKind::Sort(_)) {
            let message = "A context variable binding must precede the 'order-by' clause on a step";
            return Err(Error::new("S0216", message).at(at));
        }
        step.focus = variable(right);
        step.binds = true;
        Ok(node)
    }

    fn index(&mut self, left: Term, right: Term, at: usize) -> Result<Node, Error> {
        let mut left = self.node(left)?;
        left.stages.extend(std::mem::take(&mut left.predicates).into_iter().map(Stage::Filter));
        let mut node = as_path(left, at);
        let step = last_step(&mut node);
        if step.stages.is_empty() {
            step.index = variable(right);
        } else {
            step.stages.extend(variable(right).map(Stage::Index));
        }
        step.binds = true;
        Ok(node)
    }

    fn call(&mut self, procedure: Term, arguments: Vec<Option<Term>>, at: usize) -> Result<Node, Error> {
        let arguments = arguments.into_iter().map(|term| term.map(|term| self.node(term)).transpose());
        let arguments = arguments.collect::<Result<Vec<_>, _>>()?;
        let unresolved = arguments.iter().flatten().flat_map(unresolved_ancestors).collect();
        let procedure = Box::new(self.node(procedure)?);
        let kind = if arguments.iter().any(Option::is_none) {
            NodeKind::Partial(procedure, arguments)
        } else {
            NodeKind::Call(procedure, arguments.into_iter().flatten().collect())
        };
        Ok(Node { unresolved, ..Node::new(kind, at) })
    }

    /// Finds the ancestors that the last step of a path asks for among the steps before it.
    fn find_ancestors(&mut self, path: &mut Node) -> Result<(), Error> {
        let NodeKind::Path { steps, .. } = &mut path.kind else { return Ok(()) };
        let Some((last, before)) = steps.split_last_mut() else { return Ok(()) };

        let wanted: Vec<AncestorId> = unresolved_ancestors(last).collect();
        for id in wanted {
            let mut left = before.len();
            while self.slots[id].level > 0 {
                let Some(next) = left.checked_sub(1) else {
                    path.unresolved.push(id);
                    break;
                };
                left = next;

                // Steps that only bind variables share one context.
                while left > 0 && before[left].focus.is_some() && before[left - 1].focus.is_some() {
                    left -= 1;
                }
                self.seek(&mut before[left], id)?;
            }
        }
        Ok(())
    }

    /// Walks back through `node` in search of the step that the parent operator `id` refers to, and marks that step.
    /// The level of its slot is the number of steps that are still to go.
    fn seek(&mut self, node: &mut Node, id: AncestorId) -> Result<(), Error> {
        match &mut node.kind {
            NodeKind::Name(_) | NodeKind::Wildcard => {
                self.slots[id].level -= 1;
                if self.slots[id].level == 0 {
                    if let Some(same) = node.ancestor {
                        self.slots[id].label = self.slots[same].label;
                    }
                    node.ancestor = Some(id);
                    node.binds = true;
                }
            }
            NodeKind::Parent(_) => self.slots[id].level += 1,
            NodeKind::Block(nodes) => {
                if let Some(last) = nodes.last_mut() {
                    self.seek(last, id)?;
                    node.binds = true;
                }
            }
            NodeKind::Path { steps, .. } => {
                let mut left = steps.iter_mut().rev();
                if let Some(last) = left.next() {
                    self.seek(last, id)?;
                }
                while self.slots[id].level > 0
                    && let Some(step) = left.next()
                {
                    self.seek(step, id)?;
                }

                node.binds = true;
            }
            _ => return Err(no_parent(node.at)),
        }
        Ok(())
    }
}

/// Returns the unresolved ancestors of a node.
fn unresolved_ancestors(node: &Node) -> impl Iterator<Item = AncestorId> + '_ {
    let own = match node.kind {
        NodeKind::Parent(id) => Some(id),
        _ => None,
    };
    node.unresolved.iter().copied().chain(own)
}

fn as_path(node: Node, at: usize) -> Node {
    if matches!(node.kind, NodeKind::Path { .. }) {
        return node;
    }
    let unresolved = if let NodeKind::Parent(id) = node.kind { vec![id] } else { Vec::new() };
    Node { unresolved, ..Node::new(NodeKind::Path { steps: vec![node], keep_single: false }, at) }
}

/// The step that whatever follows applies to: the last of a path, or the node itself.
fn last_step(node: &mut Node) -> &mut Node {
    if !matches!(&node.kind, NodeKind::Path { steps, .. } if !steps.is_empty()) {
        return node;
    }
    let NodeKind::Path { steps, .. } = &mut node.kind else { unreachable!("checked above") };
    steps.last_mut().expect("checked above")
}

fn variable(term: Term) -> Option<Arc<str>> {
    match term.kind {
        TermKind::Variable(name) => Some(name),
        _ => None,
    }
}
