//! Computes the times of a schedule. All times are milliseconds since 1970, and those of runs are whole seconds.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use tiebeam_api::schedule::ScheduleSpec;

use crate::cron::{self, Rule};
use crate::error::ScheduleError;

/// The times at which the runs of a schedule are due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Timetable {
    rule: Rule,
    zone: TimeZone,
    starts_ms: i64,
    ends_ms: i64,
}

impl Timetable {
    pub(crate) fn new(spec: &ScheduleSpec) -> Result<Self, ScheduleError> {
        let zone = spec.time_zone.as_deref().map_or(Ok(TimeZone::UTC), find_zone)?;
        let rule = match spec.every {
            Some(every) => Rule::Every(i64::try_from(every.ms).unwrap_or(i64::MAX).max(1_000)),
            None => cron::parse(spec.cron.as_deref().unwrap_or_default())
                .map_err(|error| ScheduleError::invalid("cron", error.to_string()))?,
        };
        let time = |key, text: &Option<String>| text.as_deref().map(|text| parse_time(key, text, &zone)).transpose();
        let starts_ms = time("starts_at", &spec.starts_at)?.unwrap_or(0);
        let ends_ms = time("ends_at", &spec.ends_at)?.unwrap_or_else(|| Timestamp::MAX.as_millisecond());
        Ok(Self { rule, zone, starts_ms, ends_ms })
    }

    /// Returns the first time that is later than `after_ms`.
    pub(crate) fn next_after(&self, after_ms: i64) -> Option<i64> {
        let after_ms = after_ms.max(self.starts_ms - 1);
        let next_ms = match &self.rule {
            Rule::Every(every_ms) => {
                let passed = (after_ms - self.starts_ms).div_euclid(*every_ms);
                self.starts_ms.checked_add((passed + 1).checked_mul(*every_ms)?)?
            }
            Rule::Cron(cron) => {
                let after = Timestamp::from_second(after_ms.div_euclid(1_000)).ok()?;
                let next = cron.find_next_occurrence(&after.to_zoned_datetime(self.zone.clone()), false).ok()?;
                next.timestamp().as_millisecond()
            }
        };
        (next_ms <= self.ends_ms).then_some(next_ms)
    }

    /// Returns the times that are later than `after_ms`, in order.
    pub(crate) fn times_after(&self, after_ms: i64) -> impl Iterator<Item = i64> {
        std::iter::successors(self.next_after(after_ms), |at_ms| self.next_after(*at_ms))
    }

    /// Refuses a timetable that has no time at all, such as one for the 30th of February.
    pub(crate) fn check_not_empty(&self) -> Result<(), ScheduleError> {
        let unending = || Self { ends_ms: i64::MAX, ..self.clone() };
        match self.next_after(i64::MIN) {
            Some(_) => Ok(()),
            None if unending().next_after(i64::MIN).is_none() => Err(ScheduleError::invalid("cron", "no day matches")),
            None => Err(ScheduleError::invalid("ends_at", "it is before the first run")),
        }
    }

    /// Reads the argument `key`. A time without an offset is in the schedule's time zone.
    pub(crate) fn parse_time(&self, key: &str, text: &str) -> Result<i64, ScheduleError> {
        parse_time(key, text, &self.zone)
    }

    /// Writes a time as in RFC 3339, with the offset of the schedule's time zone.
    pub(crate) fn format(&self, at_ms: i64) -> String {
        let at = whole_second(at_ms);
        if self.zone == TimeZone::UTC {
            return at.to_string();
        }
        at.display_with_offset(self.zone.to_offset(at)).to_string()
    }
}

/// Writes a time in UTC with letters and digits only, which all clients take in the id of an instance.
pub(crate) fn format_for_id(at_ms: i64) -> String {
    whole_second(at_ms).strftime("%Y%m%dT%H%M%SZ").to_string()
}

fn whole_second(at_ms: i64) -> Timestamp {
    Timestamp::from_second(at_ms.div_euclid(1_000)).unwrap_or(Timestamp::MAX)
}

/// The rules are compiled in, so that they don't differ between the machines of a cluster.
fn find_zone(name: &str) -> Result<TimeZone, ScheduleError> {
    let zone = TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown());
    let unknown = || format!("{name:?} is not a time zone; expected a name such as \"Europe/Vienna\" or \"UTC\"");
    zone.ok_or_else(|| ScheduleError::invalid("time_zone", unknown()))
}

