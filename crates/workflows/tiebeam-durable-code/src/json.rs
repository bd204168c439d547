//! Reads and writes users' values as JSON.

mod finite;
mod sorted_sets;

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

use self::finite::FiniteCheck;
pub use self::sorted_sets::SortedSets;
use crate::limits::VALUE_BYTES_MAX;

/// The longest error that is kept, in bytes. Errors of serde quote their input.
const ERROR_BYTES_MAX: usize = 1024;

/// Why a method has no reply to commit with its effects.
#[derive(Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The arguments don't fit, so it wasn't called.
    Arguments(String),
    /// It has returned this error, in JSON.
    Refused(String),
    /// Its reply can't be written.
    Failed(String),
}

pub fn encode<T: Serialize + ?Sized>(what: &str, value: &T) -> Result<String, String> {
    let json = encode_finite(value).map_err(|error| format!("{what} can't be written as JSON: {error}"))?;
    check_size(what, &json).map(|()| json)
}

/// Encodes a value of any size, unless it has a float that JSON lacks.
pub fn encode_finite<T: Serialize + ?Sized>(value: &T) -> Result<String, String> {
    let json = serde_json::to_string(value).map_err(|error| error.to_string())?;
    if json.contains("null") {
        serde_path_to_error::serialize(value, FiniteCheck).map_err(|error| shortened(error.to_string()))?;
    }
    Ok(json)
}

/// Encodes a value that is to be stored, and reads it back. A type may write what it refuses to read.
pub fn encode_checked<T: Serialize + DeserializeOwned>(what: &str, value: &T) -> Result<(String, T), String> {
    let json = encode(what, value)?;
    let again = decode(&json).map_err(|error| format!("{what} couldn't be read again after it is stored: {error}"))?;
    Ok((json, again))
}

pub fn check_size(what: &str, json: &str) -> Result<(), String> {
    if json.len() <= VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(format!("{what} has {} bytes of JSON, more than the limit of {VALUE_BYTES_MAX}", json.len()))
}

/// Reads a value, unless it has a field that `T` lacks. Newer code has written that field, and this code would lose it.
pub fn decode<T: DeserializeOwned>(json: &str) -> Result<T, String> {
    let mut reader = serde_json::Deserializer::from_str(json);
    let mut unknown = None;
    let value = serde_ignored::deserialize(&mut reader, |path| _ = unknown.get_or_insert_with(|| path.to_string()));
    match (value, unknown) {
        (Ok(value), None) => Ok(value),
        (Ok(_), Some(field)) => Err(shortened(format!("the code has no field {field}"))),
        (Err(error), _) => {
            // Paths cost time, so only the second attempt has them.
            let again = serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_str(json));
            Err(shortened(again.map_or_else(|error| error.to_string(), |_| error.to_string())))
        }
    }
}

pub fn shortened(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
    error
}

/// Returns the same text for all the ways in which equal values are written. Checksums of it are stored.
///
/// It ignores blanks, the order of fields, and the difference between `5` and `5.0`. Sets need [`SortedSets`].
pub fn canonical(json: &str) -> String {
    serde_json::from_str::<Value>(json).map_or_else(|_| json.to_owned(), canonical_value)
}

fn canonical_value(value: Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.into_iter().map(canonical_value)).join(",")),
        Value::Object(fields) => {
            let write = |(name, value)| format!("{}:{}", Value::String(name), canonical_value(value));
            let mut fields: Vec<String> = fields.into_iter().map(write).collect();
            fields.sort_unstable();
            format!("{{{}}}", fields.join(","))
        }
        // Rust writes a whole number without a fraction.
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
        other => other.to_string(),
    }
}

/// Removes the arguments that are `null`. Code that has them reads the same, and code from before they were added can
/// take the call.
pub fn remove_null_arguments(arguments: &mut String) {
    if !arguments.contains("null") {
        return;
    }
    let Ok(mut fields) = serde_json::from_str::<BTreeMap<String, Box<RawValue>>>(arguments) else { return };
    fields.retain(|_, value| value.get() != "null");
    if let Ok(json) = serde_json::to_string(&fields) {
        *arguments = json;
    }
}

/// Writes the arguments of a method as one object.
#[derive(Debug)]
pub struct ArgumentWriter(Result<String, String>);

impl Default for ArgumentWriter {
    fn default() -> Self {
        Self(Ok("{".to_owned()))
    }
}

