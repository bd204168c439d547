use std::time::Duration;

use super::*;
use crate::partition::Retention;

fn config(values: &[(&str, &str)]) -> Result<TopicConfig, String> {
    let changes = values.iter().fold(SettingChanges::new(), |all, (name, value)| all.set(name, value));
    let config = changes.apply(TopicConfig::default()).and_then(|config| config.check(3).map(|()| config));
    config.map_err(|error| error.to_string())
}

#[test]
fn defaults_of_the_table_are_valid_and_in_force() {
    let defaults: Vec<_> = SETTINGS.iter().map(|setting| (setting.name, setting.default)).collect();
    assert_eq!(config(&defaults).unwrap().settings(), TopicSettings::default());
    assert!(defaults.is_sorted());
}

/// Doesn't compile if a field is added, which needs a setting.
#[test]
fn each_field_has_a_setting_that_reads_back() {
    let values = [
        ("cleanup.policy", "compact,delete"),
        ("compression.type", "zstd"),
        ("confluent.key.schema.validation", "true"),
        ("confluent.value.schema.validation", "true"),
        ("delete.retention.ms", "1"),
        ("directory", "cold"),
        ("file.delete.delay.ms", "2"),
        ("flush.ms", "1000"),
        ("index.interval.bytes", "3"),
        ("max.compaction.lag.ms", "5"),
        ("max.message.bytes", "16703488"),
        ("message.format.version", "0.11.0"),
        ("message.timestamp.after.max.ms", "6"),
        ("message.timestamp.before.max.ms", "7"),
        ("message.timestamp.type", "LogAppendTime"),
        ("min.cleanable.dirty.ratio", "0.25"),
        ("min.compaction.lag.ms", "4"),
        ("min.insync.replicas", "2"),
        ("retention.bytes", "2000000"),
        ("retention.ms", "8"),
        ("retention.readers", "billing,route.copy"),
        ("segment.bytes", "9000"),
        ("segment.index.bytes", "10"),
        ("segment.jitter.ms", "11"),
        ("segment.ms", "12"),
        ("when.full", "halt"),
    ];
    let config = config(&values).unwrap();
    let ms = Duration::from_millis;
    let expected = TopicSettings {
        retention: Retention { max_bytes: Some(2_000_000), max_age_ms: Some(8), compact: true },
        retention_readers: vec!["billing".to_owned(), "route.copy".to_owned()],
        when_full: WhenFull::Halt,
        storage: Storage::Durable,
        directory: Some("cold".to_owned()),
        batch_bytes_max: 16_703_488,
        compression: Some(Compression::Zstd),
        in_sync_replicas_min: 2,
        timestamp_type: TimestampType::Broker,
        timestamp_before_max: Some(ms(7)),
        timestamp_after_max: Some(ms(6)),
        validates_keys: true,
        validates_values: true,
        segment_bytes_max: 9_000,
        segment_age_max: ms(12),
        segment_jitter_max: ms(11),
        index_bytes_max: 10,
        index_interval_bytes: 3,
        file_delete_delay: ms(2),
        tombstone_retention: ms(1),
        compaction_lag_min: ms(4),
        compaction_lag_max: Some(ms(5)),
        dirty_ratio_min: 0.25,
        restore: None,
        lineage: crate::item::Lineage::default(),
    };
    assert_eq!(config.settings(), expected);
    values.iter().for_each(|(name, value)| assert_eq!(config.get(name), Some(*value)));
}

#[test]
fn limits_are_kept_but_apply_only_with_the_policy_delete() {
    let compacted = config(&[("cleanup.policy", "compact"), ("retention.ms", "5")]).unwrap();
    assert_eq!(compacted.settings().retention, Retention { compact: true, ..Retention::default() });
    let both = SettingChanges::new().append("cleanup.policy", "delete, compact").apply(compacted).unwrap();
    assert_eq!(both.get("cleanup.policy"), Some("compact,delete"));
    assert_eq!(both.settings().retention, Retention { compact: true, max_age_ms: Some(5), max_bytes: None });
    let neither = SettingChanges::new().subtract("cleanup.policy", "compact,delete").apply(both).unwrap();
    assert_eq!(neither.settings().retention, Retention::default());
}

#[test]
fn readers_are_a_bounded_list_that_kafkas_reset_leaves_alone() {
    let name = "retention.readers";
    let changed = SettingChanges::new().append(name, "b, c").subtract(name, "a").reset_all();
    assert_eq!(changed.apply(config(&[(name, "a, b")]).unwrap()).unwrap().get(name), Some("b,c"));
    assert!(changed.apply(config(&[(name, &"x".repeat(1_024))]).unwrap()).is_err());
    assert!(config(&[(name, "route.*")]).unwrap_err().contains("whole names"));
}

#[test]
fn topic_in_memory_has_a_size_limit_by_default() {
    let settings = config(&[("storage", "memory")]).unwrap().settings();
    assert_eq!((settings.storage, settings.retention.max_bytes), (Storage::Memory, Some(64 << 20)));
}

