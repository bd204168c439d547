use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tiebeam_deployments::Allowed;
use tiebeam_subsystem::{InvalidValue, Section};

/// The most patterns in an allow list. Each report repeats them. More are refused.
const PATTERNS_MAX: usize = 256;
/// The longest pattern in an allow list.
const PATTERN_BYTES_MAX: usize = 1024;

/// Service managers kill processes that take long to stop.
const HANDOVER_MS_MAX: u64 = 600_000;

/// What deployments may run on this node, and the ingress through which clients reach them. A core can have an ingress
/// without `services.on_core`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ServicesSection {
    /// Whether a core runs service instances and loads models, as every edge does. A single node without a
    /// configuration and an embedded node turn this on.
    pub on_core: bool,
    /// The commands that deployments may run, by their first words, such as `python3 /opt/services/*`.
    ///
    /// Any arguments may follow these words. So `python3` alone would allow `python3 -c`, and with it everything. A
    /// word that ends in `*` matches any rest that has no `..` in its path.
    ///
    /// Well-known variables that load code, such as `PATH`, `LD_PRELOAD` and `PYTHONPATH`, are refused unless the entry
    /// begins with them. Check which other such variables your program reads. An entry can restrict any variable:
    /// `MODE=read /opt/tool` refuses other values of `MODE`, but doesn't set it.
    ///
    /// The node checks its lists at each start of an instance, whatever the cores say.
    pub allow_programs: Vec<String>,
    /// Whether deployments may bring their own files, and run any command with them.
    pub allow_files: bool,
    /// Whether deployed programs may join the cluster as edges.
    pub allow_nodes: bool,
    /// Further users as which programs may run, such as `www-data` or `app-*`. Otherwise they run as the node's user.
    pub allow_users: Vec<String>,
    /// Absolute path for the data, delivered files and logs of instances. No other node may use it. Without this key,
    /// it is `services` in `node.dir`.
    pub dir: PathBuf,
    /// The images that deployments may run, such as `nginx:*`. A program of your own needs the feature `docker` for
    /// them.
    ///
    /// `*` matches a `/` only if the entry has a `/`, or is `*` alone. So `nginx:*` doesn't allow `nginx:5000/other`.
    ///
    /// An allowed image may run any command as any user, and use every named volume and network of the engine.
    pub allow_images: Vec<String>,
    /// Whether deployments may run WebAssembly modules, which are isolated. In a program of your own, the default is
    /// `false` without the feature `wasm`.
    pub allow_modules: bool,
    /// The socket of the Docker Engine. The node connects to it only once it has to run a container.
    pub docker_socket: PathBuf,
    /// Processor cores that instances may reserve together. 0 means all that the node has.
    pub cpu: f64,
    /// Memory that instances may reserve together. 0 means all that the node has.
    pub memory_bytes: u64,
    /// How long a stopping node keeps an instance running while no other node has a healthy instance of the deployment.
    /// At most 600,000.
    pub handover_ms: u64,
    /// Address of the ingress for HTTP, such as `0.0.0.0:80`.
    pub listen: String,
    /// Address of the ingress for HTTPS, such as `0.0.0.0:443`.
    pub listen_https: String,
    /// Up to 256 PEM files with the certificates of the ingress. A client gets the first certificate that has the
    /// requested name, or else the one that the cluster has obtained for that name, or else the first of all.
    pub https_certs: Vec<PathBuf>,
    /// The PEM files with the private keys of `services.https_certs`, in the same order.
    pub https_keys: Vec<PathBuf>,
    /// Whether the ingress answers requests to `services.listen` with a redirect to HTTPS.
    pub redirect_to_https: bool,
    /// The URL of an ACME directory, such as `https://acme-v02.api.letsencrypt.org/directory`. With it, this core
    /// agrees to that authority's terms, and obtains a certificate for each host in `expose.hosts`. Only for cores.
    pub acme_directory: String,
    /// The e-mail address at which the ACME authority can reach you.
    pub acme_email: String,
    /// The domains whose hosts get certificates, such as `example.org`. An empty list means all.
    pub acme_domains: Vec<String>,
    /// PEM file with the authorities that sign the HTTPS certificate of a private ACME directory. Without it, the node
    /// trusts those of its machine.
    pub acme_ca: PathBuf,
    /// File to which the ingress appends a line of JSON for each request, or `-` for standard output.
    pub access_log: PathBuf,
    /// The size at which the access log is renamed to `FILE.1`, which replaces the previous such file. 0 means never.
    pub access_log_bytes_max: u64,
    /// How long the ingress keeps a connection open between two requests, from 1,000 to 30 days. Make it longer than
    /// the idle time of your load balancer.
    pub keep_alive_ms: u64,
    /// IP address at which the ingress opens the ports of all TCP services.
    pub listen_tcp: String,
    /// Up to 256 networks of load balancers whose forwarding headers the ingress trusts, such as `10.0.0.0/8`.
    pub trusted_proxies: Vec<String>,
    /// Maximum number of connections to the ingress, and of running requests. 0 means a third of the limit of open
    /// files, up to 20,000.
    pub connections_max: u32,
    /// How long the ingress waits for the headers of a response, from 100 to 30 days. Of this time, it waits at most 30
    /// s for a healthy instance.
    pub answer_timeout_ms: u64,
    /// How long a body, a WebSocket or a TCP connection may be silent, from 100 to 30 days.
    pub idle_timeout_ms: u64,
    /// How long a stopping node lets endless streams continue, from 100 to 600,000.
    pub stop_timeout_ms: u64,
    /// Whether a program of your own refuses to start if it lacks a feature that the configuration needs. `[services]`,
    /// `[models]` and `node.labels` need `node`, and images need `docker`. With `false`, the program logs what it
    /// doesn't run.
    pub required: bool,
}

