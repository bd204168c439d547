//! Functions as values.

use std::sync::Arc;

use super::data::Data;
use super::error::Error;
use super::evaluator::{Evaluator, FrameId};
use super::node::{Lambda, Transform};
use super::pattern::Pattern;
use super::signature::Signature;

#[derive(Debug)]
pub(super) enum Function {
    /// A function defined in the expression, with its scope. `parameters` are those that aren't bound yet.
    Lambda {
        lambda: Arc<Lambda>,
        parameters: Vec<Arc<str>>,
        partial: bool,
        input: Data,
        frame: FrameId,
        levels: usize,
    },
    Native(&'static Native),
    /// A built-in function with some arguments given, and its levels.
    Partial(&'static Native, Vec<Option<Data>>, usize),
    /// `$eval`, with the context and the variables of the place where it was named, and its levels.
    Eval(Data, FrameId, usize),
    Pattern(Pattern),
    Transform(Arc<Transform>, FrameId),
    /// Calls the second function with the result of the first. The number is its levels.
    Chain(Arc<Self>, Arc<Self>, usize),
}

/// The implementation of a built-in function. Its arguments match the signature.
pub(super) type Implementation = fn(&mut Evaluator<'_>, Vec<Data>) -> Result<Data, Error>;

/// A built-in function.
#[derive(Debug)]
pub(super) struct Native {
    pub(super) name: &'static str,
    pub(super) signature: Option<Arc<Signature>>,
    /// The number of arguments that higher-order functions pass to it.
    pub(super) arity: usize,
    pub(super) implementation: Implementation,
    pub(super) reads: Reads,
}

/// How much of its arguments a built-in function reads, which counts as work.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reads {
    /// Nothing that grows with the arguments, or the function counts it itself.
    Nothing,
    FirstLevel,
    /// Arrays within arrays, and the first level of the objects in them.
    NestedArrays,
    Everything,
}

impl Function {
    /// Returns the number of functions that this one is made of, each within the next. Calling and dropping it take
    /// stack for each.
    pub(super) const fn levels(&self) -> usize {
        match self {
            Self::Lambda { levels, .. }
            | Self::Partial(_, _, levels)
            | Self::Eval(_, _, levels)
            | Self::Chain(_, _, levels) => *levels,
            Self::Native(_) | Self::Pattern(_) | Self::Transform(..) => 1,
        }
    }

    /// Returns the number of arguments that higher-order functions pass to this function.
    pub(super) fn arity(&self) -> usize {
        match self {
            Self::Lambda { parameters, .. } => parameters.len(),
            Self::Native(native) => native.arity,
            Self::Partial(_, arguments, _) => arguments.iter().filter(|argument| argument.is_none()).count(),
            Self::Eval(..) | Self::Pattern(_) | Self::Transform(..) | Self::Chain(..) => 1,
        }
    }
}
