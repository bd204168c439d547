//! Programs written against release f10d5a0 compile and run; see `testbed/releases/README.md`.
//!
//! The generated programs are only type-checked. The others are the examples of that release. Those whose code has not
//! changed since then run as today's examples, and are not compiled a second time.

use crate::released_programs::count_unchanged;

#[rustfmt::skip]
#[path = "../../../../testbed/releases/f10d5a0/programs/literals.rs"]
mod literals;

#[rustfmt::skip]
#[path = "../../../../testbed/releases/f10d5a0/programs/guest_literals.rs"]
mod guest_literals;

// The list of documented items is made with these features, which `make verify` enables.
#[cfg(all(feature = "docker", feature = "graph", feature = "protobuf", feature = "rabbitmq"))]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/f10d5a0/programs/public_names.rs"]
mod public_names;

/// Fails if somebody changes an example to fit a changed library, and older programs no longer compile.
#[test]
fn other_programs_are_examples_that_have_not_changed() {
    assert_eq!(count_unchanged("f10d5a0", &[]), 35);
}
