//! What a run does. A seed draws it, and options of the program can replace its parts.

use std::fmt;
use std::str::FromStr;

use anyhow::ensure;
use clap::ValueEnum;

use super::link::{Link, LinkKind};

/// How many steps a seed draws beside its disaster.
const STEPS: usize = 7;

/// A chain, and what happens to it. Its text is the options of the program that select it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Script {
    /// The number of cores. The cluster also has one edge, with the next id.
    pub cores: u64,
    /// The links, from the first topic on. If the last can't call the service, a [`LinkKind::Task`] follows it.
    pub links: Vec<LinkKind>,
    /// The faults and operations, in order.
    pub steps: Vec<Step>,
}

/// A fault or an operation, written as `ACTION` or `ACTION:TARGET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub(super) action: Action,
    /// The index of a link or, for a fault, of a node among the remaining ones. It wraps around.
    pub(super) target: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Action {
    /// A node loses power, and starts again.
    Crash,
    /// A node stops gracefully, and starts again.
    Restart,
    /// A node stands still for a while.
    Freeze,
    /// A node is cut off for a while.
    Isolate,
    /// Pauses a link, or resumes a paused one.
    Pause,
    /// Changes the settings of a link and of its source.
    Alter,
    /// Adds a partition to a link's source.
    AddPartition,
    /// Retention overtakes the first link.
    Expire,
    /// Deletes records that a link hasn't read, as Kafka's `DeleteRecords` does.
    Trim,
    /// Redrives a link's dead letters, and retries or replaces its failed workflows.
    Redrive,
    /// Deletes a link's group, queue or route, and creates it again.
    RecreateReader,
    /// Deletes a link's source, and creates it again.
    RecreateTopic,
    /// Deletes a link's source, and restores it from a backup.
    RestoreTopic,
    /// All cores lose their disks, and a backup is restored.
    Restore,
    /// Two of three cores are lost, and the cluster recovers from one that is behind.
    Recover,
}

impl Action {
    const FAULTS: [Self; 4] = [Self::Crash, Self::Restart, Self::Freeze, Self::Isolate];
    const DISASTERS: [Self; 2] = [Self::Restore, Self::Recover];

    /// Returns whether links must remember through this action which records they have confirmed.
    pub(super) const fn is_orderly(self) -> bool {
        matches!(
            self,
            Self::Restart | Self::Pause | Self::Alter | Self::AddPartition | Self::Expire | Self::Trim | Self::Redrive
        )
    }
}

impl Script {
    /// Draws the script of a seed. Of four seeds in a row, one has a recovery and one a restore, and two have a single
    /// core, which is much cheaper to simulate.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0xc4_a125);
        let (cores, disaster) = match seed % 4 {
            0 => (3, None),
            1 => (1, Some(Action::Restore)),
            2 => (3, Some(Action::Recover)),
            _ => (1, None),
        };
        let mut links = LinkKind::value_variants().to_vec();
        rng.shuffle(&mut links);
        links.truncate(rng.usize(2..=4));

        let mut operations = Action::value_variants().to_vec();
        operations.retain(|action| !Action::FAULTS.contains(action) && !Action::DISASTERS.contains(action));
        let mut steps = Vec::new();
        for number in 0..STEPS {
            let (actions, targets) = match number % 3 {
                2 => (&Action::FAULTS[..], cores as usize + 1),
                _ => (&operations[..], links.len()),
            };
            steps.push(Step { action: actions[rng.usize(..actions.len())], target: rng.usize(..targets) });
        }
        if let Some(action) = disaster {
            steps.insert(rng.usize(..=STEPS), Step { action, target: 0 });
        }
        Self { cores, links, steps }
    }

    /// Returns the links from the first topic to the service.
    pub(super) fn chain(&self) -> Vec<Link> {
        let mut kinds = self.links.clone();
        if !kinds.last().is_some_and(|kind| kind.can_call_service()) {
            kinds.push(LinkKind::Task);
        }

        let may_lose_worker = self.ends_edge();
        let link = |index| Link { index, kind: kinds[index], is_last: index + 1 == kinds.len(), may_lose_worker };
        (0..kinds.len()).map(link).collect()
    }

    /// Returns whether a step crashes or restarts the edge.
    fn ends_edge(&self) -> bool {
        let mut nodes = self.cores as usize + 1;
        for step in &self.steps {
            match step.action {
                Action::Crash | Action::Restart if step.target % nodes == nodes - 1 => return true,
                Action::Recover => nodes = 2,
                _ => {}
            }
        }
        false
    }

    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.cores > 0 && !self.links.is_empty(), "a chain needs a core and a link");
        let mut actions = self.steps.iter().map(|step| step.action);
        if actions.any(|action| action == Action::Recover) {
            ensure!(self.cores == 3, "the step `recover` needs --cores 3");
            let has_more = actions.any(|action| Action::DISASTERS.contains(&action));
            ensure!(!has_more, "neither `recover` nor `restore` can follow `recover`");
        }
        Ok(())
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let links: Vec<_> = self.links.iter().map(name).collect();
        let steps: Vec<_> = self.steps.iter().map(Step::to_string).collect();
        write!(f, "--cores {} --links {} --steps {}", self.cores, links.join(","), steps.join(","))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.action {
            Action::Expire | Action::Restore | Action::Recover => f.write_str(&name(&self.action)),
            _ => write!(f, "{}:{}", name(&self.action), self.target),
        }
    }
}

impl FromStr for Step {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (action, target) = text.split_once(':').unwrap_or((text, "0"));
        let Ok(action) = Action::from_str(action, false) else {
            let known: Vec<_> = Action::value_variants().iter().map(name).collect();
            anyhow::bail!("expected one of {}", known.join(", "));
        };
        Ok(Self { action, target: target.parse()? })
    }
}

fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hundred_seeds_are_valid_and_have_each_link_and_each_action() {
        let scripts: Vec<_> = (1..=100).map(Script::draw).collect();
        assert!(scripts.iter().all(|script| script.check().is_ok()));
        for kind in LinkKind::value_variants() {
            for action in Action::value_variants() {
                let with_kind = scripts.iter().filter(|script| script.links.contains(kind));
                let mut steps = with_kind.flat_map(|script| &script.steps);
                assert!(steps.any(|step| step.action == *action), "no seed has {kind:?} and {action:?}");
            }
        }
    }

    #[test]
    fn chain_gets_a_further_link_only_if_its_last_cannot_call_the_service() {
        let chain = |last| {
            let script = Script { cores: 1, links: vec![last], steps: Vec::new() };
            script.chain().iter().map(|link| (link.kind, link.is_last)).collect::<Vec<_>>()
        };
        assert_eq!(chain(LinkKind::Queue), [(LinkKind::Queue, true)]);
        assert_eq!(chain(LinkKind::Delay), [(LinkKind::Delay, false), (LinkKind::Task, true)]);
    }

    #[test]
    fn step_is_read_as_it_is_printed() {
        for text in ["crash:3", "add-partition:0", "recover"] {
            assert_eq!(text.parse::<Step>().unwrap().to_string(), text);
        }
        assert!("crush:3".parse::<Step>().is_err());
        assert!("crash:edge".parse::<Step>().is_err());
    }
}
