//! The numbers of a deployment's file that have a unit or a special value.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use tiebeam_units::{format_duration_without_days, format_size, parse_duration_ms, parse_size};

/// How many instances a deployment has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// This many.
    Fixed(u32),
    /// One on each node that can run it.
    EachNode,
}

/// An amount of processor time, written as a number of cores such as `0.5`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cpu {
    /// Thousandths of a core.
    pub millicores: u32,
}

/// An amount of memory, written such as `"256MiB"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Memory {
    /// The number of bytes.
    pub bytes: u64,
}

/// A duration, written such as `"500ms"` or `"2s"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimeSpan {
    /// The number of milliseconds.
    pub ms: u64,
}

impl TimeSpan {
    /// Makes a span of whole seconds.
    #[must_use]
    pub const fn from_secs(seconds: u64) -> Self {
        Self { ms: seconds.saturating_mul(1_000) }
    }

    /// Returns it as a [`Duration`].
    #[must_use]
    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.ms)
    }

    /// Reads an optional field of JSON that is stored as the user wrote it, and that earlier releases must read too.
    ///
    /// # Errors
    /// Refuses a sign and several units, and names the equal text without them.
    #[doc(hidden)]
    pub fn deserialize_verbatim<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        let Some(value) = Option::<Value>::deserialize(deserializer)? else { return Ok(None) };
        let span = Self::deserialize(&value).map_err(D::Error::custom)?;
        let text = value.as_str().unwrap_or_default();
        let after_number = text.trim_start_matches(char::is_numeric);
        if after_number.contains(char::is_numeric) {
            return Err(D::Error::custom(format!("{value} is not one number with one unit; hint: write \"{span}\"")));
        }
        Ok(Some(span))
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(count) => count.fmt(f),
            Self::EachNode => f.write_str("each-node"),
        }
    }
}

impl fmt::Display for Cpu {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f64::from(self.millicores) / 1e3).fmt(f)
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_size(self.bytes))
    }
}

impl fmt::Display for TimeSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_duration_without_days(self.ms))
    }
}

/// Implements the traits of serde and schemars from the conversions to and from JSON.
macro_rules! json_form {
    ($name:ident, $expected:literal, $schema:tt, $write:expr, $read:expr) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let write: fn(Self) -> Value = $write;
                write(*self).serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let read: fn(&Value) -> Option<Self> = $read;
                let value = Value::deserialize(deserializer)?;
                read(&value).ok_or_else(|| D::Error::custom(format!("{value} is not {}", $expected)))
            }
        }

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                let mut schema = json_schema!($schema);
                schema.insert("description".to_owned(), concat!("Expects ", $expected, ".").into());
                schema
            }
        }
    };
}

json_form!(
    Count,
    "a number of instances or \"each-node\"",
    { "oneOf": [{ "type": "integer", "minimum": 0 }, { "const": "each-node" }] },
    |count| if let Count::Fixed(count) = count { count.into() } else { count.to_string().into() },
    |value| if value == "each-node" { Some(Count::EachNode) } else { value.as_u64()?.try_into().ok().map(Count::Fixed) }
);

json_form!(
    Cpu,
    "a number of cores from 0.001 to 10000, such as 0.5",
    { "type": "number" },
    |cpu| (f64::from(cpu.millicores) / 1e3).into(),
    |value| {
        let cores = value.as_f64().filter(|cores| (0.001..=10_000.0).contains(cores))?;
        format!("{:.0}", cores * 1e3).parse().ok().map(|millicores| Cpu { millicores })
    }
);

json_form!(
    Memory,
    "a size with a whole number and a unit, such as \"256MiB\" or \"2GB\"",
    { "type": "string" },
    |memory| memory.to_string().into(),
    |value| parse_size(value.as_str()?).ok().map(|bytes| Memory { bytes })
);

json_form!(
    TimeSpan,
    "a duration with a whole number and ms, s, m, h or d, such as \"2s\"",
    { "type": "string" },
    |span| span.to_string().into(),
    |value| parse_duration_ms(value.as_str()?).ok().map(|ms| TimeSpan { ms })
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_that_is_stored_verbatim_has_one_unit() {
        let read = |text: &str| TimeSpan::deserialize_verbatim(Value::from(text));
        assert_eq!(read("90 s").unwrap(), Some(TimeSpan::from_secs(90)));
        for text in ["1m30s", "+90s"] {
            assert!(read(text).unwrap_err().to_string().ends_with("hint: write \"90s\""), "{text}");
        }
    }

    #[test]
    fn quantities_are_stored_in_forms_that_earlier_releases_read() {
        for (typed, stored) in [("1h30m", "90m"), ("+1s500ms", "1500ms"), ("2d", "48h")] {
            let span: TimeSpan = serde_json::from_value(typed.into()).unwrap();
            assert_eq!(serde_json::to_value(span).unwrap(), stored);
        }
        let memory: Memory = serde_json::from_value("2kB".into()).unwrap();
        assert_eq!(serde_json::to_value(memory).unwrap(), "2KB");
    }
}
