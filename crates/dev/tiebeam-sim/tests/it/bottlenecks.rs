//! Runs fixed seeds on links with a limited bandwidth, beside competing TCP flows.

use crate::seeds::{output_text, sim};

const SHARED_LINKS: &str = "--bandwidth-kb 2000 --buffer-ms 20 --flows 1";

fn run(arguments: &str) -> String {
    let line = format!("{arguments} {SHARED_LINKS}");
    output_text(&sim(&line.split(' ').collect::<Vec<_>>()))
}

/// Runs a seed, which must hold although full buffers drop some of its datagrams.
fn assert_holds(arguments: &str) {
    let output = run(arguments);
    assert!(output.ends_with(" datagrams dropped by full buffers\n"), "{output}");
    assert!(!output.contains(", 0 datagrams"), "{output}");
}

#[test]
fn actors_and_membership_hold_on_shared_links() {
    assert_holds("--seed 1 --workloads cluster --nodes 4 --cores 3 --faults 20");
}

#[test]
fn whole_nodes_hold_on_shared_links() {
    assert_holds("--seed 2 --workloads nodes --faults 12");
}

#[test]
fn durable_actors_hold_on_shared_links() {
    assert_holds("--seed 1 --workloads durable --faults 12");
}

/// Without nodes the workloads can't succeed. `--seeds` passes the same arguments to the process of each seed.
#[test]
fn failed_seed_is_repeated_on_the_same_links() {
    let output = run("--seed 3 --nodes 0 --faults 5 --log /dev/null");
    assert!(output.starts_with(&format!("make sim SEED=3 ARGS=\"--nodes 0 --faults 5 {SHARED_LINKS}\"")), "{output}");
}
