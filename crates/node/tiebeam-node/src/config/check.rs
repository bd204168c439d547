//! Checks the values of a configuration.

use std::ops::RangeInclusive;
use std::path::Path;

use tiebeam_admin::AccessRuleError;
use tiebeam_cluster::{Seed, ZONE_BYTES_MAX};
use tiebeam_http::otlp::{Collector, InvalidCollector, Signal, hide_secret_url};
use tiebeam_net::PartitionCount;
use tiebeam_subsystem::InvalidValue;
use tiebeam_wire::Role;

use super::known_keys::most_similar;
use super::{Config, ConfigError};

/// The longest name of a node or a cluster, in bytes. Names are short because gossip repeats them often.
pub const NAME_BYTES_MAX: usize = 16;
/// The largest number of configured seeds.
const SEEDS_MAX: usize = 64;
/// The most labels of a node. Each report to the orchestrator repeats them.
#[cfg(feature = "node")]
const LABELS_MAX: usize = 64;
/// The largest size of a label's name and value together.
#[cfg(feature = "node")]
const LABEL_BYTES_MAX: usize = 256;

impl Config {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        self.check_presence()?;
        self.check_names()?;
        self.check_numbers()?;
        self.check_choices()?;
        self.check_storage()?;
        self.check_access()?;
        self.check_addresses()?;
        #[cfg(feature = "node")]
        self.check_services()?;
        self.collector(Signal::Metrics)?;
        self.collector(Signal::Traces)?;
        let checked = self.sections().into_iter().try_for_each(|section| section.check());
        checked.map_err(|InvalidValue { key, value, reason }| ConfigError::Value { key, value, reason })
    }

    /// Returns the collector of `signal`, if there is one.
    pub(crate) fn collector(&self, signal: Signal) -> Result<Option<Collector>, ConfigError> {
        let (url_key, url, headers_key, headers) = match signal {
            Signal::Metrics => ("metrics.otlp", &self.metrics.otlp, "otlp_headers.metrics", &self.otlp_headers.metrics),
            Signal::Traces => ("traces.otlp", &self.traces.otlp, "otlp_headers.traces", &self.otlp_headers.traces),
        };
        let (key, value, reason) = match Collector::new(signal, url, headers) {
            Ok(collector) => return Ok(Some(collector)),
            Err(_) if url.is_empty() && headers.is_empty() => return Ok(None),
            Err(_) if url.is_empty() => {
                (headers_key, "(secret)", format!("{url_key} names no collector to send it to"))
            }
            Err(error @ InvalidCollector::Url) => (url_key, hide_secret_url(url), error.to_string()),
            Err(InvalidCollector::Headers(reason)) => (headers_key, "(secret)", reason),
        };
        Err(ConfigError::Value { key, value: value.to_owned(), reason })
    }

    pub(crate) fn workflow_partitions(&self) -> Result<PartitionCount, ConfigError> {
        let count = self.cluster.workflow_partitions;
        PartitionCount::new(count).ok_or_else(|| ConfigError::Value {
            key: "cluster.workflow_partitions",
            value: count.to_string(),
            reason: "expected 16, 32, 64, 128 or 256".to_owned(),
        })
    }

    fn check_storage(&self) -> Result<(), ConfigError> {
        self.workflow_partitions()?;
        if self.role() == Role::Edge && self.storage.logs > 1 {
            let reason = "an edge holds no replicas, so it writes no log".to_owned();
            return Err(ConfigError::Value { key: "storage.logs", value: self.storage.logs.to_string(), reason });
        }
        Ok(())
    }

    /// Checks the keys that have no default.
    fn check_presence(&self) -> Result<(), ConfigError> {
        let Self { node, tls, https, cluster, .. } = self;
        // The error doesn't repeat the value, since it may be the private key.
        let is_content = |path: &Path| path.to_string_lossy().contains("-----BEGIN");
        let files = [("tls.ca", &tls.ca), ("tls.cert", &tls.cert), ("tls.key", &tls.key)];
        for (key, path) in files.into_iter().chain([("https.cert", &https.cert), ("https.key", &https.key)]) {
            if is_content(path) {
                return invalid_value(key, "(secret)", "expected the path of a file, not its content");
            }
        }

        let is_empty = |path: &Path| path.as_os_str().is_empty();
        let missing = [
            ("node.id", node.id == 0),
            ("node.name", node.name.is_empty()),
            ("node.role", node.role.is_empty()),
            ("tls.ca", is_empty(&tls.ca)),
            ("tls.cert", is_empty(&tls.cert)),
            ("tls.key", is_empty(&tls.key)),
            ("cluster.name", cluster.name.is_empty()),
            ("cluster.cookie", cluster.cookie.is_empty()),
            ("cluster.cores", cluster.cores.is_empty() && cluster.seeds.is_empty()),
        ];
        match missing.iter().find(|(_, is_missing)| *is_missing) {
            Some((key, _)) => Err(ConfigError::Missing(key)),
            None => Ok(()),
        }
    }

    fn check_names(&self) -> Result<(), ConfigError> {
        for (key, name) in [("node.name", &self.node.name), ("cluster.name", &self.cluster.name)] {
            if name.len() > NAME_BYTES_MAX
                || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
            {
                return invalid_value(key, name, "a name has 1 to 16 lower-case letters, digits or hyphens");
            }
        }

        if self.node.zone.len() > ZONE_BYTES_MAX {
            return invalid_value("node.zone", &self.node.zone, "a zone has at most 64 bytes");
        }

        for (key, cookie) in
            [("cluster.cookie", &self.cluster.cookie), ("cluster.cookie_previous", &self.cluster.cookie_previous)]
        {
            if (1..tiebeam_net::COOKIE_BYTES_MIN).contains(&cookie.len()) {
                return invalid_value(key, "(secret)", "a cookie has at least 16 bytes");
            }
        }

        match self.deny_list() {
            Ok(_) => Ok(()),
            Err(error) => {
                invalid_value("cluster.revoked_serials", &self.cluster.revoked_serials.join(", "), &error.to_string())
            }
        }
    }

    fn check_numbers(&self) -> Result<(), ConfigError> {
        let Self { node, listen, cluster, join, traces, resources, .. } = self;
        let ranges: [(_, u64, RangeInclusive<u64>); _] = [
            // Service managers kill processes that take long to stop.
            ("node.drain_ms", node.drain_ms, 0..=60_000),
            ("listen.buffer_bytes", listen.buffer_bytes as u64, 65_536..=1 << 30),
            ("cluster.lease_ms", cluster.lease_ms, 500..=60_000),
            ("cluster.idle_timeout_ms", cluster.idle_timeout_ms, 500..=60_000),
            ("cluster.replace_after_ms", cluster.replace_after_ms, 0..=604_800_000),
            ("join.certificate_hours", join.certificate_hours.into(), 24..=168),
            ("traces.one_in", traces.one_in.into(), 1..=1_000_000),
            ("background.tasks_max", self.background.tasks_max.into(), 1..=100_000),
            ("storage.logs", self.storage.logs.into(), 1..=tiebeam_storage::LOGS_MAX as u64),
            ("background.drain_ms", self.background.drain_ms, 0..=600_000),
            ("resources.cpu_alarm_percent", resources.cpu_alarm_percent.into(), 10..=100),
            ("resources.memory_alarm_percent", resources.memory_alarm_percent.into(), 10..=100),
            ("resources.memory_refuse_percent", resources.memory_refuse_percent.into(), 10..=100),
            ("resources.disk_alarm_percent", resources.disk_alarm_percent.into(), 10..=100),
            ("resources.files_alarm_percent", resources.files_alarm_percent.into(), 10..=100),
            ("resources.files_refuse_percent", resources.files_refuse_percent.into(), 10..=100),
        ];

        for (key, value, range) in ranges {
            if !range.contains(&value) {
                return invalid_value(
                    key,
                    &value.to_string(),
                    &format!("expected {} to {}", range.start(), range.end()),
                );
            }
        }
        Ok(())
    }

    fn check_choices(&self) -> Result<(), ConfigError> {
        let choices = [
            ("node.role", &self.node.role, ["core", "edge"]),
            ("cluster.split", &self.cluster.split, ["majority", "none"]),
            ("cluster.cut_off", &self.cluster.cut_off, ["serve", "stop"]),
            ("cluster.edges", &self.cluster.edges, ["cores", "all"]),
        ];
        for (key, value, [one, other]) in choices {
            if ![one, other].contains(&&**value) {
                let nearest = most_similar(&value.to_lowercase(), [one, other].into_iter().map(str::to_owned));
                return invalid_value(key, value, &format!("expected {one} or {other}; did you mean {nearest:?}?"));
            }
        }

        if self.role() != Role::Core && !self.join.authority.as_os_str().is_empty() {
            let authority = self.join.authority.display().to_string();
            return invalid_value("join.authority", &authority, "only a core node issues certificates");
        }

        if self.role() == Role::Core && self.node.is_temporary() {
            return invalid_value("node.temporary", "true", "only an edge can be temporary, since a core keeps data");
        }
        Ok(())
    }

    #[cfg(feature = "node")]
    fn check_services(&self) -> Result<(), ConfigError> {
        let labels = &self.node.labels;
        let is_invalid =
            |(name, value): (&String, &String)| name.is_empty() || name.len() + value.len() > LABEL_BYTES_MAX;
        if labels.len() > LABELS_MAX || labels.iter().any(is_invalid) {
            let expected =
                format!("expected at most {LABELS_MAX}, each with a name and at most {LABEL_BYTES_MAX} bytes");
            return invalid_value("node.labels", &format!("{} labels", labels.len()), &expected);
        }

        // The limit of open files is known only when the node starts.
        super::listener::ListenerSettings::read(&self.services, &self.node.dir, u64::MAX)
            .map_err(|InvalidValue { key, value, reason }| ConfigError::Value { key, value, reason })?;

        let acme = super::listener::acme_settings(&self.services)
            .map_err(|InvalidValue { key, value, reason }| ConfigError::Value { key, value, reason })?;
        if acme.is_some() && self.role() != Role::Core {
            let reason = "only cores order certificates; hint: set it there, and every ingress gets them";
            return invalid_value("services.acme_directory", &self.services.acme_directory, reason);
        }

        if !self.runs_instances() && (self.services.configures_instances() || !labels.is_empty()) {
            let reason = "node.labels or another key of [services] is set on a core node, so expected true";
            return invalid_value("services.on_core", "false", reason);
        }
        if !self.runs_instances() && self.models != super::ModelsSection::default() {
            return invalid_value(
                "services.on_core",
                "false",
                "a key of [models] is set on a core node, so expected true",
            );
        }
        Ok(())
    }

    fn check_access(&self) -> Result<(), ConfigError> {
        match self.access_rules() {
            Ok(_) => Ok(()),
            Err(AccessRuleError::Network { network }) => invalid_value(
                "access.networks",
                &network,
                "expected an address, or one with a length such as 10.0.0.0/8",
            ),
            // The value isn't repeated, since it may be the token itself.
            Err(error) => invalid_value("access.tokens", "(secret)", &error.to_string()),
        }
    }

    fn check_addresses(&self) -> Result<(), ConfigError> {
        let Self { listen, https, cluster, .. } = self;
        if !https.enabled && !https.uses_node_certificate() {
            return invalid_value("https.enabled", "false", "https.cert is set, so expected true");
        }
        for (key, path, other) in [("https.cert", &https.cert, &https.key), ("https.key", &https.key, &https.cert)] {
            if path.as_os_str().is_empty() && !other.as_os_str().is_empty() {
                return invalid_value(key, "", "a certificate and its key are set together");
            }
        }

        if cluster.seeds.len() > SEEDS_MAX {
            return invalid_value("cluster.seeds", &cluster.seeds.join(", "), "expected at most 64 seeds");
        }
        if let Some(error) = cluster.seeds.iter().find_map(|seed| seed.parse::<Seed>().err()) {
            return invalid_value("cluster.seeds", &error.seed, error.why);
        }

        let advertise = Some(("listen.advertise", &listen.advertise)).filter(|(_, address)| !address.is_empty());
        for (key, address) in cluster.cores.values().map(|address| ("cluster.cores", address)).chain(advertise) {
            match address.parse() {
                Ok(Seed::Address(_) | Seed::Name { .. }) => {}
                Ok(Seed::File(_)) => return invalid_value(key, address, "a node is at ADDRESS:PORT or NAME:PORT"),
                Err(error) => {
                    let reason = format!("a node is at ADDRESS:PORT or NAME:PORT: {}", error.why);
                    return invalid_value(key, address, &reason);
                }
            }
        }

        let cores = self.cores();
        if cores.len() != cluster.cores.len() || cores.len() > 9 {
            let keys: Vec<_> = cluster.cores.keys().cloned().collect();
            return invalid_value(
                "cluster.cores",
                &keys.join(", "),
                "expected 1 to 9 core nodes as ID = \"ADDRESS:PORT\"",
            );
        }

        let others = || cores.iter().filter(|(id, _)| **id != self.id()).map(|(_, seed)| seed);
        let is_v6 = |seed: &Seed| matches!(seed, Seed::Address(address) if address.is_ipv6());
        if listen.quic.is_ipv4() && others().next().is_some() && others().all(is_v6) {
            let reason = "no core node can be reached from there: all have IPv6 addresses; expected \"[::]\"";
            return invalid_value("listen.quic", &listen.quic.to_string(), reason);
        }

        if self.role() == Role::Edge && cores.contains_key(&self.id()) {
            return invalid_value("node.role", "edge", "this node's id is listed in cluster.cores");
        }
        Ok(())
    }
}

fn invalid_value(key: &'static str, value: &str, reason: &str) -> Result<(), ConfigError> {
    Err(ConfigError::Value { key, value: value.to_owned(), reason: reason.to_owned() })
}
