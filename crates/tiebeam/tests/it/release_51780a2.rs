//! Programs written against release 51780a2 compile and run; see `testbed/releases/README.md`.
//!
//! The programs are the examples of that release. Those whose code has not changed since then run as today's examples,
//! and are not compiled a second time.

use crate::released_programs::{changed, count_unchanged};

changed! {
    counter "../../../../testbed/releases/51780a2/programs/01_counter.rs"
    #[cfg(feature = "node")] cluster "../../../../testbed/releases/51780a2/programs/24_cluster.rs"
    #[cfg(feature = "node")] services "../../../../testbed/releases/51780a2/programs/services.rs"
    #[cfg(feature = "node")] spill "../../../../testbed/releases/51780a2/programs/spill.rs"
    #[cfg(feature = "node")] topics "../../../../testbed/releases/51780a2/programs/topics.rs"
}

#[cfg(feature = "node")]
#[allow(dead_code, reason = "it runs until Ctrl-C, so it is only compiled")]
#[allow(deprecated, reason = "a released name may have become an alias")]
#[path = "../../../../testbed/releases/51780a2/programs/getting_started.rs"]
mod getting_started;

#[cfg(feature = "node")]
#[allow(deprecated, reason = "a released name may have become an alias")]
#[path = "../../../../testbed/releases/51780a2/programs/public_names.rs"]
mod public_names;

/// Fails if somebody changes an example to fit a changed library, and older programs no longer compile.
#[test]
fn other_programs_are_examples_that_have_not_changed() {
    let changed = [CHANGED, &["getting_started.rs"]].concat();
    assert_eq!(count_unchanged("51780a2", &changed) + changed.len(), 29);
}
