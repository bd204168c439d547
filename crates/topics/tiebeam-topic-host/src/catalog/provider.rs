//! Topics in the files of an application.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::declared::{AppliedResource, Relation, TopicSpec};
use tiebeam_declared::provider::{Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, parse};
use tiebeam_topics::catalog::{Mode, NewTopic, Retention};
use tiebeam_topics::internal::InternalTopic;
use tiebeam_topics::settings::{SETTINGS, SettingChanges, TopicConfig, TopicSettings, WhenFull};
use tiebeam_topics::{PartitionStatus, Topics};
use tiebeam_units::{parse_duration_ms, parse_size};

use super::changes::Update;
use super::creation::Creation;
use super::replication::{REPLICAS_DEFAULT, replicas_key, wanted, wanted_for};
use super::{Catalog, CreateTopicError, PREFIX, entry};
use crate::declared_settings::DeclaredSettings;
use crate::operations::problems::topic_problem;
use crate::operations::settings::{of_preset, of_values};

pub(crate) struct TopicProvider {
    pub(crate) catalog: Catalog,
    pub(crate) topics: Topics,
}

impl Provider for TopicProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<TopicSpec>("topics")
            .after(&["schemas"])
            .changed_by_operators()
            .deleted_by_administrators()
            .holding_data()
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let layout = self.catalog.layout().await.map_err(problem)?;
            let entries = self.catalog.kv.list(PREFIX).await?;
            let counts = self.catalog.kv.list(&replicas_key("")).await?;
            let mut counts: BTreeMap<_, _> = counts.into_iter().map(|pair| (pair.key.clone(), pair)).collect();

            let mut specs = Specs::new();
            for pair in entries {
                let name = &pair.key[PREFIX.len()..];
                if InternalTopic::of(name).is_none() {
                    let topic = entry(name, &pair.value).map_err(problem)?;
                    let replicas = wanted(&layout, counts.remove(&replicas_key(name)), &topic.meta);
                    specs.insert(name.to_owned(), to_spec(topic.meta.partitions.len() as u32, replicas, &topic.config));
                }
            }
            Ok(specs)
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move {
            let (spec, config) = validate(draft.name, draft.spec)?;
            let current: TopicSpec = draft.current.map(parse).transpose()?.unwrap_or_default();
            let partitions = spec.partitions.or(current.partitions).unwrap_or(1);
            Ok(to_spec(partitions, wanted_for(spec.replicas.or(current.replicas)), &config))
        })
    }

    fn references(&self, name: &str, spec: &Value, _: &Resources) -> Vec<Reference> {
        let settings = DeclaredSettings::of(spec);
        let is_validated = |part: &&str| settings.has(&format!("confluent.{part}.schema.validation"), "true");
        let subject = |part| Reference::new("settings", Relation::Uses, "schemas", &format!("{name}-{part}"));
        ["key", "value"].into_iter().filter(is_validated).map(subject).map(Reference::optional).collect()
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move { self.store(draft.name, draft.spec, Mode::Validate).await })
    }

    fn destroys_data<'a>(&'a self, name: &'a str, after: Option<&'a Value>) -> Outcome<'a, bool> {
        Box::pin(async move {
            let Some(after) = after else { return Ok(true) };
            let old = self.catalog.read_existing(name).await.map_err(problem)?.entry;
            let (_, new) = validate(name, after)?;
            if !keeps_less(&old.settings, &new.settings()) {
                return Ok(false);
            }

            let partitions = self.topics.status(name).await.map_err(topic_problem)?.partitions;
            let is_empty =
                |partition: &PartitionStatus| partition.extent.as_ref().is_ok_and(|extent| extent.start == extent.end);
            Ok(!partitions.iter().all(is_empty))
        })
    }

    fn apply<'a>(&'a self, _: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            self.store(name, spec, Mode::Apply).await?;
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, _: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { self.topics.delete(name).await.map_err(topic_problem) })
    }
}

