//! Dates and times by picture: `[Y0001]-[M01]-[D01]`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use regex_lite::RegexBuilder;
use tiebeam_units::calendar::{DAY_MS, DateTime, days_since_1970};
use tiebeam_units::timestamp;

use super::arguments::Arguments;
use super::integers::{self, Case, Form, IntegerPicture};
use crate::jsonata::data::Data;
use crate::jsonata::error::Error;
use crate::jsonata::evaluator::Evaluator;
use crate::regex::{COMPILED_BYTES_MAX, SizedRegex};
use crate::value::whole;

const DAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
/// Largest distance from 1970 that JavaScript's dates have.
const MILLIS_MAX: i64 = 8_640_000_000_000_000;

enum Part {
    Literal(String),
    Marker(Marker),
}

struct Marker {
    component: char,
    names: Option<Case>,
    width_max: Option<usize>,
    integer: Option<IntegerPicture>,
    /// Digits that are kept of a year.
    year_digits: Option<usize>,
    /// Digits that are read at most, since another number follows.
    read_digits: Option<usize>,
    /// `t`: no offset is written as `Z`.
    traditional: bool,
}

fn parse_picture(picture: &str) -> Result<Vec<Part>, Error> {
    let mut parts: Vec<Part> = Vec::new();
    let mut rest = picture;
    while let Some((before, after)) = rest.split_once('[') {
        if !before.is_empty() {
            parts.push(Part::Literal(before.replace("]]", "]")));
        }
        if let Some(after) = after.strip_prefix('[') {
            parts.push(Part::Literal("[".to_owned()));
            rest = after;
            continue;
        }

        let Some((marker, after)) = after.split_once(']') else {
            return Err(Error::new("D3135", "No matching closing bracket ']' in date/time picture string"));
        };
        let marker = parse_marker(&marker.split_whitespace().collect::<String>())?;
        if marker.integer.is_some()
            && let Some(Part::Marker(Marker { integer: Some(before), read_digits, .. })) = parts.last_mut()
        {
            *read_digits = Some(before.digits_min);
        }

        parts.push(Part::Marker(marker));
        rest = after;
    }

    if !rest.is_empty() {
        parts.push(Part::Literal(rest.replace("]]", "]")));
    }
    Ok(parts)
}

fn parse_marker(text: &str) -> Result<Marker, Error> {
    let component = text.chars().next().unwrap_or(' ');
    let modifiers = &text[component.len_utf8().min(text.len())..];
    let (presentation, width) = modifiers.rsplit_once(',').map_or((modifiers, None), |(p, width)| (p, Some(width)));
    let (width_min, width_max) = width.map_or((None, None), |width| {
        let (least, most) = width.split_once('-').unwrap_or((width, "*"));
        (least.parse::<usize>().ok(), most.parse::<usize>().ok())
    });

    let default = match component {
        'Y' | 'M' | 'D' | 'd' | 'W' | 'w' | 'X' | 'x' | 'H' | 'h' | 'f' => "1",
        'F' | 'P' | 'C' | 'E' => "n",
        'm' | 's' => "01",
        'Z' | 'z' => "01:01",
        _ => {
            let message = format!("Unknown component specifier {component:?} in date/time picture string");
            return Err(Error::new("D3132", message));
        }
    };

    let second = presentation.chars().last().filter(|last| presentation.len() > 1 && "atco".contains(*last));
    let first = match second {
        Some(second) => &presentation[..presentation.len() - second.len_utf8()],
        None if presentation.is_empty() => default,
        None => presentation,
    };

    let names = match first {
        _ if first.starts_with('n') => Some(Case::Lower),
        _ if first.starts_with("Nn") => Some(Case::Title),
        _ if first.starts_with('N') => Some(Case::Upper),
        _ => None,
    };

    let mut marker = Marker {
        component,
        names,
        width_max,
        integer: None,
        year_digits: None,
        read_digits: None,
        traditional: second == Some('t'),
    };

    if matches!(component, 'Z' | 'z') {
        marker.integer = Some(IntegerPicture::parse(first)?);
    } else if names.is_none() && !matches!(component, 'P' | 'C' | 'E') {
        let picture = second.map_or_else(|| first.to_owned(), |second| format!("{first};{second}"));
        let mut integer = IntegerPicture::parse(&picture)?;
        integer.digits_min = integer.digits_min.max(width_min.unwrap_or(0)).min(picture_digits_max());
        if component == 'Y' {
            let digits = width_max.map_or(integer.digits_min + integer.digits_optional, |most| {
                integer.digits_min = most.min(picture_digits_max());
                most
            });
            marker.year_digits = Some(digits).filter(|digits| *digits >= 2 || width_max.is_some());
        }
        marker.integer = Some(integer);
    }
    Ok(marker)
}

