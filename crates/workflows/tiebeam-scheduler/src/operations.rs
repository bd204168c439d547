//! The admin operations of schedules.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::operations::{
    ApplySchedule, BackfillSchedule, DeleteSchedule, GetSchedule, ListSchedules, PauseSchedule, ResumeSchedule,
    TriggerSchedule,
};
use tiebeam_api::schedule::{AppliedSchedule, ScheduleRun, ScheduleView};

use crate::commands;
use crate::schedules::Schedules;

/// The number of schedules in a page whose request has no limit.
pub(crate) const PAGE_SCHEDULES: u32 = 100;

pub(crate) fn operations(schedules: &Schedules) -> Operations {
    Operations::default()
        .with_state(schedules, list)
        .with_state(schedules, apply)
        .with_state(schedules, get)
        .with_state(schedules, pause)
        .with_state(schedules, resume)
        .with_state(schedules, trigger)
        .with_state(schedules, backfill)
        .with_state(schedules, delete)
}

async fn list(schedules: Schedules, _: Call, request: ListSchedules) -> Result<Vec<ScheduleView>, Problem> {
    Ok(schedules.list(&request.after.unwrap_or_default(), request.limit.unwrap_or(PAGE_SCHEDULES)).await?)
}

async fn apply(schedules: Schedules, call: Call, request: ApplySchedule) -> Result<AppliedSchedule, Problem> {
    commands::check_caller(call.caller(), &request.spec)?;
    Ok(schedules.by(call.caller().name()).apply(request.spec).await?)
}

async fn get(schedules: Schedules, _: Call, request: GetSchedule) -> Result<ScheduleView, Problem> {
    Ok(schedules.get(&request.name).await?)
}

async fn pause(schedules: Schedules, call: Call, request: PauseSchedule) -> Result<ScheduleView, Problem> {
    Ok(schedules.by(call.caller().name()).pause(&request.name, &request.note.unwrap_or_default()).await?)
}

async fn resume(schedules: Schedules, call: Call, request: ResumeSchedule) -> Result<ScheduleView, Problem> {
    Ok(schedules.by(call.caller().name()).resume(&request.name).await?)
}

async fn trigger(schedules: Schedules, call: Call, request: TriggerSchedule) -> Result<ScheduleRun, Problem> {
    Ok(schedules.by(call.caller().name()).trigger(&request.name).await?)
}

async fn backfill(schedules: Schedules, _: Call, request: BackfillSchedule) -> Result<ScheduleView, Problem> {
    Ok(schedules.backfill(&request.name, &request.from, request.until.as_deref()).await?)
}

async fn delete(schedules: Schedules, call: Call, request: DeleteSchedule) -> Result<(), Problem> {
    let name = &request.name;
    let skipped = schedules.by(call.caller().name()).delete_and_count_skipped(name).await?;
    if skipped > 0 {
        call.warn(&format!("schedule {name} was deleted, and skips {skipped} runs that were due"));
    }
    Ok(())
}
