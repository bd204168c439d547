//! A schedule as the key store holds it.

use serde::{Deserialize, Serialize};
use tiebeam_api::deployment::NAME_BYTES_MAX;
use tiebeam_api::schedule::{SchedulePause, ScheduleSpec};
use tiebeam_kv::{Compare, Keys, Kv, KvError, Op, Pair, Revision, Test, Txn, TxnReply};

use crate::error::ScheduleError;
use crate::runs::Runs;
use crate::timetable::Timetable;

/// The prefix of the keys with one schedule each.
pub(crate) const RECORDS: &str = "tiebeam/schedules/records/";

/// The key with the number of schedules, in decimal digits. It spares each creation from listing them.
const COUNT: &str = "tiebeam/schedules/count";

/// The number of schedules of a cluster.
const SCHEDULES_MAX: usize = 10_000;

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
        let runs = Runs { decided_ms: now_ms, ..Runs::default() };
        Self { version: 0, by: String::new(), at_ms: now_ms, spec, pause: None, is_restoring: false, runs }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a schedule has only texts as the keys of its maps")
    }

    pub(crate) fn decode(key: &str, value: &[u8]) -> Result<Self, ScheduleError> {
        let schedule = serde_json::from_slice::<Self>(value).ok().filter(|schedule| schedule.spec.name == name_of(key));
        schedule.ok_or_else(|| ScheduleError::Damaged(name_of(key).to_owned()))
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

/// Returns the key of a schedule with its value.
pub(crate) async fn pair(kv: &Kv, name: &str) -> Result<Pair, ScheduleError> {
    let pair = if name.len() <= NAME_BYTES_MAX { kv.get(&key(name)).await? } else { None };
    pair.ok_or_else(|| ScheduleError::NotFound(name.to_owned()))
}

pub(crate) async fn read(kv: &Kv, name: &str) -> Result<(StoredSchedule, Revision), ScheduleError> {
    let pair = pair(kv, name).await?;
    Ok((StoredSchedule::decode(&pair.key, &pair.value)?, pair.revision))
}

/// Stores a schedule in place of the one at `revision`. Returns false if that has changed meanwhile.
pub(crate) async fn replace(kv: &Kv, schedule: &StoredSchedule, revision: Revision) -> Result<bool, KvError> {
    commit(kv, &Txn::put_if(key(&schedule.spec.name), revision, schedule.encode())).await
}

/// Stores a new schedule. Returns false if it exists, or if another one was created or deleted meanwhile.
pub(crate) async fn create(kv: &Kv, schedule: &StoredSchedule) -> Result<bool, ScheduleError> {
    let (count, mut txn) = count_txn(kv, 1).await?;
    if count > SCHEDULES_MAX {
        return Err(ScheduleError::TooMany(SCHEDULES_MAX));
    }
    txn.compare.push(Compare::changed(key(&schedule.spec.name), Revision(0)));
    txn.then.push(Op::put(key(&schedule.spec.name), schedule.encode()));
    Ok(commit(kv, &txn).await?)
}

/// Deletes the key of a schedule. Returns false if a schedule was created or deleted meanwhile.
pub(crate) async fn delete(kv: &Kv, pair: Pair) -> Result<bool, KvError> {
    let (_, mut txn) = count_txn(kv, -1).await?;
    txn.compare.push(Compare { key: pair.key.clone(), test: Test::Created(pair.created) });
    txn.then.push(Op::Delete(Keys::One(pair.key)));
    commit(kv, &txn).await
}

/// Returns the number of schedules after a change by `difference`, and the transaction that stores it.
async fn count_txn(kv: &Kv, difference: isize) -> Result<(usize, Txn), KvError> {
    let pair = kv.get(COUNT).await?;
    let count = pair.as_ref().and_then(|pair| serde_json::from_slice::<usize>(&pair.value).ok()).unwrap_or(0);
    let (count, revision) = (count.saturating_add_signed(difference), pair.map_or(Revision(0), |pair| pair.revision));
    Ok((count, Txn::put_if(COUNT, revision, count.to_string())))
}

async fn commit(kv: &Kv, txn: &Txn) -> Result<bool, KvError> {
    Ok(matches!(kv.txn(txn).await?, TxnReply::Done(_)))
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
}