fn parse_time(key: &str, text: &str, zone: &TimeZone) -> Result<i64, ScheduleError> {
    let at = text.parse::<Timestamp>().or_else(|_| zone.to_timestamp(text.parse::<DateTime>()?)).ok();
    let at = at.filter(|at| at.as_second() >= 0 && at.subsec_nanosecond() == 0);
    let expected = "a whole second since 1970, such as \"2027-01-31T02:00:00+01:00\"";
    at.map(Timestamp::as_millisecond).ok_or_else(|| ScheduleError::invalid(key, format!("{text:?} is not {expected}")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn ms(time: &str) -> i64 {
        time.parse::<Timestamp>().unwrap().as_millisecond()
    }

    fn times(spec: &ScheduleSpec, after: &str, count: usize) -> Vec<String> {
        let timetable = Timetable::new(spec).unwrap();
        timetable.times_after(ms(after)).take(count).map(|at_ms| timetable.format(at_ms)).collect()
    }

    fn in_vienna(cron: &str, after: &str) -> Vec<String> {
        let times = times(&ScheduleSpec::cron("a", cron, "Europe/Vienna"), after, 3);
        times.iter().map(|time| format!("{} {}", &time[5..16], &time[19..])).collect()
    }

    #[test]
    fn fixed_time_that_the_clocks_skip_is_due_right_after_the_gap() {
        let expected = ["03-29T03:00 +02:00", "03-30T02:30 +02:00", "03-31T02:30 +02:00"];
        assert_eq!(in_vienna("30 2 * * *", "2026-03-28T12:00Z"), expected);
        let expected = ["03-29T03:00 +02:00", "03-29T14:30 +02:00", "03-30T02:30 +02:00"];
        assert_eq!(in_vienna("30 2,14 * * *", "2026-03-28T20:00Z"), expected);
    }

    #[test]
    fn fixed_time_that_the_clocks_repeat_is_due_once() {
        let expected = ["10-25T02:30 +02:00", "10-26T02:30 +01:00", "10-27T02:30 +01:00"];
        assert_eq!(in_vienna("30 2 * * *", "2026-10-24T12:00Z"), expected);
        assert_eq!(in_vienna("30 2 * * *", "2026-10-25T02:10+01:00")[0], expected[1]);
    }

    #[test]
    fn hourly_runs_stay_an_hour_apart_when_the_clocks_change() {
        let expected = ["10-25T02:30 +02:00", "10-25T02:30 +01:00", "10-25T03:30 +01:00"];
        assert_eq!(in_vienna("30 * * * *", "2026-10-25T02:00+02:00"), expected);
        let expected = ["03-29T01:30 +01:00", "03-29T03:30 +02:00", "03-29T04:30 +02:00"];
        assert_eq!(in_vienna("30 * * * *", "2026-03-29T01:00+01:00"), expected);
    }

    /// Santiago and Havana change their clocks at midnight, and Lord Howe by half an hour.
    #[test]
    fn daily_schedule_has_one_run_a_day_from_wherever_the_search_begins() {
        let first_ms = ms("2026-01-01T00:00Z") - 1;
        let last_ms = ms("2027-01-01T00:00Z");
        for zone in ["America/New_York", "America/Santiago", "America/Havana", "Australia/Lord_Howe"] {
            for cron in ["0 0 * * *", "30 0 * * *", "45 1 * * *", "15 2 * * *", "30 23 * * *"] {
                let timetable = Timetable::new(&ScheduleSpec::cron("a", cron, zone)).unwrap();
                let times: Vec<_> = timetable.times_after(first_ms).take_while(|at_ms| *at_ms < last_ms).collect();
                assert_eq!(times.len(), 365, "{cron} in {zone}");
                for pair in times.windows(2) {
                    let between = [pair[0] + 1, pair[0] + 1_800_500, pair[0] + 3_599_999, pair[1] - 1];
                    assert_eq!(
                        between.map(|at_ms| timetable.next_after(at_ms)),
                        [Some(pair[1]); 4],
                        "{cron} in {zone}"
                    );
                }
            }
        }
    }

    #[test]
    fn usual_extensions_of_cron_are_understood() {
        for (cron, expected) in [
            ("@monthly", "2026-02-01T00:00:00Z"),
            ("0 9 L * *", "2026-01-31T09:00:00Z"),
            ("0 9 * * mon-fri", "2026-01-12T09:00:00Z"),
            ("0 9 ? * FRI#3", "2026-01-16T09:00:00Z"),
            ("0 0 * * 7", "2026-01-11T00:00:00Z"),
            ("5/20 * * * *", "2026-01-10T00:05:00Z"),
            ("*/60 * * * *", "2026-01-10T01:00:00Z"),
            ("0 0 13 * FRI", "2026-01-13T00:00:00Z"),
            ("0 0 29 2 *", "2028-02-29T00:00:00Z"),
            ("0 0 * * FRI-MON", "2026-01-11T00:00:00Z"),
            ("0 22-2 * NOV-FEB *", "2026-01-10T01:00:00Z"),
            ("0 9 * * 2", "2026-01-13T09:00:00Z"),
            ("cron(0 9 ? * 2 *)", "2026-01-12T09:00:00Z"),
            ("cron(0 0 ? * FRI-MON *)", "2026-01-11T00:00:00Z"),
            ("cron(0 9 ? * 3#2 *)", "2026-01-13T09:00:00Z"),
            ("cron(0 0 ? * L *)", "2026-01-17T00:00:00Z"),
            ("cron(15 10 ? * 6L 2028-2029)", "2028-01-28T10:15:00Z"),
            ("cron(0/30 20-2 ? * MON-FRI *)", "2026-01-12T00:00:00Z"),
            ("rate(5 minutes)", "2026-01-10T00:05:00Z"),
            ("rate(1 day)", "2026-01-11T00:00:00Z"),
        ] {
            assert_eq!(times(&ScheduleSpec::cron("a", cron, "UTC"), "2026-01-10T00:00Z", 1), [expected], "{cron}");
        }
    }

    #[test]
    fn interval_counts_from_its_start_and_includes_both_ends() {
        let mut spec = ScheduleSpec::every("a", Duration::from_mins(90));
        assert_eq!(times(&spec, "2026-01-10T00:00Z", 2), ["2026-01-10T01:30:00Z", "2026-01-10T03:00:00Z"]);
        spec.starts_at = Some("2026-02-01T08:10+01:00".into());
        spec.ends_at = Some("2026-02-01 08:40".into());
        assert_eq!(times(&spec, "2026-01-10T00:00Z", 9), ["2026-02-01T07:10:00Z", "2026-02-01T08:40:00Z"]);

        let mut spec = ScheduleSpec::cron("a", "@daily", "Asia/Kathmandu");
        spec.starts_at = Some("2026-02-01".into());
        spec.ends_at = Some("2026-02-02".into());
        assert_eq!(times(&spec, "2026-01-10T00:00Z", 9), ["2026-02-01T00:00:00+05:45", "2026-02-02T00:00:00+05:45"]);
    }

    #[test]
    fn mistakes_are_refused_with_their_key() {
        for (cron, zone, ends_at, expected) in [
            ("0 12 * * ? *", "UTC", None, "cron: \"0 12 * * ? *\" is not valid: expected minute, hour"),
            ("@every 5m", "UTC", None, "cron: \"@every 5m\" is not valid: expected minute, hour"),
            ("", "UTC", None, "cron: \"\" is not valid: expected minute, hour"),
            ("CRON_TZ=CET 0 2 * * *", "UTC", None, "cron: \"CRON_TZ=CET 0 2 * * *\" is not valid: the time zone"),
            ("60 * * * *", "UTC", None, "cron: \"60 * * * *\" is not valid"),
            ("*/0 * * * *", "UTC", None, "cron: \"*/0 * * * *\" is not valid"),
            ("*/90 * * * *", "UTC", None, "cron: \"*/90 * * * *\" is not valid: a step of 90 minutes is longer than"),
            ("0 1,2/36 * * *", "UTC", None, "cron: \"0 1,2/36 * * *\" is not valid: a step of 36 hours"),
            ("ü * * * ß", "UTC", None, "cron: \"ü * * * ß\" is not valid"),
            ("0 0 30 2 *", "UTC", None, "cron: no day matches"),
            ("@daily", "Europe/Viena", None, "time_zone: \"Europe/Viena\" is not a time zone"),
            ("@daily", "Etc/Unknown", None, "time_zone: \"Etc/Unknown\" is not a time zone"),
            ("@daily", "UTC", Some("tomorrow"), "ends_at: \"tomorrow\" is not a whole second since 1970"),
            ("0 9 * * *", "UTC", Some("1970-01-01"), "ends_at: it is before the first run"),
        ] {
            let mut spec = ScheduleSpec::cron("a", cron, zone);
            spec.ends_at = ends_at.map(str::to_owned);
            let error = Timetable::new(&spec).and_then(|timetable| timetable.check_not_empty()).unwrap_err();
            assert!(error.to_string().starts_with(expected), "{error}");
        }
    }
}