impl Default for ServicesSection {
    fn default() -> Self {
        Self {
            on_core: false,
            allow_programs: Vec::new(),
            allow_files: false,
            allow_nodes: false,
            allow_users: Vec::new(),
            dir: PathBuf::new(),
            allow_images: Vec::new(),
            allow_modules: cfg!(feature = "wasm"),
            docker_socket: "/var/run/docker.sock".into(),
            cpu: 0.0,
            memory_bytes: 0,
            handover_ms: 10_000,
            listen: String::new(),
            listen_https: String::new(),
            https_certs: Vec::new(),
            https_keys: Vec::new(),
            redirect_to_https: false,
            acme_directory: String::new(),
            acme_email: String::new(),
            acme_domains: Vec::new(),
            acme_ca: PathBuf::new(),
            access_log: PathBuf::new(),
            access_log_bytes_max: 256 * 1024 * 1024,
            keep_alive_ms: 75_000,
            listen_tcp: String::new(),
            trusted_proxies: Vec::new(),
            connections_max: 0,
            answer_timeout_ms: 60_000,
            idle_timeout_ms: 3_600_000,
            stop_timeout_ms: 10_000,
            required: true,
        }
    }
}

impl ServicesSection {
    /// Returns whether a key is set that concerns instances, and not the listener, which any node may have.
    #[doc(hidden)]
    #[must_use]
    pub fn configures_instances(&self) -> bool {
        let only_listener = Self {
            listen: self.listen.clone(),
            listen_https: self.listen_https.clone(),
            https_certs: self.https_certs.clone(),
            https_keys: self.https_keys.clone(),
            redirect_to_https: self.redirect_to_https,
            acme_directory: self.acme_directory.clone(),
            acme_email: self.acme_email.clone(),
            acme_domains: self.acme_domains.clone(),
            acme_ca: self.acme_ca.clone(),
            access_log: self.access_log.clone(),
            access_log_bytes_max: self.access_log_bytes_max,
            keep_alive_ms: self.keep_alive_ms,
            listen_tcp: self.listen_tcp.clone(),
            trusted_proxies: self.trusted_proxies.clone(),
            connections_max: self.connections_max,
            answer_timeout_ms: self.answer_timeout_ms,
            idle_timeout_ms: self.idle_timeout_ms,
            stop_timeout_ms: self.stop_timeout_ms,
            ..Self::default()
        };
        *self != only_listener
    }

