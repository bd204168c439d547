//! Finds the node that an operator means by a name or an id.
//!
//! Names aren't unique: the replacement of a lost machine usually has its name, and a new id.

/// A node that a name or an id may mean.
#[derive(Clone, Copy, Debug)]
pub struct NamedNode<'a> {
    id: u64,
    name: &'a str,
    is_up: bool,
}

impl<'a> NamedNode<'a> {
    /// Describes a node.
    #[must_use]
    pub const fn new(id: u64, name: &'a str, is_up: bool) -> Self {
        Self { id, name, is_up }
    }
}

/// A name fits several nodes equally well.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("name {name:?} is ambiguous: the nodes {} have it; hint: name the node by its id", list(.ids))]
pub struct AmbiguousName {
    name: String,
    ids: Vec<u64>,
}

/// Returns the id of the node with this id, or else with this name. Among several with the name, it is the one that is
/// up. Returns `None` if no node fits.
///
/// # Errors
/// [`AmbiguousName`] if several nodes with the name are up, or if all of several are down.
pub fn find_node<'a>(
    name_or_id: &str,
    nodes: impl IntoIterator<Item = NamedNode<'a>>,
) -> Result<Option<u64>, AmbiguousName> {
    let mut nodes = Vec::from_iter(nodes);
    if let Some(node) = nodes.iter().find(|node| node.id.to_string() == name_or_id) {
        return Ok(Some(node.id));
    }

    nodes.retain(|node| node.name == name_or_id);
    if nodes.iter().any(|node| node.is_up) {
        nodes.retain(|node| node.is_up);
    }

    match &nodes[..] {
        [] => Ok(None),
        [only] => Ok(Some(only.id)),
        several => {
            Err(AmbiguousName { name: name_or_id.to_owned(), ids: several.iter().map(|node| node.id).collect() })
        }
    }
}

fn list(ids: &[u64]) -> String {
    ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NamedNode<'static>; 9] = [
        NamedNode::new(1, "web", false),
        NamedNode::new(2, "web", true),
        NamedNode::new(3, "db", false),
        NamedNode::new(4, "twin", true),
        NamedNode::new(5, "twin", true),
        NamedNode::new(6, "twin", false),
        NamedNode::new(7, "lost", false),
        NamedNode::new(8, "lost", false),
        NamedNode::new(9, "1", true),
    ];

    #[test]
    fn name_means_the_node_that_is_up_or_else_the_only_one() {
        assert_eq!(find_node("web", NODES), Ok(Some(2)));
        assert_eq!(find_node("db", NODES), Ok(Some(3)));
        assert_eq!(find_node("cache", NODES), Ok(None));
    }

    #[test]
    fn id_means_its_node_although_that_is_down_and_another_has_it_as_its_name() {
        assert_eq!(find_node("1", NODES), Ok(Some(1)));
    }

    #[test]
    fn ambiguous_name_is_refused_with_the_ids() {
        assert_eq!(
            find_node("twin", NODES).unwrap_err().to_string(),
            "name \"twin\" is ambiguous: the nodes 4, 5 have it; hint: name the node by its id"
        );
        assert_eq!(find_node("lost", NODES).unwrap_err().ids, [7, 8]);
    }
}
