//! Checks rules that no compiler checks, as one command and as one ordinary test.
//!
//! A rule is a pure function from a [`Tree`] (paths and texts) to [`Finding`]s, so that its test hands it a small tree
//! that breaks the rule. Only [`Tree::read`], the command itself and [`mod@reference`], which runs the program
//! `tiebeam`, do input and output.

mod exports;
mod finding;
pub mod lint;
pub mod reference;
pub mod release;
pub mod released_paths;
pub mod surface;
pub mod tidy;
mod tree;

pub use finding::Finding;
pub use tree::Tree;
