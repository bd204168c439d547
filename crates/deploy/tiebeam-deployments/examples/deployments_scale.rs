//! Simulates 500 edges with 10,000 instances under faults: `make deployments-scale ARGS="SEEDS FIRST_SEED EDGES"`.

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "this program measures real time and prints it")]

use std::num::{NonZero, ParseIntError};
use std::process::ExitCode;
use std::time::{Duration, Instant};

#[path = "../tests/it"]
#[allow(dead_code, reason = "the tests use more of the model")]
mod it {
    pub(crate) mod model;
    pub(crate) mod simulation;
}

use it::model;
use it::simulation::{Outcome, PLACED_WITHIN, run};

fn main() -> Result<ExitCode, ParseIntError> {
    let argument = |index: usize, default: u64| std::env::args().nth(index).map_or(Ok(default), |text| text.parse());
    let seeds = argument(1, 100)?;
    let first = argument(2, 0)?;
    let edges = argument(3, 500)?;
    println!("{edges} edges, {} instances. Targets: healthy within {PLACED_WITHIN:?}, and all invariants.", edges * 20);
    println!("{:>6}{:>16}{:>16}{:>9}{:>11}", "seed", "healthy after", "at rest after", "starts", "real time");
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let times: Vec<Option<Duration>> = std::thread::scope(|scope| {
        let share =
            |thread| (first..first + seeds).skip(thread).step_by(threads).map(move |seed| simulate(seed, edges));
        let threads: Vec<_> = (0..threads).map(share).map(|share| scope.spawn(|| Vec::from_iter(share))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap_or_default()).collect()
    });
    let passed = times.iter().flatten().filter(|time| **time <= PLACED_WITHIN).count() as u64;
    let slowest = times.into_iter().flatten().max().unwrap_or_default();
    println!("{passed} of {seeds} seeds have passed. All instances were healthy after at most {slowest:.1?}.");
    Ok(if passed == seeds { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints the row of a seed, and returns when all instances were healthy, unless an invariant doesn't hold.
fn simulate(seed: u64, edges: u64) -> Option<Duration> {
    let began = Instant::now();
    let Ok(Outcome { placed_after, rest_after, starts }) = std::panic::catch_unwind(|| run(seed, edges as usize))
    else {
        println!("{seed:>6}  an invariant doesn't hold; repeat it with ARGS=\"1 {seed} {edges}\"");
        return None;
    };
    println!("{seed:>6}{placed_after:>16.1?}{rest_after:>16.1?}{starts:>9}{:>11.1?}", began.elapsed());
    Some(placed_after)
}
