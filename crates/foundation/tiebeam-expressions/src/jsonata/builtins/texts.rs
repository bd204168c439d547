//! String functions.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::arguments::Arguments;
use crate::hash;
use crate::jsonata::calls::groups;
use crate::jsonata::data::Data;
use crate::jsonata::error::Error;
use crate::jsonata::evaluator::Evaluator;
use crate::jsonata::function::Function;
use crate::jsonata::pattern::Match;
use crate::jsonata::text::display;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::value::{Value, whole};

pub(super) fn string(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let value = arguments.next();
    let pretty = evaluator.is_true(&arguments.next())?;
    let text = evaluator.text(value, pretty)?;
    evaluator.count_bytes(text.as_ref().map_or(0, |text| text.len()))?;
    Ok(text.map_or(Data::Undefined, Data::from))
}

/// Calls `change` with the first argument, if there is one.
fn map_string(
    evaluator: &mut Evaluator<'_>,
    arguments: Vec<Data>,
    change: impl Fn(&str) -> Value,
) -> Result<Data, Error> {
    let Some(text) = Arguments::new(arguments).text() else { return Ok(Data::Undefined) };
    // Changing the case can make a text up to three times as long.
    evaluator.count_bytes(3 * text.len())?;
    evaluator.count_steps(text.len() / 64)?;
    Ok(change(&text).into())
}

pub(super) fn lowercase(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_string(evaluator, arguments, |text| text.to_lowercase().into())
}

pub(super) fn uppercase(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_string(evaluator, arguments, |text| text.to_uppercase().into())
}

pub(super) fn length(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_string(evaluator, arguments, |text| text.chars().count().into())
}

/// Collapses whitespace between words to one space, and removes it at both ends.
pub(super) fn trim(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_string(evaluator, arguments, |text| {
        let words = text.split([' ', '\t', '\n', '\r']).filter(|word| !word.is_empty());
        words.collect::<Vec<_>>().join(" ").into()
    })
}

pub(super) fn substring(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let (Some(text), Some(start)) = (arguments.text(), arguments.number()) else { return Ok(Data::Undefined) };
    evaluator.count_bytes(text.len())?;
    let count = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
    let integer = |number: f64| whole(number.trunc()).unwrap_or(if number < 0.0 { i64::MIN } else { i64::MAX });
    let start = integer(start);
    let first = if start < 0 { count.saturating_add(start).max(0) } else { start };
    let length = arguments.number().map_or(i64::MAX, integer).max(0);
    let first = usize::try_from(first).unwrap_or(usize::MAX);
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    Ok(text.chars().skip(first).take(length).collect::<String>().into())
}

/// Splits the first argument at the second, if it has that.
fn halves(arguments: Vec<Data>, pick: impl Fn(&str, Option<(&str, &str)>) -> Value) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let (Some(text), Some(part)) = (arguments.text(), arguments.text()) else { return Ok(Data::Undefined) };
    Ok(pick(&text, text.split_once(&*part)).into())
}

pub(super) fn substring_before(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    halves(arguments, |text, halves| halves.map_or(text, |(before, _)| before).into())
}

pub(super) fn substring_after(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    halves(arguments, |text, halves| halves.map_or(text, |(_, after)| after).into())
}

pub(super) fn pad(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let (Some(text), Some(width)) = (arguments.text(), arguments.number()) else { return Ok(Data::Undefined) };
    let filling = arguments.text().filter(|filling| !filling.is_empty()).unwrap_or_else(|| " ".into());
    let wanted =
        whole(width.trunc()).map_or(usize::MAX, |width| usize::try_from(width.unsigned_abs()).unwrap_or(usize::MAX));
    let missing = wanted.saturating_sub(text.chars().count());
    evaluator.count_bytes(missing.saturating_mul(4))?;
    let padding: String = filling.chars().cycle().take(missing).collect();
    Ok(if width > 0.0 { [&*text, &*padding].concat() } else { [&*padding, &*text].concat() }.into())
}

