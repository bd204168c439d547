//! Declares the error of an area.

use std::error::Error;

use super::advice::Advice;

/// Recognizes the errors of one area after their type is erased. Each function returns `None` for other errors.
pub(super) struct Area {
    /// Returns the advice of the area's error, or of one that converts into it.
    pub(super) advice_of: fn(&(dyn Error + 'static)) -> Option<Advice>,
    /// Returns the error that was converted into the area's error.
    pub(super) held_by: for<'a> fn(&'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)>,
}

/// Declares an enum with a variant for each error of an area, and their conversions. Each variant is written like an
/// arm of a `match` that returns its [`Advice`].
macro_rules! area_error {
    (
        $(#[$doc:meta])*
        pub enum $name:ident {
            $($(#[$variant_doc:meta])* $variant:ident($error:tt: $type:ty) => $advice:expr,)*
        }
    ) => {
        $(#[$doc])*
        #[derive(Debug)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$variant_doc])* $variant($type),)*
        }

        impl $name {
            pub(super) const AREA: super::area::Area = super::area::Area {
                advice_of: Self::advice_of,
                held_by: |error| error.downcast_ref().map(Self::inner),
            };

            /// Returns whether the same request can succeed later.
            #[must_use]
            pub fn is_retryable(&self) -> bool {
                self.advice().is_retryable
            }

            /// Returns whether the request may have taken effect. Repeat such a request only if doing it twice is
            /// harmless.
            #[must_use]
            pub fn may_have_been_done(&self) -> bool {
                self.advice().may_have_been_done
            }

            fn advice(&self) -> Advice {
                Self::advice_of(self.inner()).unwrap_or(Advice::UNKNOWN)
            }

            /// Returns the advice of `error`, if it is this error or one that converts into it.
            fn advice_of(error: &(dyn std::error::Error + 'static)) -> Option<Advice> {
                $(if let Some($error) = error.downcast_ref::<$type>() {
                    return Some($advice);
                })*
                error.downcast_ref().map(Self::advice)
            }

            fn inner(&self) -> &(dyn std::error::Error + 'static) {
                match self {
                    $(Self::$variant(error) => error,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self.inner(), f)
            }
        }

        impl std::error::Error for $name {
            fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
                self.inner().source()
            }
        }

        $(impl From<$type> for $name {
            fn from(error: $type) -> Self {
                Self::$variant(error)
            }
        })*
    };
}

pub(super) use area_error;
