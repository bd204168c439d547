//! Translates a spec for the engine, and compares it with a container that exists.

use std::collections::HashMap;
use std::time::Duration;

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, EndpointSettings, HealthConfig, HostConfig, HostConfigLogConfig,
    Mount, MountType, NetworkingConfig, PortBinding, RestartPolicy, RestartPolicyNameEnum,
};
use sha2::{Digest, Sha256};

use super::ContainerSpec;
use crate::engine::{SPEC_LABEL, whole_seconds};

impl ContainerSpec {
    /// The request joins only the first network, because engines before 25.0 accept no more.
    pub(crate) fn create_request(&self, image_id: &str) -> ContainerCreateBody {
        let mut labels = self.handle.0.engine.labels(self.name());
        labels.extend(self.labels.clone());
        labels.insert(SPEC_LABEL.to_owned(), self.hash(image_id));
        let endpoints_config = self.networks.first().map(|name| HashMap::from([(name.clone(), self.endpoint(name))]));
        ContainerCreateBody {
            image: Some(self.image.clone()),
            cmd: (!self.command.is_empty()).then(|| self.command.clone()),
            env: Some(self.variables().collect()),
            labels: Some(labels),
            user: self.user.clone(),
            exposed_ports: self.port_key().map(|key| vec![key]),
            healthcheck: self.health_config(),
            stop_timeout: Some(whole_seconds(self.stop_timeout).into()),
            host_config: Some(self.host_config()),
            networking_config: Some(NetworkingConfig { endpoints_config }),
            ..Default::default()
        }
    }

    pub(crate) fn endpoint(&self, network: &str) -> EndpointSettings {
        let aliases = Self::has_aliases(network).then(|| self.aliases.iter().cloned().collect());
        EndpointSettings { aliases, ..Default::default() }
    }

    pub(crate) fn port_key(&self) -> Option<String> {
        self.port.map(|port| format!("{port}/tcp"))
    }

    /// Returns whether `container` was created from an equal spec and the same image.
    pub(crate) fn describes(&self, container: &ContainerInspectResponse, image_id: &str) -> bool {
        let Some(config) = &container.config else { return false };
        let health_test = config.healthcheck.as_ref().and_then(|health| health.test.clone());
        config.labels.as_ref().and_then(|labels| labels.get(SPEC_LABEL)) == Some(&self.hash(image_id))
            && self.variables().all(|variable| config.env.iter().flatten().any(|set| *set == variable))
            && (self.command.is_empty() || config.cmd.as_ref() == Some(&self.command))
            && self.health_config().is_none_or(|health| health.test == health_test)
    }

    /// Names a limit that `container` lacks. The engine drops limits that the kernel doesn't support, and only warns.
    pub(crate) fn dropped_limit(&self, container: &ContainerInspectResponse) -> Option<&'static str> {
        let wanted = self.host_config();
        let actual = container.host_config.as_ref()?;
        let limits = [
            ("CPUs", wanted.nano_cpus, actual.nano_cpus),
            ("memory", wanted.memory, actual.memory),
            ("processes", wanted.pids_limit, actual.pids_limit),
        ];
        limits.into_iter().find_map(|(name, wanted, actual)| (wanted.is_some() && wanted != actual).then_some(name))
    }

    /// Monitoring systems export labels, and a short secret can be guessed from its hash. So the hash covers neither
    /// the values of variables nor the words of commands; [`ContainerSpec::describes`] compares those directly.
    fn hash(&self, image_id: &str) -> String {
        let health =
            self.health.as_ref().map(|check| (check.interval, check.timeout, check.failures, self.start_timeout));
        let settings = serde_json::json!([
            [image_id, self.command.len(), self.env.keys().collect::<Vec<_>>(), self.labels],
            [self.port, self.networks, self.aliases, self.volumes],
            [self.user, self.is_read_only, self.has_init],
            [self.cpus, self.memory_bytes, self.pids, health, self.stop_timeout],
        ]);
        // Without a name for the machine, the hash is that of earlier releases.
        let settings = format!("{settings}{}", self.machine_name.as_deref().unwrap_or_default());
        hex::encode(&Sha256::digest(settings)[..16])
    }

    fn variables(&self) -> impl Iterator<Item = String> {
        self.env.iter().map(|(name, value)| format!("{name}={value}"))
    }

    fn health_config(&self) -> Option<HealthConfig> {
        if self.health.is_none() && self.ignores_image_health {
            return Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() });
        }

        let nanos = |duration: Duration| i64::try_from(duration.as_nanos()).ok();
        self.health.as_ref().map(|check| HealthConfig {
            test: Some([&["CMD".to_owned()], &check.command[..]].concat()),
            interval: nanos(check.interval),
            timeout: nanos(check.timeout),
            retries: Some(check.failures.into()),
            start_period: nanos(self.start_timeout),
            start_interval: None,
        })
    }

    fn host_config(&self) -> HostConfig {
        let mount = |(name, path): &(String, String)| Mount {
            typ: Some(MountType::VOLUME),
            source: Some(name.clone()),
            target: Some(path.clone()),
            ..Default::default()
        };
        let loopback = PortBinding { host_ip: Some("127.0.0.1".to_owned()), host_port: None };
        let memory = self.memory_bytes.map(|bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
        // The engine's own default lets a log fill the disk.
        let rotation = [("max-size", "10m"), ("max-file", "2")].map(|(key, value)| (key.to_owned(), value.to_owned()));

        HostConfig {
            restart_policy: Some(RestartPolicy { name: Some(RestartPolicyNameEnum::NO), maximum_retry_count: None }),
            log_config: Some(HostConfigLogConfig { typ: Some("json-file".to_owned()), config: Some(rotation.into()) }),
            extra_hosts: self.machine_name.as_ref().map(|name| vec![format!("{name}:host-gateway")]),
            network_mode: self.networks.first().cloned(),
            port_bindings: self.port_key().map(|key| HashMap::from([(key, Some(vec![loopback]))])),
            mounts: Some(self.volumes.iter().map(mount).collect()),
            readonly_rootfs: Some(self.is_read_only),
            init: Some(self.has_init),
            nano_cpus: self.cpus.map(|cpus| (cpus * 1e9).round() as i64),
            memory,
            memory_swap: memory,
            pids_limit: self.pids.map(i64::from),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Docker, HealthCheck};

    #[test]
    fn name_for_the_machine_reaches_the_engine_and_needs_a_new_container() {
        let plain = Docker::local("shop").container("db", "db:1");
        let named = plain.clone().machine_name("machine");
        assert_eq!(plain.host_config().extra_hosts, None);
        assert_eq!(named.host_config().extra_hosts.unwrap(), ["machine:host-gateway"]);
        assert_ne!(named.hash("sha256:1"), plain.hash("sha256:1"));
    }

    /// If this hash changes, an upgrade replaces all containers instead of adopting them.
    #[test]
    fn hash_is_stable_and_independent_of_secrets() {
        let hash = |secret: &str| {
            let spec =
                Docker::local("shop").container("db", "db:1").port(80).network("backend").volume("data", "/data");
            let spec = spec.env("PASSWORD", secret).command([secret]).health(HealthCheck::command([secret]));
            spec.cpus(0.5).memory(1 << 30).hash("sha256:1")
        };
        assert_eq!([hash("one"), hash("two")], ["a72a4e0a6ddae50a68b094d8f822c74d"; 2]);
    }
}
