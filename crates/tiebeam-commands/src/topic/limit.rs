//! Parses and formats the retention of topics with units.

use tiebeam_api::RetentionView;

/// Units of size, in bytes.
const BYTES: [(&str, u64); 8] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    // Of two equal units, the later one is printed.
    ("kB", 1_000),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("B", 1),
];

/// Units of time, in milliseconds.
const MILLISECONDS: [(&str, u64); 5] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct Limits {
    /// Size of a partition beyond which its oldest records are removed, at least 1MiB: a number with KB, MB, GB, KiB,
    /// MiB or GiB.
    #[arg(long, value_parser = size_bytes)]
    max_bytes: Option<u64>,
    /// Age beyond which records are removed: a number with s, m, h or d.
    #[arg(long, value_parser = duration_ms)]
    max_age: Option<u64>,
    /// Keep only the last record of each key, within the limits.
    #[arg(long)]
    compact: bool,
}

impl Limits {
    pub(super) const fn view(self) -> RetentionView {
        RetentionView { max_bytes: self.max_bytes, max_age_ms: self.max_age, compact: self.compact }
    }
}

/// Reads the value of the setting `name` as a number with a unit, if the setting is a size or a time.
pub(super) fn without_unit(name: &str, value: &str) -> Option<u64> {
    match name.rsplit('.').next()? {
        "bytes" => read(value, &BYTES, "size").ok(),
        "ms" => read(value, &MILLISECONDS, "duration").ok(),
        _ => None,
    }
}

/// Reads a size with a unit, in bytes.
pub(crate) fn size_bytes(text: &str) -> Result<u64, String> {
    read(text, &BYTES, "size; expected a number with a unit, such as 10GB")
}

/// Reads a duration with a unit, in milliseconds.
pub(super) fn duration_ms(text: &str) -> Result<u64, String> {
    read(text, &MILLISECONDS, "duration; expected a number with a unit, such as 7d")
}

/// Reads a number with one of these units.
fn read(text: &str, units: &[(&str, u64)], expected: &str) -> Result<u64, String> {
    let read = || {
        let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
        let (_, unit) = units.iter().find(|(name, _)| *name == unit)?;
        number.parse::<u64>().ok()?.checked_mul(*unit)
    };
    read().ok_or_else(|| format!("{text:?} is not a {expected}"))
}

/// Formats limits in the largest units that represent them exactly.
pub(super) fn text(limits: &RetentionView) -> String {
    let exact = |value: u64, units: &[(&str, u64)]| {
        let fitting = units.iter().filter(|(_, unit)| value >= *unit && value.is_multiple_of(*unit));
        let largest = fitting.max_by_key(|(_, unit)| *unit);
        largest.map_or_else(|| value.to_string(), |(name, unit)| format!("{}{name}", value / unit))
    };
    let size = limits.max_bytes.map(|bytes| format!("{} a partition", exact(bytes, &BYTES)));
    let age = limits.max_age_ms.map(|ms| exact(ms, &MILLISECONDS));
    let last = limits.compact.then(|| "last record of each key".to_owned());
    let text: Vec<String> = size.into_iter().chain(age).chain(last).collect();
    if text.is_empty() { "all records".to_owned() } else { text.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_parsed_and_formatted_with_units() {
        let bytes = |text| read(text, &BYTES, "size");
        assert_eq!(["10GB", "1MiB", "2kB", "7B"].map(bytes), [Ok(10_000_000_000), Ok(1 << 20), Ok(2_000), Ok(7)]);
        for bad in ["", "GB", "10", "-1GB", "1.5GB", "10 GB", "10gb", "99999999999999GB"] {
            assert!(bytes(bad).is_err(), "{bad}");
        }
        let limits = |max_bytes, max_age_ms| text(&RetentionView { max_bytes, max_age_ms, compact: false });
        assert_eq!(limits(Some(10_000_000_000), Some(604_800_000)), "10GB a partition, 7d");
        assert_eq!(limits(Some(1 << 20), None), "1MiB a partition");
        assert_eq!(limits(Some(2_000), None), "2KB a partition");
        assert_eq!(limits(None, Some(90_000)), "90s");
        assert_eq!(limits(None, None), "all records");
    }
}
