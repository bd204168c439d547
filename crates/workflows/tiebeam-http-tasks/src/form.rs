//! Writes objects as queries and as forms.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tiebeam_states::value::Value;

use crate::error::RequestError;

/// Longest query or form, in bytes. An array repeats its name, so the input of a task doesn't bound it.
const FORM_BYTES_MAX: usize = 1024 * 1024;

/// How a form writes `{"a": [1, 2]}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArrayFormat {
    /// `a[0]=1&a[1]=2`
    Indices,
    /// `a=1&a=2`
    Repeat,
    /// `a=1,2`
    Commas,
    /// `a[]=1&a[]=2`
    Brackets,
}

impl ArrayFormat {
    /// Reads the `Transform` of an `http:invoke`. Returns `None` if it leaves the body as it is.
    pub(crate) fn of_transform(transform: &Value) -> Result<Option<Self>, RequestError> {
        let format = transform.get("RequestEncodingOptions").and_then(|options| options.get("ArrayFormat"));
        let format = match format.map_or(Some("INDICES"), Value::as_str) {
            Some("INDICES") => Self::Indices,
            Some("REPEAT") => Self::Repeat,
            Some("COMMAS") => Self::Commas,
            Some("BRACKETS") => Self::Brackets,
            _ => return Err(RequestError::ArrayFormat),
        };
        match transform.get("RequestBodyEncoding").map_or(Some("NONE"), Value::as_str) {
            Some("NONE") => Ok(None),
            Some("URL_ENCODED") => Ok(Some(format)),
            _ => Err(RequestError::BodyEncoding),
        }
    }
}

/// Writes the fields of an object as `name=value&..`. An array repeats its name, and an inner object is JSON.
pub(crate) fn flat(parameters: &Value) -> Result<String, RequestError> {
    let mut text = String::new();
    for (name, value) in parameters.as_object().into_iter().flatten() {
        for value in value.as_array().unwrap_or_else(|| std::slice::from_ref(value)) {
            push(&mut text, name, &plain_text(value))?;
        }
    }
    Ok(text)
}

/// Writes an object as a form in which a field of an inner object is `outer[inner]=value`.
pub(crate) fn nested(parameters: &Value, format: ArrayFormat) -> Result<String, RequestError> {
    let mut text = String::new();
    for (name, value) in parameters.as_object().into_iter().flatten() {
        push_nested(&mut text, name, value, format)?;
    }
    Ok(text)
}

fn push_nested(text: &mut String, name: &str, value: &Value, format: ArrayFormat) -> Result<(), RequestError> {
    match value {
        Value::Object(fields) if !fields.is_number() => {
            fields.iter().try_for_each(|(field, value)| push_nested(text, &format!("{name}[{field}]"), value, format))
        }
        Value::Array(items) if format == ArrayFormat::Commas => {
            push(text, name, &items.iter().map(plain_text).collect::<Vec<_>>().join(","))
        }
        Value::Array(items) => items.iter().enumerate().try_for_each(|(index, item)| match format {
            ArrayFormat::Indices => push_nested(text, &format!("{name}[{index}]"), item, format),
            ArrayFormat::Brackets => push_nested(text, &format!("{name}[]"), item, format),
            _ => push_nested(text, name, item, format),
        }),
        other => push(text, name, &plain_text(other)),
    }
}

fn push(text: &mut String, name: &str, value: &str) -> Result<(), RequestError> {
    let separator = if text.is_empty() { "" } else { "&" };
    text.extend([separator, &encoded(name), "=", &encoded(value)]);
    if text.len() > FORM_BYTES_MAX {
        return Err(RequestError::FormTooLarge { limit: FORM_BYTES_MAX });
    }
    Ok(())
}

/// Returns a text without quotation marks, and any other value as JSON.
pub(crate) fn plain_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Percent-encodes a text for a URL's query (RFC 3986, 2.1).
#[must_use]
pub fn encoded(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transform_decides_how_arrays_are_written() {
        let body = Value::parse(r#"{"a":[1,"b c"],"m":{"k":true}}"#).unwrap();
        for (format, expected) in [
            ("INDICES", "a[0]=1&a[1]=b%20c"),
            ("REPEAT", "a=1&a=b%20c"),
            ("COMMAS", "a=1%2Cb%20c"),
            ("BRACKETS", "a[]=1&a[]=b%20c"),
        ] {
            let options = format!(r#""RequestEncodingOptions":{{"ArrayFormat":"{format}"}}"#);
            let transform = Value::parse(&format!(r#"{{"RequestBodyEncoding":"URL_ENCODED",{options}}}"#)).unwrap();
            let form = nested(&body, ArrayFormat::of_transform(&transform).unwrap().unwrap()).unwrap();
            assert_eq!(form.replace("%5B", "[").replace("%5D", "]"), format!("{expected}&m[k]=true"));
        }
    }
}
