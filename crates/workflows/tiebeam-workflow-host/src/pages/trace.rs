//! Follows the history of an instance through its definition: which steps each event changes, and which edge it takes.
//!
//! A history has no events for the branches that are given up when another one fails. It also attributes the failure
//! and the retry of a `Parallel` or `Map` state to the state inside that caused it. The definition tells the rest.

use std::collections::{BTreeMap, HashMap, HashSet};

use tiebeam_states::definition::{Flow, StateKind, StateMachine};
use tiebeam_workflow::HistoryEntry;

/// The state of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    Running,
    Done,
    Failed,
    /// It has failed, and a catcher has continued.
    Caught,
    /// It was given up, because another step failed or the instance ended.
    Aborted,
    /// The instance is stuck.
    Stopped,
    /// Its compensation has run.
    Undone,
}

/// The changes that one event makes to the graph.
#[derive(Debug, Default)]
pub(super) struct Effect<'a> {
    /// The new marks of steps, beginning with the step that is of most interest.
    pub(super) marks: Vec<(&'a str, Mark)>,
    /// The edge that it takes, from one state to the next.
    pub(super) edge: Option<(&'a str, &'a str)>,
}

/// The marks of the steps after some events, and the edges that were taken.
#[derive(Debug, Default)]
pub(super) struct Progress<'a> {
    pub(super) marks: HashMap<&'a str, Mark>,
    pub(super) edges: HashSet<(&'a str, &'a str)>,
}

impl Mark {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Caught => "caught",
            Self::Aborted => "aborted",
            Self::Stopped => "stopped",
            Self::Undone => "undone",
        }
    }

    /// Returns the state that an event gives the step that it names; none if it is about other steps.
    pub(super) fn of(entry: &HistoryEntry) -> Option<Self> {
        match entry.event.as_str() {
            event if entry.name.is_empty() || compound_event(event).is_some() => None,
            "CompensationCompleted" | "CompensationSucceeded" => Some(Self::Undone),
            "CompensationSkipped" => Some(Self::Failed),
            "StepCompleted" => Some(Self::Done),
            event if event.ends_with("Exited") => Some(Self::Done),
            event if event.ends_with("Failed") || event.ends_with("TimedOut") => Some(Self::Failed),
            event if ["Entered", "Scheduled", "Started"].iter().any(|end| event.ends_with(end)) => Some(Self::Running),
            _ => None,
        }
    }
}

impl<'a> Progress<'a> {
    /// Adds up effects. The script of the page does the same for a replay.
    pub(super) fn after(effects: &[Effect<'a>]) -> Self {
        let marks = effects.iter().flat_map(|effect| effect.marks.iter().copied()).collect();
        Self { marks, edges: effects.iter().filter_map(|effect| effect.edge).collect() }
    }
}

/// Returns the effect of each event. Workflows in code have no `machine`.
pub(super) fn effects<'a>(machine: Option<&'a StateMachine>, events: &'a [HistoryEntry]) -> Vec<Effect<'a>> {
    let mut tracer = Tracer::default();
    if let Some(machine) = machine {
        tracer.add_flow(&machine.flow, None);
    }
    events.iter().map(|event| tracer.follow(event)).collect()
}

/// Returns the kind of state and the verb of an event such as `ParallelStateFailed`.
fn compound_event(event: &str) -> Option<(&str, &str)> {
    event.split_once("State").filter(|parts| matches!(parts, ("Parallel" | "Map", "Started" | "Succeeded" | "Failed")))
}

#[derive(Default)]
struct Tracer<'a> {
    steps: BTreeMap<&'a str, Step<'a>>,
    /// The state that each flow has just left, by the flow's first state.
    left: HashMap<&'a str, &'a str>,
    /// The outermost state that was entered last.
    outermost: Option<&'a str>,
    effect: Effect<'a>,
}

#[derive(Default)]
struct Step<'a> {
    kind: &'a str,
    /// The first state of its flow.
    flow: &'a str,
    /// The `Parallel` or `Map` state that contains it.
    parent: Option<&'a str>,
    mark: Option<Mark>,
    /// How often it was entered and not left. The items of a map run the same state at once.
    open: usize,
    /// Whether its last attempt has failed.
    has_failed: bool,
}

impl<'a> Tracer<'a> {
    fn add_flow(&mut self, flow: &'a Flow, parent: Option<&'a str>) {
        for (name, state) in &flow.states {
            self.steps.insert(name, Step { kind: state.kind.name(), flow: &flow.start_at, parent, ..Step::default() });
            match &state.kind {
                StateKind::Parallel { branches } => {
                    for inner in branches {
                        self.add_flow(inner, Some(name));
                    }
                }
                StateKind::Map(map) => self.add_flow(&map.processor, Some(name)),
                _ => {}
            }
        }
    }

