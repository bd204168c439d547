//! Schedules, which start workflows by cron expressions and at intervals.
//!
//! [`Schedules`] is the API ([`Handle::schedules`](crate::Handle::schedules)). This schedule starts the Rust workflow
//! `invoice` at six o'clock on the first day of each month:
//!
//! ```no_run
//! # async fn example(node: tiebeam::Handle) -> tiebeam::Result<()> {
//! use tiebeam::schedule::ScheduleSpec;
//!
//! let monthly = ScheduleSpec::cron("invoices", "0 6 1 * *", "America/New_York");
//! node.schedules().apply(monthly.workflow_code("invoice")).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The [guide] explains overlapping and missed runs.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/schedules.md")]

#[doc(inline)]
pub use tiebeam_node::schedule::{
    AppliedSchedule, MissedRuns, Overlap, RunOutcome, ScheduleError, SchedulePause, ScheduleRun, ScheduleSpec,
    ScheduleState, ScheduleTime, ScheduleView, Schedules,
};
