use std::collections::BTreeMap;

use serde_json::Value;
use tiebeam_admin_client::api::{TopicOptions, TopicSettingView, TopicUpdate, TopicView};
use tiebeam_admin_client::operations::{CreateTopic, DeleteTopic, GetTopicSettings, ListTopics, UpdateTopic};

use super::{Declared, Target};
use crate::error::{Error, Result, optional};
use crate::resource::{NoDetails, Pending, Status, TiebeamTopic, TopicSpec, WhenDeleted};

impl Declared for TiebeamTopic {
    type Details = NoDetails;

    fn target(&self) -> (&str, Option<&str>) {
        (&self.spec.cluster, self.spec.name.as_deref())
    }

    fn status(&self) -> Option<&Status<NoDetails>> {
        self.status.as_ref()
    }

    async fn correct(
        &self,
        Target { context, admin, name }: &Target<'_>,
        _: &mut NoDetails,
    ) -> Result<Option<Pending>> {
        let found = admin.send(ListTopics::new()).await?.into_iter().find(|topic| topic.topic == *name);
        let Some(topic) = found else {
            let mut options = TopicOptions::default();
            options.partitions = self.spec.partitions.unwrap_or(1);
            options.replicas = self.spec.replicas;
            options.settings = self.spec.settings.iter().map(|(name, value)| (name.clone(), value.0.clone())).collect();
            admin.send(CreateTopic::new(name, options)).await?;
            context.report(self, "Created", format!("created topic {name}")).await;
            return Ok(None);
        };

        let Some(settings) = optional(admin.send(GetTopicSettings::new(name)).await)? else {
            return Err(Error::Invalid("the cluster's image is too old to correct topics".to_owned()));
        };
        let Some((update, changes)) = difference(&self.spec, &topic, &settings) else { return Ok(None) };

        let topic = admin.send(UpdateTopic::new(name, update)).await?;
        let settings = admin.send(GetTopicSettings::new(name)).await?;
        if let Some((_, left)) = difference(&self.spec, &topic, &settings) {
            return Err(Error::Invalid(format!("the cluster has accepted the spec, but has another value of {left}")));
        }

        context.report(self, "Corrected", format!("changed {changes} of topic {name}")).await;
        Ok(None)
    }

    fn owns_object(&self) -> bool {
        self.spec.when_deleted == WhenDeleted::Delete
    }

    async fn remove(&self, Target { admin, name, .. }: &Target<'_>) -> Result<()> {
        optional(admin.send(DeleteTopic::new(name)).await).map(drop)
    }
}

/// Returns the update that gives a topic its spec, and the names of what it changes; none if there is no difference.
fn difference(spec: &TopicSpec, topic: &TopicView, settings: &[TopicSettingView]) -> Option<(TopicUpdate, String)> {
    let mut update = TopicUpdate::default();
    update.partitions = spec.partitions.filter(|wanted| *wanted as usize != topic.partitions);
    update.replicas = spec.replicas.filter(|wanted| *wanted != topic.replicas);
    let values: BTreeMap<&str, &str> = settings.iter().map(|setting| (&*setting.name, &*setting.value)).collect();
    let differing = spec
        .settings
        .iter()
        .filter(|(name, wanted)| values.get(&***name).is_none_or(|value| !is_same(&wanted.0, value)));
    update.settings.extend(differing.map(|(name, wanted)| (name.clone(), wanted.0.clone())));
    let undeclared = settings.iter().filter(|setting| setting.is_set && !spec.settings.contains_key(&setting.name));
    update.settings.extend(undeclared.map(|setting| (setting.name.clone(), Value::Null)));

    let shape = [update.partitions.map(|_| "partitions"), update.replicas.map(|_| "replicas")];
    let names: Vec<&str> = shape.into_iter().flatten().chain(update.settings.keys().map(String::as_str)).collect();
    let names = names.join(", ");
    (!names.is_empty()).then_some((update, names))
}

/// Returns whether a declared value means the same as the text that the cluster has for it.
fn is_same(wanted: &Value, value: &str) -> bool {
    fn text(value: &Value) -> String {
        match value {
            Value::String(text) => text.clone(),
            Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
            other => other.to_string(),
        }
    }
    let items = |text: &str| {
        let number = |item: &str| {
            item.parse::<i64>().map(|n| n.to_string()).or_else(|_| item.parse::<f64>().map(|n| n.to_string()))
        };
        let items = text.split(',').map(str::trim).map(|item| number(item).unwrap_or_else(|_| item.to_lowercase()));
        items.collect::<std::collections::BTreeSet<_>>()
    };
    items(&text(wanted)) == items(value)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn changes(spec: Value, set: &[(&str, &str)]) -> Option<(TopicUpdate, String)> {
        let topic = from_value(json!({ "topic": "orders", "partitions": 3, "replicas": 3 })).unwrap();
        let setting = |(name, value): &(&str, &str)| {
            from_value(json!({ "name": name, "value": value, "is_set": true, "takes": "", "description": "" })).unwrap()
        };
        difference(&from_value(spec).unwrap(), &topic, &set.iter().map(setting).collect::<Vec<_>>())
    }

    #[test]
    fn other_spellings_of_a_value_are_no_drift() {
        let settings = json!({ "cleanup.policy": ["delete", "Compact"], "retention.ms": 1000, "ratio": "0.50" });
        let set = [("cleanup.policy", "compact,delete"), ("retention.ms", "1000"), ("ratio", "0.5")];
        assert_eq!(changes(json!({ "cluster": "shop", "partitions": 3, "settings": settings }), &set), None);
    }

    #[test]
    fn changed_and_undeclared_settings_are_corrected() {
        let spec = json!({ "cluster": "shop", "partitions": 6, "settings": { "retention.ms": 9007199254740993_i64 } });
        let (update, names) = changes(spec, &[("retention.ms", "9007199254740992"), ("segment.ms", "5")]).unwrap();
        assert_eq!(names, "partitions, retention.ms, segment.ms");
        assert_eq!((update.partitions, update.replicas, &update.settings["segment.ms"]), (Some(6), None, &Value::Null));
    }
}