/// Maximum number of digits that a width can demand.
const fn picture_digits_max() -> usize {
    100
}

/// Where the first ISO week of a year or month begins: the one with its first Thursday.
fn first_week(year: i64, month: i64) -> i64 {
    let first = days_since_1970(year, month, 1);
    let weekday = weekday(first);
    if weekday > 4 { first + 8 - weekday } else { first - weekday + 1 }
}

/// From 1 for Monday.
const fn weekday(days: i64) -> i64 {
    (days + 3).rem_euclid(7) + 1
}

struct Week {
    /// Counted from 1 within its year or month.
    number: i64,
    /// The year or month that it belongs to: -1 for the one before the day's, 1 for the one after, otherwise 0.
    period: i64,
}

/// Returns the week of `day`, given the days on which the first weeks of three periods begin.
fn week(day: i64, [before, this, after]: [i64; 3]) -> Week {
    if day < this {
        Week { number: (day - before) / 7 + 1, period: -1 }
    } else if day >= after {
        Week { number: (day - after) / 7 + 1, period: 1 }
    } else {
        Week { number: (day - this) / 7 + 1, period: 0 }
    }
}

fn component(date: DateTime, component: char) -> i64 {
    let DateTime { year, month, day, .. } = date;
    let today = days_since_1970(year, month, day);
    let years = || week(today, [first_week(year - 1, 1), first_week(year, 1), first_week(year + 1, 1)]);

    let neighbour = |by: i64| (year + (month - 1 + by).div_euclid(12), (month - 1 + by).rem_euclid(12) + 1);
    let months = || {
        let begin = |by: i64| {
            let (year, month) = neighbour(by);
            first_week(year, month)
        };
        week(today, [begin(-1), begin(0), begin(1)])
    };

    match component {
        'Y' => year,
        'M' => month,
        'D' => day,
        'd' => today - days_since_1970(year, 1, 1) + 1,
        'F' => weekday(today),
        'W' => years().number,
        'w' => months().number,
        'X' => year + years().period,
        'x' => {
            let (_, month) = neighbour(months().period);
            month
        }
        'H' => date.hour,
        'h' => (date.hour + 11) % 12 + 1,
        'm' => date.minute,
        's' => date.second,
        _ => date.millisecond,
    }
}

fn name_modifier_error(component: char) -> Error {
    let message = "The 'name' modifier can only be applied to months and days in the date/time picture string, not";
    Error::new("D3133", format!("{message} {component:?}"))
}

fn format_marker(marker: &Marker, date: DateTime, offset: i64) -> Result<String, Error> {
    let value = match marker.component {
        'P' => {
            let half = if date.hour >= 12 { "pm" } else { "am" };
            return Ok(if marker.names == Some(Case::Upper) { half.to_uppercase() } else { half.to_owned() });
        }
        'C' | 'E' => return Ok("ISO".to_owned()),
        'Z' | 'z' => return format_offset(marker, offset),
        other => component(date, other),
    };

    let Some(case) = marker.names else {
        let value = match marker.year_digits.and_then(|digits| 10_i64.checked_pow(u32::try_from(digits).ok()?)) {
            Some(modulus) => value % modulus,
            None => value,
        };
        return marker.integer.as_ref().map_or_else(|| Ok(value.to_string()), |picture| picture.format(value));
    };

    let index = usize::try_from(value - 1).unwrap_or(0);
    let name = match marker.component {
        'M' | 'x' => MONTHS[index],
        'F' => DAYS[index],
        other => return Err(name_modifier_error(other)),
    };
    Ok(case.apply(name).chars().take(marker.width_max.unwrap_or(usize::MAX)).collect())
}

/// Writes an offset, given in hours times 100 and minutes.
fn format_offset(marker: &Marker, offset: i64) -> Result<String, Error> {
    let Some(picture) = &marker.integer else { return Ok(String::new()) };
    if offset == 0 && marker.traditional {
        return Ok("Z".to_owned());
    }

    let hours = offset.div_euclid(100);
    let minutes = offset.rem_euclid(100);
    let text = match picture.digits_min {
        _ if picture.repeats() => picture.format(offset)?,
        1 | 2 if minutes == 0 => picture.format(hours)?,
        1 | 2 => format!("{}:{minutes:02}", picture.format(hours)?),
        3 | 4 => picture.format(offset)?,
        _ => {
            let message = "The timezone integer format specifier cannot have more than four digits";
            return Err(Error::new("D3134", message));
        }
    };

    let sign = if offset >= 0 { "+" } else { "" };
    let zone = if marker.component == 'z' { "GMT" } else { "" };
    Ok(format!("{zone}{sign}{text}"))
}

