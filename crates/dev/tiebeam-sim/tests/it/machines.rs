//! Runs fixed seeds of `make sim ARGS=--machines`.

use crate::seeds::{output_text, sim};

/// Runs one seed, which must hold. Returns how its expectations were met.
fn run(fault: &str, seed: u64) -> String {
    let output = sim(&["--machines", "--only", fault, "--seed", &seed.to_string()]);
    assert!(output.status.success(), "{}", output_text(&output));
    output_text(&output)
}

/// If a replica trusts its own disk, seed 3 loses writes, and seed 1 gives a leader a log that contradicts committed entries.
#[test]
fn restored_snapshot_does_not_outvote_the_core_with_the_data() {
    run("restore-with-core-behind", 3);
    run("restore-with-core-behind", 1);
}

#[test]
fn loss_that_cannot_be_prevented_is_reported_when_the_cores_meet() {
    let summary = run("restore-with-data-away", 1);
    assert!(summary.ends_with("[LossReported]\n"), "{summary}");
}

#[test]
fn cores_without_their_volumes_found_no_cluster_beside_a_running_edge() {
    let summary = run("all-volumes-late", 1);
    assert!(summary.ends_with("[Refused, Served]\n"), "{summary}");
}

#[test]
fn copy_of_a_core_forms_no_second_majority_in_a_split() {
    run("copy-in-split", 1);
}
