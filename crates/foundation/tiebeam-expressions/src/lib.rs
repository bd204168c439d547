//! Evaluates expressions on JSON values, without a clock or entropy of its own.
//!
//! - [`jsonata`], [`path`] and [`intrinsic`] are the languages, [`value`] has their values.
//! - [`random`] draws the numbers that expressions ask for from a seed.
//! - [`work`] counts what expressions do, so that an evaluation ends at the same point on every node.
//!
//! Every size that depends on input has a named limit in [`limits`]. The hidden methods are for the interpreter of
//! workflow definitions, which shares one budget among all expressions of a state.

mod cursor;
mod distinct;
mod hash;
pub mod intrinsic;
pub mod jsonata;
pub mod limits;
pub mod path;
pub mod random;
mod regex;
pub mod value;
pub mod work;

pub use self::cursor::SyntaxError;
