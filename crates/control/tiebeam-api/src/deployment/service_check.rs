//! The rules for the tables that a [`ServiceSpec`] adds.

use serde_json::Value;

use super::check::{
    Checked, InvalidSpec, SPAN_MAX, check_secret_path, check_size, check_variable_name, is_name, read, require,
};
use super::quantity::TimeSpan;
use super::rights::check_rights;
use super::service::{ServiceSpec, StopTarget};
use super::spec::Protocol;

/// The number of pairs of a host and a path that one version claims. More are refused.
const ROUTES_MAX: usize = 1_000;

/// The first segment of the paths that a listener answers itself.
const RESERVED_SEGMENT: &str = ".tiebeam";

impl ServiceSpec {
    /// Reads and [checks](Self::check) a spec.
    ///
    /// # Errors
    /// Names the first key that is unknown, missing or invalid; for an unknown one, also the most similar known one.
    pub fn from_json(json: &Value) -> Result<Self, InvalidSpec> {
        let spec: Self = read(json)?;
        spec.check().map(|()| spec)
    }

    /// Checks that each key is within its limits, and takes effect together with the others.
    ///
    /// # Errors
    /// Names the first key that doesn't.
    pub fn check(&self) -> Result<(), InvalidSpec> {
        check_size(self)?;
        self.base.check()?;
        for table in self.added_tables() {
            match table {
                "files" | "process" | "data" => require!(self.program.is_some(), table, "it needs a [program]"),
                "image" | "volumes" => require!(self.container.is_some(), table, "it needs a [container]"),
                _ => {}
            }
        }
        self.check_expose()?;
        self.check_tcp()?;
        self.check_process()?;
        self.check_image()?;
        self.check_identity()?;
        self.check_pre_deploy()?;
        self.check_timeouts()?;
        self.check_storage()
    }

    fn check_expose(&self) -> Checked {
        let Some(expose) = &self.expose else { return Ok(()) };
        require!(self.serves_http(), "expose", "it needs program.protocol = \"http\" or a container.port");
        let routes = expose.hosts.len().max(1) * expose.paths.len().max(1);
        require!(routes <= ROUTES_MAX, "expose", "{routes} pairs of host and path are above the limit of {ROUTES_MAX}");

        for host in &expose.hosts {
            require!(
                is_host(host),
                "expose.hosts",
                "{host:?} is not a host name in lower case and without a port, such as \"shop.example.org\""
            );
        }

        for path in &expose.paths {
            require!(
                is_prefix(path),
                "expose.paths",
                "{path:?} is not a prefix such as \"/shop\"; use letters, digits and -._~, and no slash at the end"
            );
            let is_free = path.split('/').nth(1) != Some(RESERVED_SEGMENT);
            require!(is_free, "expose.paths", "the listener answers /{RESERVED_SEGMENT} itself");
        }

        let has_prefix = expose.paths.iter().any(|path| path != "/");
        require!(has_prefix || !expose.strip_prefix, "expose.strip_prefix", "it needs a prefix in expose.paths");
        Ok(())
    }

    fn check_tcp(&self) -> Checked {
        let Some(tcp) = &self.tcp else { return Ok(()) };
        require!(tcp.port != Some(0), "tcp.port", "it is 0; leave it out, and the cluster chooses one");
        require!(!self.has_variable("PORT"), "tcp", "the node sets PORT; remove it from [env] and [secrets]");
        if let Some(container) = &self.container {
            require!(container.port.is_none(), "container.port", "it is for HTTP; [tcp] has tcp.container_port");
            let has_port = tcp.container_port.is_some_and(|port| port > 0);
            require!(has_port, "tcp.container_port", "expected the port at which the container listens");
            let has_network = container.networks.iter().all(|network| network != "none");
            require!(has_network, "tcp", "a port can't be published from the network \"none\"");
        } else {
            let is_plain = self.program.as_ref().is_some_and(|program| program.protocol == Protocol::None);
            require!(is_plain, "tcp", "it needs a [container], or a [program] without a protocol");
            require!(tcp.container_port.is_none(), "tcp.container_port", "a program listens at the port in PORT");
        }
        Ok(())
    }

