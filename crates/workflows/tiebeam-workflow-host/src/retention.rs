//! Reads from the settings how long finished workflows are kept.
//!
//! `workflows/retention/NAME` is for the instances of one definition, `workflows/retention` for all others:
//! `{"max_age_ms": 604800000, "max_count": 1000}`, each field optional.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Deserialize;
use tiebeam_kv::Kv;
use tiebeam_kv::settings::{LiveSettings, Setting};
use tiebeam_workflow::{Retention, RetentionRules, RetentionSource};

const PATH: &str = "workflows/retention";

/// The value of a setting.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    max_age_ms: Option<u64>,
    max_count: Option<u64>,
}

/// Refuses settings that aren't rules.
pub(crate) fn add_check(settings: &LiveSettings) {
    settings.add_check(PATH, |_: Rule| Ok(()));
}

/// The rules in the cluster's settings.
#[derive(Debug)]
pub(crate) struct RetentionSettings {
    pub(crate) kv: Kv,
}

impl RetentionSource for RetentionSettings {
    fn rules(&self) -> BoxFuture<'static, Option<RetentionRules>> {
        let kv = self.kv.clone();
        async move {
            match kv.table::<Setting>().list("").await {
                Ok(settings) => Some(rules(settings)),
                Err(error) => {
                    tracing::debug!(%error, "settings can't be read, so no finished workflow is deleted now");
                    None
                }
            }
        }
        .boxed()
    }
}

fn rules(settings: Vec<Setting>) -> RetentionRules {
    let mut rules = RetentionRules::default();
    for Setting { path, node, value, .. } in settings {
        let Some(definition) = path.strip_prefix(PATH).filter(|_| node.is_none()) else { continue };
        let Some(value) = value else { continue };

        let rule = match serde_json::from_value::<Rule>(value) {
            Ok(Rule { max_age_ms, max_count }) => {
                Retention { max_age: max_age_ms.map(Duration::from_millis), max_count }
            }
            Err(error) => {
                // Keep all workflows, since deleted ones can't be restored.
                tracing::warn!(path, %error, "retention setting is not valid, so finished workflows are kept");
                Retention::default()
            }
        };

        match definition.strip_prefix('/') {
            Some(definition) => drop(rules.definitions.insert(definition.to_owned(), rule)),
            None if definition.is_empty() => rules.others = rule,
            None => {}
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rules_are_read_by_definition_and_invalid_rules_keep_everything() {
        let setting = |path: &str, value| Setting {
            path: path.to_owned(),
            node: None,
            version: 1,
            value: Some(value),
            by: String::new(),
            at_ms: 0,
        };
        let rules = rules(vec![
            setting("workflows/retention", json!({ "max_count": 5 })),
            setting("workflows/retention/order", json!({ "max_age_ms": 1000 })),
            setting("workflows/retention/pay", json!({ "days": 7 })),
            setting("workflows/retentions", json!(7)),
        ]);
        assert_eq!(rules.others, Retention { max_age: None, max_count: Some(5) });
        let order = Retention { max_age: Some(Duration::from_secs(1)), max_count: None };
        let expected = [("order".to_owned(), order), ("pay".to_owned(), Retention::default())];
        assert_eq!(rules.definitions, expected.into());
    }
}
