//! Describes the settings of topics, brokers and groups.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_response::CreatableTopicConfigs;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult as Described, DescribeConfigsResult, DescribeConfigsSynonym as Synonym,
};
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_topics::settings::{SETTINGS, Setting, TopicConfig, Values};

use super::refusal::{Refusal, outcome, refusal_of, unavailable};
use super::resource::{BROKER, GROUP, Resource, TOPIC, WITHOUT_SETTINGS};
use crate::broker::Broker;
use crate::broker_settings::{Level, Stored};
use crate::brokers::broker_id;
use crate::error_code::code_of;
use crate::groups::{GroupSetting, GroupSettings, GroupsConfig};

/// The settings of brokers that only show the default of a topic's setting, each with the name of that one.
const FIXED_DEFAULTS: [(&str, &str); 9] = [
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio"),
    ("log.cleanup.policy", "cleanup.policy"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.retention.ms", "retention.ms"),
    ("log.roll.ms", "segment.ms"),
    ("log.segment.bytes", "segment.bytes"),
    ("min.insync.replicas", "min.insync.replicas"),
    ("unclean.leader.election.enable", "unclean.leader.election.enable"),
];

/// Where a value comes from, by Kafka's numbers.
#[derive(Clone, Copy)]
enum Source {
    Topic = 1,
    ThisBroker = 2,
    AllBrokers = 3,
    Configuration = 4,
    Default = 5,
    Group = 8,
}

/// The types of values, by Kafka's numbers.
#[derive(Clone, Copy)]
enum Kind {
    Boolean = 1,
    String = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
}

impl Kind {
    fn of(values: Values) -> Self {
        match values {
            Values::Integer(_, max) if i32::try_from(max).is_ok() => Self::Int,
            Values::Integer(..) | Values::Limit(_) => Self::Long,
            Values::Ratio => Self::Double,
            Values::ListOf(_) | Values::Names => Self::List,
            Values::Only("false", _) => Self::Boolean,
            _ => Self::String,
        }
    }
}

impl Broker {
    pub(crate) async fn describe_configs(&self, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
        let stored = self.settings.read().await.map_err(|error| unavailable(&error));
        let mut results = Vec::with_capacity(request.resources.len());
        for DescribeConfigsResource { resource_type, resource_name, configuration_keys, .. } in request.resources {
            let settings = match &stored {
                Ok(stored) => self.settings_of(resource_type, &resource_name, stored).await,
                Err(refusal) => Err(refusal.clone()),
            };
            let (code, reason) = outcome(&settings);

            let mut settings = settings.unwrap_or_default();
            let keys = configuration_keys.unwrap_or_default();
            settings.retain(|setting| keys.is_empty() || keys.contains(&setting.name));
            for setting in &mut settings {
                setting.synonyms.retain(|_| request.include_synonyms);
                setting.documentation.take_if(|_| !request.include_documentation);
            }

            let result = DescribeConfigsResult::default().with_error_code(code).with_error_message(reason);
            results.push(
                result.with_resource_type(resource_type).with_resource_name(resource_name).with_configs(settings),
            );
        }
        DescribeConfigsResponse::default().with_results(results)
    }

    async fn settings_of(&self, kind: i8, name: &str, stored: &[Stored]) -> Result<Vec<Described>, Refusal> {
        Ok(match Resource::parse(kind, name, broker_id(self.brokers.me()))? {
            Resource::Topic(topic) => {
                let config = self.topics.config(topic).await.map_err(|error| refusal_of(&error))?;
                SETTINGS.iter().map(|setting| of_topic(&config, setting, stored)).collect()
            }
            Resource::Broker(Level::ThisBroker) => {
                let dynamic = stored.iter().filter_map(|stored| of_broker(stored, set_values(stored).collect()));
                dynamic.chain(self.fixed_settings()).collect()
            }
            // Kafka lists only the values that are set for all brokers.
            Resource::Broker(Level::AllBrokers) => {
                let value = |stored: &Stored| {
                    Some(synonym(stored.setting.name(), stored.at(Level::AllBrokers)?, Source::AllBrokers))
                };
                stored.iter().filter_map(|stored| of_broker(stored, vec![value(stored)?])).collect()
            }
            Resource::Group(group) => {
                let settings = GroupSettings::read(&self.kv, group).await.map_err(|error| unavailable(&error))?;
                GroupSetting::ALL.map(|setting| of_group(&settings, setting, &self.config.groups)).into()
            }
            Resource::WithoutSettings => Vec::new(),
        })
    }

    /// Returns the settings of this broker that can't be changed at run time.
    fn fixed_settings(&self) -> impl Iterator<Item = Described> {
        let me = self.brokers.me();
        let groups = self.config.groups;
        let configured = [
            (
                "advertised.listeners",
                Kind::String,
                format!("{}://{}", self.security_protocol(), self.brokers.address()),
            ),
            ("auto.create.topics.enable", Kind::Boolean, self.config.create_topics.to_string()),
            ("broker.id", Kind::Int, broker_id(me).to_string()),
            ("group.consumer.heartbeat.interval.ms", Kind::Int, groups.heartbeat_interval.as_millis().to_string()),
            ("group.consumer.session.timeout.ms", Kind::Int, groups.session_timeout.as_millis().to_string()),
            ("offsets.retention.minutes", Kind::Int, (groups.offsets_retention.as_secs() / 60).to_string()),
            ("node.id", Kind::Int, broker_id(me).to_string()),
            ("num.partitions", Kind::Int, self.config.partitions.to_string()),
        ];
        let rack = self.brokers.racks().remove(&me).map(|rack| ("broker.rack", Kind::String, rack.to_string()));

        let configured = configured
            .into_iter()
            .chain(rack)
            .map(|(name, kind, value)| described(name, kind, vec![synonym(name, &value, Source::Configuration)]));
        let defaults = FIXED_DEFAULTS.into_iter().filter_map(|(name, of_topics)| {
            let setting = Setting::named(of_topics).ok()?;
            Some(described(name, Kind::of(setting.values), vec![synonym(name, setting.default, Source::Default)]))
        });
        configured.chain(defaults).map(|setting| setting.with_read_only(true))
    }

    /// Returns how clients connect, in the words of Kafka's `security.protocol`.
    pub(super) fn security_protocol(&self) -> &'static str {
        match (self.config.tls.is_some(), !self.requires_sign_in) {
            (false, true) => "PLAINTEXT",
            (true, true) => "SSL",
            (false, false) => "SASL_PLAINTEXT",
            (true, false) => "SASL_SSL",
        }
    }

    /// Lists the topics, the brokers and the groups with settings.
    /// Version 0 asks only for subscriptions to the metrics of clients.
    pub(crate) async fn list_config_resources(
        &self,
        request: ListConfigResourcesRequest,
        version: i16,
    ) -> ListConfigResourcesResponse {
        let kinds = request.resource_types;
        let answer = ListConfigResourcesResponse::default();
        if !kinds.iter().all(|kind| [TOPIC, BROKER, GROUP].contains(kind) || WITHOUT_SETTINGS.contains(kind)) {
            return answer.with_error_code(ResponseError::UnsupportedVersion.code());
        }

        let is_asked = |kind| version > 0 && (kinds.is_empty() || kinds.contains(&kind));
        let mut found = Vec::new();
        if is_asked(BROKER) {
            found.extend(self.brokers.all().into_keys().map(|node| (BROKER, broker_id(node).to_string())));
        }
        if is_asked(GROUP) {
            match GroupSettings::groups(&self.kv).await {
                Ok(groups) => found.extend(groups.into_iter().map(|group| (GROUP, group))),
                Err(error) => return answer.with_error_code(unavailable(&error).0.code()),
            }
        }
        if is_asked(TOPIC) {
            match self.listed_topics().await {
                Ok(topics) => found.extend(topics.into_iter().map(|topic| (TOPIC, topic.name))),
                Err(error) => return answer.with_error_code(code_of(&error).code()),
            }
        }

        let resource = |(kind, name): (i8, String)| {
            ConfigResource::default().with_resource_type(kind).with_resource_name(name.into())
        };
        answer.with_config_resources(found.into_iter().map(resource).collect())
    }
}