fn format(
    evaluator: &mut Evaluator<'_>,
    millis: i64,
    picture: Option<&str>,
    timezone: Option<&str>,
) -> Result<String, Error> {
    integers::count_picture(evaluator, picture.unwrap_or_default())?;
    if !(-MILLIS_MAX..=MILLIS_MAX).contains(&millis) {
        return Err(Error::new("D1001", format!("Number out of range: {millis}")));
    }
    let offset = timezone.and_then(|zone| zone.parse::<i64>().ok()).unwrap_or(0).clamp(-9_999, 9_999);
    let shifted = millis + (offset.div_euclid(100) * 60 + offset.rem_euclid(100)) * 60_000;
    let date = DateTime::from_millis(shifted);
    let picture = picture.unwrap_or("[Y0001]-[M01]-[D01]T[H01]:[m01]:[s01].[f001][Z01:01t]");
    let mut text = String::new();
    for part in parse_picture(picture)? {
        match part {
            Part::Literal(literal) => text.push_str(&literal),
            Part::Marker(marker) => text.push_str(&format_marker(&marker, date, offset)?),
        }
    }
    Ok(text)
}

/// Returns the regular expression that matches the values of a marker.
fn pattern(marker: &Marker) -> Result<String, Error> {
    let Some(picture) = &marker.integer else {
        return match marker.component {
            'M' | 'x' | 'F' | 'P' => Ok("[a-zA-Z]+".to_owned()),
            other => Err(name_modifier_error(other)),
        };
    };

    if matches!(marker.component, 'Z' | 'z') {
        let separator = picture.separator().map(|separator| format!("{}[0-9]+", escape(&separator.to_string())));
        let zone = if marker.component == 'z' { "GMT" } else { "" };
        return Ok(format!("{zone}[-+][0-9]+{}", separator.unwrap_or_default()));
    }

    Ok(match picture.form {
        Form::Letters => "[a-zA-Z]+".to_owned(),
        Form::Roman => "[mdclxviMDCLXVI]+".to_owned(),
        Form::Words => format!("(?:{}|[-, ])+", integers::all_words().join("|")),
        Form::Decimal => {
            let digits = marker.read_digits.map_or_else(|| "+".to_owned(), |digits| format!("{{{digits}}}"));
            format!("[0-9]{digits}{}", if picture.ordinal { "(?:th|st|nd|rd)" } else { "" })
        }
    })
}

