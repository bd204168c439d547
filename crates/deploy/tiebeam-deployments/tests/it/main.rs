//! The planner among modelled agents, and the formats and rules of the records.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod allowed;
mod claims;
mod data;
mod formats;
mod images;
mod mistakes;
mod model;
mod moves;
mod placement;
mod runs;
mod scaling;
mod simulation;
mod stops;
mod tokens;
mod updates;
mod upgrades;
mod volumes;

#[test]
fn the_invariants_hold_for_a_small_cluster_with_faults() {
    for seed in 0..10 {
        let simulation::Outcome { placed_after, rest_after, starts } = simulation::run(seed, 15);
        println!("seed {seed} came to rest {rest_after:?} after the faults, with {starts} starts");
        assert!(placed_after <= simulation::PLACED_WITHIN, "seed {seed}: {placed_after:?}");
    }
}

#[test]
fn the_invariants_hold_for_instances_with_data() {
    for seed in 0..10 {
        simulation::run_with_data(seed, 15);
    }
}
