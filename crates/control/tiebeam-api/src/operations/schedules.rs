use crate::operation::format::{Json, NoContent};
use crate::schedule::{AppliedSchedule, ScheduleRun, ScheduleSpec, ScheduleView};

crate::operations! {
    tag = "schedules";

    /// Lists a page of the schedules in the order of their names, each with its next and its last run.
    ///
    /// The page after the last one is empty.
    ListSchedules: GET "/api/schedules" -> Json<Vec<ScheduleView>> {
        role: Viewer,
        optional {
            /// The last name of the page before.
            after: String,
            /// The largest number of schedules, at most 1,000. Default: 100.
            limit: u32,
        }
    }

    /// Creates or changes a schedule.
    ///
    /// Its times count from now, so no run of the past is started. The same spec again changes nothing.
    ApplySchedule: POST "/api/schedules" -> Json<AppliedSchedule> {
        role: Operator,
        body {
            /// The spec of the schedule. Its name decides whether an existing schedule is changed.
            spec: ScheduleSpec as Json,
        }
    }

    /// Returns a schedule with its next and its recent runs.
    GetSchedule: GET "/api/schedules/{name}" -> Json<ScheduleView> {
        role: Viewer,
        path {
            /// The name of the schedule.
            name: String,
        }
    }

    /// Pauses a schedule, and skips its waiting runs and its backfill. Instances that have started continue.
    PauseSchedule: POST "/api/schedules/{name}/pause" -> Json<ScheduleView> {
        role: Operator,
        path {
            /// The name of the schedule.
            name: String,
        }
        optional {
            /// The reason, at most 1,024 bytes.
            note: String,
        }
    }

    /// Resumes a schedule with its next time. The runs of the pause aren't made up for.
    ResumeSchedule: POST "/api/schedules/{name}/resume" -> Json<ScheduleView> {
        role: Operator,
        path {
            /// The name of the schedule.
            name: String,
        }
    }

    /// Adds a run that is due now, also to a paused schedule.
    ///
    /// The answer has the status 409 if the schedule's overlap policy would skip the run.
    TriggerSchedule: POST "/api/schedules/{name}/trigger" -> Json<ScheduleRun> {
        role: Operator,
        path {
            /// The name of the schedule.
            name: String,
        }
    }

    /// Adds the runs that were due in a past period, also to a paused schedule.
    ///
    /// A time whose instance exists is skipped. The answer has the status 409 while another backfill has runs left.
    BackfillSchedule: POST "/api/schedules/{name}/backfill" -> Json<ScheduleView> {
        role: Operator,
        path {
            /// The name of the schedule.
            name: String,
        }
        required {
            /// The earliest time of a run, as in RFC 3339. Without an offset it is in the schedule's time zone.
            from: String,
        }
        optional {
            /// The time before which the period ends, in the same form. Default: now.
            until: String,
        }
    }

    /// Deletes a schedule with its waiting runs. Instances that have started continue.
    DeleteSchedule: DELETE "/api/schedules/{name}" -> NoContent {
        role: Operator,
        path {
            /// The name of the schedule.
            name: String,
        }
    }
}