#[test]
fn values_that_cannot_take_effect_are_refused_with_the_reason() {
    for (values, reason) in [
        (&[("retention.msec", "5")][..], "setting \"retention.msec\" is not supported"),
        (&[("retention.ms", "-5")], "can't be \"-5\": expected a number from 0, or -1 for no limit"),
        (&[("retention.bytes", "9")], "expected a number from 1048576"),
        (&[("max.message.bytes", "16777217")], "expected a number from 128 to 16777216"),
        (&[("retention.ms", "9223372036854775808")], "expected a number from 0, or -1"),
        (&[("min.cleanable.dirty.ratio", "NaN")], "expected a number from 0 to 1"),
        (&[("cleanup.policy", "compact,drop")], "expected a list of compact, delete"),
        (&[("directory", "../up")], "expected up to 64 letters"),
        (&[("message.format.version", "0.10.2")], "expected 0.11 or later"),
        (&[("unclean.leader.election.enable", "true")], "since a leader always has all acknowledged records"),
        (&[("min.insync.replicas", "3")], "can't exceed 2: a majority of the 3 replicas commits a record"),
        (&[("min.compaction.lag.ms", "2"), ("max.compaction.lag.ms", "1")], "can't be less than"),
        (&[("when.full", "halt")], "when.full=halt needs a size limit"),
        (&[("storage", "memory"), ("retention.bytes", "-1")], "storage=memory needs a size limit"),
        (&[("storage", "memory"), ("cleanup.policy", "compact")], "storage=memory needs a size limit"),
        (&[("storage", "memory"), ("directory", "cold")], "can't have a directory"),
    ] {
        let error = config(values).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    let long = "x".repeat(100_000);
    assert!([(&*long, "1"), ("directory", &*long)].iter().all(|value| config(&[*value]).unwrap_err().len() < 200));
}

#[test]
fn retention_replaces_only_its_three_settings() {
    let before = config(&[("cleanup.policy", "compact"), ("retention.ms", "5"), ("segment.ms", "7")]).unwrap();
    let changes = SettingChanges::new().retention(Retention { max_bytes: Some(1 << 20), ..Retention::default() });
    assert_eq!(changes.apply(before).ok(), config(&[("retention.bytes", "1048576"), ("segment.ms", "7")]).ok());
}

#[test]
fn topic_that_needs_a_size_limit_keeps_it_unless_another_is_named() {
    let age = Retention { max_age_ms: Some(5), ..Retention::default() };
    let size = ("retention.bytes", "200000000");
    for kind in [("storage", "memory"), ("when.full", "halt")] {
        let after = |changes: SettingChanges| changes.apply(config(&[kind, size]).unwrap()).ok();
        let with_age = config(&[kind, size, ("retention.ms", "5")]).ok();
        assert_eq!(after(SettingChanges::new().retention(age)), with_age);
        assert_eq!(after(SettingChanges::new().reset_all().set("retention.ms", 5)), with_age);
        let larger = SettingChanges::new().reset_all().set("retention.bytes", 300_000_000);
        assert_eq!(after(larger), config(&[kind, ("retention.bytes", "300000000")]).ok());
    }
    let wraps = SettingChanges::new().reset_all().set("when.full", "wrap");
    assert_eq!(
        wraps.apply(config(&[("when.full", "halt"), size]).unwrap()).ok(),
        config(&[("when.full", "wrap")]).ok()
    );
}

#[test]
fn added_limits_take_effect_in_a_compacted_topic_and_change_no_others() {
    let after = |before: &[(&str, &str)], changes: SettingChanges| {
        let Retention { max_bytes, max_age_ms, compact } =
            changes.apply(config(before).unwrap()).unwrap().settings().retention;
        (max_bytes, max_age_ms, compact)
    };
    let add =
        |max_age_ms, compact| SettingChanges::new().add_retention(Retention { max_bytes: None, max_age_ms, compact });
    let compact = ("cleanup.policy", "compact");
    let age = ("retention.ms", "7");
    assert_eq!(after(&[compact], add(Some(1), false)), (None, Some(1), true));
    assert_eq!(after(&[("cleanup.policy", "compact,delete"), age], add(None, true)), (None, Some(7), true));
    assert_eq!(after(&[compact, age], SettingChanges::new().preset(Preset::Development)), (Some(3 << 20), None, true));
}

#[test]
fn usual_values_of_other_systems_are_accepted() {
    let values = [
        ("max.message.bytes", "16777216"),
        ("segment.bytes", "2147483648"),
        ("message.timestamp.difference.max.ms", "5"),
        ("message.timestamp.after.max.ms", "9"),
    ];
    let settings = config(&values).unwrap().settings();
    assert_eq!((settings.batch_bytes_max, settings.segment_bytes_max), (16_703_488, 1 << 31));
    let limits = [settings.timestamp_before_max, settings.timestamp_after_max];
    assert_eq!(limits, [5, 9].map(|ms| Some(Duration::from_millis(ms))));
    let longest = SettingChanges::new().retention(Retention { max_age_ms: Some(u64::MAX), ..Retention::default() });
    assert_eq!(longest.apply(TopicConfig::default()).unwrap().get("retention.ms"), Some("9223372036854775807"));
}

#[test]
fn presets_have_the_documented_sizes() {
    let sizes = |preset| {
        let settings = SettingChanges::new().preset(preset).apply(TopicConfig::default()).unwrap().settings();
        (settings.retention.max_bytes.unwrap() >> 20, settings.segment_bytes_max >> 20, settings.when_full)
    };
    assert_eq!(sizes(Preset::Development), (3, 1, WhenFull::Wrap));
    assert_eq!(sizes(Preset::HighThroughput), (5_000, 500, WhenFull::Wrap));
    assert_eq!(sizes(Preset::HighDurability), (1_000, 10, WhenFull::Wrap));
    assert_eq!(sizes(Preset::Compliance), (10_240, 1_024, WhenFull::Halt));
}
