//! Changes the settings of topics, brokers and groups.

use std::collections::HashSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    alter_configs_request, alter_configs_response, incremental_alter_configs_response,
};
use tiebeam_topics::catalog::Mode;
use tiebeam_topics::settings::SettingChanges;
use tiebeam_wire::ClusterVersion;

use super::refusal::{Refusal, distinct, mode, outcome, refusal_of, unavailable};
use super::resource::Resource;
use crate::broker::Broker;
use crate::broker_settings::{DYNAMIC, Dynamic, Level};
use crate::brokers::broker_id;
use crate::groups::{GroupSetting, GroupSettings, GroupsConfig};
use crate::internal::check_not_internal;

/// Operations on a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;
/// Adds values to a list, and removes some from it.
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Settings that can't be set, but deleted: `kafka-reassign-partitions.sh --verify` does so after each move.
const THROTTLES: [&str; 5] = [
    "follower.replication.throttled.rate",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.rate",
    "leader.replication.throttled.replicas",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// The treatment of the settings that a request doesn't name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Others {
    Stay,
    AreReset,
}

/// The changes to one resource.
struct Alteration {
    configs: Vec<AlterableConfig>,
    others: Others,
    mode: Mode,
}

impl Broker {
    /// Replaces settings: those of Kafka that aren't named get their defaults.
    pub(crate) async fn alter_configs(&self, request: AlterConfigsRequest) -> AlterConfigsResponse {
        let set = |config: alter_configs_request::AlterableConfig| {
            AlterableConfig::default().with_config_operation(SET).with_name(config.name).with_value(config.value)
        };
        let mut results = Vec::with_capacity(request.resources.len());
        for (resource, is_distinct) in
            distinct(request.resources, |asked| (asked.resource_type, asked.resource_name.clone()))
        {
            let kind = resource.resource_type;
            let name = resource.resource_name;
            let configs = resource.configs;
            let configs = configs.into_iter().map(set).collect();
            let alteration = Alteration { configs, others: Others::AreReset, mode: mode(request.validate_only) };
            let (code, reason) = outcome(&self.alter(kind, &name, is_distinct.map(|()| alteration)).await);
            let result = alter_configs_response::AlterConfigsResourceResponse::default().with_resource_type(kind);
            results.push(result.with_resource_name(name).with_error_code(code).with_error_message(reason));
        }
        AlterConfigsResponse::default().with_responses(results)
    }

    pub(crate) async fn incremental_alter_configs(
        &self,
        request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let mut results = Vec::with_capacity(request.resources.len());
        for (resource, is_distinct) in
            distinct(request.resources, |asked| (asked.resource_type, asked.resource_name.clone()))
        {
            let kind = resource.resource_type;
            let name = resource.resource_name;
            let configs = resource.configs;
            let alteration = Alteration { configs, others: Others::Stay, mode: mode(request.validate_only) };
            let (code, reason) = outcome(&self.alter(kind, &name, is_distinct.map(|()| alteration)).await);
            let result = incremental_alter_configs_response::AlterConfigsResourceResponse::default();
            let result = result.with_resource_type(kind).with_resource_name(name);
            results.push(result.with_error_code(code).with_error_message(reason));
        }
        IncrementalAlterConfigsResponse::default().with_responses(results)
    }

    async fn alter(&self, kind: i8, name: &str, alteration: Result<Alteration, Refusal>) -> Result<(), Refusal> {
        let alteration = alteration?;
        let mut names = HashSet::new();
        if let Some(repeated) = alteration.configs.iter().find(|config| !names.insert(&config.name)) {
            return Err(invalid(format!("the request names {} twice", &*repeated.name)));
        }
        match Resource::parse(kind, name, broker_id(self.brokers.me()))? {
            Resource::Topic(topic) => self.alter_topic(topic, &alteration).await,
            Resource::Broker(level) => self.alter_broker(level, &alteration).await,
            Resource::Group(group) => self.alter_group(group, &alteration).await,
            Resource::WithoutSettings => Err(invalid("only topics, brokers and groups have settings".to_owned())),
        }
    }

    async fn alter_topic(&self, topic: &str, alteration: &Alteration) -> Result<(), Refusal> {
        check_not_internal(topic)
            .map_err(|code| (code, "the topic is internal: waiting records could be lost".to_owned()))?;
        let first = match alteration.others {
            Others::Stay => SettingChanges::new(),
            Others::AreReset => SettingChanges::new().reset_all(),
        };
        let changes = alteration.configs.iter().try_fold(first, add_change)?;
        let altered = self.topics.admin().alter_settings(topic, changes, alteration.mode).await;
        altered.map(drop).map_err(|error| refusal_of(&error))
    }

