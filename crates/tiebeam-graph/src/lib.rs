//! Queries a graph database over Bolt.
