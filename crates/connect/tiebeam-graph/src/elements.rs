//! The types into which the nodes, relations and paths of a result can be read.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A node of a graph, with properties of the type `P`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node<P = Map<String, Value>> {
    /// The database's own id. It may be used again after the node is deleted.
    pub id: i64,
    /// The labels by which a pattern such as `(:Airport)` matches the node, without their colons.
    pub labels: Vec<String>,
    /// The node's properties by name. `P` may be a struct with a field for each one that is needed.
    pub properties: P,
}

/// A relation between two nodes, with properties of the type `P`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relation<P = Map<String, Value>> {
    /// The database's own id.
    pub id: i64,
    /// The type by which a pattern such as `[:ROUTE]` matches the relation, without its colon.
    pub r#type: String,
    /// The id of the node from which it points.
    pub start: i64,
    /// The id of the node to which it points.
    pub end: i64,
    /// The relation's properties by name. `P` may be a struct with a field for each one that is needed.
    pub properties: P,
}

/// A walk through a graph. The relation at an index connects the node at that index and the next, in either direction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Path<N = Map<String, Value>, R = Map<String, Value>> {
    /// The nodes in the order of the walk.
    pub nodes: Vec<Node<N>>,
    /// The relations in the order of the walk.
    pub relations: Vec<Relation<R>>,
}
