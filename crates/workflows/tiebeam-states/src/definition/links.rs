//! Checks that the states of a flow are connected.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::fields::{Fields, Problems};
use super::problem::{Location, ProblemCode};
use super::{Flow, State, StateKind};

impl State {
    /// Returns the possible next states, with the locations of their names within this state.
    #[must_use]
    pub fn targets(&self) -> Vec<(Location, &Arc<str>)> {
        let root = Location::default();
        let mut targets: Vec<(Location, &Arc<str>)> = Vec::new();
        targets.extend(self.next.as_ref().map(|next| (root.field("Next"), next)));
        if let StateKind::Choice { rules, default } = &self.kind {
            let rules = rules.iter().enumerate();
            targets.extend(rules.map(|(at, rule)| (root.field("Choices").index(at).field("Next"), &rule.next)));
            targets.extend(default.as_ref().map(|default| (root.field("Default"), default)));
        }
        let catch = self.catch.iter().enumerate();
        targets.extend(catch.map(|(at, catcher)| (root.field("Catch").index(at).field("Next"), &catcher.next)));
        targets
    }

    /// Returns whether the flow can end with this state.
    #[must_use]
    pub const fn is_end(&self) -> bool {
        match self.kind {
            StateKind::Succeed | StateKind::Fail { .. } => true,
            StateKind::Choice { .. } => false,
            _ => self.next.is_none(),
        }
    }
}

impl Flow {
    /// Returns the names of all states that are reachable from the first one, including itself.
    #[must_use]
    pub fn reachable(&self) -> BTreeSet<&str> {
        let mut reached = BTreeSet::new();
        let mut open: Vec<&str> = vec![&self.start_at];
        while let Some(name) = open.pop() {
            if let Some(state) = self.states.get(name)
                && reached.insert(name)
            {
                open.extend(state.targets().into_iter().map(|(_, target)| &**target));
            }
        }
        reached
    }
}

pub(super) fn check(flow: &Flow, fields: &Fields<'_>, problems: &mut Problems) {
    let names = || flow.states.keys().map(|name| &**name);
    let missing = |target: &str, problems: &Problems| {
        format!("Missing target: there is no state '{target}' here{}", problems.hint(target, names()))
    };

    if !flow.states.contains_key(&flow.start_at) {
        let message = missing(&flow.start_at, problems);
        problems.add(ProblemCode::MissingTransitionTarget, &fields.at("StartAt"), message);
        return;
    }

    let states = fields.at("States");
    let mut linked = true;
    for (name, state) in &flow.states {
        for (location, target) in state.targets() {
            if !flow.states.contains_key(target) {
                linked = false;
                let steps = states.field(name).0.into_iter().chain(location.0).collect();
                let message = missing(target, problems);
                problems.add(ProblemCode::MissingTransitionTarget, &Location(steps), message);
            }
        }
    }
    if !linked {
        return;
    }

    let reachable = flow.reachable();
    for name in flow.states.keys().filter(|name| !reachable.contains(&***name)) {
        let message = format!("The state '{name}' is not reachable: no 'Next', 'Default' or 'StartAt' leads to it");
        problems.add(ProblemCode::MissingTransitionTarget, &states.field(name), message);
    }

    if !flow.states.values().any(|state| state.is_end()) {
        let message = "No state ends the flow: one needs 'End': true, or the type Succeed or Fail";
        problems.add(ProblemCode::MissingEndState, &states, message);
    }
}
