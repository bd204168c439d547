//! Values that several commands take: durations, and text that may be in a file or come from standard input.

use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use serde::de::{DeserializeOwned, IgnoredAny};
use tiebeam_net::input;
pub use tiebeam_units::parse_duration as duration;
use tiebeam_units::syntax::json_hint;

/// Returns a duration in milliseconds, as operations take it.
pub(crate) fn milliseconds(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Parses a duration from one second to `HOURS` hours.
pub(crate) fn duration_up_to_hours<const HOURS: u64>(text: &str) -> Result<Duration> {
    let parsed = duration(text)?;
    let allowed = Duration::from_secs(1)..=Duration::from_hours(HOURS);
    ensure!(allowed.contains(&parsed), "{text} is not between 1s and {HOURS}h");
    Ok(parsed)
}

/// Parses `NAME=VALUE`. The value may contain further equals signs.
pub(crate) fn name_and_value(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').with_context(|| format!("{text:?} is not of the form NAME=VALUE"))?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Reads a file, or standard input if it is named `-`.
pub fn read_file(path: &Path) -> Result<Vec<u8>> {
    if path != Path::new("-") {
        return Ok(input::read_bytes(path)?);
    }
    let mut bytes = Vec::new();
    let stdin = std::io::stdin().lock();
    let length =
        stdin.take(input::FILE_BYTES_MAX + 1).read_to_end(&mut bytes).context("standard input can't be read")?;
    ensure!(length as u64 <= input::FILE_BYTES_MAX, "standard input has more than {} bytes", input::FILE_BYTES_MAX);
    Ok(bytes)
}

/// Returns the name by which messages call a file that [`read_file`] reads.
pub(crate) fn file_name(path: &Path) -> String {
    if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() }
}

/// Returns the text of an argument: the argument itself, the content of a file for @FILE, or standard input for @-.
/// An empty file is an error, because it is what a failed export leaves behind.
pub fn text_or_file(value: &str) -> Result<String> {
    match value.strip_prefix('@') {
        Some(file) => {
            let bytes = read_file(Path::new(file))?;
            let name = if file == "-" { "standard input" } else { file };
            let text = input::text(&bytes).with_context(|| format!("{name} can't be read"))?;
            ensure!(!input::value(&text).is_empty(), "{name} is empty, expected JSON; hint: write {{}} for no data");
            Ok(text)
        }
        None => Ok(value.to_owned()),
    }
}

/// Returns the input of a workflow like [`text_or_file`]. An empty argument, as from a variable that isn't set, is an
/// error too: a node would take it for `{}`.
pub(crate) fn workflow_input(value: &str) -> Result<String> {
    ensure!(!input::value(value).is_empty(), "--input is empty, expected JSON; hint: write {{}} for no data");
    let text = text_or_file(value)?;
    // The node reports all other errors.
    if let Err(error) = serde_json::from_str::<IgnoredAny>(input::value(&text)) {
        let hint = json_hint(input::value(&text), error.line());
        ensure!(hint.is_empty(), "the input is not JSON: {error}{hint}");
    }
    Ok(text)
}

/// Parses JSON that a person has written.
pub(crate) fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T> {
    serde_json::from_str(text).map_err(|error| anyhow!("{error}{}", json_hint(text, error.line())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_with_their_units() {
        assert_eq!(duration("15m"), Ok(Duration::from_secs(900)));
        assert_eq!(duration("24h"), Ok(Duration::from_secs(86_400)));
        assert_eq!(duration("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("500ms").map(milliseconds), Ok(500));
        assert_eq!(duration("1d"), duration("24h"));
        for bad in ["", "m", "15", "-1m", "1.5h", "15µ", "99999999999999h"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
