//! A schedule as the key store holds it.

use serde::{Deserialize, Serialize};
use tiebeam_api::schedule::{SchedulePause, ScheduleSpec};
use tiebeam_declared::{Author, Content, Entry, Kind, Store, StoreError};
use tiebeam_wire::ClusterVersion;

use crate::runs::Runs;
use crate::timetable::Timetable;

/// The prefix of the keys with one schedule each.
pub(crate) const RECORDS: &str = "tiebeam/schedules/records/";

/// The key with the number of schedules, in decimal digits. It spares each creation from listing them.
const COUNT: &str = "tiebeam/schedules/count";

/// The number of schedules of a cluster.
pub(crate) const SCHEDULES_MAX: usize = 10_000;

pub(crate) static SCHEDULES: Kind = Kind::new("schedule", "schedules", ClusterVersion::V3, inspect)
    .stored_at(RECORDS)
    .counted_at(COUNT)
    .limited_to(SCHEDULES_MAX);

/// The value of a schedule's key, in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredSchedule {
    pub(crate) version: u64,
    pub(crate) by: String,
    pub(crate) at_ms: i64,
    pub(crate) spec: ScheduleSpec,
    pub(crate) pause: Option<SchedulePause>,
    /// A restore that hasn't finished has written it, so its workflows may be missing.
    pub(crate) is_restoring: bool,
    pub(crate) runs: Runs,
}

impl StoredSchedule {
    /// Makes a schedule of version 0 whose times count from `now_ms`.
    pub(crate) fn new(spec: ScheduleSpec, now_ms: i64) -> Self {
        let runs = Runs { decided_ms: now_ms, are_all_completed: true, ..Runs::default() };
        Self { version: 0, by: String::new(), at_ms: now_ms, spec, pause: None, is_restoring: false, runs }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a schedule has only texts as the keys of its maps")
    }

    pub(crate) fn decode(key: &str, value: &[u8]) -> Result<Self, StoreError> {
        let schedule = serde_json::from_slice::<Self>(value).ok().filter(|schedule| schedule.spec.name == name_of(key));
        schedule.ok_or_else(|| StoreError::unreadable(&SCHEDULES, name_of(key)))
    }

    /// Returns the next time at which a run is due, which may have passed.
    pub(crate) fn next_due_ms(&self, timetable: &Timetable) -> Option<i64> {
        (self.pause.is_none() && !self.is_restoring).then(|| timetable.next_after(self.runs.decided_ms)).flatten()
    }
}

pub(crate) fn key(name: &str) -> String {
    format!("{RECORDS}{name}")
}

pub(crate) fn name_of(key: &str) -> &str {
    key.strip_prefix(RECORDS).unwrap_or(key)
}

fn inspect(name: &str, value: &[u8]) -> Content {
    match serde_json::from_slice::<StoredSchedule>(value) {
        Ok(record) if record.spec.name == name => Content::Readable(Some(Author::new(&record.by, record.at_ms))),
        _ => Content::Unreadable,
    }
}

/// Returns a schedule with the entry that a change of it needs.
pub(crate) async fn read(store: &Store, name: &str) -> Result<(StoredSchedule, Entry), StoreError> {
    let entry = store.read(name).await?;
    Ok((entry.require()?, entry))
}

#[cfg(test)]
mod tests {
    use tiebeam_api::RESERVED_PREFIXES;
    use tiebeam_api::schedule::SCHEDULES_PREFIX;

    use super::*;

    /// Later versions must read these bytes, from the key store and from backups, and give the runs the same ids.
    #[test]
    fn encoding_and_ids_match_golden_bytes() {
        let golden = concat!(
            r#"{"version":2,"by":"ada","at_ms":1000,"spec":{"name":"a","workflow":"report","version":3,"#,
            r#""input":{"n":1},"cron":"0 2 * * *","time_zone":"Europe/Vienna","starts_at":"1970-01-01","#,
            r#""ends_at":"2030-01-01","overlap":"queue_all","missed":"all","missed_within":"2h"},"#,
            r#""pause":{"by":"bob","at_ms":2000,"note":"audit"},"is_restoring":false,"runs":{"decided_ms":4000,"#,
            r#""waiting":[{"due_ms":5500,"trigger":{"by":"eve","nonce":255}}],"starting":{"due_ms":4000},"#,
            r#""start_error":"full","running":{"id":"a-19700101T000003Z","is_cancelled":false},"#,
            r#""recent":[{"due_ms":2000,"at_ms":2001,"outcome":"skipped","count":2,"id":"a-19700101T000002Z","#,
            r#""triggered_by":"eve","reason":"it was missed"}]}}"#,
        );
        let schedule = StoredSchedule::decode(&key("a"), golden.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(schedule.encode()).unwrap(), golden);
        let ids = schedule.runs.starting.iter().chain(&schedule.runs.waiting).map(|run| run.id(&schedule.spec));
        assert!(ids.eq(["a-19700101T000004Z", "a-19700101T000005Z-000000ff"]));
        assert!(StoredSchedule::decode(&key("b"), golden.as_bytes()).is_err());
        assert!(RESERVED_PREFIXES.contains(&SCHEDULES_PREFIX));
        assert!(RECORDS.starts_with(SCHEDULES_PREFIX) && COUNT.starts_with(SCHEDULES_PREFIX));
    }

    #[test]
    fn input_as_text_matches_golden_bytes() {
        let golden = r#"{"name":"a","workflow":"report","input_json":"[1.10]","overlap":"skip","missed":"latest"}"#;
        let spec: ScheduleSpec = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&spec).unwrap(), golden);
    }

    #[test]
    fn command_matches_golden_bytes() {
        let golden =
            r#"{"name":"a","deployment":"shop","command":["a","b"],"timeout":"5m","overlap":"skip","missed":"latest"}"#;
        let spec: ScheduleSpec = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&spec).unwrap(), golden);
    }

    #[test]
    fn alias_and_backfill_match_golden_bytes() {
        let golden = concat!(
            r#"{"version":1,"by":"ada","at_ms":1000,"spec":{"name":"a","workflow":"report","alias":"live","#,
            r#""cron":"rate(1 minute)","overlap":"allow","missed":"latest"},"pause":null,"is_restoring":false,"#,
            r#""runs":{"decided_ms":900000,"waiting":[{"due_ms":900000,"is_delayed":true}],"#,
            r#""starting":{"due_ms":60000,"is_backfill":true},"#,
            r#""start_error":null,"running":{"id":"a-19700101T000000Z","is_cancelled":false,"is_backfill":true},"#,
            r#""recent":[],"backfill":{"next_ms":120000,"runs":3},"backfill_overtaken":2,"are_all_completed":true}}"#,
        );
        let schedule = StoredSchedule::decode(&key("a"), golden.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(schedule.encode()).unwrap(), golden);
    }
}
