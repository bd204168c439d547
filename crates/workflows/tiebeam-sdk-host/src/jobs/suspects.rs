//! Finds the call that crashes or blocks a program, so that it doesn't keep all other actors from running.
//!
//! All actors with a job in a program that ends are suspects. A suspect's next call runs alone. If the program ends
//! again and again during the same call, that call fails, as if its method had raised an error.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tiebeam_durable_code::effects::ActorId;
use tiebeam_durable_code::job::{Input, Job};
use tiebeam_wire::checksum;
use tiebeam_world::lock;

use crate::limits::CRASHES_MAX;

/// The number of suspects at which all are forgotten. A suspect stays if its next job goes to another node.
const SUSPECTS_KEPT: usize = 100_000;

/// The suspects of all programs on a node. They outlast the programs. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Suspects(Arc<Mutex<BTreeMap<ActorId, Suspect>>>);

#[derive(Clone, Copy, Debug)]
struct Suspect {
    /// The checksum of the first call of its job.
    call: u32,
    crashes: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Harmless,
    RunAlone,
    Fail,
}

/// Jobs that a program has. If this is dropped without [`InFlight::clear`], the program has ended first.
pub(super) struct InFlight<'a> {
    suspects: &'a Suspects,
    jobs: &'a [Job],
}

impl Suspects {
    pub(super) fn contains(&self, job: &Job) -> bool {
        lock(&self.0).contains_key(&job.actor)
    }

    /// Decides how the first call of `job` runs.
    pub(super) fn judge(&self, job: &Job) -> Verdict {
        let mut suspects = lock(&self.0);
        let Some(suspect) = suspects.get_mut(&job.actor) else { return Verdict::Harmless };
        if suspect.crashes < CRASHES_MAX || suspect.call != first_call(job) {
            return Verdict::RunAlone;
        }

        // The code may be corrected before the call is tried again.
        suspect.crashes -= 1;
        Verdict::Fail
    }

    pub(super) const fn watch<'a>(&'a self, jobs: &'a [Job]) -> InFlight<'a> {
        InFlight { suspects: self, jobs }
    }
}

impl InFlight<'_> {
    /// Notes that the program has answered.
    pub(super) fn clear(mut self) {
        let mut suspects = lock(&self.suspects.0);
        for job in std::mem::take(&mut self.jobs) {
            suspects.remove(&job.actor);
        }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut suspects = lock(&self.suspects.0);
        if suspects.len() >= SUSPECTS_KEPT {
            suspects.clear();
        }

        for job in self.jobs {
            let call = first_call(job);
            let earlier = suspects.get(&job.actor).filter(|suspect| suspect.call == call);
            let crashes = earlier.map_or(0, |suspect| suspect.crashes) + 1;
            suspects.insert(job.actor.clone(), Suspect { call, crashes });
        }
    }
}

fn first_call(job: &Job) -> u32 {
    let of = |input: &Input| checksum::extend(checksum::crc32c(input.method.as_bytes()), input.arguments.as_bytes());
    job.inputs.first().map_or(0, of)
}