/// A pattern or a matcher, or a literal string to search for.
enum Needle {
    Text(Arc<str>),
    Pattern(Arc<Function>),
}

fn needle(argument: Data) -> Result<Needle, Error> {
    match argument {
        Data::Json(Value::String(text)) => Ok(Needle::Text(text)),
        Data::Function(function) => Ok(Needle::Pattern(function)),
        _ => Err(Error::new("T1010", "The matcher function argument must be a regular expression or a function")),
    }
}

/// Returns up to `limit` matches. An empty match is refused, because the search would not advance.
fn found<'t>(
    evaluator: &mut Evaluator<'_>,
    function: &'t Arc<Function>,
    text: &'t str,
    limit: usize,
) -> Result<Vec<Match<'t>>, Error> {
    let Function::Pattern(pattern) = &**function else {
        return super::matchers::find(evaluator, function, text, limit);
    };
    let mut found = Vec::new();
    evaluator.count_steps(text.len())?;
    evaluator.count_work(pattern.search_work(text))?;
    for one in pattern.matches(text).take(limit) {
        let start = found.last().map_or(0, |before: &Match<'_>| before.end);
        pattern.count_read_ahead(text, (start, one.end), evaluator.work).map_err(Error::too_much_work)?;
        evaluator.count_work(one.bytes())?;
        if one.start == one.end && one.end < text.len() {
            return Err(Error::new("D1004", "Regular expression matches zero length string"));
        }
        evaluator.count_bytes(size_of::<Match<'_>>() + one.groups.len() * size_of::<&str>())?;
        found.push(one);
    }
    Ok(found)
}

/// The optional limit of results. `code` and `which` are for the message if it is negative.
fn limit(argument: Data, code: &'static str, which: &str) -> Result<usize, Error> {
    match argument.as_number() {
        None => Ok(usize::MAX),
        Some(number) if number < 0.0 => {
            Err(Error::new(code, format!("{which} function must evaluate to a positive number")))
        }
        Some(number) => Ok(whole(number.ceil()).and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)),
    }
}

pub(super) fn contains(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(text) = arguments.text() else { return Ok(Data::Undefined) };
    evaluator.count_steps(text.len() / 16)?;
    Ok(match needle(arguments.next())? {
        Needle::Text(part) => text.contains(&*part),
        Needle::Pattern(function) => match &*function {
            Function::Pattern(pattern) => {
                evaluator.count_work(pattern.search_work(&text))?;
                pattern.is_match(&text)
            }
            _ => !found(evaluator, &function, &text, 1)?.is_empty(),
        },
    }
    .into())
}

pub(super) fn matches(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(text) = arguments.text() else { return Ok(Data::Undefined) };
    let needle = needle(arguments.next())?;
    let limit = limit(arguments.next(), "D3040", "Third argument of match")?;
    let Needle::Pattern(function) = needle else { return Ok(Data::Undefined) };
    let mut last = 0;
    let mut index = 0;
    let results = found(evaluator, &function, &text, limit)?.into_iter().map(|one| {
        // Positions count UTF-16, as in JavaScript.
        index += text[last..one.start].encode_utf16().count();
        last = one.start;
        Value::object([("match", Value::from(one.text)), ("index", index.into()), ("groups", groups(&one.groups))])
    });
    let results: Vec<Value> = results.collect();
    evaluator.count_bytes(results.len() * 256)?;
    Ok(Data::sequence(results))
}

pub(super) fn split(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(text) = arguments.text() else { return Ok(Data::Undefined) };
    let separator = needle(arguments.next())?;
    let limit = arguments.next();
    // A limit is cut to an integer here, while the other functions continue until they reach it.
    let limit = limit.as_number().map_or(limit, |limit| limit.floor().into());
    let limit = self::limit(limit, "D3020", "Third argument of split")?;

    evaluator.count_steps(text.len())?;
    let mut parts: Vec<Value> = match separator {
        Needle::Text(separator) if separator.is_empty() => {
            text.chars().take(limit).map(|next| next.to_string().into()).collect()
        }
        Needle::Text(separator) => text.split(&*separator).take(limit).map(Value::from).collect(),
        Needle::Pattern(function) => {
            let mut start = 0;
            let mut parts = Vec::new();
            for matched in found(evaluator, &function, &text, limit)? {
                parts.push(text[start..matched.start].into());
                start = matched.end;
            }
            parts.push(text[start..].into());
            parts
        }
    };

    parts.truncate(limit);
    evaluator.build(parts).map(Data::Json)
}

