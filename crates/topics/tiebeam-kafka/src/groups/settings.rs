//! The settings of all groups, and those of one group, which override them from cluster version 3 on:
//!
//! ```text
//! tiebeam/kafka/groups/settings/GROUP    `GroupSettings` through the codec
//! ```

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tiebeam_kv_client::{Kv, KvError, Pair};
use tiebeam_wire::codec;

use super::config::GroupsConfig;
use crate::broker::Broker;

/// The prefix of the keys with the settings of groups.
pub const PREFIX: &str = "tiebeam/kafka/groups/settings/";
const VERSION: u8 = 1;

/// A setting that a group can have, in milliseconds. The order of the variants is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum GroupSetting {
    SessionTimeout,
    HeartbeatInterval,
}

/// A client has sent a value that a setting can't have.
#[derive(Debug, thiserror::Error)]
#[error("{name} is {text:?}: expected {min} to {max}")]
pub(crate) struct InvalidGroupSetting {
    name: &'static str,
    text: String,
    min: u32,
    max: u32,
}

impl GroupSetting {
    pub(crate) const ALL: [Self; 2] = [Self::HeartbeatInterval, Self::SessionTimeout];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::SessionTimeout => "consumer.session.timeout.ms",
            Self::HeartbeatInterval => "consumer.heartbeat.interval.ms",
        }
    }

    /// Returns the value for groups that have none of their own.
    pub(crate) const fn of(self, config: &GroupsConfig) -> Duration {
        match self {
            Self::SessionTimeout => config.session_timeout,
            Self::HeartbeatInterval => config.heartbeat_interval,
        }
    }

    const fn range(self) -> RangeInclusive<u32> {
        match self {
            Self::SessionTimeout => 1_000..=1_800_000,
            Self::HeartbeatInterval => 100..=900_000,
        }
    }

    /// Reads a value in milliseconds.
    pub(crate) fn parse(self, text: &str) -> Result<u32, InvalidGroupSetting> {
        let name = self.name();
        let range = self.range();
        let value = text.trim().parse().ok().filter(|value| range.contains(value));
        value.ok_or_else(|| InvalidGroupSetting { name, text: text.to_owned(), min: *range.start(), max: *range.end() })
    }
}

/// The values that are set for one group.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupSettings(pub(crate) BTreeMap<GroupSetting, u32>);

impl GroupSettings {
    pub(crate) async fn read(kv: &Kv, group: &str) -> Result<Self, KvError> {
        Self::decode(kv.get(&key(group)).await?)
    }

    /// Returns the names of the groups that have any.
    pub(crate) async fn groups(kv: &Kv) -> Result<Vec<String>, KvError> {
        Ok(kv.list(PREFIX).await?.into_iter().map(|pair| pair.key[PREFIX.len()..].to_owned()).collect())
    }

    pub(crate) async fn write(&self, kv: &Kv, group: &str) -> Result<(), KvError> {
        if self.0.is_empty() {
            kv.delete(key(group)).await.map(drop)
        } else {
            kv.put(&key(group), codec::encode(VERSION, self)).await.map(drop)
        }
    }

    fn decode(pair: Option<Pair>) -> Result<Self, KvError> {
        Ok(pair.map(|pair| codec::decode(VERSION, &pair.value)).transpose()?.unwrap_or_default())
    }

    /// Returns `config` with these values.
    pub(crate) fn over(&self, config: &GroupsConfig) -> GroupsConfig {
        let value = |setting: GroupSetting| {
            self.0.get(&setting).map_or_else(|| setting.of(config), |ms| Duration::from_millis((*ms).into()))
        };
        let session_timeout = value(GroupSetting::SessionTimeout);
        GroupsConfig { session_timeout, heartbeat_interval: value(GroupSetting::HeartbeatInterval), ..*config }
    }
}

impl Broker {
    /// Returns the values for a group. A change takes a moment to appear.
    pub(super) async fn timeouts_of(&self, group: &str) -> Result<GroupsConfig, ResponseError> {
        let settings = self.kv.get_stale(&key(group)).await.and_then(GroupSettings::decode);
        Ok(settings.map_err(|_| ResponseError::CoordinatorNotAvailable)?.over(&self.config.groups))
    }
}

fn key(group: &str) -> String {
    format!("{PREFIX}{group}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored in keys: a change of the format needs a new version.
    #[test]
    fn bytes_are_golden() {
        let settings =
            GroupSettings([(GroupSetting::SessionTimeout, 1_000), (GroupSetting::HeartbeatInterval, 100)].into());
        assert_eq!(codec::encode(VERSION, &settings), [1, 2, 0, 251, 232, 3, 1, 100]);
    }
}
