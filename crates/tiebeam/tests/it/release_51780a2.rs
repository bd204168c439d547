//! Programs written against release 51780a2 compile and run; see `testbed/releases/README.md`.
//!
//! The programs are the examples of that release. Those whose code has not changed since then run as today's examples,
//! and are not compiled a second time.

use crate::released_programs::{changed, count_unchanged};

changed! {
    counter "../../../../testbed/releases/51780a2/programs/01_counter.rs"
}

#[cfg(feature = "node")]
#[allow(deprecated, reason = "a released name may have become an alias")]
#[path = "../../../../testbed/releases/51780a2/programs/public_names.rs"]
mod public_names;

/// Fails if somebody changes an example to fit a changed library, and older programs no longer compile.
#[test]
fn other_programs_are_examples_that_have_not_changed() {
    assert_eq!(count_unchanged("51780a2", CHANGED) + CHANGED.len(), 29);
}
