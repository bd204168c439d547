//! Settings of topics and brokers, by Kafka's names.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_topics::batch::BATCH_BYTES_MAX;
use tiebeam_topics::catalog::Retention;

use super::topics::Refusal;
use crate::broker::Broker;
use crate::error_code::code_of;
use crate::transactions::staged::check_not_internal;

/// Kinds of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// Operations on a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;
/// Adds values to a list, and removes some from it.
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Where a value comes from.
const OF_TOPIC: i8 = 1;
const DEFAULT: i8 = 5;

const RETENTION_BYTES: &str = "retention.bytes";
const RETENTION_MS: &str = "retention.ms";
const CLEANUP_POLICY: &str = "cleanup.policy";
const TIMESTAMP_TYPE: &str = "message.timestamp.type";

/// Settings of Kafka's storage that have no effect here. They are accepted, since tools set them.
const IGNORED_SETTINGS: [&str; 14] = [
    "compression.type",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "index.interval.bytes",
    "max.message.bytes",
    "min.insync.replicas",
    "preallocate",
    "segment.bytes",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
    "message.format.version",
    "unclean.leader.election.enable",
];

/// The types of values, by Kafka's numbers.
#[derive(Clone, Copy)]
enum Kind {
    Boolean = 1,
    String = 2,
    Int = 3,
    Long = 5,
    List = 7,
}

/// A setting in an answer.
struct Setting {
    name: &'static str,
    kind: Kind,
    value: String,
    is_default: bool,
    read_only: bool,
}

/// Sets `name` to `value`, or to its default if there is none.
pub(super) fn apply(retention: &mut Retention, name: &str, value: Option<&str>) -> Result<(), Refusal> {
    let refuse = |reason: String| Err((ResponseError::InvalidConfig, reason));
    let limit = || match value {
        // -1 means no limit in Kafka.
        None | Some("-1") => Ok(None),
        Some(value) => match value.parse() {
            Ok(limit) => Ok(Some(limit)),
            Err(_) => {
                let reason = format!("{name} is {value:?}, expected a number, or -1 for no limit");
                Err((ResponseError::InvalidConfig, reason))
            }
        },
    };
    match (name, value) {
        (RETENTION_BYTES, _) => retention.max_bytes = limit()?,
        (RETENTION_MS, _) => retention.max_age_ms = limit()?,
        (CLEANUP_POLICY, None | Some("delete")) => retention.compact = false,
        (CLEANUP_POLICY, Some("compact")) => retention.compact = true,
        (CLEANUP_POLICY, Some(value)) => {
            return refuse(format!("{name} is {value:?}, expected \"delete\" or \"compact\""));
        }
        (TIMESTAMP_TYPE, None | Some("CreateTime")) => {}
        (TIMESTAMP_TYPE, Some(value)) => return refuse(format!("{name} is {value:?}, only CreateTime is supported")),
        _ if IGNORED_SETTINGS.contains(&name) => {}
        _ => return refuse(format!("setting {name:?} is not supported")),
    }
    Ok(())
}

fn topic_settings(retention: Retention) -> Vec<Setting> {
    let limit = |name, limit: Option<u64>| Setting {
        name,
        kind: Kind::Long,
        value: limit.map_or_else(|| "-1".to_owned(), |limit| limit.to_string()),
        is_default: limit.is_none(),
        read_only: false,
    };
    let fixed =
        |name, kind, value: &str| Setting { name, kind, value: value.to_owned(), is_default: true, read_only: true };
    vec![
        Setting {
            name: CLEANUP_POLICY,
            kind: Kind::List,
            value: if retention.compact { "compact" } else { "delete" }.to_owned(),
            is_default: !retention.compact,
            read_only: false,
        },
        fixed("compression.type", Kind::String, "uncompressed"),
        fixed("max.message.bytes", Kind::Int, &BATCH_BYTES_MAX.to_string()),
        fixed(TIMESTAMP_TYPE, Kind::String, "CreateTime"),
        limit(RETENTION_BYTES, retention.max_bytes),
        limit(RETENTION_MS, retention.max_age_ms),
    ]
}

impl Broker {
    fn broker_settings(&self) -> Vec<Setting> {
        let fixed = |name, kind, value: String| Setting { name, kind, value, is_default: true, read_only: true };
        let protocol = match (self.config.tls.is_some(), self.config.users.is_empty()) {
            (false, true) => "PLAINTEXT",
            (true, true) => "SSL",
            (false, false) => "SASL_PLAINTEXT",
            (true, false) => "SASL_SSL",
        };
        vec![
            fixed("advertised.listeners", Kind::String, format!("{protocol}://{}", self.brokers.address())),
            fixed("auto.create.topics.enable", Kind::Boolean, self.config.create_topics.to_string()),
            fixed("message.max.bytes", Kind::Int, BATCH_BYTES_MAX.to_string()),
            fixed("num.partitions", Kind::Int, self.config.partitions.to_string()),
        ]
    }

