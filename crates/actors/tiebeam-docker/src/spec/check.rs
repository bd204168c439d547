//! Refuses values that the engine would ignore, misread, or refuse with a less clear message.

use std::time::Duration;

use super::ContainerSpec;
use crate::engine::LABEL_PREFIX;
use crate::error::{DockerError, ObjectKind};

/// The smallest limit of memory that Docker accepts.
const MEMORY_BYTES_MIN: u64 = 6 << 20;
/// The shortest timeout of a start, and the shortest interval or timeout of a health check.
const DURATION_MIN: Duration = Duration::from_millis(1);
/// The longest timeout of a start or a stop, and the longest interval or timeout of a health check.
const DURATION_MAX: Duration = Duration::from_secs(24 * 60 * 60);

impl ContainerSpec {
    pub(crate) fn check(&self) -> Result<(), DockerError> {
        ObjectKind::Container.check_name(self.name())?;
        ObjectKind::Image.check_name(&self.image)?;
        for name in &self.networks {
            ObjectKind::Network.check_name(name)?;
        }
        for (name, _) in &self.volumes {
            ObjectKind::Volume.check_name(name)?;
        }

        let Some(reason) = self.wrong_text().or_else(|| self.wrong_setting().map(str::to_owned)) else { return Ok(()) };
        Err(DockerError::Invalid { kind: ObjectKind::Container, name: self.name().to_owned(), reason })
    }

    fn wrong_text(&self) -> Option<String> {
        for (name, value) in &self.env {
            if name.is_empty() || name.contains(['=', '\0']) {
                // A secret may follow the sign.
                let name = name.split('=').next().unwrap_or_default();
                return Some(format!("the name of the variable {name:?} is empty, or holds '=' or a zero byte"));
            }
            if value.contains('\0') {
                return Some(format!("the value of the variable {name} holds a zero byte"));
            }
        }
        if let Some(key) = self.labels.keys().find(|key| key.starts_with(LABEL_PREFIX)) {
            return Some(format!("the label {key} begins with {LABEL_PREFIX:?}, which is reserved"));
        }
        let (name, path) = self.volumes.iter().find(|(_, path)| !path.starts_with('/'))?;
        Some(format!("the path {path:?} of the volume {name} isn't absolute"))
    }

    /// Returns the first rule that the settings break, as a text for the user.
    fn wrong_setting(&self) -> Option<&'static str> {
        let is_duration = |duration| (DURATION_MIN..=DURATION_MAX).contains(&duration);
        let health = self.health.as_ref();
        let is_isolated = self.networks.contains("none");
        let has_aliases = self.networks.iter().any(|network| Self::has_aliases(network));

        let rules = [
            (self.port == Some(0), "the port must be from 1 to 65535"),
            (self.networks.contains("host"), "the network of the host can't be joined; publish a port instead"),
            (is_isolated && self.port.is_some(), "a port can't be published from the network \"none\""),
            (!self.aliases.is_empty() && !has_aliases, "an alias needs a network other than bridge and none"),
            (self.cpus.is_some_and(|cpus| !(0.01..=1e6).contains(&cpus)), "the limit of CPUs must be at least 0.01"),
            (
                self.memory_bytes.is_some_and(|bytes| bytes < MEMORY_BYTES_MIN),
                "the limit of memory must be at least 6 MiB",
            ),
            (self.pids == Some(0), "the limit of processes must be at least 1"),
            (!is_duration(self.start_timeout), "the timeout of the start must be from 1 ms to a day"),
            (self.stop_timeout > DURATION_MAX, "the timeout of the stop must be at most a day"),
            (health.is_some_and(|check| check.command.is_empty()), "the health check has no command"),
            (health.is_some_and(|check| check.failures == 0), "the health check must allow at least 1 failure"),
            (
                health.is_some_and(|check| !is_duration(check.interval) || !is_duration(check.timeout)),
                "the interval and the timeout of the health check must be from 1 ms to a day",
            ),
        ];

        rules.into_iter().find_map(|(is_broken, reason)| is_broken.then_some(reason))
    }
}
