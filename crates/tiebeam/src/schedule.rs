//! Schedules, which start workflows by cron expressions and at intervals.
//!
//! [`Schedules`] is the API ([`Handle::schedules`](crate::Handle::schedules)). `docs/guides/schedules.md` has an example.

#[doc(inline)]
pub use tiebeam_node::schedule::{
    AppliedSchedule, MissedRuns, Overlap, RunOutcome, ScheduleError, SchedulePause, ScheduleRun, ScheduleSpec,
    ScheduleState, ScheduleTime, ScheduleView, Schedules,
};
