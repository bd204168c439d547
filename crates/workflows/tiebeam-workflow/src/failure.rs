//! The error and the cause with which an instance ended.

use tiebeam_states::value::Value;

/// Why an instance failed or was stopped, in the two parts that AWS Step Functions has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    /// The name of the error, on which callers branch.
    pub error: Option<String>,
    /// The description of the failure.
    pub cause: Option<String>,
}

impl Failure {
    /// Makes a failure. An empty text counts as none.
    #[must_use]
    pub fn new(error: Option<&str>, cause: Option<&str>) -> Self {
        let given = |text: Option<&str>| text.filter(|text| !text.is_empty()).map(str::to_owned);
        Self { error: given(error), cause: given(cause) }
    }

    /// Guesses the parts of a text of the form `error: cause`. Names rarely have blanks, so a text without such a name
    /// is only a cause.
    pub(crate) fn from_text(text: &str) -> Self {
        match text.split_once(": ") {
            Some((error, cause)) if !error.contains(' ') => Self::new(Some(error), Some(cause)),
            _ if text.contains(' ') => Self::new(None, Some(text)),
            _ => Self::new(Some(text), None),
        }
    }

    /// Returns the reason for a request to cancel, from which [`Failure::from_reason`] restores both parts: `error:
    /// cause`, or JSON if that would be ambiguous and the JSON has at most `bytes_max` bytes.
    pub(crate) fn to_reason(&self, bytes_max: usize) -> String {
        let parts = [("Error", &self.error), ("Cause", &self.cause)];
        let given = || parts.iter().filter_map(|(name, text)| Some((*name, text.as_deref()?)));
        let text = given().map(|(_, text)| text).collect::<Vec<_>>().join(": ");
        if Self::from_reason(&text) == *self {
            return text;
        }
        let json = Value::object(given().map(|(name, text)| (name, Value::from(text)))).to_string();
        if json.len() <= bytes_max { json } else { text }
    }

    /// Reads the reason of a request to cancel.
    pub(crate) fn from_reason(reason: &str) -> Self {
        let from_json = Value::parse(reason).ok().and_then(|json| {
            let part = |name: &str| json.get(name).and_then(Value::as_str);
            let error = part("Error");
            let cause = part("Cause");
            let count = error.iter().chain(&cause).count();
            (count > 0 && count == json.as_object()?.len()).then(|| Self::new(error, cause))
        });
        from_json.unwrap_or_else(|| Self::from_text(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_keeps_error_and_cause_apart() {
        let texts = ["", "Late", "Out of stock", "a: b", r#"{"Error":"Inner"}"#];
        for (error, cause) in texts.into_iter().flat_map(|error| texts.map(|cause| (error, cause))) {
            let failure = Failure::new(Some(error), Some(cause));
            assert_eq!(Failure::from_reason(&failure.to_reason(100)), failure);
        }
        assert_eq!(Failure::new(Some("Late"), Some("nobody waits")).to_reason(100), "Late: nobody waits");
    }
}
