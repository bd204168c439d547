//! Dates and times as text, without a clock.

use crate::calendar::{DAY_MS, DateTime, checked_days_since_1970};

/// Writes milliseconds since 1970 as text, such as `2024-12-27T16:02:35.000Z`.
#[must_use]
pub fn format(millis: i64) -> String {
    let DateTime { year, month, day, hour, minute, second, millisecond } = DateTime::from_millis(millis);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millisecond:03}Z")
}

/// Reads an ISO 8601 date and time with its offset, into milliseconds since 1970. None if it is anything else.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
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
    let year = numbers[0];
    let month = numbers.get(1).copied().unwrap_or(1);
    let day = numbers.get(2).copied().unwrap_or(1);
    Some(checked_days_since_1970(year, month, day)? * DAY_MS)
}

fn parse_time(text: &str, needs_offset: bool) -> Option<i64> {
    let (time, offset) = match text.find(['Z', 'z', '+', '-']) {
        Some(at) => text.split_at(at),
        None if needs_offset => return None,
        None => (text, "Z"),
    };

    let (whole, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let parts: Vec<&str> = whole.split(':').collect();
    let hour = digits(parts.first()?, 2)?;
    let minute = digits(parts.get(1)?, 2)?;
    let second = parts.get(2).map_or(Some(0), |second| digits(second, 2))?;
    if hour > 23 || minute > 59 || second > 59 || parts.len() > 3 || fraction.len() > 9 {
        return None;
    }
    let milliseconds = digits(&format!("{fraction:0<9}"), 9)? / 1_000_000;
    let offset_minutes = parse_offset(offset)?;
    Some((((hour * 60 + minute - offset_minutes) * 60) + second) * 1000 + milliseconds)
}

/// Parses `Z`, or an offset such as `+02`, `+0200` or `-02:30`. Returns the minutes that it is ahead of UTC.
fn parse_offset(text: &str) -> Option<i64> {
    let sign = match text.as_bytes() {
        [b'Z' | b'z'] => return Some(0),
        [b'-', ..] => -1,
        [_, ..] => 1,
        [] => return None,
    };

    let rest = text[1..].replace(':', "");
    let hours = digits(rest.get(..2)?, 2)?;
    let minutes = if rest.len() == 2 { 0 } else { digits(&rest[2..], 2)? };
    if hours > 18 {
        return None;
    }
    Some(sign * (hours * 60 + minutes))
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

    /// Workflows are replayed with these texts, so they never change.
    #[test]
    fn extreme_times_keep_their_text() {
        for (millis, text) in [
            (i64::MIN, "-292275055-05-16T16:47:04.192Z"),
            (-62_167_219_200_001, "-001-12-31T23:59:59.999Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
            (253_402_300_800_000, "10000-01-01T00:00:00.000Z"),
            (i64::MAX, "292278994-08-17T07:12:55.807Z"),
        ] {
            assert_eq!(format(millis), text);
        }
        assert_eq!(parse("0000-01-01T00:00:00Z"), Some(-62_167_219_200_000));
        assert_eq!(parse("9999-12-31T23:00:00-01:00"), Some(253_402_300_800_000));
    }

    #[test]
    fn invalid_timestamps_are_refused() {
        for text in ["2016-13-05T21:29:29Z", "2016-12-05T21:29:29", "2023-02-29T00:00:00Z", "2016-12-05", "", "T", "é"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