/// Returns all settings of a topic as the answer to its creation has them.
pub(super) fn of_created_topic(config: &TopicConfig, stored: &[Stored]) -> Vec<CreatableTopicConfigs> {
    let convert = |described: Described| {
        let setting = CreatableTopicConfigs::default().with_name(described.name).with_value(described.value);
        setting.with_read_only(described.read_only).with_config_source(described.config_source)
    };
    SETTINGS.iter().map(|setting| convert(of_topic(config, setting, stored))).collect()
}

fn of_topic(config: &TopicConfig, setting: &Setting, stored: &[Stored]) -> Described {
    let own = config.get(setting.name).map(|value| synonym(setting.name, value, Source::Topic));
    let inherited = stored.iter().filter(|entry| entry.setting.of_topics == setting.name).flat_map(set_values);
    // The default of a topic in memory may be another than that of the setting.
    let default = if own.is_some() { setting.default } else { config.value(setting) };
    let values = own.into_iter().chain(inherited).chain([synonym(setting.name, default, Source::Default)]);
    let described = described(setting.name, Kind::of(setting.values), values.collect());
    described.with_read_only(setting.is_fixed()).with_documentation(Some(StrBytes::from_static_str(setting.doc)))
}

fn of_broker(stored: &Stored, mut values: Vec<Synonym>) -> Option<Described> {
    let name = stored.setting.name();
    let setting = Setting::named(stored.setting.of_topics).ok()?;
    values.push(synonym(name, setting.default, Source::Default));
    let described = described(name, Kind::of(setting.values), values);
    Some(described.with_documentation(Some(StrBytes::from_static_str(setting.doc))))
}

fn of_group(settings: &GroupSettings, setting: GroupSetting, config: &GroupsConfig) -> Described {
    let own = settings.0.get(&setting).map(|ms| synonym(setting.name(), &ms.to_string(), Source::Group));
    let default = synonym(setting.name(), &setting.of(config).as_millis().to_string(), Source::Default);
    described(setting.name(), Kind::Int, own.into_iter().chain([default]).collect())
}

/// Returns the values that are set, in the order of their precedence.
fn set_values(stored: &Stored) -> impl Iterator<Item = Synonym> {
    let levels = [(Level::ThisBroker, Source::ThisBroker), (Level::AllBrokers, Source::AllBrokers)];
    levels.into_iter().filter_map(|(level, source)| Some(synonym(stored.setting.name(), stored.at(level)?, source)))
}

/// Describes a setting with these `values`, of which the first is in force.
fn described(name: &'static str, kind: Kind, values: Vec<Synonym>) -> Described {
    let Synonym { value, source, .. } = values.first().cloned().unwrap_or_default();
    let described = Described::default().with_name(name.into()).with_config_type(kind as i8);
    described.with_value(value).with_config_source(source).with_synonyms(values)
}

fn synonym(name: &'static str, value: &str, source: Source) -> Synonym {
    Synonym::default().with_name(name.into()).with_value(Some(value.to_owned().into())).with_source(source as i8)
}
