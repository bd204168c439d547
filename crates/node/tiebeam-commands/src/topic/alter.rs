//! `tiebeam topic alter`, which removes no limit of a topic without saying so.

use std::io::{Write as _, stderr};

use anyhow::{Context, Result, ensure};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::operations::{AlterTopic, GetTopic, GetTopicSettings, UpdateTopic};
use tiebeam_api::{RetentionView, TopicChange, TopicSettingView, TopicUpdate};

use super::{limit, note_replicas, settings, show_topics};
use crate::http::Node;
use crate::output::{Output, may_continue};
use crate::rebalance::Goal;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    topic: String,
    /// How many partitions it shall have. A key may get into another partition than before from then on.
    #[arg(long)]
    partitions: Option<u32>,
    /// How many core nodes keep each partition. Two become three.
    #[arg(long)]
    replicas: Option<usize>,
    /// Return when each partition has that many replicas. They go on moving if this is interrupted.
    #[arg(long, requires = "replicas")]
    wait: bool,
    #[command(flatten)]
    limits: limit::Limits,
    /// Keep the limits and the compaction that aren't named.
    #[arg(long)]
    keep_limits: bool,
    /// Don't ask before limits or compaction are removed.
    #[arg(long, conflicts_with = "keep_limits")]
    yes: bool,
    #[command(flatten)]
    settings: settings::Settings,
    /// Give a setting its default; may be repeated.
    #[arg(long, value_name = "NAME")]
    reset: Vec<String>,
}

impl Args {
    const fn has_settings(&self) -> bool {
        !self.settings.is_empty() || !self.reset.is_empty()
    }

    /// Without any option, the command removes all limits.
    fn replaces_retention(&self) -> bool {
        let has_limits = self.limits.view() != RetentionView::default();
        let has_counts = self.partitions.is_some() || self.replicas.is_some();
        !self.keep_limits && !self.has_settings() && (has_limits || !has_counts)
    }
}

impl Node {
    pub(super) fn alter_topic(&self, args: Args, output: Output) -> Result<()> {
        let has_settings = args.has_settings();
        let replaces_retention = args.replaces_retention();
        if replaces_retention {
            self.confirm_removals(&args)?;
        }

        let Args { topic, partitions, replicas, wait, limits, keep_limits, settings, reset, .. } = args;
        // Nodes of the first release have only this route.
        if replicas.is_none() && !has_settings && !keep_limits {
            let RetentionView { max_bytes, max_age_ms, compact } = limits.view();
            let change = TopicChange { partitions, max_bytes, max_age_ms, compact };
            return show_topics(output, &[self.send(AlterTopic::new(topic, change))?]);
        }

        let mut update = TopicUpdate::default();
        update.partitions = partitions;
        update.replicas = replicas;
        update.preset = settings.preset;
        update.settings = settings.values([]);
        for name in reset {
            update.settings.entry(name).or_default();
        }
        if replaces_retention {
            update.retention = Some(limits.view());
        } else {
            update.limits = limits.view();
        }

        let altered = self.send(UpdateTopic::new(&topic, update))?;
        note_replicas(&altered, replicas)?;
        if has_settings {
            let all = self.send(GetTopicSettings::new(&topic));
            let mut all = all.context("the topic is changed, but its settings can't be read")?;
            all.retain(|setting| setting.is_set);
            settings::print(output, &all)?;
        } else {
            show_topics(output, &[altered])?;
        }

        if wait { self.wait_for_replicas(Goal::Topic(&topic)).map(drop) } else { Ok(()) }
    }

    /// Names what the new retention removes. Scripts may rely on the removal, so only a person is asked.
    fn confirm_removals(&self, args: &Args) -> Result<()> {
        let topic = &args.topic;
        let removed = match self.try_send(GetTopicSettings::new(topic)) {
            Ok(settings) => removals(&settings, args.limits.view()).join(" and "),
            // The right to change settings includes reading them, so the change is refused too, and says why.
            Err((ErrorKind::Forbidden | ErrorKind::Unauthenticated, _)) => return Ok(()),
            // An older node has the topic, but no such route.
            Err(_) if self.try_send(GetTopic::new(topic)).is_ok() => "all limits that aren't named".to_owned(),
            Err((_, error)) => return Err(error),
        };
        if removed.is_empty() {
            return Ok(());
        }
        writeln!(stderr(), "warning: this removes {removed} from topic {topic}; hint: --keep-limits removes nothing")?;
        ensure!(args.yes || may_continue()?, "topic {topic} is unchanged");
        Ok(())
    }
}

/// Describes the limits and the compaction that are in force under `settings`, and that `new` removes.
fn removals(settings: &[TopicSettingView], new: RetentionView) -> Vec<String> {
    let value =
        |name: &str| settings.iter().find(|setting| setting.name == name).map_or("", |setting| setting.value.as_str());
    let policy = value("cleanup.policy");
    // -1 means no limit.
    let in_force = |name: &str| value(name).parse::<u64>().ok().filter(|_| policy.contains("delete"));
    let keeps_size_limit = value("storage") == "memory" || value("when.full") == "halt";
    let size = RetentionView { max_bytes: in_force("retention.bytes"), ..RetentionView::default() };
    let age = RetentionView { max_age_ms: in_force("retention.ms"), ..RetentionView::default() };

    let mut removed = Vec::new();
    if size.max_bytes.is_some() && new.max_bytes.is_none() && !keeps_size_limit {
        removed.push(format!("the size limit of {}", limit::text(&size)));
    }
    if age.max_age_ms.is_some() && new.max_age_ms.is_none() {
        removed.push(format!("the age limit of {}", limit::text(&age)));
    }
    if policy.contains("compact") && !new.compact {
        removed.push("compaction".to_owned());
    }
    removed
}
