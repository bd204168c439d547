//! The commands of a modelled node. The last word of one says how it ends, and the word before after how many seconds.

use std::time::Duration;

use tiebeam_deployments::{Assignment, CommandReport, RunOutcome};
use tiebeam_wire::{Incarnation, Instant};

#[derive(Default)]
pub(crate) struct Commands {
    /// The ids of the runs that the node has ever started.
    pub(crate) started: Vec<String>,
    /// Each command with the time and the result of its end.
    current: Vec<(Assignment, Instant, RunOutcome)>,
}

impl Commands {
    pub(super) fn follow(&mut self, assigned: &[&Assignment], incarnation: Incarnation, now: Instant) {
        self.current.retain(|(current, ..)| assigned.iter().any(|assignment| assignment.id == current.id));

        for assignment in assigned {
            let Some(command) = &assignment.terms.command else { continue };
            if self.current.iter().any(|(current, ..)| current.id == assignment.id) {
                continue;
            }
            if command.incarnation != incarnation {
                self.current.push(((*assignment).clone(), now, RunOutcome::failed("its node has restarted")));
                continue;
            }

            let [.., seconds, status] = &command.spec.command[..] else { panic!("{command:?} has too few words") };
            let outcome = match status.parse().expect("it is a status") {
                0 => RunOutcome::Succeeded,
                status => RunOutcome::Failed { exit_status: Some(status), reason: format!("exit status {status}") },
            };
            self.started.push(command.run.clone());
            self.current.push((
                (*assignment).clone(),
                now + Duration::from_secs(seconds.parse().expect("it is a number")),
                outcome,
            ));
        }
    }

    pub(super) fn crash(&mut self) {
        self.current.clear();
    }

    pub(super) fn reports(&self, now: Instant) -> Vec<CommandReport> {
        let describe = |(assignment, ends_at, outcome): &(Assignment, Instant, RunOutcome)| CommandReport {
            assignment: assignment.id,
            deployment: assignment.deployment.clone(),
            run: assignment.run().expect("it is a command").to_owned(),
            outcome: (now >= *ends_at).then(|| outcome.clone()),
            ..CommandReport::default()
        };
        self.current.iter().map(describe).collect()
    }
}
