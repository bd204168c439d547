//! Finds the values that an expression reads from outside.

use super::node::{Node, NodeKind};

/// Adds the beginnings of the paths at the top level: `field`, `$`, `$variable` or `$variable.field`. Filters, later
/// steps and the bodies of functions are left out, since they can have a context of their own.
pub(super) fn collect(node: &Node, found: &mut Vec<String>) {
    match &node.kind {
        NodeKind::Variable(name) => found.push(format!("${name}")),
        NodeKind::Name(name) => found.push(name.to_string()),
        NodeKind::Path { steps, .. } => match steps.as_slice() {
            [Node { kind: NodeKind::Variable(variable), .. }, Node { kind: NodeKind::Name(field), .. }, ..] => {
                found.push(format!("${variable}.{field}"));
            }
            [first, ..] => collect(first, found),
            [] => {}
        },
        NodeKind::Bind(_, inner) | NodeKind::Negate(inner) => collect(inner, found),
        NodeKind::Binary(_, left, right) => {
            collect(left, found);
            collect(right, found);
        }
        NodeKind::Condition(test, then, otherwise) => {
            [test, then].into_iter().chain(otherwise).for_each(|part| collect(part, found));
        }
        NodeKind::Array(parts) | NodeKind::Block(parts) | NodeKind::Call(_, parts) => {
            parts.iter().for_each(|part| collect(part, found));
        }
        NodeKind::Object(pairs) => pairs.iter().for_each(|(_, value)| collect(value, found)),
        _ => {}
    }
}