fn escape(text: &str) -> String {
    text.chars().flat_map(|next| [r".*+?^${}()|[]\".contains(next).then_some('\\'), Some(next)]).flatten().collect()
}

fn read_marker(marker: &Marker, text: &str) -> Option<i64> {
    if matches!(marker.component, 'Z' | 'z') {
        let digits: String = text.chars().filter(char::is_ascii_digit).collect();
        let (hours, minutes) = if digits.len() <= 2 { (&*digits, "0") } else { digits.split_at(digits.len() - 2) };
        let offset = hours.parse::<i64>().ok()?.checked_mul(60)?.checked_add(minutes.parse().ok()?)?;
        return Some(if text.contains('-') { -offset } else { offset });
    }

    if let Some(picture) = &marker.integer {
        return picture.read(text);
    }

    let most = marker.width_max.unwrap_or(usize::MAX);
    let named = |names: &[&str]| {
        let found = names.iter().position(|name| name.chars().take(most).eq(text.chars()));
        found.and_then(|at| i64::try_from(at + 1).ok())
    };

    match marker.component {
        'M' | 'x' => named(&MONTHS),
        'F' => named(&DAYS),
        _ => Some(i64::from(text.eq_ignore_ascii_case("pm"))),
    }
}

/// Parses a time with a picture string. Missing leading components are taken from `now`. Returns `None` if the text
/// doesn't match.
fn parse(evaluator: &mut Evaluator<'_>, text: &str, picture: &str) -> Result<Option<i64>, Error> {
    let parts = parse_picture(picture)?;
    let mut regex = "^".to_owned();
    for part in &parts {
        match part {
            Part::Literal(literal) => regex.push_str(&escape(literal)),
            Part::Marker(marker) => regex.push_str(&format!("({})", pattern(marker)?)),
        }
    }
    regex.push('$');

    evaluator.count_work(regex.len() * 64)?;
    let regex = SizedRegex::new(RegexBuilder::new(&regex).case_insensitive(true), COMPILED_BYTES_MAX);
    let regex = regex.map_err(|error| Error::new("D3132", format!("date/time picture string: {error}")))?;

    // The memory also stands for the search in a text of the usual length.
    evaluator.count_work(regex.memory_bytes() / 4)?;
    evaluator.count_work(regex.search_work(text.len().saturating_sub(64)))?;
    let Some(found) = regex.captures(text) else { return Ok(None) };

    let markers = parts.iter().filter_map(|part| if let Part::Marker(marker) = part { Some(marker) } else { None });
    let mut read: BTreeMap<char, i64> = BTreeMap::new();
    for (marker, group) in markers.zip(found.iter().skip(1)) {
        if let Some(value) = group.and_then(|group| read_marker(marker, group.as_str())) {
            read.insert(marker.component, value);
        }
    }
    if read.is_empty() {
        return Ok(None);
    }

    let incomplete =
        || Error::new("D3136", "The date/time picture string is missing specifiers required to parse the timestamp");
    let has = |components: &str| components.chars().any(|component| read.contains_key(&component));
    let by_day_of_year = has("d") && !has("MD");
    if !has("YMDd") && has("XxWwF") || has("Ww") {
        return Err(incomplete());
    }

    let half_days = has("h") && !has("H");
    let order = format!("{}{}", if by_day_of_year { "Yd" } else { "YMD" }, if half_days { "Phmsf" } else { "Hmsf" });
    let now = DateTime::from_millis(evaluator.environment.now_ms);
    let mut started = false;
    let mut ended = false;
    for part in order.chars() {
        match read.entry(part) {
            Entry::Occupied(_) if ended => return Err(incomplete()),
            Entry::Occupied(_) => started = true,
            Entry::Vacant(missing) if started => {
                ended = true;
                missing.insert(i64::from("MDd".contains(part)));
            }
            Entry::Vacant(missing) => {
                missing.insert(if part == 'P' { i64::from(now.hour >= 12) } else { component(now, part) });
            }
        }
    }

    let get = |component: char| read.get(&component).copied().unwrap_or(0);
    let (month, day) = if by_day_of_year { (1, get('d')) } else { (get('M'), get('D')) };
    let hour = if half_days { get('h') % 12 + 12 * get('P') } else { get('H') };

    let within = |value: i64| value.abs() <= 1_000_000;
    if ![get('Y'), month, day, hour, get('m'), get('s'), get('f'), get('Z'), get('z')].into_iter().all(within) {
        return Ok(None);
    }

    // JavaScript's dates carry over: month 13 is the next January.
    let days = days_since_1970(get('Y'), month, day);
    let minutes = hour * 60 + get('m') - get('Z') - get('z');
    Ok(Some(days * DAY_MS + (minutes * 60 + get('s')) * 1000 + get('f')))
}

pub(super) fn to_millis(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(text) = arguments.text() else { return Ok(Data::Undefined) };
    if let Some(picture) = arguments.text() {
        evaluator.count_steps(text.len() * picture.len())?;
        integers::count_picture(evaluator, &picture)?;
        let millis = parse(evaluator, &text, &picture)?;
        return Ok(millis.map_or(Data::Undefined, Data::from));
    }
    timestamp::parse_partial(&text).map(Data::from).ok_or_else(|| {
        let message = "The argument of the toMillis function must be an ISO 8601 formatted timestamp. Given";
        Error::new("D3110", format!("{message} {text:?}"))
    })
}

pub(super) fn from_millis(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(millis) = arguments.number() else { return Ok(Data::Undefined) };
    let millis = whole(millis.trunc()).ok_or_else(|| Error::new("D1001", format!("Number out of range: {millis}")))?;
    format(evaluator, millis, arguments.text().as_deref(), arguments.text().as_deref()).map(Data::from)
}

pub(super) fn now(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let now_ms = evaluator.environment.now_ms;
    format(evaluator, now_ms, arguments.text().as_deref(), arguments.text().as_deref()).map(Data::from)
}

pub(super) fn millis(evaluator: &mut Evaluator<'_>, _: Vec<Data>) -> Result<Data, Error> {
    Ok(evaluator.environment.now_ms.into())
}
