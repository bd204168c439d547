//! Cuts the power at every disk operation. All writes pass through one queue, so the possible results are known
//! exactly: the state after some number of operations, at least those acknowledged and at most those started. Only a
//! group that waited for a blob may lack its last operations among these, if they weren't acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tiebeam_storage::fault::{MemDisk, Moment};
use tiebeam_storage::{Wal, WriteError};
use tiebeam_wire::GroupId;
use tiebeam_world::lock;

use crate::support::{Model, Op, config, observe, open, try_open, wait};

/// The operations of a workload before the power was cut. They are numbered from 1.
struct Run {
    /// The state after each number of operations.
    states: Vec<Model>,
    /// The last acknowledged operation of each group, which must survive.
    acknowledged: Arc<Mutex<BTreeMap<GroupId, usize>>>,
    /// The last operation with blobs of each group.
    last_blobs: BTreeMap<GroupId, usize>,
    /// The operations that waited for no blob, with their groups. No later operation passes them.
    direct: Vec<(usize, GroupId)>,
}

impl Run {
    fn new(before: Model) -> Self {
        Self { states: vec![before], acknowledged: Arc::default(), last_blobs: BTreeMap::new(), direct: Vec::new() }
    }

    /// Starts the next operation of the workload `seed`.
    fn start(
        &mut self,
        op: &Op,
        seed: u64,
        wal: &Wal,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        let number = self.states.len();
        let group = op.group();
        if op.has_blobs() {
            self.last_blobs.insert(group, number);
        }
        if self.last_blobs.get(&group).is_none_or(|last| *last <= self.acknowledged_of(group)) {
            self.direct.push((number, group));
        }

        let acknowledged = Arc::clone(&self.acknowledged);
        // A lazy value may be lost.
        let is_lazy = op.is_lazy();
        let note = move |answer: Result<(), WriteError>| {
            if answer.is_ok() && !is_lazy {
                lock(&acknowledged).insert(group, number);
            }
            done(answer);
        };

        let mut model = self.states[number - 1].clone();
        let started = op.apply(seed * 1000 + number as u64, &mut model, wal, note);
        self.states.push(model);
        started
    }

    fn acknowledged_of(&self, group: GroupId) -> usize {
        lock(&self.acknowledged).get(&group).copied().unwrap_or(0)
    }

    fn last_acknowledged(&self) -> usize {
        lock(&self.acknowledged).values().copied().max().unwrap_or(0)
    }

    /// Returns whether `found` may be left if no operation after `last` is durable, and that one is.
    fn allows(&self, found: &Model, last: usize) -> bool {
        let groups: BTreeSet<GroupId> = self.states.iter().chain([found]).flat_map(Model::keys).copied().collect();
        groups.into_iter().all(|group| {
            let last_direct = self.direct.iter().rfind(|(number, of)| *number <= last && *of == group);
            let first = last_direct.map_or(0, |(number, _)| *number).max(self.acknowledged_of(group));
            self.states[first..=last].iter().any(|state| state.get(&group) == found.get(&group))
        })
    }
}

/// Runs the operations that `seed` selects, `burst` at a time without waiting, until all are done or one fails.
fn run(disk: &MemDisk, before: Model, seed: u64, ops: usize, burst: usize) -> Run {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut run = Run::new(before);
    let Ok((wal, _)) = try_open(disk) else { return run };

    for number in 1..=ops {
        let op = Op::draw(random.u64(..));
        let result = if number % burst == 0 && !op.is_lazy() {
            wait(|done| run.start(&op, seed, &wal, done))
        } else {
            run.start(&op, seed, &wal, drop)
        };
        if result.is_err() {
            break;
        }
    }

    drop(wal);
    run
}

/// As [`run`], but without threads: a driver writes once after each `burst` operations.
fn run_driven(disk: &MemDisk, before: Model, seed: u64, ops: usize, burst: usize) -> Run {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut run = Run::new(before);
    let Ok((wal, mut driver, _)) = Wal::open_driven(config(), Arc::new(disk.clone()), || ()) else { return run };

    for number in 1..=ops {
        if run.start(&Op::draw(random.u64(..)), seed, &wal, drop).is_err() {
            break;
        }
        if number % burst == 0 {
            driver.write();
        }
    }

    while driver.write() {}
    run
}

/// [`run`] or [`run_driven`].
type Workload = fn(&MemDisk, Model, u64, usize, usize) -> Run;