pub(super) fn join(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(items) = arguments.items()? else { return Ok(Data::Undefined) };
    let separator = arguments.text().unwrap_or_else(|| "".into());
    let texts: Vec<&str> = items.iter().filter_map(Value::as_str).collect();
    let length = texts.iter().map(|text| text.len() + separator.len()).sum();
    evaluator.count_bytes(length)?;
    Ok(texts.join(&separator).into())
}

pub(super) fn replace(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(text) = arguments.text() else { return Ok(Data::Undefined) };
    let pattern = needle(arguments.next())?;
    let replacement = arguments.next();
    let limit = limit(arguments.next(), "D3011", "Fourth argument of replace")?;

    let mut result = String::new();
    let mut start = 0;
    match pattern {
        Needle::Text(pattern) => {
            if pattern.is_empty() {
                return Err(Error::new("D3010", "Second argument of replace function cannot be an empty string"));
            }

            let replacement = replacement.as_text().ok_or_else(|| non_string_replacement_error(&replacement))?;
            for (at, _) in text.match_indices(&*pattern).take(limit) {
                evaluator.count_bytes(at - start + replacement.len())?;
                result.push_str(&text[start..at]);
                result.push_str(replacement);
                start = at + pattern.len();
            }
        }
        Needle::Pattern(function) => {
            for matched in found(evaluator, &function, &text, limit)? {
                result.push_str(&text[start..matched.start]);

                let before = result.len();
                match &replacement {
                    Data::Function(replacer) => {
                        let given = Value::object([
                            ("match", Value::from(matched.text)),
                            ("start", matched.start.into()),
                            ("end", matched.end.into()),
                            ("groups", groups(&matched.groups)),
                        ]);
                        let replaced = evaluator.apply_fitting(replacer, vec![given.into()])?;
                        result.push_str(replaced.as_text().ok_or_else(|| non_string_replacement_error(&replaced))?);
                    }
                    other => {
                        let template = other.as_text().unwrap_or_default();
                        evaluator.count_work(template.len())?;
                        substitute(template, &matched, &mut result, before + evaluator.bytes_left());
                    }
                }

                evaluator.count_bytes(result.len() - before + matched.start - start)?;
                start = matched.end;
            }
        }
    }

    evaluator.count_bytes(text.len() - start)?;
    result.push_str(&text[start..]);
    Ok(result.into())
}

fn non_string_replacement_error(found: &Data) -> Error {
    Error::new("D3012", format!("Attempted to replace a matched string with a non-string value: {}", display(found)))
}

/// Writes a replacement: `$0` is the match, `$1` its first group, `$$` a dollar sign.
///
/// Stops once `result` has more than `bytes_max` bytes, which the caller then refuses.
fn substitute(template: &str, found: &Match<'_>, result: &mut String, bytes_max: usize) {
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('$') {
        if result.len() > bytes_max {
            return;
        }
        result.push_str(before);
        rest = after;

        if let Some(after) = rest.strip_prefix('$') {
            result.push('$');
            rest = after;
        } else if let Some(after) = rest.strip_prefix('0') {
            result.push_str(found.text);
            rest = after;
        } else {
            // As many digits as the number of groups has; one less if there is no such group.
            let digits_max = found.groups.len().max(1).to_string().len();
            let digits = rest.bytes().take(digits_max).take_while(u8::is_ascii_digit).count();
            let number = |digits: usize| rest[..digits].parse::<usize>().ok();
            let is_no_group = number(digits).is_some_and(|group| group > found.groups.len());
            let digits = if digits > 1 && is_no_group { digits - 1 } else { digits };
            match number(digits) {
                None => result.push('$'),
                Some(group) => {
                    let group = group.checked_sub(1).and_then(|at| found.groups.get(at));
                    result.push_str(group.copied().flatten().unwrap_or_default());
                    rest = &rest[digits..];
                }
            }
        }
    }

    result.push_str(rest);
}

