//! Cuts the power at every disk operation. All writes pass through one queue, so the possible results are known
//! exactly: the state after some number of operations, at least those acknowledged and at most those started.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tiebeam_storage::fault::{MemDisk, Moment};

use crate::support::{Model, Op, observe, open, try_open, wait};

/// The operations of a workload before the power was cut.
struct Run {
    /// The state after each number of operations.
    states: Vec<Model>,
    /// The smallest number of operations that must survive.
    acknowledged: usize,
}

/// Runs the operations that `seed` selects, `burst` at a time without waiting, until all are done or one fails.
fn run(disk: &MemDisk, before: Model, seed: u64, ops: usize, burst: usize) -> Run {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut run = Run { states: vec![before], acknowledged: 0 };
    let Ok((wal, _)) = try_open(disk) else { return run };
    let acknowledged = Arc::new(AtomicUsize::new(0));

    for number in 1..=ops {
        let op = Op::draw(random.u64(..));
        let mut model = run.states[number - 1].clone();
        let version = seed * 1000 + number as u64;

        let answered = Arc::clone(&acknowledged);
        // A lazy value may be lost.
        let durable_upto = if op.is_lazy() { 0 } else { number };
        let note = move |answer: &Result<(), _>| {
            if answer.is_ok() {
                answered.fetch_max(durable_upto, Ordering::SeqCst);
            }
        };

        let result = if number % burst == 0 && !op.is_lazy() {
            wait(|done| {
                op.apply(version, &mut model, &wal, move |answer| {
                    note(&answer);
                    done(answer);
                })
            })
        } else {
            op.apply(version, &mut model, &wal, move |answer| note(&answer))
        };
        run.states.push(model);
        if result.is_err() {
            break;
        }
    }

    drop(wal);
    run.acknowledged = acknowledged.load(Ordering::SeqCst);
    run
}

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
    let allowed = &run.states[run.acknowledged..];
    assert!(
        allowed.contains(&found),
        "{what}: acknowledged {}, found {found:#?}, not in {allowed:#?}",
        run.acknowledged
    );
    found
}

/// Runs `count` workloads, starting with seed `first`. The variable `POWER_SEEDS` overrides the count (`make power`).
fn lose_power_everywhere(first: u64, count: u64, ops: usize, burst: usize) {
    let overridden =
        std::env::var("POWER_SEEDS").ok().map(|count| count.parse::<u64>().expect("POWER_SEEDS is a number"));

    for seed in first..first + overridden.unwrap_or(count) {
        for cut in 0.. {
            let mut reached = false;
            for moment in [Moment::Before, Moment::After] {
                let disk = MemDisk::new();
                disk.cut_power_at(cut, moment);
                let first = run(&disk, Model::new(), seed, ops, burst);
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
    lose_power_everywhere(0, 6, 24, 1);
    print_image_count();
}

/// Batches contain writes of several groups. Threads decide which writes share a batch, but the possible results are
/// the same.
#[test]
fn power_loss_at_every_operation_of_shared_batches_keeps_what_was_acknowledged() {
    lose_power_everywhere(1000, 4, 24, 5);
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
