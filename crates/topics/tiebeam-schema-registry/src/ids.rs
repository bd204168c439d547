//! Chooses the ids of new schemas.
//!
//! Clients and records may still have ids that a recovery or a restore has lost. So each high id belongs to a time, and
//! isn't given out before it. After a loss, ids continue from the time of the new epoch, which no earlier one has
//! reached.
//!
//! Two restored clusters that run side by side are separate registries. The earlier one can reach the ids of the later
//! one, after 7,200 new schemas for each hour between the restores.

use std::time::Duration;

use tiebeam_kv::{Epoch, EpochCause, Revision};

/// The id that belongs to [`ORIGIN_MS`]. A cluster that has had no loss stays below it.
const ORIGIN_ID: u32 = 10_000_000;
/// The beginning of 2026.
const ORIGIN_MS: u64 = 1_767_225_600_000;
/// The time from one id to the next.
const STEP_MS: u64 = 500;
/// The highest id that an epoch continues from, in 2057. The rest of the 31 bits of clients' ids is left for counting
/// on.
const EPOCH_ID_MAX: u32 = 2_000_000_000;
/// The highest id that can be imported. It leaves the same room. A higher number is refused.
pub(crate) const IMPORTED_ID_MAX: u32 = 2_000_000_000;

/// How many ids are skipped after a loss if a clock is or was wrong.
const LOST_IDS_MAX: u32 = 100_000;
/// The longest wait for an id. Only a wrong clock asks for more, and it must not stop all registrations.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Returns the id that follows `last`, which was stored at `revision`.
pub(crate) fn next_id(last: u32, revision: Revision, epoch: Option<Epoch>) -> u32 {
    match epoch {
        Some(epoch) if epoch.cause != EpochCause::First && revision.0 < epoch.number => {
            let reached = id_at(epoch.number / 1_000).filter(|reached| *reached >= last);
            reached.unwrap_or(last + LOST_IDS_MAX) + 1
        }
        _ => last + 1,
    }
}

/// Returns the last id to store with the imported `id`. It includes the jump after a loss, which is made only once.
pub(crate) fn last_id_after_import(id: u32, last: u32, revision: Revision, epoch: Option<Epoch>) -> u32 {
    id.max(next_id(last, revision, epoch) - 1)
}

/// Returns how long to wait before `id` may be given out.
pub(crate) fn wait_for(id: u32, now_ms: u64) -> Option<Duration> {
    let due_ms = ORIGIN_MS + u64::from(id.checked_sub(ORIGIN_ID)?) * STEP_MS;
    let wait = Duration::from_millis(due_ms.checked_sub(now_ms)?);
    (!wait.is_zero() && wait <= WAIT_MAX).then_some(wait)
}

/// Returns the highest id that may have been given out at `time_ms`.
fn id_at(time_ms: u64) -> Option<u32> {
    let id = u64::from(ORIGIN_ID) + time_ms.checked_sub(ORIGIN_MS)? / STEP_MS;
    u32::try_from(id).ok().filter(|id| *id <= EPOCH_ID_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn first_after_restore(last: u32, time_ms: u64) -> u32 {
        next_id(last, Revision(9), Some(Epoch::after(None, time_ms * 1_000, EpochCause::Restore)))
    }

    #[test]
    fn ids_jump_once_after_a_loss() {
        let next = |revision, cause| next_id(7, Revision(revision), Some(Epoch::after(None, 500, cause)));
        assert_eq!([next(9, EpochCause::Recovery), next(9, EpochCause::Restore)], [100_008; 2]);
        assert_eq!([next(9, EpochCause::First), next(501, EpochCause::Recovery)], [8; 2]);
    }

    #[test]
    fn import_neither_lowers_the_last_id_nor_cancels_its_jump() {
        assert_eq!([3, 50].map(|id| last_id_after_import(id, 7, Revision(9), None)), [7, 50]);
        let restore = Epoch::after(None, 500, EpochCause::Restore);
        assert_eq!(last_id_after_import(50, 7, Revision(9), Some(restore)), 100_007);
    }

    #[test]
    fn later_restore_continues_above_all_ids_of_an_earlier_one() {
        let first = first_after_restore(7, NOW_MS);
        assert_eq!(first, 75_548_801);
        let mut now_ms = NOW_MS;
        for id in first..first + 5_000 {
            now_ms += u64::try_from(wait_for(id, now_ms).unwrap().as_millis()).unwrap();
            assert_eq!([7, first].map(|last| first_after_restore(last, now_ms)), [id + 1; 2]);
        }
    }

    #[test]
    fn unused_time_lets_many_schemas_register_at_once() {
        let first = first_after_restore(7, NOW_MS);
        let waits = [8, first, first + 299, first + 300].map(|id| wait_for(id, NOW_MS + 150_000));
        assert_eq!(waits, [None, None, None, Some(Duration::from_millis(500))]);
    }

    #[test]
    fn wrong_clock_neither_lowers_nor_blocks_nor_exhausts_ids() {
        assert_eq!(first_after_restore(90_000_000, NOW_MS), 90_100_001);
        assert_eq!(wait_for(90_100_001, NOW_MS), None);
        assert_eq!(first_after_restore(7, 2 * NOW_MS), 100_008);
    }
}
