//! Reports a copied data directory that the other cores haven't admitted.

use std::future::ready;

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_log::{AwaitedAdmission, COPIED_FILE};
use tiebeam_subsystem::{Check, Context, Replicas, Subsystem, Tree};

/// A core's data directory was copied or moved, and too few of the other voters have admitted it.
const NOT_ADMITTED: ProblemType = ProblemType::critical("copy_not_admitted", "node", Area::Nodes);

/// The subsystem that checks the admission of a core's directory.
pub(crate) struct Admission {
    context: Context,
    /// `None` on an edge.
    replicas: Option<Replicas>,
}

impl Admission {
    pub(crate) fn new(context: &Context, replicas: Option<Replicas>) -> Self {
        Self { context: context.clone(), replicas }
    }
}

impl Subsystem for Admission {
    fn supervise(&mut self, _: &Tree) {}

    fn checks(&self) -> Vec<Check> {
        let name = self.context.name.clone();
        let replicas = self.replicas.clone();
        let check = move || {
            let awaited = replicas.as_ref().and_then(|replicas| replicas.groups().awaited_admission());
            ready(Ok(Vec::from_iter(awaited.map(|awaited| not_admitted(&name, &awaited)))))
        };
        vec![Check::of_node("admission", &[NOT_ADMITTED], check)]
    }
}

fn not_admitted(name: &str, awaited: &AwaitedAdmission) -> ClusterProblem {
    let voters: Vec<String> = awaited.voters.iter().map(|voter| voter.0.to_string()).collect();
    let what = format!(
        "the data directory of {name} was copied or moved, and {} of its replicas wait for admission by core {}",
        awaited.replicas,
        voters.join(", ")
    );
    let remedy = format!(
        "stop this process if the original runs, or else let it reach the other cores; only if the original can never \
         run again, delete the file `{COPIED_FILE}` in node.dir and restart"
    );
    NOT_ADMITTED.of(name, what, remedy)
}