impl TopicProvider {
    async fn store(&self, name: &str, spec: &Value, mode: Mode) -> Result<(), Problem> {
        let (TopicSpec { partitions, replicas, .. }, config) = validate(name, spec)?;
        let settings = SettingChanges::new().replace_all(config);

        let Some(stored) = self.catalog.read(name).await.map_err(problem)? else {
            let partitions = partitions.unwrap_or(1);
            let topic = NewTopic { name: name.to_owned(), partitions, replicas, retention: Retention::default() };
            let created = self.catalog.create_entry(topic, settings, Creation::Idempotent, mode).await;
            return created.map(drop).map_err(problem);
        };

        super::restore::check_restored(stored.entry).map_err(problem)?;

        // Setting the same number again would discard the assignments that an operator has chosen.
        let present = wanted_for(self.catalog.asked_replicas(name).await.map_err(problem)?);
        let replicas = replicas.filter(|_| wanted_for(replicas) != present);
        let update = Update { partitions, replicas, settings: Some(settings), ..Update::default() };
        self.catalog.update_entry(name, update, mode).await.map(drop).map_err(problem)
    }
}

fn validate(name: &str, spec: &Value) -> Result<(TopicSpec, TopicConfig), Problem> {
    if InternalTopic::of(name).is_some() {
        return Err(Problem::invalid("this topic is internal; hint: choose another name"));
    }
    let spec: TopicSpec = parse(spec)?;

    let mut config = of_preset(spec.preset).apply(TopicConfig::default()).map_err(Problem::invalid)?;
    for (setting, value) in &spec.settings {
        config = with_setting(config, setting, value)?;
    }
    Ok((spec, config))
}

/// Returns whether `new` may delete records that `old` keeps.
fn keeps_less(old: &TopicSettings, new: &TopicSettings) -> bool {
    let bytes = |settings: &TopicSettings| {
        // A topic that halts at its size limit deletes nothing because of it.
        settings.retention.max_bytes.filter(|_| settings.when_full != WhenFull::Halt).unwrap_or(u64::MAX)
    };
    let age = |settings: &TopicSettings| settings.retention.max_age_ms.unwrap_or(u64::MAX);
    let begins_compaction = new.retention.compact && !old.retention.compact;
    let drops_reader = old.retention_readers.iter().any(|reader| !new.retention_readers.contains(reader));
    bytes(new) < bytes(old) || age(new) < age(old) || begins_compaction || drops_reader
}

fn with_setting(config: TopicConfig, name: &str, value: &Value) -> Result<TopicConfig, Problem> {
    let number = match value {
        // In TOML, `retention.ms = 1` without quotes is a table `retention`.
        Value::Object(parts) => {
            return parts
                .iter()
                .try_fold(config, |config, (part, value)| with_setting(config, &format!("{name}.{part}"), value));
        }
        Value::String(text) if text.parse::<i64>().is_ok() => None,
        Value::String(text) if name.ends_with(".ms") => parse_duration_ms(text).ok(),
        Value::String(text) if name.ends_with(".bytes") => parse_size(text).ok(),
        _ => None,
    };
    let change = of_values([(name.to_owned(), number.map_or_else(|| value.clone(), Value::from))].into());
    change.apply(config).map_err(|error| Problem::invalid(format!("settings.{name}: {error}")))
}

/// Leaves out the default number of replicas, so that the spec also fits a cluster with fewer cores.
fn to_spec(partitions: u32, replicas: usize, config: &TopicConfig) -> Value {
    let mut spec = TopicSpec::default();
    spec.partitions = Some(partitions);
    spec.replicas = (replicas != REPLICAS_DEFAULT).then_some(replicas);
    let values =
        SETTINGS.iter().filter_map(|setting| Some((setting.name.to_owned(), Value::from(config.get(setting.name)?))));
    spec.settings = values.collect();
    json!(spec)
}

fn problem(error: CreateTopicError) -> Problem {
    topic_problem(error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_compaction_beside_an_age_limit_keeps_less() {
        let settings = |values: Value| validate("a", &json!({ "settings": values })).unwrap().1.settings();
        let hour = settings(json!({ "retention.ms": "1h" }));
        assert!(keeps_less(&settings(json!({ "retention.ms": "1h", "cleanup.policy": "compact" })), &hour));
        assert!(!keeps_less(&hour, &settings(json!({ "retention.ms": "2h" }))));
    }

    #[test]
    fn all_spellings_of_a_setting_are_equal() {
        for settings in [json!({ "retention.ms": 60_000 }), json!({ "retention": { "ms": "1m" } })] {
            let (_, config) = validate("orders", &json!({ "settings": settings })).unwrap();
            assert_eq!(to_spec(1, 3, &config), json!({ "partitions": 1, "settings": { "retention.ms": "60000" } }));
        }
    }
}