pub(super) fn base64_encode(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_string(evaluator, arguments, |text| BASE64.encode(text).into())
}

pub(super) fn base64_decode(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_string(evaluator, arguments, |text| {
        let bytes = BASE64.decode(text).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned().into()
    })
}

/// The characters that aren't escaped in a URL component, besides letters and digits.
const COMPONENT: &str = "-_.!~*'()";
/// The characters that aren't escaped in a whole URL.
const URL: &str = "-_.!~*'();/?:@&=+$,#";

fn encode(text: &str, kept: &str) -> Value {
    let mut encoded = String::with_capacity(text.len());
    for next in text.chars() {
        if next.is_ascii_alphanumeric() || kept.contains(next) {
            encoded.push(next);
        } else {
            for byte in next.encode_utf8(&mut [0; 4]).bytes() {
                encoded.push_str(&format!("%{byte:02X}"));
            }
        }
    }
    encoded.into()
}

pub(super) fn encode_url_component(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_string(evaluator, arguments, |text| encode(text, COMPONENT))
}

pub(super) fn encode_url(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_string(evaluator, arguments, |text| encode(text, URL))
}

/// Decodes all escapes but those of the characters in `kept`.
fn decode(arguments: Vec<Data>, kept: &str, name: &str) -> Result<Data, Error> {
    let Some(text) = Arguments::new(arguments).text() else { return Ok(Data::Undefined) };
    let malformed = || {
        Error::new(
            "D3140",
            format!("Malformed URL passed to ${name}(): {:?}", &text[..text.floor_char_boundary(PAYLOAD_BYTES_MAX)]),
        )
    };

    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(next) = rest.next() {
        if next != b'%' {
            bytes.push(next);
            continue;
        }

        let digits = [rest.next().ok_or_else(malformed)?, rest.next().ok_or_else(malformed)?];
        let digits = std::str::from_utf8(&digits).map_err(|_| malformed())?;
        let byte = u8::from_str_radix(digits, 16).map_err(|_| malformed())?;
        if byte.is_ascii() && kept.contains(char::from(byte)) {
            bytes.extend([b"%", digits.as_bytes()].concat());
        } else {
            bytes.push(byte);
        }
    }

    String::from_utf8(bytes).map(Data::from).map_err(|_| malformed())
}

pub(super) fn decode_url_component(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    decode(arguments, "", "decodeUrlComponent")
}

pub(super) fn decode_url(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    decode(arguments, ";/?:@&=+$,#", "decodeUrl")
}

pub(super) fn hash(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(text) = arguments.text() else { return Ok(Data::Undefined) };
    evaluator.count_steps(text.len())?;
    let algorithm = arguments.text().unwrap_or_else(|| "SHA-256".into());
    let digest = hash::hex(&text, &algorithm);
    digest
        .map(Data::from)
        .ok_or_else(|| Error::new("D3137", "The algorithms of $hash are MD5, SHA-1, SHA-256, SHA-384 and SHA-512"))
}

pub(super) fn uuid(evaluator: &mut Evaluator<'_>, _: Vec<Data>) -> Result<Data, Error> {
    Ok(evaluator.environment.random.uuid().into())
}

pub(super) fn parse(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let Some(text) = Arguments::new(arguments).text() else { return Ok(Data::Undefined) };
    if text.len() > PAYLOAD_BYTES_MAX {
        return Err(Error::new("D3137", format!("$parse takes at most {PAYLOAD_BYTES_MAX} bytes")));
    }
    // A value takes more memory than its text.
    evaluator.count_bytes(text.len().saturating_mul(8))?;
    let value = Value::parse(&text).map_err(|error| Error::new("D3137", format!("$parse: no JSON: {error}")))?;
    Ok(evaluator.work.long_numbers.apply(value).into())
}
