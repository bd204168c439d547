//! Programs written against release f10d5a0 compile and run; see `testbed/releases/README.md`.
//!
//! The generated programs are only type-checked. The others are the examples of that release. Those whose code has not
//! changed since then run as today's examples, and are not compiled a second time.

use crate::released_programs::{changed, count_unchanged};

changed! {
    counter "../../../../testbed/releases/f10d5a0/programs/01_counter.rs"
    names "../../../../testbed/releases/f10d5a0/programs/02_names.rs"
    links_and_exits "../../../../testbed/releases/f10d5a0/programs/03_links_and_exits.rs"
    monitors "../../../../testbed/releases/f10d5a0/programs/04_monitors.rs"
    supervisor "../../../../testbed/releases/f10d5a0/programs/05_supervisor.rs"
    dynamic_supervisor "../../../../testbed/releases/f10d5a0/programs/06_dynamic_supervisor.rs"
    deferred_reply "../../../../testbed/releases/f10d5a0/programs/07_deferred_reply.rs"
    timers "../../../../testbed/releases/f10d5a0/programs/08_timers.rs"
    bounded_mailbox "../../../../testbed/releases/f10d5a0/programs/09_bounded_mailbox.rs"
    tasks "../../../../testbed/releases/f10d5a0/programs/10_tasks.rs"
    protocol "../../../../testbed/releases/f10d5a0/programs/11_protocol.rs"
    state_machine "../../../../testbed/releases/f10d5a0/programs/12_state_machine.rs"
    task_supervisor "../../../../testbed/releases/f10d5a0/programs/13_task_supervisor.rs"
    agent "../../../../testbed/releases/f10d5a0/programs/14_agent.rs"
    event_manager "../../../../testbed/releases/f10d5a0/programs/15_event_manager.rs"
    registry "../../../../testbed/releases/f10d5a0/programs/16_registry.rs"
    overflow "../../../../testbed/releases/f10d5a0/programs/17_overflow.rs"
    inspect "../../../../testbed/releases/f10d5a0/programs/18_inspect.rs"
    aliases "../../../../testbed/releases/f10d5a0/programs/19_aliases.rs"
    code_change "../../../../testbed/releases/f10d5a0/programs/20_code_change.rs"
    partition_supervisor "../../../../testbed/releases/f10d5a0/programs/21_partition_supervisor.rs"
    guard "../../../../testbed/releases/f10d5a0/programs/22_guard.rs"
    pool "../../../../testbed/releases/f10d5a0/programs/23_pool.rs"
    #[cfg(feature = "node")] cluster "../../../../testbed/releases/f10d5a0/programs/24_cluster.rs"
    port "../../../../testbed/releases/f10d5a0/programs/25_port.rs"
    #[cfg(feature = "node")] hot_and_cold "../../../../testbed/releases/f10d5a0/programs/hot_and_cold.rs"
    #[cfg(feature = "node")] log_processor "../../../../testbed/releases/f10d5a0/programs/log_processor.rs"
    #[cfg(feature = "node")] services "../../../../testbed/releases/f10d5a0/programs/services.rs"
    #[cfg(feature = "node")] spill "../../../../testbed/releases/f10d5a0/programs/spill.rs"
    #[cfg(feature = "node")] topics "../../../../testbed/releases/f10d5a0/programs/topics.rs"
}

#[cfg(feature = "node")]
#[allow(dead_code, deprecated, reason = "its `main` isn't run, and a released name may have become an alias")]
#[allow(clippy::all, clippy::pedantic, reason = "it was written under other lints")]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/f10d5a0/programs/crash_recovery.rs"]
mod crash_recovery;

// It takes arguments and keeps a directory, so it is only compiled.
#[cfg(feature = "node")]
#[allow(dead_code, deprecated, reason = "it isn't run, and a released name may have become an alias")]
#[allow(clippy::all, clippy::pedantic, reason = "it was written under other lints")]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/f10d5a0/programs/durable_cart.rs"]
mod durable_cart;

// It needs a cluster and serves until Ctrl-C, so it is only compiled.
#[cfg(feature = "node")]
#[allow(dead_code, deprecated, reason = "it isn't run, and a released name may have become an alias")]
#[allow(clippy::all, clippy::pedantic, reason = "it was written under other lints")]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/f10d5a0/programs/getting_started.rs"]
mod getting_started;

// It is a node until SIGTERM, so it is only compiled.
#[cfg(feature = "node")]
#[allow(dead_code, deprecated, reason = "it isn't run, and a released name may have become an alias")]
#[allow(clippy::all, clippy::pedantic, reason = "it was written under other lints")]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/f10d5a0/programs/program.rs"]
mod program;

// It keeps all cores busy, so it is only compiled, as today's example is.
#[allow(dead_code, deprecated, reason = "it isn't run, and a released name may have become an alias")]
#[allow(clippy::all, clippy::pedantic, reason = "it was written under other lints")]
#[rustfmt::skip]
#[path = "../../../../testbed/releases/f10d5a0/programs/pipeline.rs"]
mod pipeline;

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

/// Imports of that release that a new module or a type alias would break. They are only compiled.
#[allow(unused_imports, reason = "the imports are the test")]
mod imports {
    #[cfg(feature = "durable")]
    use tiebeam::workflow::WorkflowsError::Client;
    use tiebeam::{actor, protocol};

    mod actor {}
    mod protocol {}
}

/// Fails if somebody changes an example to fit a changed library, and older programs no longer compile.
#[test]
fn other_programs_are_examples_that_have_not_changed() {
    let modules = ["crash_recovery.rs", "durable_cart.rs", "getting_started.rs", "pipeline.rs", "program.rs"];
    let changed = [CHANGED, &modules].concat();
    assert_eq!(count_unchanged("f10d5a0", &changed) + changed.len(), 35);
}

#[cfg(feature = "node")]
#[test]
fn crash_recovery() {
    let mut this_test = std::process::Command::new(std::env::current_exe().unwrap());
    crash_recovery::run(this_test.args(["--exact", "release_f10d5a0::crash_recovery"])).unwrap();
}
