//! What a run does to the machines.

use std::fmt;

use clap::ValueEnum;
use fastrand::Rng;
use tiebeam_wire::{NodeId, Role};

use super::checker::{Cause, Expectation};

pub(super) const FOUNDERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// An edge, or a core that was added after the founding.
pub(super) const FOURTH_NODE: NodeId = NodeId(4);
/// The machine on which a copy of a node runs. All other machines have the number of their node.
pub(super) const COPY: NodeId = NodeId(9);

/// What an operator does to the machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// A core is put back to a snapshot that was taken while it ran.
    Restore,
    /// The same while a second core lacks the later writes. The third one has them, and runs all the time.
    RestoreWithCoreBehind,
    /// The same, but the third core is away until the other two have elected leaders.
    RestoreWithDataAway,
    /// A core starts before its volume is mounted, and later with it.
    LateVolume,
    /// The same on two cores.
    MostVolumesLate,
    /// The same on all cores, while an edge keeps running.
    AllVolumesLate,
    /// The copy of a core or of the edge starts beside its original.
    Copy,
    /// The copy of a core starts in a split, beside a core that can't reach the original.
    CopyInSplit,
    /// A core is reinstalled with an empty disk.
    Reinstall,
    /// Two cores are.
    ReinstallMost,
    /// All founders are, while an edge or a later core keeps running.
    ReinstallFounders,
}

/// One step of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Tries to write keys and records through each running machine.
    Write,
    /// Lets so many milliseconds pass.
    Wait(u64),
    /// Cuts the power of a machine.
    Stop(NodeId),
    /// Starts a machine.
    Start(NodeId),
    /// Takes a snapshot of a machine's disk. If the machine runs, writes are under way.
    Snapshot(NodeId),
    /// Gives a stopped machine the disk of its snapshot.
    Restore(NodeId),
    /// Gives a stopped machine an empty disk.
    Erase(NodeId),
    /// Starts a further machine with the snapshot and the certificate of a node.
    StartCopy(NodeId),
    /// Cuts these machines off from all others.
    Split(Vec<NodeId>),
    /// Restores all links.
    Heal,
    /// Reads all acknowledged data through each running machine.
    Expect(Expectation),
}

/// The course of a run. It begins with a healthy cluster that has data.
#[derive(Clone, Debug)]
pub struct Script {
    /// The role of node 4. Nodes 1 to 3 have founded the cluster.
    pub fourth_node: Role,
    /// The steps, in order.
    pub steps: Vec<Step>,
}

impl Fault {
    /// Returns the fault of a seed. Consecutive seeds have each fault in turn.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        let faults = Self::value_variants();
        faults[(seed % faults.len() as u64) as usize]
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

impl Script {
    /// Draws the machines that `fault` hits, and the pauses between its steps.
    #[must_use]
    pub fn draw(seed: u64, fault: Fault) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut cores = FOUNDERS;
        rng.shuffle(&mut cores);

        let has_grown = fault == Fault::ReinstallFounders && rng.bool();
        let fourth_node = if has_grown { Role::Core } else { Role::Edge };

        let mut builder = Builder { rng, steps: Vec::new() };
        match fault {
            Fault::Restore => builder.restore(cores[0]),
            Fault::RestoreWithCoreBehind => builder.restore_with_core_behind(cores),
            Fault::RestoreWithDataAway => builder.restore_with_data_away(cores),
            Fault::LateVolume => builder.mount_late(&cores[..1]),
            Fault::MostVolumesLate => builder.mount_late(&cores[..2]),
            Fault::AllVolumesLate => builder.mount_late(&cores),
            Fault::Copy => builder.copy(cores[0]),
            Fault::CopyInSplit => builder.copy_in_split(cores[0], cores[1]),
            Fault::Reinstall => builder.start_empty(&cores[..1]),
            Fault::ReinstallMost => builder.start_empty(&cores[..2]),
            Fault::ReinstallFounders => builder.start_empty(&cores),
        }
        Self { fourth_node, steps: builder.steps }
    }
}

struct Builder {
    rng: Rng,
    steps: Vec<Step>,
}

