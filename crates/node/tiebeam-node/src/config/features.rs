//! Refuses the keys of subsystems that a program was built without. It has no types for them, so this works on TOML.

use tiebeam_net::Tier;
use toml::{Table, Value};

/// The sections that only some programs have, each with the lowest tier that has it.
const SECTIONS: [(&str, Tier); 6] = [
    ("topics", Tier::Durable),
    ("tasks", Tier::Durable),
    ("kafka", Tier::Node),
    ("backup", Tier::Node),
    ("services", Tier::Node),
    ("models", Tier::Node),
];

/// A key that is set, and the feature that it needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MissingFeature {
    pub(super) key: String,
    pub(super) feature: &'static str,
}

/// Removes the sections that `tier` lacks. Fails if a key is set that couldn't take effect, unless it concerns
/// deployments or models and `services.required` is false.
pub(super) fn remove_missing(tier: Tier, table: &mut Table) -> Result<(), MissingFeature> {
    if tier < Tier::Node && are_services_optional(table) {
        tracing::info!("this node runs no deployments and no models: its program lacks the feature `node`");
        table.remove("services");
        table.remove("models");
        remove_key(table, "node", "labels");
    }

    for (section, keys) in table.iter() {
        for (key, value) in keys.as_table().into_iter().flatten() {
            let needed = tier_of(section, key);
            if needed > tier && !is_empty(value) {
                let feature = if section == "backup" { "backup" } else { needed.feature() };
                return Err(MissingFeature { key: format!("{section}.{key}"), feature });
            }
        }
    }

    for section in missing_sections(tier) {
        // Anything else is refused as an unknown key.
        if table.get(section).is_some_and(Value::is_table) {
            table.remove(section);
        }
    }
    Ok(())
}

/// Removes the allowed images if `services.required` is false. For a program without the feature `docker`.
pub(super) fn remove_optional_images(table: &mut Table) {
    if are_services_optional(table)
        && let Some(images) = remove_key(table, "services", "allow_images")
        && !is_empty(&images)
    {
        tracing::info!("this node runs no containers: its program lacks the feature `docker`");
    }
}

/// Sets the key of an environment variable if `tier` lacks its section, so that it counts as one of the file does.
pub(super) fn override_missing(tier: Tier, table: &mut Table, variable: &str, value: &str) {
    let Some((section, key)) = key_of_missing_section(tier, variable) else { return };
    let value = match value.trim() {
        "false" => Value::Boolean(false),
        text => Value::from(text),
    };
    let section = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
    if let Some(section) = section.as_table_mut() {
        section.insert(key, value);
    }
}

/// Returns the section and the key that an environment variable names, if `tier` lacks that section.
pub(super) fn key_of_missing_section(tier: Tier, variable: &str) -> Option<(&'static str, String)> {
    let variable = variable.to_ascii_lowercase();
    let (named, key) = variable.strip_prefix("tiebeam_")?.split_once('_')?;
    let section = missing_sections(tier).find(|section| *section == named)?;
    Some((section, key.to_owned()))
}

fn missing_sections(tier: Tier) -> impl Iterator<Item = &'static str> {
    SECTIONS.into_iter().filter(move |(_, needed)| *needed > tier).map(|(section, _)| section)
}

/// Returns the lowest tier in which a key has an effect.
fn tier_of(section: &str, key: &str) -> Tier {
    if matches!((section, key), ("node", "labels") | ("tasks", "aws_models")) {
        return Tier::Node;
    }
    SECTIONS.into_iter().find(|(name, _)| *name == section).map_or(Tier::Cluster, |(_, tier)| tier)
}

fn are_services_optional(table: &Table) -> bool {
    table.get("services").and_then(|services| services.get("required")) == Some(&Value::Boolean(false))
}

fn remove_key(table: &mut Table, section: &str, key: &str) -> Option<Value> {
    table.get_mut(section)?.as_table_mut()?.remove(key)
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::String(text) => text.trim().is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Table(items) => items.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(text: &str) -> Table {
        text.parse().unwrap()
    }

    #[test]
    fn key_of_a_missing_subsystem_is_refused_with_its_feature() {
        for (key, lacking, feature, having) in [
            ("topics.memory_bytes", Tier::Cluster, "durable", Tier::Durable),
            ("tasks.hosts", Tier::Cluster, "durable", Tier::Durable),
            ("tasks.aws_models", Tier::Durable, "node", Tier::Node),
            ("kafka.listen", Tier::Cluster, "node", Tier::Node),
            ("backup.location", Tier::Durable, "backup", Tier::Node),
            ("services.allow_programs", Tier::Durable, "node", Tier::Node),
            ("models.hub", Tier::Durable, "node", Tier::Node),
            ("node.labels", Tier::Durable, "node", Tier::Node),
        ] {
            let given = table(&format!("{key} = 1"));
            let missing = MissingFeature { key: key.to_owned(), feature };
            assert_eq!(remove_missing(lacking, &mut given.clone()), Err(missing));
            let mut kept = given.clone();
            remove_missing(having, &mut kept).unwrap();
            assert_eq!(kept, given);
        }
    }

    #[test]
    fn empty_sections_and_values_need_no_feature() {
        let mut config = table("node.id = 1\nkafka.listen = ''\ntasks.hosts = []\n[backup]");
        remove_missing(Tier::Cluster, &mut config).unwrap();
        assert_eq!(config, table("node.id = 1"));
    }

    #[test]
    fn services_that_are_not_required_are_left_out_but_excuse_no_other_section() {
        let text = "services = { required = false, allow_images = ['a'] }\nmodels.hub = 'b'\n";
        let mut config = table(text);
        remove_optional_images(&mut config);
        assert_eq!(config, table("services.required = false\nmodels.hub = 'b'"));
        remove_missing(Tier::Durable, &mut config).unwrap();
        assert_eq!(config, Table::new());

        let mut config = table(&format!("{text}kafka.listen = 'c'"));
        assert_eq!(remove_missing(Tier::Durable, &mut config).unwrap_err().key, "kafka.listen");

        let mut required = table("services.allow_images = ['a']");
        remove_optional_images(&mut required);
        assert_eq!(required, table("services.allow_images = ['a']"));
    }

    #[test]
    fn variables_of_missing_sections_count_as_keys() {
        let mut config = Table::new();
        override_missing(Tier::Durable, &mut config, "TIEBEAM_KAFKA_CLIENT_CA", "a");
        override_missing(Tier::Durable, &mut config, "TIEBEAM_SERVICES_REQUIRED", "false");
        override_missing(Tier::Durable, &mut config, "TIEBEAM_TOPICS_MEMORY_BYTES", "1");
        assert_eq!(config, table("kafka.client_ca = 'a'\nservices.required = false"));
    }
}
