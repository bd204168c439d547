//! Dates and times as text, without a clock.

/// Milliseconds of a day.
pub(crate) const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// A date and a time in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DateTime {
    pub(crate) year: i64,
    /// From 1.
    pub(crate) month: i64,
    /// From 1.
    pub(crate) day: i64,
    pub(crate) hour: i64,
    pub(crate) minute: i64,
    pub(crate) second: i64,
    pub(crate) millisecond: i64,
}

impl DateTime {
    /// From milliseconds since 1970.
    pub(crate) const fn from_millis(millis: i64) -> Self {
        let (days, rest) = (millis.div_euclid(DAY_MS), millis.rem_euclid(DAY_MS));
        let (year, month, day) = date_of(days);
        Self {
            year,
            month,
            day,
            hour: rest / 3_600_000,
            minute: rest / 60_000 % 60,
            second: rest / 1000 % 60,
            millisecond: rest % 1000,
        }
    }
}

/// Days from 1970-01-01 to a date of the Gregorian calendar; the arithmetic is Howard Hinnant's `days_from_civil`.
pub(crate) const fn days_since_1970(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year - era * 400;
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

const fn date_of(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let era = days.div_euclid(146_097);
    let day_of_era = days - era * 146_097;
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted = (5 * day_of_year + 2) / 153;
    let month = if shifted < 10 { shifted + 3 } else { shifted - 9 };
    let year = year_of_era + era * 400 + if month <= 2 { 1 } else { 0 };
    (year, month, day_of_year - (153 * shifted + 2) / 5 + 1)
}

const fn days_of_month(year: i64, month: i64) -> i64 {
    match month {
        4 | 6 | 9 | 11 => 30,
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        _ => 31,
    }
}

/// Writes milliseconds since 1970 as text, such as `2024-12-27T16:02:35.000Z`.
#[must_use]
pub fn format(millis: i64) -> String {
    let DateTime { year, month, day, hour, minute, second, millisecond } = DateTime::from_millis(millis);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millisecond:03}Z")
}

/// Reads an ISO 8601 date and time with its offset, into milliseconds since 1970. None if it is anything else.
pub(crate) fn parse(text: &str) -> Option<i64> {
    let (date, time) = text.split_once(['T', 't'])?;
    parse_date(date, 3)?.checked_add(parse_time(time, true)?)
}

/// Reads an ISO 8601 date and time into milliseconds since 1970. Month, day, time and offset may be missing.
#[must_use]
pub fn parse_partial(text: &str) -> Option<i64> {
    match text.split_once('T') {
        Some((date, time)) => parse_date(date, 1)?.checked_add(parse_time(time, false)?),
        None => parse_date(text.strip_suffix('Z').unwrap_or(text), 1),
    }
}

fn parse_date(text: &str, parts_min: usize) -> Option<i64> {
    let parts: Vec<&str> = text.split('-').collect();
    let numbers = parts.iter().enumerate().map(|(at, part)| digits(part, if at == 0 { 4 } else { 2 }));
    let numbers = numbers.collect::<Option<Vec<i64>>>()?;
    if numbers.len() < parts_min || numbers.len() > 3 {
        return None;
    }
    let (year, month) = (numbers[0], numbers.get(1).copied().unwrap_or(1));
    let day = numbers.get(2).copied().unwrap_or(1);
    let valid = (1..=12).contains(&month) && (1..=days_of_month(year, month)).contains(&day);
    valid.then(|| days_since_1970(year, month, day) * DAY_MS)
}

fn parse_time(text: &str, needs_offset: bool) -> Option<i64> {
    let (time, offset) = match text.find(['Z', 'z', '+', '-']) {
        Some(at) => text.split_at(at),
        None if needs_offset => return None,
        None => (text, "Z"),
    };
    let (whole, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let parts: Vec<&str> = whole.split(':').collect();
    let (hour, minute) = (digits(parts.first()?, 2)?, digits(parts.get(1)?, 2)?);
    let second = parts.get(2).map_or(Some(0), |second| digits(second, 2))?;
    if hour > 23 || minute > 59 || second > 59 || parts.len() > 3 || fraction.len() > 9 {
        return None;
    }
    let milliseconds = digits(&format!("{fraction:0<9}"), 9)? / 1_000_000;
    let offset = match offset.as_bytes() {
        [b'Z' | b'z'] => 0,
        [sign, ..] => {
            let rest = offset[1..].replace(':', "");
            let (hours, minutes) = (digits(rest.get(..2)?, 2)?, rest.get(2..).map_or(Some(0), |rest| digits(rest, 2)));
            let minutes = hours * 60 + if rest.len() == 2 { 0 } else { minutes? };
            if hours > 18 {
                return None;
            } else if *sign == b'-' {
                -minutes
            } else {
                minutes
            }
        }
        [] => return None,
    };
    Some((((hour * 60 + minute - offset) * 60) + second) * 1000 + milliseconds)
}

fn digits(text: &str, count: usize) -> Option<i64> {
    (text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit())).then(|| text.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_written() {
        for text in ["1970-01-01T00:00:00.000Z", "2024-02-29T23:59:59.999Z", "0001-01-01T00:00:00.000Z"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
        assert_eq!(parse("2016-03-14T01:59:00+02:00"), parse("2016-03-13T23:59:00.000000000Z"));
    }

    #[test]
    fn invalid_timestamps_are_refused() {
        for text in ["2016-13-05T21:29:29Z", "2016-12-05T21:29:29", "2023-02-29T00:00:00Z", "2016-12-05", "", "T", "é"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
