//! Programs written against release 51780a2 compile and run; see `testbed/releases/README.md`.
//!
//! The programs are the examples of that release. Those whose code has not changed since then run as today's examples
//! or as those of release f10d5a0, and are not compiled a second time.

use crate::released_programs::{assert_same_function, changed, count_unchanged};

changed! {
    counter "../../../../testbed/releases/51780a2/programs/01_counter.rs"
    #[cfg(feature = "node")] cluster "../../../../testbed/releases/51780a2/programs/24_cluster.rs"
    #[cfg(feature = "node")] services "../../../../testbed/releases/51780a2/programs/services.rs"
    #[cfg(feature = "node")] topics "../../../../testbed/releases/51780a2/programs/topics.rs"
}

#[cfg(feature = "node")]
#[allow(dead_code, reason = "it runs until Ctrl-C, so it is only compiled")]
#[allow(deprecated, reason = "a released name may have become an alias")]
#[path = "../../../../testbed/releases/51780a2/programs/getting_started.rs"]
mod getting_started;

// Its `disk_bytes` fails if the node renames a file meanwhile. Release f10d5a0 fixes that, and runs in its place.
#[cfg(feature = "node")]
#[allow(dead_code, deprecated, reason = "it isn't run, and a released name may have become an alias")]
#[allow(clippy::all, clippy::pedantic, reason = "it was written under other lints")]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/51780a2/programs/spill.rs"]
mod spill;

#[cfg(feature = "node")]
#[allow(deprecated, reason = "a released name may have become an alias")]
#[path = "../../../../testbed/releases/51780a2/programs/public_names.rs"]
mod public_names;

/// Fails if somebody changes an example to fit a changed library, and older programs no longer compile.
#[test]
fn other_programs_are_examples_that_have_not_changed() {
    let changed = [CHANGED, &["getting_started.rs", "spill.rs"]].concat();
    assert_eq!(count_unchanged("51780a2", &changed) + changed.len(), 29);
}

#[test]
fn example_of_a_spill_still_does_what_the_released_one_did() {
    assert_same_function("51780a2", "spill.rs", "async fn run(");
}
