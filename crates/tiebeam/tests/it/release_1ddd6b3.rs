//! Programs written against release 1ddd6b3 compile and run; see `testbed/releases/README.md`.
//!
//! The generated programs are only type-checked. The others are the examples of that release. Those whose code has not
//! changed since then run as today's examples or as those of release f10d5a0, and are not compiled a second time.

use crate::released_programs::{assert_same_function, count_unchanged};

#[rustfmt::skip]
#[path = "../../../../testbed/releases/1ddd6b3/programs/literals.rs"]
mod literals;

#[rustfmt::skip]
#[path = "../../../../testbed/releases/1ddd6b3/programs/guest_literals.rs"]
mod guest_literals;

// The list of documented items is made with these features, which `make verify` enables.
#[cfg(all(feature = "docker", feature = "graph", feature = "protobuf", feature = "rabbitmq"))]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/1ddd6b3/programs/public_names.rs"]
mod public_names;

// Today's example has one more attribute. This one is only compiled: it needs a cluster, and serves until Ctrl-C.
#[allow(dead_code, deprecated, reason = "it isn't run, and a released name may have become an alias")]
#[allow(clippy::all, clippy::pedantic, reason = "it was written under other lints")]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/1ddd6b3/programs/getting_started.rs"]
mod getting_started;

// Its `disk_bytes` fails if the node renames a file meanwhile. Release f10d5a0 fixes that, and runs in its place.
#[cfg(feature = "node")]
#[allow(dead_code, deprecated, reason = "it isn't run, and a released name may have become an alias")]
#[allow(clippy::all, clippy::pedantic, reason = "it was written under other lints")]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/1ddd6b3/programs/spill.rs"]
mod spill;

/// Fails if somebody changes an example to fit a changed library, and older programs no longer compile.
#[test]
fn other_programs_are_examples_that_have_not_changed() {
    assert_eq!(count_unchanged("1ddd6b3", &["getting_started.rs", "spill.rs"]), 32);
}

#[test]
fn example_of_a_spill_still_does_what_the_released_one_did() {
    assert_same_function("1ddd6b3", "spill.rs", "async fn run(");
}