    fn follow(&mut self, entry: &'a HistoryEntry) -> Effect<'a> {
        match compound_event(&entry.event) {
            // The event that ends the enclosing state follows, and tells failed states from aborted ones.
            _ if entry.event.ends_with("StateAborted") || entry.event == "MapRunAborted" => {}
            _ if entry.name.is_empty() => self.follow_instance(&entry.event),
            Some((kind, verb)) => self.follow_compound(kind, verb, &entry.name),
            None => self.follow_step(entry),
        }
        std::mem::take(&mut self.effect)
    }

    fn follow_step(&mut self, entry: &'a HistoryEntry) {
        let event = entry.event.as_str();
        let name = entry.name.as_str();
        let mut mark = Mark::of(entry);
        let step = self.steps.entry(name).or_default();

        if event.starts_with("Compensation") {
            // Undoing the step that has failed must not hide its failure.
            mark = mark.filter(|mark| !step.has_failed || *mark == Mark::Failed);
        } else {
            if event.ends_with("StateEntered") {
                step.open += 1;
                self.effect.edge = self.left.remove(step.flow).map(|from| (from, name));
                if step.parent.is_none() {
                    self.outermost = Some(name);
                }
            } else if event.ends_with("StateExited") {
                step.open = step.open.saturating_sub(1);
                self.left.insert(step.flow, name);
                let outcome = if step.has_failed { Mark::Caught } else { Mark::Done };
                mark = Some(if step.open > 0 { Mark::Running } else { outcome });
            }
            step.has_failed = mark == Some(Mark::Failed);
        }

        if let Some(mark) = mark {
            self.set(name, mark);
        }
    }

    /// Follows an event of the innermost open state of this `kind` that is the state `name` or contains it.
    fn follow_compound(&mut self, kind: &str, verb: &str, name: &'a str) {
        let chain: Vec<_> = self.chain(name).collect();
        let is_meant = |name: &&str| self.steps.get(name).is_some_and(|step| step.kind == kind && step.open > 0);
        let Some(depth) = chain.iter().position(is_meant) else { return };
        let causes = &chain[..depth];
        let compound = chain[depth];

        if verb == "Started" && causes.is_empty() {
            return self.set(compound, Mark::Running);
        }
        if verb == "Succeeded" && self.steps[compound].open > 1 {
            return;
        }

        let mut inner = self.inside(compound, |step| step.open > 0);
        inner.sort_by_key(|name| causes.iter().position(|cause| cause == name).unwrap_or(usize::MAX));
        for name in inner {
            // A map may tolerate failed items, which then are the only ones that haven't left their states.
            let is_tolerated = verb == "Succeeded" || causes.is_empty() && self.steps[name].has_failed;
            self.close(name, if causes.contains(&name) || is_tolerated { Mark::Failed } else { Mark::Aborted });
        }

        let step = self.steps.entry(compound).or_default();
        step.has_failed = verb == "Failed";
        step.open -= usize::from(step.has_failed);
        self.set(compound, if verb == "Failed" { Mark::Failed } else { Mark::Running });
    }

    fn follow_instance(&mut self, event: &str) {
        let mark = match event {
            "ExecutionFailed" => Mark::Failed,
            "ExecutionTimedOut" | "ExecutionAborted" | "Cancelled" | "Failed" | "Compensated" | "Completed" => {
                Mark::Aborted
            }
            "Stuck" => Mark::Stopped,
            "Retried" | "ExecutionRedriven" | "Resumed" => return self.resume(),
            _ => return,
        };

        let ends = |step: &Step<'_>| match step.mark {
            Some(Mark::Running) => true,
            // It waits for its next attempt.
            Some(Mark::Failed) => step.open > 0 && mark == Mark::Aborted,
            _ => false,
        };
        let names: Vec<_> = self.steps.iter().filter(|(_, step)| ends(step)).map(|(name, _)| *name).collect();
        for name in names {
            self.close(name, mark);
        }
    }

    /// Lets the steps continue at which the instance has ended or got stuck.
    fn resume(&mut self) {
        let has_ended = |step: &Step<'_>| matches!(step.mark, Some(Mark::Failed | Mark::Aborted | Mark::Stopped));
        let is_last = |name| self.outermost.is_none() || self.chain(name).last() == self.outermost;
        let ended = self.steps.iter().filter(|(name, step)| has_ended(step) && is_last(**name));
        for name in ended.map(|(name, _)| *name).collect::<Vec<_>>() {
            let step = self.steps.entry(name).or_default();
            step.open = usize::from(!step.kind.is_empty());
            step.has_failed = false;
            self.set(name, Mark::Running);
        }
    }

    /// Returns a step and the states that contain it, the innermost first.
    fn chain(&self, name: &'a str) -> impl Iterator<Item = &'a str> {
        std::iter::successors(Some(name), |name| self.steps.get(name)?.parent)
    }

    fn inside(&self, compound: &str, is_wanted: impl Fn(&Step<'_>) -> bool) -> Vec<&'a str> {
        let wanted = self.steps.iter().filter(|(_, step)| is_wanted(step)).map(|(name, _)| *name);
        wanted.filter(|name| self.chain(name).skip(1).any(|outer| outer == compound)).collect()
    }

    fn close(&mut self, name: &'a str, mark: Mark) {
        let step = self.steps.entry(name).or_default();
        step.open = 0;
        step.has_failed = mark == Mark::Failed;
        self.set(name, mark);
    }

    fn set(&mut self, name: &'a str, mark: Mark) {
        self.steps.entry(name).or_default().mark = Some(mark);
        self.effect.marks.push((name, mark));
    }
}

#[cfg(test)]
mod tests;