impl Builder {
    fn restore(&mut self, core: NodeId) {
        self.add([Step::Snapshot(core), Step::Write]);
        self.pause();

        self.add([Step::Stop(core), Step::Restore(core)]);
        self.pause();
        self.add([Step::Start(core), Step::Write, Step::Expect(Expectation::Data)]);
    }

    fn restore_with_core_behind(&mut self, [restored, behind, _]: [NodeId; 3]) {
        let (leave, come_back) = self.absence(behind);
        self.add([Step::Snapshot(restored), leave, Step::Write]);

        self.add([Step::Stop(restored), Step::Restore(restored)]);
        self.pause();
        self.add([Step::Start(restored), come_back, Step::Write, Step::Expect(Expectation::Data)]);
    }

    fn restore_with_data_away(&mut self, [restored, behind, complete]: [NodeId; 3]) {
        self.add([Step::Snapshot(restored), Step::Stop(behind), Step::Write]);
        self.pause();

        let (leave, come_back) = self.absence(complete);
        self.add([leave, Step::Stop(restored), Step::Restore(restored)]);
        self.add([Step::Start(restored), Step::Start(behind), Step::Write]);

        self.add([come_back, Step::Expect(Expectation::DataOrReportedLoss)]);
    }

    fn mount_late(&mut self, cores: &[NodeId]) {
        self.for_each(cores, Step::Stop);
        self.for_each(cores, Step::Snapshot);
        self.start_empty(cores);

        self.for_each(cores, Step::Stop);
        self.for_each(cores, Step::Restore);
        self.for_each(cores, Step::Start);
        self.add([Step::Write, Step::Expect(Expectation::Data)]);
    }

    fn start_empty(&mut self, cores: &[NodeId]) {
        self.for_each(cores, Step::Stop);
        self.for_each(cores, Step::Erase);
        self.pause();
        self.for_each(cores, Step::Start);

        let has_majority = cores.len() <= FOUNDERS.len() / 2;
        let expectation = if has_majority { Expectation::Data } else { Expectation::DataOrRefusal(Cause::EmptyDisk) };
        self.add([Step::Write, Step::Expect(expectation)]);
    }

    fn copy(&mut self, core: NodeId) {
        let original = if self.rng.u8(..3) == 0 { FOURTH_NODE } else { core };
        self.add([Step::Snapshot(original), Step::Write]);

        self.add([Step::StartCopy(original), Step::Write, Step::Expect(Expectation::DataOrRefusal(Cause::Copy))]);
        self.add([Step::Stop(COPY), Step::Write, Step::Expect(Expectation::Data)]);
    }

    fn copy_in_split(&mut self, original: NodeId, cut_off: NodeId) {
        self.add([Step::Snapshot(original), Step::Split(vec![cut_off, COPY])]);
        self.pause();
        self.add([Step::StartCopy(original), Step::Write, Step::Heal]);
        self.pause();

        // The core that has met the copy takes the original for outdated, which therefore asks for a restart.
        self.add([Step::Stop(COPY), Step::Stop(original), Step::Start(original)]);
        self.add([Step::Write, Step::Expect(Expectation::Data)]);
    }

    /// Returns the steps by which a machine leaves and comes back: it stops, or is cut off.
    fn absence(&mut self, machine: NodeId) -> (Step, Step) {
        if self.rng.bool() {
            (Step::Stop(machine), Step::Start(machine))
        } else {
            (Step::Split(vec![machine]), Step::Heal)
        }
    }

    /// Adds a pause that is shorter than any timeout, or long enough for leaders to step down.
    fn pause(&mut self) {
        let ms = if self.rng.bool() { self.rng.u64(..200) } else { self.rng.u64(1_000..4_000) };
        self.add([Step::Wait(ms)]);
    }

    fn for_each(&mut self, machines: &[NodeId], step: fn(NodeId) -> Step) {
        self.add(machines.iter().copied().map(step));
    }

    fn add(&mut self, steps: impl IntoIterator<Item = Step>) {
        self.steps.extend(steps);
    }
}
