//! The body of a signal that starts its instance.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::Value;
use serde_json::value::RawValue;

/// The values of a signal that starts its instance if necessary.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct InputAndPayload {
    /// The input of the instance, if it is started.
    pub input: Value,
    /// The payload of the signal.
    pub payload: Value,
    /// The texts from which the values were read, if they say more. A `Value` rounds long numbers.
    #[schemars(skip)]
    input_text: Option<String>,
    #[schemars(skip)]
    payload_text: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Members {
    input: Box<RawValue>,
    payload: Box<RawValue>,
}

impl InputAndPayload {
    /// Sets the input from JSON, whose numbers are sent as they are written.
    ///
    /// # Errors
    /// If `json` is invalid.
    pub fn set_input_json(&mut self, json: &str) -> Result<(), serde_json::Error> {
        (self.input, self.input_text) = read(json)?;
        Ok(())
    }

    /// Sets the payload from JSON, whose numbers are sent as they are written.
    ///
    /// # Errors
    /// If `json` is invalid.
    pub fn set_payload_json(&mut self, json: &str) -> Result<(), serde_json::Error> {
        (self.payload, self.payload_text) = read(json)?;
        Ok(())
    }

    /// Returns the input as JSON.
    #[must_use]
    pub fn input_json(&self) -> String {
        write(&self.input, self.input_text.as_deref())
    }

    /// Returns the payload as JSON.
    #[must_use]
    pub fn payload_json(&self) -> String {
        write(&self.payload, self.payload_text.as_deref())
    }
}

impl Serialize for InputAndPayload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let raw = |json| RawValue::from_string(json).map_err(<S::Error as ser::Error>::custom);
        Members { input: raw(self.input_json())?, payload: raw(self.payload_json())? }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for InputAndPayload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let members = Members::deserialize(deserializer)?;
        let mut values = Self::default();
        values.set_input_json(members.input.get()).map_err(de::Error::custom)?;
        values.set_payload_json(members.payload.get()).map_err(de::Error::custom)?;
        Ok(values)
    }
}

fn read(json: &str) -> Result<(Value, Option<String>), serde_json::Error> {
    let value: Value = serde_json::from_str(json)?;
    let text = (serde_json::to_string(&value)? != json).then(|| json.to_owned());
    Ok((value, text))
}

/// Returns `text`, unless the value was changed since it was read.
fn write(value: &Value, text: Option<&str>) -> String {
    let is_current = |text: &&str| serde_json::from_str::<Value>(text).is_ok_and(|read| read == *value);
    text.filter(is_current).map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_numbers_stay_until_their_value_is_replaced() {
        let body = r#"{"input":{"wei":25000000000000000001},"payload":0.12345678901234567890}"#;
        let mut values: InputAndPayload = serde_json::from_str(body).unwrap();
        assert_eq!(serde_json::to_string(&values).unwrap(), body);

        values.payload = 7.into();
        assert_eq!([values.input_json(), values.payload_json()], [r#"{"wei":25000000000000000001}"#, "7"]);
    }
}
