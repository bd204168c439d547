//! Writes and reads the JSON of inputs, results, signals and queries.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_durable_code::json::{SortedSets, encode_finite};

/// Why JSON isn't a value of the expected type.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(transparent)]
    Value(serde_path_to_error::Error<serde_json::Error>),
    /// More than white space follows the value.
    #[error(transparent)]
    Trailing(serde_json::Error),
}

/// Writes a value, unless it has NaN or an infinity.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, String> {
    encode_finite(&SortedSets(value)).map(Bytes::from)
}

/// Writes a value with `null` for NaN and for infinities.
pub(crate) fn encode_lossy<T: Serialize>(value: &T) -> Result<Bytes, String> {
    serde_json::to_vec(&SortedSets(value)).map(Bytes::from).map_err(|error| error.to_string())
}

/// Reads a value. An error names the field that doesn't fit.
///
/// Commands send nothing or `{}` if no value is given. So types that read `null`, such as `()`, read both as well.
pub(crate) fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, DecodeError> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json).trim_ascii();
    let mut reader = serde_json::Deserializer::from_slice(json);
    match serde_path_to_error::deserialize(&mut reader) {
        Ok(value) => reader.end().map(|()| value).map_err(DecodeError::Trailing),
        Err(error) if matches!(json, b"" | b"{}") => {
            serde_json::from_str("null").map_err(|_| DecodeError::Value(error))
        }
        Err(error) => Err(DecodeError::Value(error)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn missing_value_is_read_only_by_types_that_need_none() {
        for json in ["", " \r\n", "{}", "\u{feff}null"] {
            assert_eq!((decode(json.as_bytes()).ok(), decode(json.as_bytes()).ok()), (Some(()), Some(None::<u8>)));
            assert!(decode::<u8>(json.as_bytes()).is_err());
        }
    }

    #[test]
    fn float_that_json_lacks_is_refused() {
        assert_eq!(encode(&vec![None, Some(f64::NAN)]).unwrap_err(), "[1]: NaN is not a finite number");
        assert_eq!(encode(&vec![None, Some(0.5)]).unwrap(), "[null,0.5]");
    }

    #[test]
    fn error_names_the_field() {
        let error = decode::<BTreeMap<String, Vec<u8>>>(br#"{"seats": [1, "two"]}"#).unwrap_err().to_string();
        assert_eq!(error, r#"seats[1]: invalid type: string "two", expected u8 at line 1 column 19"#);
        assert_eq!(decode::<u8>(b"1 2").unwrap_err().to_string(), "trailing characters at line 1 column 3");
    }
}
