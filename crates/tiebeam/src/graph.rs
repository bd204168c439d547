//! Queries a graph database over Bolt: see [`Handle::graph`](crate::Handle::graph).

#[doc(inline)]
pub use tiebeam_graph::{Graph, GraphError, GraphSink, Node, Path, Query, Relation, Transaction};