impl ArgumentWriter {
    /// Adds an argument. Its name is an identifier, and so needs no escapes.
    #[must_use]
    pub fn with<T: Serialize>(self, name: &str, value: &T) -> Self {
        Self(self.0.and_then(|mut object| {
            let comma = if object.len() > 1 { "," } else { "" };
            let value = encode(name, &SortedSets(value))?;
            object.extend([comma, "\"", name, "\":", &value]);
            Ok(object)
        }))
    }

    /// Returns the object.
    pub fn finish(self) -> Result<String, String> {
        let object = self.0? + "}";
        check_size("the arguments' object", &object).map(|()| object)
    }
}

/// Reads the arguments of a method by their names.
#[derive(Debug)]
pub struct ArgumentReader<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> ArgumentReader<'a> {
    /// Splits the object, which may have only the fields `names`.
    pub fn new(json: &'a str, names: &[&str]) -> Result<Self, Rejection> {
        let fields: BTreeMap<String, _> = serde_json::from_str(json).map_err(|error| mismatch(error.to_string()))?;
        match fields.keys().find(|name| !names.contains(&name.as_str())) {
            Some(unknown) => Err(mismatch(format!("it has the arguments {names:?}, but not {unknown:?}"))),
            None => Ok(Self(fields)),
        }
    }

    /// Reads an argument. One that is missing counts as `null`, so that a method can gain an `Option`.
    pub fn get<T: DeserializeOwned>(&self, name: &str) -> Result<T, Rejection> {
        match self.0.get(name) {
            Some(json) => decode(json.get()).map_err(|error| mismatch(format!("argument {name}: {error}"))),
            None => decode("null").map_err(|_| mismatch(format!("argument {name} is missing"))),
        }
    }
}

fn mismatch(reason: String) -> Rejection {
    Rejection::Arguments(shortened(reason))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Point {
        x: f64,
    }

    #[test]
    fn unknown_fields_and_wrong_types_are_errors_with_their_path() {
        assert_eq!(decode::<Vec<Point>>(r#"[{"x":1,"y":2}]"#).unwrap_err(), "the code has no field 0.y");
        assert!(decode::<Vec<Point>>(r#"[{"x":"a"}]"#).unwrap_err().starts_with("[0].x: invalid type"));
    }

    #[test]
    fn value_that_could_not_be_read_again_is_not_written() {
        let deep = (0..200).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
        let error = encode_checked("the state", &deep).unwrap_err();
        assert!(error.starts_with("the state couldn't be read again after it is stored: [0]"), "{error}");
        let text = |bytes| "a".repeat(bytes - 2);
        assert!(encode("it", &text(VALUE_BYTES_MAX)).is_ok() && encode("it", &text(VALUE_BYTES_MAX + 1)).is_err());
    }

    #[test]
    fn float_that_json_lacks_is_refused_even_in_an_option() {
        let error = encode("the state", &[Point { x: f64::NAN }]).unwrap_err();
        assert_eq!(error, "the state can't be written as JSON: [0].x: NaN is not a finite number");
        assert!(encode("it", &BTreeMap::from([("a", Some(f32::INFINITY))])).is_err());
        assert!(ArgumentWriter::default().with("x", &Some(f64::NAN)).finish().is_err());
        assert_eq!(encode("it", &(None::<f64>, Some(0.5), 1_u128)).unwrap(), "[null,0.5,1]");
    }

    #[test]
    fn equal_values_have_one_canonical_text() {
        let json = r#"{ "b": [{"d":null,"c":5e-1}, "x"], "a": 5.0 }"#;
        assert_eq!(canonical(json), r#"{"a":5,"b":[{"c":0.5,"d":null},"x"]}"#);
    }

    #[test]
    fn removal_of_null_arguments_leaves_the_others_exact() {
        let mut arguments = r#"{"a":{"b":null}, "c" : null ,"d":18446744073709551617}"#.to_owned();
        remove_null_arguments(&mut arguments);
        assert_eq!(arguments, r#"{"a":{"b":null},"d":18446744073709551617}"#);
    }

    #[test]
    fn arguments_are_read_by_name_and_only_an_option_may_be_missing() {
        let json = ArgumentWriter::default().with("to", &"a\"b").with("cents", &u128::MAX).finish().unwrap();
        let reader = ArgumentReader::new(&json, &["cents", "note", "to"]).unwrap();
        assert_eq!((reader.get("to"), reader.get("cents")), (Ok("a\"b".to_owned()), Ok(u128::MAX)));
        assert_eq!(reader.get::<Option<u8>>("note"), Ok(None));
        assert_eq!(reader.get::<u8>("note"), Err(mismatch("argument note is missing".to_owned())));
        assert!(ArgumentReader::new(&json, &["to"]).is_err());
    }
}
