//! The settings of AWS for logs, traces and encryption. Each is accepted only with the value that asks for nothing.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::fault::Fault;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Logging {
    level: Option<String>,
    #[serde(default)]
    include_execution_data: bool,
    #[serde(default)]
    destinations: Vec<Value>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tracing {
    #[serde(default)]
    enabled: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Encryption {
    r#type: String,
    kms_key_id: Option<String>,
    kms_data_key_reuse_period_seconds: Option<u32>,
}

const DEFAULT_KEY: &str = "AWS_OWNED_KEY";

/// Refuses the settings that would need a service of AWS.
pub(crate) fn check(
    logging: Option<&Logging>,
    tracing: Option<&Tracing>,
    encryption: Option<&Encryption>,
) -> Result<(), Fault> {
    if let Some(Logging { level, include_execution_data, destinations }) = logging
        && (level.as_ref().is_some_and(|level| level != "OFF") || *include_execution_data || !destinations.is_empty())
    {
        let message = "loggingConfiguration can only have the level OFF, since nothing is sent to CloudWatch; \
                       hint: GetExecutionHistory has all events, also those of express executions";
        return Err(Fault::new("InvalidLoggingConfiguration", message));
    }

    if tracing.is_some_and(|tracing| tracing.enabled) {
        let message = "tracingConfiguration can't be enabled, since nothing is sent to X-Ray";
        return Err(Fault::new("InvalidTracingConfiguration", message));
    }

    if let Some(Encryption { r#type, kms_key_id, kms_data_key_reuse_period_seconds }) = encryption
        && (r#type != DEFAULT_KEY || kms_key_id.is_some() || kms_data_key_reuse_period_seconds.is_some())
    {
        let message = format!("encryptionConfiguration can only have the type {DEFAULT_KEY}, since KMS isn't used");
        return Err(Fault::new("InvalidEncryptionConfiguration", message));
    }
    Ok(())
}

pub(crate) fn encryption() -> Value {
    json!({ "type": DEFAULT_KEY })
}

/// Adds the settings to the description of a state machine.
pub(crate) fn with_settings(mut machine: Value) -> Value {
    machine["loggingConfiguration"] = json!({ "level": "OFF", "includeExecutionData": false });
    machine["tracingConfiguration"] = json!({ "enabled": false });
    machine["encryptionConfiguration"] = encryption();
    machine
}
