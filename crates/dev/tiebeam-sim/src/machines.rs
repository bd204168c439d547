//! Tests what operators do to machines: restored snapshots, late and empty volumes, copies and reinstalls.
//!
//! Three cores and a fourth node run whole, and keys and records are written through each of them. A [`Script`] changes
//! their disks. There is one rule: acknowledged data is there, or the cluster refuses to serve and names the cause.
//! [`Expectation`] says which of the two a script allows at each point.

mod checker;
mod client;
mod driver;
mod ledger;
mod process;
mod script;

use tracing::Level;

pub use self::checker::{Cause, Expectation};
use self::driver::Driver;
pub use self::script::{Fault, Script, Step};
use crate::log::Log;
use crate::script_error::ScriptError;
use crate::simulation::run_simulated;

/// The result of a run.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// What the checks found, or the violation with the steps that led to it.
    pub result: Result<String, ScriptError>,
    /// The latest events of the run, and a hash by which two runs of a seed can be compared.
    pub log: Log,
}

/// Runs a script on a thread of its own, and logs events of `level` and above.
#[must_use]
pub fn run(seed: u64, script: Script, level: Level) -> Outcome {
    run_simulated(seed, move || match Driver::new(seed, script.fourth_node, level) {
        Ok(driver) => driver.run(&script.steps),
        Err(cause) => Outcome { result: Err(ScriptError::Setup { cause }), log: Log::default() },
    })
}