    pub(crate) async fn describe_configs(&self, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
        let mut results = Vec::with_capacity(request.resources.len());
        for resource in request.resources {
            let DescribeConfigsResource { resource_type, resource_name, configuration_keys, .. } = resource;
            let settings = match resource_type {
                TOPIC => match self.topics.find(&resource_name).await {
                    Ok(topic) => Ok(topic_settings(topic.retention)),
                    Err(error) => Err((code_of(&error), error.to_string())),
                },
                BROKER => Ok(self.broker_settings()),
                _ => Ok(Vec::new()),
            };
            let result = DescribeConfigsResult::default().with_resource_type(resource_type);
            let result = result.with_resource_name(resource_name);
            results.push(match settings {
                Ok(settings) => {
                    let is_requested =
                        |name| configuration_keys.as_ref().is_none_or(|keys| keys.iter().any(|key| &**key == name));
                    let settings = settings.into_iter().filter(|setting| is_requested(setting.name));
                    result.with_configs(settings.map(to_result).collect())
                }
                Err((code, reason)) => {
                    result.with_error_code(code.code()).with_error_message(Some(StrBytes::from_string(reason)))
                }
            });
        }
        DescribeConfigsResponse::default().with_results(results)
    }

    pub(crate) async fn incremental_alter_configs(
        &self,
        request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let mut results = Vec::with_capacity(request.resources.len());
        for resource in request.resources {
            let altered = self.alter(&resource, request.validate_only).await;
            let result = AlterConfigsResourceResponse::default().with_resource_type(resource.resource_type);
            let result = result.with_resource_name(resource.resource_name);
            results.push(match altered {
                Ok(()) => result,
                Err((code, reason)) => {
                    result.with_error_code(code.code()).with_error_message(Some(StrBytes::from_string(reason)))
                }
            });
        }
        IncrementalAlterConfigsResponse::default().with_responses(results)
    }

    async fn alter(&self, resource: &AlterConfigsResource, validate_only: bool) -> Result<(), Refusal> {
        if resource.resource_type != TOPIC {
            let reason =
                "only topics have settings that can be changed here; those of nodes are in their configuration";
            return Err((ResponseError::InvalidRequest, reason.to_owned()));
        }
        check_not_internal(&resource.resource_name)
            .map_err(|code| (code, "the topic is internal: open transactions could lose their records".to_owned()))?;
        // Cached settings would undo a recent change of another limit.
        let topic = self.topics.find_latest(&resource.resource_name).await;
        let mut retention = topic.map_err(|error| (code_of(&error), error.to_string()))?.retention;
        let before = retention;
        for config in &resource.configs {
            let value = match config.config_operation {
                SET => config.value.as_deref(),
                DELETE => None,
                // A list of both policies would mean the same as the newer one alone.
                APPEND if &*config.name == CLEANUP_POLICY => config.value.as_deref(),
                SUBTRACT if &*config.name == CLEANUP_POLICY => {
                    let is_set = config.value.as_deref() == Some(if retention.compact { "compact" } else { "delete" });
                    if !is_set {
                        continue;
                    }
                    None
                }
                _ => {
                    let reason = format!("{} is not a list, it can only be set or deleted", &*config.name);
                    return Err((ResponseError::InvalidConfig, reason));
                }
            };
            apply(&mut retention, &config.name, value)?;
        }
        if validate_only || retention == before {
            return Ok(());
        }
        let altered = self.topics.alter(&resource.resource_name, retention).await;
        altered.map(drop).map_err(|error| match code_of(&error) {
            ResponseError::InvalidTopicException => (ResponseError::InvalidConfig, error.to_string()),
            code => (code, error.to_string()),
        })
    }
}

fn to_result(setting: Setting) -> DescribeConfigsResourceResult {
    let Setting { name, kind, value, is_default, read_only } = setting;
    DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_static_str(name))
        .with_value(Some(StrBytes::from_string(value)))
        .with_config_type(kind as i8)
        .with_read_only(read_only)
        .with_config_source(if is_default { DEFAULT } else { OF_TOPIC })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a setting for compaction or retention were accepted but not applied.
    #[test]
    fn settings_are_applied_or_refused() {
        let mut retention = Retention::default();
        let mut set = |name, value| apply(&mut retention, name, value).map_err(|(code, _)| code);
        assert_eq!(set("retention.ms", Some("604800000")), Ok(()));
        assert_eq!(set("retention.bytes", Some("9000000")), Ok(()));
        assert_eq!(set("retention.bytes", Some("-1")), Ok(()));
        assert_eq!(set("segment.bytes", Some("5")), Ok(()));
        assert_eq!(set("cleanup.policy", Some("compact")), Ok(()));
        assert_eq!(set("cleanup.policy", Some("delete")), Ok(()));
        for (name, value) in [("cleanup.policy", "compact,delete"), ("retention.ms", "-5"), ("retention.msec", "5")] {
            assert_eq!(set(name, Some(value)), Err(ResponseError::InvalidConfig), "{name}");
        }
        assert_eq!(retention, Retention { max_age_ms: Some(604_800_000), ..Retention::default() });
    }
}
