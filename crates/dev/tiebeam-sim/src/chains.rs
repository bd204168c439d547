//! Tests features in combination: each accepted item has exactly one effect, or somebody is told.
//!
//! A seed draws a [`Script`]: a chain of topics with a link after each, and a list of steps.
//!
//! ```text
//! items ─▶ topic-0 ─ queue ─▶ topic-1 ─ route ─▶ topic-2 ─ family ─▶ service
//! ```
//!
//! All nodes publish numbered items to the first topic. One edge runs the consumers and workers, and links refuse some
//! items at first. Meanwhile the steps cause faults and do what operators do. At the end the operator resumes all
//! links, and redrives, retries or replaces the dead letters that the cluster shows. Each acknowledged item must then
//!
//! - have reached the service, or
//! - have an offset that an event reports as lost, or
//! - have been given up by the operator: with a deleted topic, or by going back to a backup or to an outdated core.
//!
//! So an item that waits where nobody sees it counts as missing. Every workflow must have ended, too.
//!
//! Items may arrive in any order. An item may arrive twice, but only with the same idempotency key, which no other item
//! has. A task that repeats a key must repeat its body. A link may repeat a record that it has confirmed only if a
//! fault lay between.

// Files in a later line build on those in earlier lines:
//
// - `link`, `script`, `definitions`, `ledger`, `service`, `confirmations`: what a run does, and what must come of it
// - `client`, then `actor`, `tasks`, `workflows`, `worker`, `callbacks`, `relays`: the application on the nodes
// - `operator`, `remedies`, `audit`, `process`: the operator's requests, and the nodes themselves
// - `driver`, `disasters`, `steps`: what runs outside of the nodes, and lets the time pass
mod actor;
mod audit;
mod callbacks;
mod client;
mod confirmations;
mod definitions;
mod disasters;
mod driver;
mod ledger;
mod link;
mod operator;
mod process;
mod relays;
mod remedies;
mod script;
mod service;
mod steps;
mod tasks;
mod worker;
mod workflows;

use tracing::Level;

use self::driver::Driver;
pub use self::link::LinkKind;
pub use self::script::{Script, Step};
use crate::log::Log;
use crate::script_error::ScriptError;
use crate::simulation::run_simulated;

/// The result of a run.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// What became of the items. An error has the steps with their times, and the trails of missing items.
    pub result: Result<String, ScriptError>,
    /// The latest events of the run, and a hash by which two runs of a seed can be compared.
    pub log: Log,
}

/// Runs a script on a thread of its own, and logs events of `level` and above.
///
/// # Errors
/// The reason why the script can't be run.
pub fn run(seed: u64, script: Script, level: Level) -> anyhow::Result<Outcome> {
    script.check()?;
    run_simulated(seed, move || {
        let mut driver = Driver::new(seed, &script, level)?;
        let result = match driver.run(&script.steps) {
            Ok(()) => Ok(format!("{} after {}", driver.ledger(), driver.now())),
            Err(cause) => Err(ScriptError::Run { cause, history: driver.report() }),
        };
        Ok(Outcome { result, log: driver.simulation.env().take_log() })
    })
}
