//! The subsystem that starts workflows, or commands of deployments, by cron expressions and at intervals.
//!
//! ```text
//! key tiebeam/schedules/records/NAME ─▶ the leader of `meta` wakes when a run is due
//!     due ─▶ policies ─▶ waiting ─▶ starting ─▶ instance NAME-20260329T010000Z ─▶ started
//!               └─▶ skipped            └─▶ failed
//! ```
//!
//! # Contract
//!
//! - Each time of an active schedule is started, skipped or fails, and the schedule records which and why.
//! - A run starts once. It is stored before its start, the start is repeated until it has an outcome, and the id of its
//!   instance follows from its time. Each write compares the key's revision, so two schedulers at once do no harm.
//! - Only the time on which a majority of the cores agree makes a run due. While there is none, no run is due.
//! - Creating, changing and resuming a schedule start no run of the past. Only a backfill does.
//! - Without schedules, the subsystem sends no request and writes nothing.

mod alias;
mod backfill;
mod backup;
mod commands;
mod cron;
mod error;
mod health;
mod leader;
mod operations;
mod pages;
mod provider;
mod report;
mod round;
mod rounding;
mod runs;
mod scheduler;
mod schedules;
mod store;
mod timetable;
mod view;

#[doc(no_inline)]
pub use tiebeam_api::schedule::{
    AppliedSchedule, MissedRuns, Overlap, RunOutcome, SchedulePause, ScheduleRun, ScheduleSpec, ScheduleState,
    ScheduleTime, ScheduleView,
};

pub use self::error::ScheduleError;
pub use self::scheduler::Scheduler;
pub use self::schedules::Schedules;
