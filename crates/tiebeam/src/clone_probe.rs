//! Tells generated code whether a type is `Clone`.

use std::marker::PhantomData;

/// `CloneProbe::<T>::IS_CLONE` says whether the concrete type `T` is `Clone`, if [`NotClone`] is in scope.
#[derive(Debug)]
pub struct CloneProbe<T>(PhantomData<T>);

impl<T: Clone> CloneProbe<T> {
    /// Takes precedence over the constant of the trait.
    pub const IS_CLONE: bool = true;
}

/// Supplies the answer of [`CloneProbe`] for all other types.
pub trait NotClone {
    /// Is found only if the probe has no constant of its own.
    const IS_CLONE: bool = false;
}

impl<T> NotClone for CloneProbe<T> {}
