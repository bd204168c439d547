//! The planner among modelled agents, and the formats and rules of the records.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod allowed;
mod formats;
mod mistakes;
mod model;
mod moves;
mod placement;
mod scaling;
mod simulation;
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
