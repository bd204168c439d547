//! Queries a graph database over Bolt: see [`Handle::graph`](crate::Handle::graph). It needs the feature `graph`.

#[doc(inline)]
pub use tiebeam_graph::{Graph, GraphError, GraphSink, Node, Path, Query, Relation, Transaction};