    async fn alter_group(&self, group: &str, alteration: &Alteration) -> Result<(), Refusal> {
        let mut settings = match alteration.others {
            Others::Stay => GroupSettings::read(&self.kv, group).await.map_err(|error| unavailable(&error))?,
            Others::AreReset => GroupSettings::default(),
        };
        alteration.configs.iter().try_for_each(|config| change_for_group(&mut settings, config))?;

        let GroupsConfig { session_timeout, heartbeat_interval, .. } = settings.over(&self.config.groups);
        if heartbeat_interval > session_timeout / 2 {
            let reason =
                format!("heartbeats every {heartbeat_interval:?} are too rare for sessions of {session_timeout:?}");
            return Err((ResponseError::InvalidConfig, reason));
        }

        let allowed = self.brokers.cluster_version().require(ClusterVersion::V3, "changing the settings of groups");
        allowed.map_err(|needed| invalid(needed.to_string()))?;
        if alteration.mode == Mode::Validate {
            Ok(())
        } else {
            settings.write(&self.kv, group).await.map_err(|error| unavailable(&error))
        }
    }

    /// Checks all changes, and then makes them one after the other.
    async fn alter_broker(&self, level: Level, alteration: &Alteration) -> Result<(), Refusal> {
        alteration.configs.iter().try_for_each(check_for_broker)?;
        // Brokers of earlier releases wouldn't apply them.
        let allowed = self.brokers.cluster_version().require(ClusterVersion::V3, "changing the settings of brokers");
        allowed.map_err(|needed| invalid(needed.to_string()))?;
        if alteration.mode == Mode::Validate {
            return Ok(());
        }

        for stored in self.settings.read().await.map_err(|error| unavailable(&error))? {
            let value = match alteration.configs.iter().find(|config| *config.name == *stored.setting.name()) {
                Some(config) => config.value.as_deref().filter(|_| config.config_operation == SET),
                None => stored.at(level).filter(|_| alteration.others == Others::Stay),
            };
            if value != stored.at(level) {
                self.settings.set(level, stored.setting, value).await.map_err(|error| {
                    if error.is_retryable() {
                        unavailable(&error)
                    } else {
                        (ResponseError::InvalidConfig, error.to_string())
                    }
                })?;
            }
        }
        Ok(())
    }
}

/// Sets `name` to `value`, or to its default if there is none.
pub(super) fn set(changes: SettingChanges, name: &str, value: Option<&str>) -> SettingChanges {
    match value {
        Some(value) => changes.set(name, value),
        None => changes.reset(name),
    }
}

fn add_change(changes: SettingChanges, config: &AlterableConfig) -> Result<SettingChanges, Refusal> {
    let name = &*config.name;
    let value = config.value.as_deref();
    match (config.config_operation, value) {
        (SET, _) => Ok(set(changes, name, value)),
        (DELETE, _) if THROTTLES.contains(&name) => Ok(changes),
        (DELETE, _) => Ok(changes.reset(name)),
        (APPEND, Some(items)) => Ok(changes.append(name, items)),
        (SUBTRACT, Some(items)) => Ok(changes.subtract(name, items)),
        (APPEND | SUBTRACT, None) => Err(invalid(format!("the change of {name} has no value"))),
        (other, _) => Err(unknown_operation(other)),
    }
}

fn check_for_broker(config: &AlterableConfig) -> Result<(), Refusal> {
    let name = &*config.name;
    match (config.config_operation, DYNAMIC.iter().find(|setting| setting.name() == name)) {
        (DELETE, Some(_)) => Ok(()),
        (DELETE, None) if THROTTLES.contains(&name) => Ok(()),
        (SET, Some(setting)) => {
            let checked = config.value.as_deref().map_or(Ok(()), |value| setting.check(value));
            checked.map_err(|error| (ResponseError::InvalidConfig, format!("{name} is refused: {error}")))
        }
        (APPEND | SUBTRACT, Some(_)) => Err((ResponseError::InvalidConfig, format!("{name} is no list"))),
        (SET | DELETE | APPEND | SUBTRACT, None) => Err(invalid(format!(
            "{name} can't be changed at run time, only {} can; hint: set it for each topic, or in the node's \
             configuration",
            DYNAMIC.each_ref().map(Dynamic::name).join(", ")
        ))),
        (other, _) => Err(unknown_operation(other)),
    }
}

fn change_for_group(settings: &mut GroupSettings, config: &AlterableConfig) -> Result<(), Refusal> {
    let name = &*config.name;
    let refused = |reason| (ResponseError::InvalidConfig, reason);
    let setting = GroupSetting::ALL.into_iter().find(|setting| setting.name() == name);
    match (config.config_operation, setting, config.value.as_deref()) {
        (SET, Some(setting), Some(value)) => {
            let value = setting.parse(value).map_err(|error| refused(error.to_string()))?;
            settings.0.insert(setting, value);
        }
        (DELETE, Some(setting), _) | (SET, Some(setting), None) => _ = settings.0.remove(&setting),
        (APPEND | SUBTRACT, Some(_), _) => return Err(refused(format!("{name} is no list"))),
        (SET | DELETE | APPEND | SUBTRACT, None, _) => {
            let known = GroupSetting::ALL.map(GroupSetting::name).join(" and ");
            return Err(refused(format!("groups have no setting {name}, only {known}")));
        }
        (other, ..) => return Err(unknown_operation(other)),
    }
    Ok(())
}

fn unknown_operation(operation: i8) -> Refusal {
    invalid(format!("operation {operation} on a setting is not supported"))
}

const fn invalid(reason: String) -> Refusal {
    (ResponseError::InvalidRequest, reason)
}
