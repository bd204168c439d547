//! The options that set a topic's settings. The node checks their names and values.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use serde_json::Value;
use tiebeam_api::{TopicPreset, TopicSettingView};

use super::limit;
use crate::output::{Output, show};

/// The settings that can be changed at any time.
#[derive(Debug, clap::Args)]
pub(super) struct Settings {
    /// Settings for a common purpose, which the other options override: development, high-throughput, high-durability
    /// or compliance.
    #[arg(long)]
    pub(super) preset: Option<TopicPreset>,
    /// Whether a partition that has reached its size limit deletes its oldest records, or refuses new ones.
    #[arg(long, value_parser = ["wrap", "halt"])]
    when_full: Option<String>,
    /// A setting, such as segment.ms=1h or max.message.bytes=5MB; may be repeated. `tiebeam topic settings` lists them.
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,
}

impl Settings {
    pub(super) const fn is_empty(&self) -> bool {
        self.preset.is_none() && self.when_full.is_none() && self.set.is_empty()
    }

    /// Returns the values by their names, after those of `others` that are given.
    pub(super) fn values<const N: usize>(self, others: [(&str, Option<String>); N]) -> BTreeMap<String, Value> {
        let named = others.into_iter().chain([("when.full", self.when_full)]);
        let given = named.filter_map(|(name, value)| Some((name.to_owned(), value?)));
        given.chain(self.set).map(|(name, value)| (name, Value::String(value))).collect()
    }
}

fn assignment(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("expected NAME=VALUE, such as segment.ms=1h")?;
    let number = limit::without_unit(name, value);
    Ok((name.to_owned(), number.map_or_else(|| value.to_owned(), |number| number.to_string())))
}

pub(super) fn print(output: Output, settings: &[TopicSettingView]) -> Result<()> {
    show(output, &["setting", "value", "source"], settings, |setting: &TopicSettingView| {
        [setting.name.clone(), setting.value.clone(), if setting.is_set { "topic" } else { "default" }.to_owned()]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_converted_only_for_settings_of_their_kind() {
        let value = |text| assignment(text).unwrap().1;
        let texts = ["segment.ms=1h", "segment.bytes=2MiB", "segment.bytes=1h", "directory=7d", "retention.ms=-1"];
        assert_eq!(texts.map(value), ["3600000", "2097152", "1h", "7d", "-1"]);
        assert!(assignment("segment.ms").is_err());
    }
}