    fn check_process(&self) -> Checked {
        if let Some(directory) = &self.process.directory {
            let is_path =
                !directory.is_empty() && !directory.contains('\0') && directory.split('/').all(|part| part != "..");
            require!(is_path, "process.directory", "{directory:?} is not a path without \"..\"");
            let has_base = directory.starts_with('/') || self.files.is_some() || self.data.is_some();
            require!(has_base, "process.directory", "a relative path needs [files] or [data]");
        }
        if let Some(user) = &self.process.user {
            let is_user = is_name(user.trim_start_matches('_'), "-_.");
            require!(is_user, "process.user", "{user:?} is not the name of a user");
        }
        let is_conflict = self.process.node && self.serves_messages();
        require!(!is_conflict, "process.node", "it needs program.protocol = \"none\" or \"http\"");
        let has_signal_for_group = self.process.signal.is_some() && self.process.stop == StopTarget::Group;
        require!(
            !has_signal_for_group,
            "process.signal",
            "it goes to the main process, so it needs process.stop = \"main\""
        );
        require!(!(self.process.node && self.process.code), "process.code", "a node offers its code itself");
        Ok(())
    }

    fn check_image(&self) -> Checked {
        if let Some(path) = &self.image.login {
            check_secret_path("login", path).map_err(|error| InvalidSpec { key: "image.login".to_owned(), ..error })?;
        }
        let timeout = self.image.pull_timeout;
        let is_in_range = (TimeSpan::from_secs(1)..=SPAN_MAX).contains(&timeout);
        require!(is_in_range, "image.pull_timeout", "{timeout} is not between 1s and {SPAN_MAX}");
        Ok(())
    }

    fn check_identity(&self) -> Checked {
        let Some(rights) = &self.rights else { return Ok(()) };
        require!(!self.runs_actors(), "rights", "it needs a [program] or a [container]; a module has [module.allow]");
        require!(!self.process.node, "rights", "a program with process.node has the rights of a node");
        require!(
            !self.has_variable("TIEBEAM_TOKEN"),
            "rights",
            "the node sets TIEBEAM_TOKEN; remove it from [env] and [secrets], or remove the rights"
        );
        check_rights(rights)
    }

    fn check_pre_deploy(&self) -> Checked {
        let Some(command) = &self.pre_deploy else { return Ok(()) };
        require!(!self.runs_actors(), "pre_deploy", "it needs a [program] or a [container]");
        require!(
            self.volumes.exclusive.is_empty(),
            "pre_deploy",
            "it would run without the volumes in volumes.exclusive"
        );
        command.check().map_err(|error| InvalidSpec { key: format!("pre_deploy.{}", error.key), ..error })
    }

    fn check_timeouts(&self) -> Checked {
        if let Some(answer) = self.timeouts.answer {
            require!(self.expose.is_some(), "timeouts.answer", "it is for the ingress, so it needs [expose]");
            let is_in_range = (TimeSpan::from_secs(1)..=SPAN_MAX).contains(&answer);
            require!(is_in_range, "timeouts.answer", "{answer} is not between 1s and {SPAN_MAX}");
        }
        if let Some(drain) = self.timeouts.drain {
            require!(self.has_port() || self.serves_messages(), "timeouts.drain", "the instances take no calls");
            require!(drain <= SPAN_MAX, "timeouts.drain", "{drain} is above the limit of {SPAN_MAX}");
        }
        Ok(())
    }

    fn check_storage(&self) -> Checked {
        if let Some(files) = &self.files {
            let is_hex = files.sha256.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
            require!(
                is_hex && files.sha256.len() == 64,
                "files.sha256",
                "expected 64 lower-case hexadecimal digits; in a file for tiebeam deploy apply, write files.path instead"
            );
        }

        if let Some(data) = &self.data {
            let name = &data.variable;
            check_variable_name("data.variable", name)?;
            let is_taken = self.has_variable(name) || name == "PORT" || name.starts_with("TIEBEAM_");
            require!(!is_taken, "data.variable", "{name} belongs to the node, or is in [env] or [secrets]");
        }

        for volume in &self.volumes.exclusive {
            let is_mounted = self.container.as_ref().is_some_and(|container| container.volumes.contains_key(volume));
            require!(is_mounted, "volumes.exclusive", "{volume:?} is not in container.volumes");
        }
        Ok(())
    }

    fn has_variable(&self, name: &str) -> bool {
        self.env.contains_key(name) || self.secrets.contains_key(name)
    }
}

/// Hosts and prefixes have one spelling each, so that equal claims are equal texts.
fn is_host(host: &str) -> bool {
    let mut labels = host.strip_prefix("*.").unwrap_or(host).split('.');
    host.len() <= 253 && !host.contains(char::is_uppercase) && labels.all(|label| is_name(label, "-_"))
}

fn is_prefix(path: &str) -> bool {
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._~".contains(letter))
    };
    path.strip_prefix('/').is_some_and(|rest| rest.is_empty() || rest.split('/').all(is_segment))
}