/// The number of recovered disks.
static IMAGES: AtomicUsize = AtomicUsize::new(0);

#[expect(clippy::print_stdout, reason = "`make power` shows the count")]
fn print_image_count() {
    println!("{} images of a disk recovered", IMAGES.load(Ordering::Relaxed));
}

/// Recovers the log on `disk` and returns its state, which must be one of those that may survive.
fn recover(disk: &MemDisk, run: &Run, what: &str) -> Model {
    IMAGES.fetch_add(1, Ordering::Relaxed);
    let wal = match try_open(disk) {
        Ok((wal, _)) => wal,
        Err(error) => panic!("{what}: a power loss is not damage, but opening failed: {error}"),
    };
    let found = observe(&wal);
    let acknowledged = run.last_acknowledged();
    assert!(
        (acknowledged..run.states.len()).any(|last| run.allows(&found, last)),
        "{what}: acknowledged {:?}, found {found:#?}, not in {:#?}",
        run.acknowledged,
        run.states
    );
    found
}

/// Runs `count` workloads, starting with seed `first`. The variable `POWER_SEEDS` overrides the count (`make power`).
fn lose_power_everywhere(workload: Workload, first: u64, count: u64, ops: usize, burst: usize) {
    let overridden =
        std::env::var("POWER_SEEDS").ok().map(|count| count.parse::<u64>().expect("POWER_SEEDS is a number"));

    for seed in first..first + overridden.unwrap_or(count) {
        for cut in 0.. {
            let mut reached = false;
            for moment in [Moment::Before, Moment::After] {
                let disk = MemDisk::new();
                disk.cut_power_at(cut, moment);
                let first = workload(&disk, Model::new(), seed, ops, burst);
                reached |= disk.is_off();

                let what = format!("seed {seed} burst {burst} cut {cut} {moment:?}");
                lose_power_during_recovery(&disk, &first, cut, &what);
                for crash in 0..6 {
                    let what = format!("{what} crash {crash}");
                    let after = disk.crash(crash);
                    let found = recover(&after, &first, &what);
                    lose_power_during_later_writes(&after, found, cut, &what);
                }
            }
            if !reached {
                break;
            }
        }
    }
}

fn lose_power_during_recovery(disk: &MemDisk, first: &Run, cut: usize, what: &str) {
    let interrupted = disk.crash(cut as u64);
    interrupted.cut_power_at(cut % 5, Moment::After);
    drop(try_open(&interrupted));
    recover(&interrupted.crash(cut as u64 + 1), first, &format!("{what}, then during recovery"));
}

fn lose_power_during_later_writes(recovered: &MemDisk, found: Model, cut: usize, what: &str) {
    let again = recovered.kill();
    again.cut_power_at(3 + cut % 11, Moment::Before);
    let second = run(&again, found, 999, 6, 2);
    recover(&again.crash(cut as u64), &second, &format!("{what}, then during later writes"));
}

#[test]
fn power_loss_at_every_operation_keeps_what_was_acknowledged() {
    lose_power_everywhere(run, 0, 6, 24, 1);
    print_image_count();
}

/// Batches contain writes of several groups. Threads decide which writes share a batch, but the possible results are
/// the same.
#[test]
fn power_loss_at_every_operation_of_shared_batches_keeps_what_was_acknowledged() {
    lose_power_everywhere(run, 1000, 4, 24, 5);
    print_image_count();
}

/// Here the seed alone decides which writes pass the blobs of other groups.
#[test]
fn power_loss_at_every_operation_of_a_driven_log_keeps_what_was_acknowledged() {
    lose_power_everywhere(run_driven, 2000, 4, 32, 4);
    print_image_count();
}

/// A killed process leaves unsynced bytes and file names in the page cache, and the restarted process uses them. It
/// must sync them first, or a later power loss could undo them. Fails without the two syncs at the end of recovery.
#[test]
fn data_found_by_a_restart_survives_a_later_power_loss() {
    for (seed, cut) in (0..4).flat_map(|seed| (0..60).map(move |cut| (seed, cut))) {
        let disk = MemDisk::new();
        disk.cut_power_at(cut, Moment::After);
        run(&disk, Model::new(), seed, 24, 1);
        let killed = disk.kill();
        let wal = open(&killed);
        let found = observe(&wal);
        for crash in 0..5 {
            assert_eq!(observe(&open(&killed.crash(crash))), found, "seed {seed} cut {cut} crash {crash}");
        }
    }
}
