use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tiebeam_deployments::Allowed;
use tiebeam_subsystem::{InvalidValue, Section};

/// The most patterns in an allow list. Each report repeats them.
const PATTERNS_MAX: usize = 256;
/// The longest pattern in an allow list.
const PATTERN_BYTES_MAX: usize = 1024;

/// Service managers kill processes that take long to stop.
const HANDOVER_MS_MAX: u64 = 600_000;

/// The settings for deployments, such as the programs and images that the node allows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ServicesSection {
    /// Whether a core node runs instances. An edge always does. Default false.
    pub on_core: bool,
    /// The first words of the commands that may run, such as `python3 /opt/services/*`. Default none.
    pub allow_programs: Vec<String>,
    /// Whether deployments may bring their own files, and run any command with them. Default false.
    pub allow_files: bool,
    /// Whether programs may get an identity as an edge of the cluster. Default false.
    pub allow_nodes: bool,
    /// The users as which programs may run, such as `www-data` or `app-*`. Default none: only the node's own.
    pub allow_users: Vec<String>,
    /// Where instances have their data, delivered files and logs, as an absolute path. No other node may use it.
    /// Default empty: `services` in the node's data directory.
    pub dir: PathBuf,
    /// The images that may run, such as `nginx:*`. Default none.
    pub allow_images: Vec<String>,
    /// Whether WebAssembly modules may run. Default true, if the program has the feature `wasm`.
    pub allow_modules: bool,
    /// The socket of the Docker Engine. The node connects to it only for containers that are assigned to it. Default
    /// `/var/run/docker.sock`.
    pub docker_socket: PathBuf,
    /// The processor cores that instances may reserve together. Default 0: all that the node has.
    pub cpu: f64,
    /// The memory that instances may reserve together. Default 0: all that the node has.
    pub memory_bytes: u64,
    /// How long a stopping node keeps an instance running while no other node has a healthy one of its deployment, in
    /// milliseconds. Default 10,000, at most 600,000.
    pub handover_ms: u64,
    /// The address at which the node offers exposed deployments over HTTP, such as `0.0.0.0:80`. Default none.
    pub listen: String,
    /// The address at which it offers them over HTTPS, such as `0.0.0.0:443`. Default none.
    pub listen_https: String,
    /// The certificates for HTTPS, in PEM format. A client gets the first that has the name for which it asks, or else
    /// the first of all. Default none.
    pub https_certs: Vec<PathBuf>,
    /// The private keys of these certificates, in the same order.
    pub https_keys: Vec<PathBuf>,
    /// The IP address at which the node opens the ports of all TCP services. Default none.
    pub listen_tcp: String,
    /// The networks of load balancers whose forwarding headers the node believes, such as `10.0.0.0/8`. Default none.
    pub trusted_proxies: Vec<String>,
    /// The most connections of clients, and the most running requests. Default 0: a third of the limit of open files,
    /// and at most 20,000.
    pub connections_max: u32,
    /// How long a request waits for the head of its answer, in milliseconds. Default 60,000.
    pub answer_timeout_ms: u64,
    /// How long a body, a WebSocket or a TCP connection may be silent, in milliseconds. Default 3,600,000.
    pub idle_timeout_ms: u64,
    /// How long a stopping node lets streams without an end continue, in milliseconds. Default 10,000.
    pub stop_timeout_ms: u64,
    /// Whether a program refuses to start if it lacks the feature `node` for this section and `[models]`, or `docker`
    /// for the images. Otherwise it logs what it doesn't run. Default true.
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