    /// Returns the directory of instances. The path is absolute, since programs have other working directories.
    pub(crate) fn dir_of_node(&self, data_dir: &Path) -> PathBuf {
        let dir = if self.dir.is_absolute() { self.dir.clone() } else { data_dir.join("services") };
        std::path::absolute(&dir).unwrap_or(dir)
    }
}

impl Section for ServicesSection {
    fn check(&self) -> Result<(), InvalidValue> {
        check_patterns("services.allow_programs", &self.allow_programs)?;
        check_patterns("services.allow_users", &self.allow_users)?;
        if !self.dir.as_os_str().is_empty() && !self.dir.is_absolute() {
            return Err(InvalidValue::new("services.dir", self.dir.display().to_string(), "expected an absolute path"));
        }

        check_patterns("services.allow_images", &self.allow_images)?;
        if let Some(image) = self.allow_images.first().filter(|_| cfg!(not(feature = "docker"))) {
            let reason = "this program was built without the feature docker";
            return Err(InvalidValue::new("services.allow_images", image, reason));
        }
        if let Some(image) = self.allow_images.iter().find(|image| image.contains(char::is_whitespace)) {
            return Err(InvalidValue::new("services.allow_images", image, "expected one image in each entry"));
        }

        if self.allow_modules && cfg!(not(feature = "wasm")) {
            let reason = "this program was built without the feature wasm";
            return Err(InvalidValue::new("services.allow_modules", "true", reason));
        }
        if !self.docker_socket.is_absolute() {
            let value = self.docker_socket.display().to_string();
            let reason = "expected the absolute path of a socket";
            return Err(InvalidValue::new("services.docker_socket", value, reason));
        }

        if self.cpu != 0.0 && !(0.001..=10_000.0).contains(&self.cpu) {
            return Err(InvalidValue::new("services.cpu", self.cpu.to_string(), "expected 0, or 0.001 to 10000 cores"));
        }
        if self.handover_ms > HANDOVER_MS_MAX {
            let expected = format!("expected 0 to {HANDOVER_MS_MAX}");
            return Err(InvalidValue::new("services.handover_ms", self.handover_ms.to_string(), expected));
        }
        Ok(())
    }
}

fn check_patterns(key: &'static str, patterns: &[String]) -> Result<(), InvalidValue> {
    if patterns.len() > PATTERNS_MAX || patterns.iter().any(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
        let expected = format!("expected at most {PATTERNS_MAX} entries of at most {PATTERN_BYTES_MAX} bytes");
        return Err(InvalidValue::new(key, format!("{} entries", patterns.len()), expected));
    }
    let checked = patterns.iter().try_for_each(|pattern| Allowed::check_pattern(pattern));
    checked.map_err(|error| InvalidValue::new(key, error.pattern, error.reason))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_that_cannot_take_effect_are_refused_with_their_key() {
        assert_eq!(ServicesSection::default().check(), Ok(()));
        for (key, value) in [
            ("allow_programs", json!([""])),
            ("allow_programs", json!(["python3 /opt/*/run.py"])),
            ("allow_programs", json!(vec!["sh"; PATTERNS_MAX + 1])),
            ("allow_images", json!(["nginx redis"])),
            ("docker_socket", json!("tcp://docker:2375")),
            ("allow_users", json!([""])),
            ("dir", json!("services")),
            ("cpu", json!(-1)),
            ("handover_ms", json!(HANDOVER_MS_MAX + 1)),
        ] {
            let section: ServicesSection = serde_json::from_value(json!({ key: value })).unwrap();
            assert_eq!(section.check().unwrap_err().key, format!("services.{key}"));
        }
    }
}
