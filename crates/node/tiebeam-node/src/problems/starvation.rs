//! Reports a core that gets too little processor time.

use std::future::ready;

use tiebeam_api::problems::{Area, ProblemType};
use tiebeam_subsystem::{Check, Replicas};

/// A core gets too little processor time, and gives up its leaderships.
const STARVED: ProblemType = ProblemType::warning("node_starved", "node", Area::Machine);

/// Returns the check of the node `name`, which finds something only on a core.
pub(super) fn check(replicas: Option<Replicas>, name: &str) -> Check {
    let name = name.to_owned();
    Check::of_node("processor", &[STARVED], move || {
        let delay = replicas.as_ref().and_then(|replicas| replicas.groups().starvation());
        let problem = delay.map(|delay| {
            let what = format!("{name} gets too little processor time, so its work waits {} ms", delay.as_millis());
            let remedy = "raise its CPU limit, or move other programs off its machine; other cores lead meanwhile";
            STARVED.of(&name, what, remedy)
        });
        ready(Ok(Vec::from_iter(problem)))
    })
}
