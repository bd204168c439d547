//! Reports the messages that this node can't read, because their senders have other types for them.

use std::collections::BTreeMap;
use std::future::ready;

use tiebeam_actor::message_types::{Mismatch, recent_mismatches};
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_subsystem::{Check, Context, Subsystem, Tree};

use super::name_of;

/// In the last five minutes, a node has refused or dropped messages because their sender has another type for them.
const INCOMPATIBLE: ProblemType = ProblemType::warning("message_incompatible", "message_type", Area::Nodes);

const REMEDY: &str = "finish or undo the update; while old and new nodes run, a message can gain only fields with a \
                      default and optional arguments at its end";

/// The subsystem that reports such messages. Every node has it.
pub(super) struct MessageTypes(pub(super) Context);

impl Subsystem for MessageTypes {
    fn supervise(&mut self, _: &Tree) {}

    fn checks(&self) -> Vec<Check> {
        let context = self.0.clone();
        vec![Check::of_node("message types", &[INCOMPATIBLE], move || ready(Ok(problems(&context))))]
    }
}

fn problems(context: &Context) -> Vec<ClusterProblem> {
    let members = context.cluster.members();
    let mut senders_by_type: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for Mismatch { type_name, from, .. } in recent_mismatches(&context.system) {
        senders_by_type.entry(type_name).or_default().push(name_of(&members, from));
    }

    let node = &context.name;
    let describe = |(type_name, senders): (&str, Vec<String>)| {
        let senders = senders.join(", ");
        let what = format!("{node} can't read messages from {senders}, whose program has no fitting {type_name}");
        INCOMPATIBLE.of(format!("{node}/{type_name}"), what, REMEDY)
    };
    senders_by_type.into_iter().map(describe).collect()
}
